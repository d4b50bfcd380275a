package failure_test

import (
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/pkg/memstore"
)

var (
	slots = limit.Bucket{
		Key: "slots", Limits: []limit.Limit{{Algorithm: limit.Running, Capacity: 1, Period: 600 * limit.Micro}}, Endpoint: open,
	}
	pages = limit.Bucket{Key: "pages", Limits: []limit.Limit{limit.NewSlidingWindow(10, time.Hour)}, Endpoint: open}
)

// occupied returns a store in which request 1 holds the only slot.
func occupied(t *testing.T) *memstore.Store {
	t.Helper()
	store, err := memstore.New(memstore.Config{})
	if err != nil {
		t.Fatal(err)
	}
	apply(store, slots.Acquire(1))
	return store
}

func apply(store *memstore.Store, c limit.Charge) limit.Result {
	results := make([]limit.Result, 1)
	store.Decide([]limit.Charge{c}, results)
	return results[0]
}

func TestGuard_ARequestWaitsForTheReleaseThatItOvertook(t *testing.T) {
	for charging := limit.IfAdmitted; charging <= limit.WhereDenied; charging++ {
		synctest.Test(t, func(t *testing.T) {
			store := occupied(t)
			g, _ := newGuard(t, store, nil, 0, failure.GuardConfig{})
			time.AfterFunc(7*time.Millisecond, func() { apply(store, slots.Release(1)) })
			if d := decide(t.Context(), g, []limit.Charge{slots.Acquire(2), pages.Spend(1, 1, charging)}); !d.Allowed {
				t.Errorf("%v: %+v, want it allowed", charging, d)
			}
			if left, free := apply(store, pages.Read(0)).Remaining, apply(store, slots.Read(0)).Remaining; left != 9 || free != 0 {
				t.Errorf("%v: %d pages and %d slots are left, want 9 and 0", charging, left, free)
			}
		})
	}
}

func TestGuard_AFloodWithoutSlotsIsRetriedOnlyOnceForEachSlot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store, began := occupied(t), time.Now()
		var calls atomic.Int64
		g, _ := newGuard(t, storeFunc(func(c *failure.Call) { calls.Add(1); store.Submit(c) }), nil, 0, failure.GuardConfig{})
		var requests sync.WaitGroup
		for id := range int64(100) {
			requests.Go(func() { decide(t.Context(), g, []limit.Charge{slots.Acquire(2 + id)}) })
		}
		requests.Wait()
		if took := time.Since(began); calls.Load() != 102 || took != 8*time.Millisecond {
			t.Errorf("100 requests made %d calls in %v, want 102 in 8ms", calls.Load(), took)
		}
	})
}

func TestGuard_ARetryThatHangsLeavesTheRequestDeniedWithinTheBudget(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store, began := occupied(t), time.Now()
		var first sync.Once
		g, _ := newGuard(t, storeFunc(func(c *failure.Call) { first.Do(func() { store.Submit(c) }) }), nil, 0, failure.GuardConfig{})
		d := decide(t.Context(), g, []limit.Charge{slots.Acquire(2)})
		if took := time.Since(began); d.Reason != failure.RateLimited || took > failure.DefaultBudget {
			t.Errorf("%+v after %v, want RATE_LIMITED within the budget", d, took)
		}
	})
}
