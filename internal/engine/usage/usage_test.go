package usage_test

import (
	"testing"
	"testing/synctest"

	"github.com/honestlimit/ratelimit/internal/engine/evaluator"
	"github.com/honestlimit/ratelimit/internal/engine/usage"
	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/pkg/memstore"
	"github.com/honestlimit/ratelimit/pkg/policy"
	"github.com/honestlimit/ratelimit/test/lib/kit"
)

func TestRead_ShowsTheWholeQueueAsDebt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		set, err := policy.Parse("shop.yaml", []byte(`{domain: shop, policies: [{endpoint_id: mail, match: {},
			token_bucket: {rate: 50/s, burst: 1}, max_delay: 5s, fail_mode: fail_closed}]}`))
		kit.Check(t, err)
		store, err := memstore.New(memstore.Config{})
		kit.Check(t, err)
		rules := evaluator.Lookup(set.Domain("shop"), []policy.Entry{{Key: "endpoint_id", Value: "mail"}})
		request := rules[0].Buckets()[0].Spend(1, 1, limit.IfAdmitted).WithQueue(rules[0].Policy.MaxDelay(), true)
		for range 200 {
			store.Decide([]limit.Charge{request}, make([]limit.Result, 1))
		}
		all, cause := usage.Reader{Store: store, Timeout: failure.DefaultBudget}.Read(t.Context(), rules)
		if cause != failure.CauseNone {
			t.Fatal(cause)
		}
		if got := all[0].Policies[0].Limits[0]; got.Limit != 1 || got.Remaining != 0 || got.Debt != 199 || got.ResetSeconds != 4 {
			t.Errorf("got %+v, want a debt of 199, and the next token in 4 s", got)
		}
	})
}
