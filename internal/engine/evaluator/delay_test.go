package evaluator

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/honestlimit/ratelimit/internal/policy/match"
	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

func TestARequestUnderTwoPolicies_WaitsForTheLongerDelay(t *testing.T) {
	stores := map[string]failure.Store{
		"the store":            nil,
		"the fallback limiter": storeFunc(func(c *failure.Call) { c.Refuse(failure.CauseOverload) }),
	}
	for name, store := range stores {
		for _, rates := range [][2]string{{"1/s", "10/s"}, {"10/s", "1/s"}} {
			synctest.Test(t, func(t *testing.T) {
				set, err := policy.Parse("policies.yaml", []byte(strings.NewReplacer("FIRST", rates[0], "SECOND", rates[1]).Replace(`
domain: shop
policies:
  - {endpoint_id: a, match: {}, token_bucket: {rate: FIRST, burst: 1}, max_delay: 5s, fail_mode: fail_open}
  - {endpoint_id: b, match: {}, token_bucket: {rate: SECOND, burst: 1}, max_delay: 5s, fail_mode: fail_open}`)))
				if err != nil {
					t.Fatal(err)
				}
				ev := newReplica(t, store, "match: {}, "+hourly).ev
				for _, want := range []time.Duration{0, time.Second, 2 * time.Second} {
					var e Evaluation
					e.Request.Set(match.KeyCanWait, "")
					e.Request.Describe(&match.Description{URL: "/"})
					if err := ev.EvaluateRequest(t.Context(), set, "shop", &e); err != nil || !e.Decision.Allowed || e.Delay != want {
						t.Errorf("%s, rates %v: got %+v after %v, want a delay of %v: %v", name, rates, e.Decision, e.Delay, want, err)
					}
				}
			})
		}
	}
}
