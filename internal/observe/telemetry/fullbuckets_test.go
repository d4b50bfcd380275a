package telemetry_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/rs/zerolog"

	"github.com/honestlimit/ratelimit/internal/observe/telemetry"
	"github.com/honestlimit/ratelimit/pkg/emergency"
	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/pkg/memstore"
)

// slotRig has a policy with one slot for each key, in a store in memory.
type slotRig struct {
	*telemetry.Denials

	decisions *telemetry.Decisions
	endpoint  *limit.Endpoint
	lastSlot  int64
}

func newSlotRig(t *testing.T) *slotRig {
	store, err := memstore.New(memstore.Config{})
	if err != nil {
		t.Fatal(err)
	}
	reg := prometheus.NewRegistry()
	guard, err := failure.NewGuard(store, nil, emergency.New(), failure.GuardConfig{})
	if err != nil {
		t.Fatal(err)
	}
	guard.UseSleep(func(time.Duration) {})
	r := &slotRig{decisions: telemetry.NewDecisions(reg, zerolog.Nop(), guard), endpoint: tailor(), lastSlot: limit.NoSlot}
	r.Denials = telemetry.NewDenials(reg, r.decisions)
	r.decisions.Configure([]*limit.Endpoint{r.endpoint})
	return r
}

func (r *slotRig) bucket(key string) limit.Bucket {
	running := limit.Limit{Algorithm: limit.Running, Capacity: 1, Period: time.Hour.Microseconds()}
	return limit.Bucket{Key: key, Limits: []limit.Limit{running}, Endpoint: r.endpoint}
}

func (r *slotRig) do(t *testing.T, c limit.Charge) {
	execute(t.Context(), r.decisions, []limit.Charge{c}, nil)
}

func (r *slotRig) acquire(t *testing.T, key string) {
	r.lastSlot++
	r.do(t, r.bucket(key).Acquire(r.lastSlot))
}

func TestFullBuckets_FollowABucketUntilItHasRoom(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, start := newSlotRig(t), time.Now()
		r.acquire(t, "acme")
		for range 4 {
			time.Sleep(10 * time.Second)
			r.acquire(t, "acme")
			r.acquire(t, "globex")
			r.do(t, r.bucket("globex").Release(r.lastSlot))
		}
		want := []telemetry.FullBucket{{
			Domain: "mesh", EndpointID: "resumint.tailor", Key: "acme",
			FirstDenial: start.Add(10 * time.Second), LastDenial: time.Now(), OldestSlot: start,
		}}
		if diff := cmp.Diff(want, r.FullBuckets()); diff != "" {
			t.Errorf("-want +got:\n%s", diff)
		}
		r.do(t, r.bucket("acme").Reset())
		r.acquire(t, "acme")
		if got := r.FullBuckets(); got != nil {
			t.Errorf("after an allowed request: got %v", got)
		}
	})
}

func TestFullBuckets_ForgetQuietBucketsAndRemovedPolicies(t *testing.T) {
	for name, end := range map[string]func(*slotRig){
		"quiet":   func(*slotRig) { time.Sleep(time.Minute) },
		"removed": func(r *slotRig) { r.decisions.Configure(nil) },
	} {
		synctest.Test(t, func(t *testing.T) {
			r := newSlotRig(t)
			r.acquire(t, "acme")
			time.Sleep(time.Second)
			r.acquire(t, "acme")
			before := r.FullBuckets()
			end(r)
			if after := r.FullBuckets(); len(before) != 1 || after != nil {
				t.Errorf("%s: got %v, and then %v", name, before, after)
			}
		})
	}
}

func TestFullBuckets_AFloodDisplacesNoBucket(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newSlotRig(t)
		for range 2 {
			for i := range 5000 {
				r.acquire(t, fmt.Sprint(i))
			}
			time.Sleep(time.Second)
		}
		if got := r.FullBuckets(); len(got) == 0 || len(got) > 1024 || got[0].Key != "0" {
			t.Errorf("got %d buckets, want at most 1024, with the first that was denied", len(got))
		}
	})
}

func TestFullBuckets_AllocateNothing(t *testing.T) {
	r := newSlotRig(t)
	d := telemetry.NewDecisions(prometheus.NewRegistry(), zerolog.Nop(), deciding{Reason: failure.RateLimited})
	d.Configure([]*limit.Endpoint{r.endpoint})
	op := &failure.Operation{Charge: r.bucket("acme").Acquire(limit.MaxSlot), Result: limit.Result{SlotAge: time.Second}}
	plan := &failure.Plan{Operations: []*failure.Operation{op}}
	d.Execute(t.Context(), plan)
	if n := testing.AllocsPerRun(1000, func() { d.Execute(t.Context(), plan) }); n != 0 {
		t.Errorf("a denial allocates %v times", n)
	}
}
