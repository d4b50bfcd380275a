package mirror_test

import (
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/honestlimit/ratelimit/internal/engine/mirror"
	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/pkg/memstore"
)

const budget = 20 * time.Millisecond

// fault is what happens to the calls for a key.
type fault struct {
	delay time.Duration
	cause failure.Cause
	bug   any
}

// cluster stands in for a Cluster whose masters fail separately. cmd/ratelimit tests with a real one.
type cluster struct {
	memory *memstore.Store
	mu     sync.Mutex
	faults map[string]fault // by key
	calls  int
}

func newCluster(t *testing.T) *cluster {
	t.Helper()
	memory, err := memstore.New(memstore.Config{})
	if err != nil {
		t.Fatal(err)
	}
	return &cluster{memory: memory, faults: map[string]fault{}}
}

func (s *cluster) setFault(key string, f fault) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.faults[key] = f
}

func (s *cluster) Submit(c *failure.Call) {
	s.mu.Lock()
	s.calls++
	var f fault
	for _, charge := range c.Charges {
		if found, ok := s.faults[charge.Key]; ok {
			f = found
		}
	}
	s.mu.Unlock()
	complete := func() {
		switch {
		case f.bug != nil:
			c.Panic(f.bug)
		case f.cause != failure.CauseNone:
			c.Fail(f.cause)
		default:
			s.memory.Submit(c)
		}
	}
	if f.delay == 0 {
		complete()
	} else {
		time.AfterFunc(f.delay, complete)
	}
}

// used returns what is counted under a key.
func (s *cluster) used(key string) int64 {
	return 100 - submit(s.memory, daily(key, "").Read(0)).Results[0].Remaining
}

// daily is a bucket with 100 per day.
func daily(key, second string) limit.Bucket {
	return limit.Bucket{
		Key: key, MirrorKey: second, Endpoint: &limit.Endpoint{LimitNames: []string{""}},
		Limits: []limit.Limit{{Algorithm: limit.FixedWindow, Capacity: 100, Period: 86400 * limit.Micro}},
	}
}

func submit(s failure.Store, charges ...limit.Charge) *failure.Call {
	c := failure.NewCall(charges, time.Now().Add(budget))
	s.Submit(c)
	<-c.Done()
	return c
}

// The second key "b" starts with usage from an earlier rule, and the own key "c" with usage from an older replica.
func TestClusterStore_DecidesLikeOneCall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		buckets := []limit.Bucket{daily("a", "b"), daily("c", "d"), daily("e", "")}
		for seed := range uint64(300) {
			random := rand.New(rand.NewPCG(seed, 0))
			one, several := newCluster(t), newCluster(t)
			atomic, store := failure.Mirrored{Store: one}, &mirror.ClusterStore{Next: several}
			for _, key := range []string{"b", "c"} {
				earlier := daily(key, "").Spend(1, random.Int64N(100), limit.Always)
				submit(one, earlier)
				submit(several, earlier)
			}
			charging := []limit.Charging{limit.Always, limit.WhereDenied}[seed%2]
			for step := range 12 {
				var charges []limit.Charge
				for _, i := range random.Perm(len(buckets))[:1+random.IntN(len(buckets))] {
					c := buckets[i].Spend(1, random.Int64N(30), charging)
					if random.IntN(6) == 0 {
						c = buckets[i].Refund(1 + random.Int64N(30))
					}
					c.Shadow, c.Quota = random.IntN(6) == 0, random.IntN(6) == 0
					charges = append(charges, c)
				}
				if diff := cmp.Diff(submit(atomic, charges...).Results, submit(store, charges...).Results); diff != "" {
					t.Fatalf("seed %d, step %d: results (-one call +several):\n%s", seed, step, diff)
				}
				for _, key := range []string{"a", "b", "c", "d", "e"} {
					if got, want := several.used(key), one.used(key); got != want {
						t.Fatalf("seed %d, step %d: %s has counted %d, want %d", seed, step, key, got, want)
					}
				}
			}
		}
	})
}

