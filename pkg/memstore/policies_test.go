package memstore_test

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/pkg/memstore"
	"github.com/honestlimit/ratelimit/test/lib/storetest"
)

// keys are the buckets of one policy. Each holds one token, and all keys have the same length.
type keys struct {
	store    *memstore.Store
	endpoint *limit.Endpoint
	window   time.Duration
	kind     limit.Kind
}

func keysOf(s *memstore.Store, id string, window time.Duration) keys {
	return keys{store: s, endpoint: &limit.Endpoint{Domain: "site", ID: id}, window: window}
}

// charge applies a cost to the keys from first on, and returns how many had their token.
func (k keys) charge(first, count int, cost int64) (allowed int) {
	limits, results := []limit.Limit{limit.NewSlidingWindow(1, k.window)}, make([]limit.Result, 1)
	for i := range count {
		key := fmt.Sprintf("%40s", fmt.Sprint(first+i, ":", k.endpoint.ID, k.kind))
		k.store.Decide([]limit.Charge{{Op: storetest.SpendOrRefund(cost), Kind: k.kind, Key: key, Limits: limits, Cost: cost, Endpoint: k.endpoint}}, results)
		if results[0].Allowed {
			allowed++
		}
	}
	return allowed
}

func (k keys) spend(first, count int) { k.charge(first, count, 1) }

// kept returns how many of the first keys are still exhausted.
func (k keys) kept(count int) int { return count - k.charge(0, count, 0) }

func TestStore_FloodEvictsOnlyItsOwnPolicy(t *testing.T) {
	for name, cfg := range map[string]memstore.Config{"buckets": {MaxBuckets: 100}, "bytes": {MaxBytes: 30_000}} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newStore(t, cfg)
				daily, login := keysOf(s, "daily", 24*time.Hour), keysOf(s, "login", time.Hour)
				login.spend(0, 10)
				daily.spend(0, 1000)
				login.spend(10, 30)
				time.Sleep(time.Minute)
				daily.spend(1000, 1000)
				if kept := login.kept(40); kept != 40 {
					t.Errorf("login has kept %d of 40 buckets", kept)
				}
				want := []memstore.Eviction{{Domain: "site", EndpointID: "daily", Buckets: int64(2000 - daily.kept(2000)), Last: time.Now()}}
				if diff := cmp.Diff(want, s.Evictions()); diff != "" {
					t.Errorf("Evictions() (-want +have):\n%s", diff)
				}
			})
		})
	}
}

func TestStore_FloodsShareWhatSmallPoliciesLeave(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newStore(t, memstore.Config{MaxBuckets: 3000})
		for i := range 2000 {
			keysOf(s, fmt.Sprint("small", i), time.Minute).spend(0, 1)
		}
		first, second := keysOf(s, "first", 24*time.Hour), keysOf(s, "second", time.Hour)
		first.spend(0, 2000)
		second.spend(0, 2000)
		if a, b := first.kept(2000), second.kept(2000); a+b != 1000 || a < 499 || b < 499 {
			t.Errorf("the floods have kept %d and %d buckets, want 500 each", a, b)
		}
	})
}

func TestStore_FloodSparesBlocksAndSlotsOfItsPolicy(t *testing.T) {
	for _, kind := range []limit.Kind{limit.KindBlock, limit.KindPlaces} {
		synctest.Test(t, func(t *testing.T) {
			s := newStore(t, memstore.Config{MaxBuckets: 100})
			short := keysOf(s, "daily", time.Minute)
			short.kind = kind
			short.spend(0, 10)
			keysOf(s, "daily", 24*time.Hour).spend(0, 1000)
			if kept := short.kept(10); kept != 10 {
				t.Errorf("%d of 10 of kind %d are kept", kept, kind)
			}
		})
	}
	synctest.Test(t, func(t *testing.T) {
		s, results := newStore(t, memstore.Config{MaxBuckets: 100}), make([]limit.Result, 1)
		flood := keysOf(s, "daily", 24*time.Hour)
		oneSlot := []limit.Limit{{Algorithm: limit.Running, Capacity: 1, Period: time.Minute.Microseconds()}}
		slots := limit.Bucket{Key: "slots", Limits: oneSlot, Endpoint: flood.endpoint}
		s.Decide([]limit.Charge{slots.Acquire(1)}, results)
		flood.spend(0, 1000)
		if s.Decide([]limit.Charge{slots.Acquire(2)}, results); results[0].Allowed {
			t.Error("the flood has freed a slot")
		}
	})
}

func TestStore_EvictsRemovedPoliciesFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newStore(t, memstore.Config{MaxBuckets: 100})
		old, back, renamed := keysOf(s, "old", 24*time.Hour), keysOf(s, "back", time.Hour), keysOf(s, "new", time.Hour)
		unlisted := keysOf(s, "(override)", time.Minute)
		s.Configure([]*limit.Endpoint{old.endpoint, back.endpoint})
		old.spend(0, 80)
		back.spend(0, 10)
		unlisted.spend(0, 10)
		s.Configure(nil)
		s.Configure([]*limit.Endpoint{renamed.endpoint, back.endpoint})
		renamed.spend(0, 80)
		have := []int{old.kept(80), back.kept(10), unlisted.kept(10), renamed.kept(80)}
		if diff := cmp.Diff([]int{0, 10, 10, 80}, have); diff != "" {
			t.Errorf("kept buckets (-want +have):\n%s", diff)
		}
		if list := s.Evictions(); len(list) > 0 {
			t.Errorf("Evictions() = %v, want none of a removed policy", list)
		}
	})
}

func TestStore_PastPoliciesHoldNoMemory(t *testing.T) {
	const maxBytes = 1 << 19
	for name, c := range map[string]struct {
		policies, keys int
		reloads        bool
	}{"each floods once": {40, 2000, false}, "each is removed": {10_000, 1, true}} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s, before := newStore(t, memstore.Config{MaxBytes: maxBytes}), liveHeap()
				for i := range c.policies {
					k := keysOf(s, fmt.Sprint(i), time.Second)
					if c.reloads {
						s.Configure([]*limit.Endpoint{k.endpoint})
					}
					k.spend(0, c.keys)
					time.Sleep(2 * time.Second)
				}
				if used, stats := liveHeap()-before, s.Stats(); used > maxBytes*13/10 {
					t.Errorf("%d bytes with %+v, want at most about %d", used, stats, maxBytes)
				}
			})
		})
	}
}

// A policy is compared with a store that has room, for as long as it stays within its equal share.
func TestStore_PolicyWithinItsShareIsExact(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const policies, share = 8, 10
		tight, roomy := newStore(t, memstore.Config{MaxBuckets: policies * share}), newStore(t, memstore.Config{})
		random := rand.New(rand.NewPCG(1, 2))
		for step := range 20_000 {
			p := random.IntN(policies)
			id, window, key := fmt.Sprint(p), time.Duration(1+p)*time.Second, random.IntN(1000)
			isSmall := p%2 == 0
			if isSmall {
				key %= share - 1
			}
			have, want := keysOf(tight, id, window).charge(key, 1, 1), keysOf(roomy, id, window).charge(key, 1, 1)
			if isSmall && have != want || tight.Stats().Buckets > policies*share {
				t.Fatalf("step %d: policy %d allows %d, want %d; %+v", step, p, have, want, tight.Stats())
			}
			time.Sleep(time.Duration(random.IntN(20)) * time.Millisecond)
		}
		if stats := tight.Stats(); stats.Evicted == 0 || stats.Expired == 0 {
			t.Errorf("Stats() = %+v, want both evicted and expired buckets", stats)
		}
	})
}

func BenchmarkStore_Flood(b *testing.B) {
	for _, policies := range []int{1, 5000} {
		b.Run(fmt.Sprint("policies=", policies), func(b *testing.B) {
			s := newStore(b, memstore.Config{MaxBytes: 10 << 20})
			all := make([]keys, policies)
			for i := range all {
				all[i] = keysOf(s, fmt.Sprint(i), time.Hour)
			}
			b.ReportAllocs()
			for i := 0; b.Loop(); i++ {
				all[i%policies].spend(i, 1)
			}
		})
	}
}
