package generate_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/honestlimit/ratelimit/internal/lab"
	"github.com/honestlimit/ratelimit/test/kit"
	"github.com/honestlimit/ratelimit/test/labtest"
)

const degradedChecks = "ratelimit_degraded_health_checks_total"

// threeReplicas returns a policy file that fails closed, and its replicas. The last one has a Redis of its own.
func threeReplicas(t *testing.T) (policies string, replicas []*lab.Service, lastRedis *labtest.Server) {
	policies = kit.TempFile(t, "policies.yaml", file(everyRequest+daily(1000)))
	shared, lastRedis := kit.Redis(t), kit.Redis(t)
	for _, redis := range []*labtest.Server{shared, shared, lastRedis} {
		s := kit.Service(t, kit.Address(t), policies, redis)
		labtest.Eventually(t, "a connection", func() bool { return !strings.Contains(kit.Page(t, s.Admin, "/state"), `"connections_ready": 0`) })
		replicas = append(replicas, s)
	}
	return policies, replicas, lastRedis
}

// wantCountedOnce sends the first requests of the policy of threeReplicas.
func wantCountedOnce(c client) {
	c.t.Helper()
	for i := range 30 {
		c.want(fmt.Sprint("200 ", 999-i), "/")
	}
}

func TestSickReplica_WithoutRedisGetsNoCallsUntilRedisIsBack(t *testing.T) {
	t.Parallel()
	policies, replicas, redis := threeReplicas(t)
	c, admin := proxyFor(t, policies, replicas[0].GRPC, replicas[1].GRPC, replicas[2].GRPC)
	kit.AwaitPage(t, admin, "/stats", clusterStats+"membership_healthy: 3")
	redis.Kill()
	kit.AwaitPage(t, admin, "/stats", clusterStats+"membership_degraded: 1")
	wantCountedOnce(c)
	if kit.Metrics(t, replicas[2].Admin).Sum(degradedChecks, `reason="no_redis"`) == 0 {
		t.Errorf("%s does not show the replica", degradedChecks)
	}
	redis.Restart()
	kit.AwaitPage(t, admin, "/stats", clusterStats+"membership_healthy: 3")
}

func TestSickReplica_ThatIsKilledFailsNoRequestBeforeItsHealthChecksFail(t *testing.T) {
	t.Parallel()
	policies, replicas, _ := threeReplicas(t)
	rareChecks := setup{edit: strings.NewReplacer(" interval: 1s", " interval: 3600s", "traffic_interval: 1s", "traffic_interval: 3600s")}
	c, admin := rareChecks.proxyFor(t, policies, replicas[0].GRPC, replicas[1].GRPC, replicas[2].GRPC)
	kit.Check(t, replicas[2].Kill())
	wantCountedOnce(c)
	if kit.Stat(t, admin, clusterStats+"upstream_rq_retry") == 0 {
		t.Error("no call has met the killed replica")
	}
}

// This needs the usual timeout, which a busy machine can exceed for any call. So the test sends no requests.
func TestSickReplica_ThatAnswersAfterTheTimeoutIsDegraded(t *testing.T) {
	t.Parallel()
	policies, replicas, _ := threeReplicas(t)
	path := labtest.NewProxy(t, "tcp", replicas[2].GRPC)
	_, admin := setup{flags: []string{"--timeout", "150ms"}}.proxyFor(t, policies, replicas[0].GRPC, replicas[1].GRPC, path.Addr())
	kit.AwaitPage(t, admin, "/stats", clusterStats+"membership_healthy: 3")
	path.Delay(200 * time.Millisecond)
	kit.AwaitPage(t, admin, "/clusters", path.Addr()+"::health_flags::/degraded_active_hc")
	if kit.Metrics(t, replicas[2].Admin).Sum(degradedChecks, `reason="slow"`) == 0 {
		t.Errorf("%s does not show the replica", degradedChecks)
	}
	path.Heal()
	kit.AwaitPage(t, admin, "/clusters", path.Addr()+"::health_flags::healthy")
}