// Before the request of 10, the second key has counted 50 under an earlier rule.
func TestClusterStore_NeedsOnlyTheOwnKey(t *testing.T) {
	const tooLong = 10 * budget
	type seen struct {
		Cause                 failure.Cause
		Took                  time.Duration
		Remaining             int64
		OwnUsage, SecondUsage int64
		Stats                 mirror.Stats
	}
	skipped := mirror.Stats{Skipped: 1}
	for name, c := range map[string]struct {
		own, second fault
		want        seen
	}{
		"both answer":      {want: seen{Remaining: 40, OwnUsage: 10, SecondUsage: 60}},
		"second is slow":   {second: fault{delay: budget / 2}, want: seen{Took: budget / 2, Remaining: 40, OwnUsage: 10, SecondUsage: 60}},
		"second is down":   {second: fault{cause: failure.CauseDial}, want: seen{Remaining: 90, OwnUsage: 10, SecondUsage: 50, Stats: skipped}},
		"second times out": {second: fault{delay: tooLong}, want: seen{Took: budget * 3 / 4, Remaining: 90, OwnUsage: 10, SecondUsage: 60, Stats: skipped}},
		"second hangs":     {second: fault{delay: tooLong, cause: failure.CauseIOTimeout}, want: seen{Took: budget * 3 / 4, Remaining: 90, OwnUsage: 10, SecondUsage: 50, Stats: skipped}},
		"own is slow":      {own: fault{delay: budget * 9 / 10}, want: seen{Took: budget * 9 / 10, Remaining: 40, OwnUsage: 10, SecondUsage: 60}},
		"own is down":      {own: fault{cause: failure.CauseDial}, want: seen{Cause: failure.CauseDial, SecondUsage: 50}},
		"own hangs":        {own: fault{delay: tooLong, cause: failure.CauseIOTimeout}, want: seen{Cause: failure.CauseIOTimeout, Took: tooLong, SecondUsage: 50}},
		"own fails first":  {fault{delay: 1, cause: failure.CauseReset}, fault{delay: tooLong}, seen{Cause: failure.CauseReset, Took: 1, SecondUsage: 50}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				redis := newCluster(t)
				submit(redis, daily("second", "").Spend(1, 50, limit.Always))
				redis.setFault("own", c.own)
				redis.setFault("second", c.second)
				store, began := &mirror.ClusterStore{Next: redis}, time.Now()
				call := submit(store, daily("own", "second").Spend(1, 10, limit.Always))
				got := seen{Cause: call.Cause(), Took: time.Since(began)}
				if got.Cause == failure.CauseNone {
					got.Remaining = call.Results[0].Remaining
				}
				time.Sleep(3 * tooLong)
				got.OwnUsage, got.SecondUsage, got.Stats = redis.used("own"), redis.used("second"), store.Stats()
				if diff := cmp.Diff(c.want, got); diff != "" {
					t.Errorf("(-want +got):\n%s", diff)
				}
			})
		})
	}
}

func TestClusterStore_KeepsTheSecondKeysThatAnswer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		redis := newCluster(t)
		submit(redis, daily("d", "").Spend(1, 100, limit.Always))
		redis.setFault("b", fault{cause: failure.CauseDial})
		call := submit(&mirror.ClusterStore{Next: redis},
			daily("a", "b").Spend(1, 1, limit.Always), daily("c", "d").Spend(1, 1, limit.Always))
		if got := call.Results; !got[0].Allowed || got[1].Allowed {
			t.Errorf("the results are %+v, want that the second charge is denied", got)
		}
	})
}

func TestClusterStore_SendsNoSecondKeyAfterAnImmediateFailure(t *testing.T) {
	redis := newCluster(t)
	redis.setFault("own", fault{cause: failure.CauseBreakerOpen})
	submit(&mirror.ClusterStore{Next: redis}, daily("own", "second").Spend(1, 1, limit.Always))
	if redis.calls != 1 {
		t.Errorf("%d calls were sent, want 1", redis.calls)
	}
}

func TestClusterStore_CountsLostRefunds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		redis := newCluster(t)
		redis.setFault("own", fault{delay: budget / 2, cause: failure.CauseReset})
		time.AfterFunc(budget/4, func() { redis.setFault("second", fault{cause: failure.CauseReset}) })
		store := &mirror.ClusterStore{Next: redis}
		submit(store, daily("own", "second").Spend(1, 1, limit.Always))
		if got, want := store.Stats(), (mirror.Stats{RefundsLost: 1}); got != want {
			t.Errorf("the statistics are %+v, want %+v", got, want)
		}
	})
}

func TestStores_PassOnPanics(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, key := range []string{"own", "second"} {
			redis := newCluster(t)
			redis.setFault(key, fault{bug: "bug"})
			for _, store := range []failure.Store{failure.Mirrored{Store: redis}, &mirror.ClusterStore{Next: redis}} {
				if got := submit(store, daily("own", "second").Spend(1, 1, limit.Always)).Bug(); got != "bug" {
					t.Errorf("%T: after a panic for the %s key, the call has the bug %v", store, key, got)
				}
			}
		}
	})
}

func TestStore_FailsAResetThatMissesTheSecondKey(t *testing.T) {
	redis := newCluster(t)
	redis.setFault("second", fault{cause: failure.CauseDial})
	if got := submit(failure.Mirrored{Store: redis}, daily("own", "second").Reset()).Cause(); got != failure.CauseDial {
		t.Errorf("the cause is %v, want dial", got)
	}
}
