package usage_test

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/honestlimit/ratelimit/internal/engine/evaluator"
	"github.com/honestlimit/ratelimit/internal/engine/usage"
	"github.com/honestlimit/ratelimit/pkg/emergency"
	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/pkg/policy"
	"github.com/honestlimit/ratelimit/test/lib/storetest"
)

// serialStore works on one call at a time, like Redis.
type serialStore struct {
	perCall time.Duration

	mu        sync.Mutex
	busyUntil time.Time
	reading   time.Duration // spent on reads
}

func (s *serialStore) Submit(c *failure.Call) {
	s.mu.Lock()
	defer s.mu.Unlock()
	wait := max(time.Until(s.busyUntil), 0) + s.perCall
	s.busyUntil = time.Now().Add(wait)
	if c.Charges[0].Op == limit.Read {
		s.reading += s.perCall
	}
	time.AfterFunc(wait, c.Finish)
}

// rules returns those of a descriptor with three limits.
func rules(t *testing.T) []evaluator.Rule {
	t.Helper()
	set, err := policy.Parse("shop.yaml", []byte(`{domain: shop, policies: [{endpoint_id: api, descriptor: [{key: tenant}],
		limits: [{name: a, token_bucket: {rate: 9/s}}, {name: b, fixed_window: {limit: 9, window: 1d}},
		{name: c, fixed_window: {limit: 9, window: 1mo}}], fail_mode: fail_closed}]}`))
	if err != nil {
		t.Fatal(err)
	}
	return evaluator.Lookup(set.Domain("shop"), []policy.Entry{{Key: "tenant", Value: "acme"}})
}

// export is what happens to 200 decisions while 32 callers read 32 descriptors each, without a pause.
type export struct {
	failedDecisions, failedReads, fewestReads int64
	shareOfReads                              float64 // in the time of the store
}

func runExport(t *testing.T, newThrottle func() *usage.Throttle) (result export) {
	synctest.Test(t, func(t *testing.T) {
		store, rules, start := &serialStore{perCall: 100 * time.Microsecond}, rules(t), time.Now()
		guard, err := failure.NewGuard(store, nil, emergency.New(), failure.GuardConfig{})
		if err != nil {
			t.Fatal(err)
		}
		reader := usage.Reader{Store: store, Timeout: failure.DefaultBudget, Throttle: newThrottle()}
		ctx, stop := context.WithCancel(t.Context())
		var callers sync.WaitGroup
		var failedReads atomic.Int64
		reads := make([]int64, 32)
		for i := range reads {
			callers.Go(func() {
				for ctx.Err() == nil {
					if _, cause := reader.Read(ctx, slices.Repeat([][]evaluator.Rule{rules}, 32)...); cause == failure.CauseNone {
						reads[i]++
					} else if cause != failure.CauseCanceled {
						failedReads.Add(1)
						time.Sleep(time.Second)
					}
				}
			})
		}
		for range 200 {
			time.Sleep(20 * time.Millisecond)
			if d, _ := storetest.Execute(ctx, guard, rules[0].Tokens.Spend(1, 1, limit.IfAdmitted)); d.Cause != failure.CauseNone {
				result.failedDecisions++
			}
		}
		stop()
		callers.Wait()
		result.failedReads, result.fewestReads = failedReads.Load(), slices.Min(reads)
		result.shareOfReads = float64(store.reading) / float64(time.Since(start))
	})
	return result
}

func TestThrottle_KeepsAnExportFromFailingDecisions(t *testing.T) {
	got := runExport(t, func() *usage.Throttle { return usage.NewThrottle(32) })
	if got.failedDecisions > 0 || got.failedReads > 0 || got.fewestReads == 0 || got.shareOfReads > 0.26 {
		t.Errorf("got %+v, want no failures, reads for every caller, and a quarter of the store's time for them", got)
	}
	if got := runExport(t, func() *usage.Throttle { return nil }); got.failedDecisions == 0 {
		t.Errorf("the export does no harm without a throttle either: %+v", got)
	}
}

func TestThrottle_BoundsTheReadsThatWaitAndTheirTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		reader := usage.Reader{Store: &serialStore{perCall: time.Second}, Timeout: time.Hour, Throttle: usage.NewThrottle(2)}
		descriptors, start := slices.Repeat([][]evaluator.Rule{rules(t)}, 10), time.Now()
		var callers sync.WaitGroup
		for _, want := range []struct {
			cause failure.Cause
			after time.Duration
		}{{failure.CauseNone, 30 * time.Second}, {failure.CauseOverload, 10 * time.Second}, {failure.CauseOverload, 0}} {
			callers.Go(func() {
				if _, cause := reader.Read(t.Context(), descriptors...); cause != want.cause || time.Since(start) != want.after {
					t.Errorf("got %v after %v, want %v after %v", cause, time.Since(start), want.cause, want.after)
				}
			})
			synctest.Wait()
		}
		callers.Wait()
	})
}
