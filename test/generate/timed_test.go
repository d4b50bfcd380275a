//go:build timed

package generate_test

import (
	"testing"
	"time"

	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

// This needs the usual timeout, which a busy machine can exceed for any call. So the test sends no requests.
func TestSickReplica_ThatAnswersAfterTheTimeoutIsDegraded(t *testing.T) {
	policies, replicas, _ := threeReplicas(t)
	path := labtest.NewProxy(t, "tcp", replicas[2].GRPC)
	_, admin := setup{flags: []string{"--timeout", "150ms"}}.proxyFor(t, policies, replicas[0].GRPC, replicas[1].GRPC, path.Addr())
	kit.AwaitPage(t, admin, "/stats", clusterStats+"membership_healthy: 3")
	path.Delay(200 * time.Millisecond)
	kit.AwaitPage(t, admin, "/clusters", path.Addr()+"::health_flags::/degraded_active_hc")
	if kit.Metrics(t, replicas[2].Admin).Sum(degradedChecks, `why="slow"`) == 0 {
		t.Errorf("%s does not show the replica", degradedChecks)
	}
	path.Heal()
	kit.AwaitPage(t, admin, "/clusters", path.Addr()+"::health_flags::healthy")
}
