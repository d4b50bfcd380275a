//go:build slow

package quotas_test

import (
	"regexp"
	"testing"

	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

// The simulation assumes that Envoy sends its address, and the same one on each stream.
func TestLeases_AreDepositedUnderTheAddressOfTheirEnvoy(t *testing.T) {
	t.Parallel()
	policies, filter := example(t, theLimit, "sliding_window: {limit: 60, window: 1d}", "fail_open", "fail_closed")
	redis := kit.Redis(t)
	service, admin := serve(t, policies, redis), redis.Client()
	balancer := labtest.NewProxy(t, "tcp", service.GRPC)
	startEnvoy(t, filter, balancer.Addr()).send("globex", 1)
	deposits := map[string]bool{}
	// Two streams whose reports are close together have one deposit, so this can take more than two.
	labtest.Eventually(t, "two streams have deposited their lease", func() bool {
		if assigned := stats(t, service).Assigned; len(assigned) == 1 && assigned[0].Tokens > 0 {
			balancer.Cut()
		}
		for _, key := range admin.Keys(t.Context(), "*:deposited:*").Val() {
			deposits[key] = true
		}
		return len(deposits) >= 2
	})
	envoys := map[string]bool{}
	for key := range deposits {
		envoys[regexp.MustCompile(`:deposited:[0-9a-f]+:`).FindString(key)] = true
	}
	if len(envoys) != 1 || envoys[""] {
		t.Errorf("the deposits are %v, want the same hash of an address in both", deposits)
	}
}
