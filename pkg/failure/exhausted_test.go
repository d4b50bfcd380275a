package failure_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/pkg/limit"
)

// The requests of a burst get their results in any order, whichever the store has decided first.
func TestGuard_KeepsABucketEmptyIfAnEarlierResultArrivesLast(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		calls := make(chan *failure.Call, 3)
		g, _ := newGuard(t, storeFunc(func(c *failure.Call) { calls <- c }), nil, 1, failure.GuardConfig{})
		for range 2 {
			go decide(t.Context(), g, charges(open))
		}
		for remaining := range int64(2) {
			time.Sleep(time.Millisecond)
			c := <-calls
			c.Results[0] = limit.Result{Allowed: true, Remaining: remaining, ResetAfter: time.Hour}
			c.Finish()
		}
		synctest.Wait()
		if d := decide(t.Context(), g, charges(open)); d.Allowed {
			t.Errorf("after a timeout: %+v, want a denial", d)
		}
	})
}

// Quotas are alternatives, so an empty one says nothing about the request.
func TestGuard_AnEmptyQuotaDeniesNothingAfterATimeout(t *testing.T) {
	for _, isQuota := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			calls := make(chan *failure.Call, 2)
			g, _ := newGuard(t, storeFunc(func(c *failure.Call) { calls <- c }), nil, 1, failure.GuardConfig{})
			both := charges(open, open)
			both[0].Quota, both[1].Quota = isQuota, isQuota
			go decide(t.Context(), g, both)
			c := <-calls
			c.Results[0] = limit.Result{Allowed: true, ResetAfter: time.Hour}
			c.Results[1] = limit.Result{Allowed: true, Remaining: 50, ResetAfter: time.Hour}
			c.Finish()
			synctest.Wait()
			if d := decide(t.Context(), g, both); d.Allowed != isQuota {
				t.Errorf("quotas %t: after a timeout %+v, want allowed %[1]t", isQuota, d)
			}
		})
	}
}
