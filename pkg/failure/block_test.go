package failure_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/honestlimit/ratelimit/pkg/emergency"
	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/pkg/limit"
)

// All keys share the fallback rate, so its denial says nothing about one of them.
func TestOutage_ADenialByTheFallbackRateStartsNoBlock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rated := &limit.Endpoint{ID: "rated", FailMode: limit.FailOpen, Fallback: limit.Rate{Micro: limit.Micro, Period: limit.Micro}}
		fallback := emergency.New()
		fallback.Configure([]*limit.Endpoint{rated})
		guard, err := failure.NewGuard(storeFunc(func(c *failure.Call) { c.Refuse(failure.CauseDial) }), nil, fallback, failure.GuardConfig{})
		if err != nil {
			t.Fatal(err)
		}
		tokens := limit.Bucket{Key: "a", Limits: []limit.Limit{limit.NewSlidingWindow(100, time.Hour)}, Endpoint: rated}
		for i, wait := range []time.Duration{0, time.Second, 0} {
			var p failure.Plan
			p.Add(tokens.Spend(1, 1, limit.IfAdmitted)).Block = limit.Bucket{
				Limits: []limit.Limit{limit.NewSlidingWindow(1, time.Hour)}, Endpoint: open,
			}.AsBlockFor("a")
			if d := guard.Execute(t.Context(), &p); d.Allowed != (wait == 0) || d.RetryAfter != wait {
				t.Errorf("request %d gets %+v, want a wait of %v", i+1, d, wait)
			}
			time.Sleep(wait)
		}
	})
}
