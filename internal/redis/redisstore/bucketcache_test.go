package redisstore_test

import (
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/internal/redis/redisstore"
	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/scripts"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
	"github.com/honestlimit/ratelimit/test/lib/storetest"
)

// model is a store that decides by pkg/limit, at the time of the bubble it lives in.
type model map[string]limit.State

func (m model) take(ch limit.Charge) (r limit.Result) {
	m[ch.Key], r = ch.Limits[0].Take(m[ch.Key], time.Now().UnixMicro(), ch.Cost)
	return r
}

// says is what the model would say, without saying it.
func (m model) says(ch limit.Charge) limit.Result {
	_, r := ch.Limits[0].Take(m[ch.Key], time.Now().UnixMicro(), ch.Cost)
	return r
}

// randomLimit has every proportion of capacity, refill and period that matters, from a few microseconds to a year.
func randomLimit(r *rand.Rand) limit.Limit {
	scale := func(most float64) int64 { return 1 + int64(most*r.Float64()*r.Float64()*r.Float64()) }
	for {
		l := limit.NewSlidingWindow(scale(30), time.Duration(scale(5e6))*time.Microsecond)
		if r.IntN(3) > 0 {
			l = limit.NewTokenBucket(scale(30*limit.Micro), limit.Rate{Micro: scale(5e6), Period: scale(5e6)})
		}
		if r.IntN(20) == 0 {
			l = limit.NewTokenBucket(scale(limit.MaxTokens*limit.Micro), limit.Rate{Micro: scale(5e6), Period: scale(limit.MaxPeriod)})
		}
		if l.Validate() == nil {
			return l
		}
	}
}

// somewhere is a time somewhere in the life of a denial, more often near its end than anywhere else.
func somewhere(r *rand.Rand, retry time.Duration) time.Duration {
	whole := min(max(retry, 10*time.Microsecond), 2*redisstore.DenialLife)
	if r.IntN(3) == 0 {
		return max(0, whole+time.Duration(r.IntN(5)-3)*time.Microsecond)
	}
	return time.Duration(r.Int64N(int64(whole + whole/8)))
}

// TestBucketCache_NeverDeniesWhatTheStoreAllows has questions and replies take their time, at least the
// microsecond that a clock of microseconds leaves open, and other processes charge the bucket.
func TestBucketCache_NeverDeniesWhatTheStoreAllows(t *testing.T) {
	answers := 0
	for seed := range uint64(4000) {
		synctest.Test(t, func(t *testing.T) {
			r := rand.New(rand.NewPCG(seed, 9))
			m, cache := model{}, newCache(16)
			ch := limit.Charge{Op: limit.Spend, Key: "k", Limits: []limit.Limit{randomLimit(r)}}
			var retry time.Duration
			for range 60 {
				time.Sleep(somewhere(r, retry))
				ch.Cost = r.Int64N(min(ch.Limits[0].Tokens(), 12) + 1)
				charges, got := []limit.Charge{ch}, make([]limit.Result, 1)
				if r.IntN(4) == 0 {
					m.take(ch) // another process
					continue
				}
				if !redisstore.Answer(cache, charges, got, false) {
					asked := redisstore.Question(cache)
					time.Sleep(time.Duration(1+r.IntN(300)) * time.Microsecond)
					got[0] = m.take(ch)
					retry = got[0].RetryAfter
					time.Sleep(time.Duration(r.IntN(300)) * time.Microsecond)
					redisstore.Learn(cache, charges, got, failure.Route{}, asked)
					continue
				}
				answers++
				now := m.says(ch)
				if now.Allowed || got[0].Allowed || got[0].RetryAfter > now.RetryAfter {
					t.Fatalf("seed %d: the cache says %+v of %+v, the store %+v", seed, got[0], ch, now)
				}
			}
		})
	}
	if answers < 10_000 {
		t.Errorf("%d answers: this test tests little", answers)
	}
}

// second holds n tokens and regains one a second.
func second(n int64) limit.Limit {
	return limit.NewTokenBucket(n*limit.Micro, limit.Rate{Micro: limit.Micro, Period: limit.Micro})
}

// cached is a cache in a bubble, and the store behind it.
type cached struct {
	*redisstore.BucketCache
	model
}

// newCache returns a cache of denials only.
func newCache(size int) *redisstore.BucketCache {
	return redisstore.NewBucketCache(size, func(limit.Charge) {})
}

func newCached(size int) *cached {
	return &cached{BucketCache: newCache(size), model: model{}}
}

// ask has the store decide, and the cache hear of it.
func (c *cached) ask(charges ...limit.Charge) {
	a, results := redisstore.Question(c.BucketCache), make([]limit.Result, len(charges))
	for i, ch := range charges {
		results[i] = c.take(ch)
	}
	redisstore.Learn(c.BucketCache, charges, results, failure.Route{}, a)
}

// knows tells whether the cache denies.
func (c *cached) knows(charges ...limit.Charge) bool {
	return redisstore.Answer(c.BucketCache, charges, make([]limit.Result, len(charges)), false)
}

func TestBucketCache_AnswersOnlyWhatItWasTold(t *testing.T) {
	drained := func(l limit.Limit, denied int64) func(c *cached) {
		return func(c *cached) {
			c.ask(limit.Charge{Op: limit.Spend, Key: "k", Limits: []limit.Limit{l}, Cost: l.Tokens()})
			c.ask(limit.Charge{Op: limit.Spend, Key: "k", Limits: []limit.Limit{l}, Cost: denied})
		}
	}
	bucket, window := second(9), limit.NewSlidingWindow(9, 10*time.Second)
	other := bucket
	other.Capacity++
	for name, c := range map[string]struct {
		before func(c *cached)
		asked  limit.Charge
		want   bool
	}{
		"the same again":           {drained(bucket, 1), limit.Charge{Op: limit.Spend, Key: "k", Limits: []limit.Limit{bucket}, Cost: 1}, true},
		"a peek":                   {drained(bucket, 1), limit.Charge{Op: limit.Spend, Key: "k", Limits: []limit.Limit{bucket}}, true},
		"a charge after a peek":    {drained(bucket, 0), limit.Charge{Op: limit.Spend, Key: "k", Limits: []limit.Limit{bucket}, Cost: 1}, true},
		"more":                     {drained(bucket, 2), limit.Charge{Op: limit.Spend, Key: "k", Limits: []limit.Limit{bucket}, Cost: 9}, false},
		"less":                     {drained(bucket, 2), limit.Charge{Op: limit.Spend, Key: "k", Limits: []limit.Limit{bucket}, Cost: 1}, false},
		"another key":              {drained(bucket, 1), limit.Charge{Op: limit.Spend, Key: "l", Limits: []limit.Limit{bucket}, Cost: 1}, false},
		"another limit":            {drained(bucket, 1), limit.Charge{Op: limit.Spend, Key: "k", Limits: []limit.Limit{other}, Cost: 1}, false},
		"another algorithm":        {drained(bucket, 1), limit.Charge{Op: limit.Spend, Key: "k", Limits: []limit.Limit{window}, Cost: 1}, false},
		"a window, the same again": {drained(window, 1), limit.Charge{Op: limit.Spend, Key: "k", Limits: []limit.Limit{window}, Cost: 1}, true},
		"a window, a peek":         {drained(window, 1), limit.Charge{Op: limit.Spend, Key: "k", Limits: []limit.Limit{window}}, true},
		"what is charged always":   {drained(bucket, 1), limit.Charge{Op: limit.Spend, Key: "k", Limits: []limit.Limit{bucket}, Cost: 1, Charging: limit.Always}, false},
		"what never fits":          {drained(bucket, 10), limit.Charge{Op: limit.Spend, Key: "k", Limits: []limit.Limit{bucket}, Cost: 10}, false},
		"what was not denied": {func(c *cached) {
			c.ask(limit.Charge{Op: limit.Spend, Key: "k", Limits: []limit.Limit{bucket}, Cost: 1})
		}, limit.Charge{Op: limit.Spend, Key: "k", Limits: []limit.Limit{bucket}, Cost: 1}, false},
		"all is forgotten": {func(c *cached) { drained(bucket, 1)(c); redisstore.ForgetAll(c.BucketCache) }, limit.Charge{Op: limit.Spend, Key: "k", Limits: []limit.Limit{bucket}, Cost: 1}, false},
		"another limit since": {func(c *cached) {
			drained(bucket, 1)(c)
			c.ask(limit.Charge{Op: limit.Spend, Key: "k", Limits: []limit.Limit{other}, Cost: 0})
		}, limit.Charge{Op: limit.Spend, Key: "k", Limits: []limit.Limit{bucket}, Cost: 1}, false},
		"somebody was admitted since": {func(c *cached) {
			c.ask(limit.Charge{Op: limit.Spend, Key: "k", Limits: []limit.Limit{bucket}, Cost: 5})
			c.ask(limit.Charge{Op: limit.Spend, Key: "k", Limits: []limit.Limit{bucket}, Cost: 5}) // denied: 4 are left
			c.ask(limit.Charge{Op: limit.Spend, Key: "k", Limits: []limit.Limit{bucket}, Cost: 1})
		}, limit.Charge{Op: limit.Spend, Key: "k", Limits: []limit.Limit{bucket}, Cost: 5}, false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				cache := newCached(8)
				c.before(cache)
				time.Sleep(time.Millisecond)
				if got := cache.knows(c.asked); got != c.want {
					t.Errorf("denied %v, want %v", got, c.want)
				}
			})
		})
	}
}

// TestBucketCache_SlowReplies: the store was asked before the cache forgot everything.
func TestBucketCache_SlowReplies(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for name, meanwhile := range map[string]func(*redisstore.BucketCache){
			"all was forgotten":  redisstore.ForgetAll,
			"the denial is over": func(*redisstore.BucketCache) { time.Sleep(time.Second) },
		} {
			cache := newCache(8)
			charges := []limit.Charge{{Op: limit.Spend, Key: "k", Limits: []limit.Limit{second(1)}, Cost: 1}}
			asked := redisstore.Question(cache)
			meanwhile(cache)
			redisstore.Learn(cache, charges, []limit.Result{{RetryAfter: time.Second, ResetAfter: time.Second}}, failure.Route{}, asked)
			if redisstore.Answer(cache, charges, make([]limit.Result, 1), false) {
				t.Errorf("%s, and the denial is believed", name)
			}
		}
	})
}

// TestBucketCache_BelievesNothingOdd: a server that speaks of buckets which cannot be is asked again.
func TestBucketCache_BelievesNothingOdd(t *testing.T) {
	window := limit.NewSlidingWindow(9, 10*time.Second)
	for name, c := range map[string]struct {
		limit limit.Limit
		said  limit.Result
	}{
		"no time to wait":            {second(9), limit.Result{ResetAfter: time.Second}},
		"never":                      {second(9), limit.Result{RetryAfter: limit.Never, ResetAfter: 9 * time.Second}},
		"a window that never admits": {window, limit.Result{RetryAfter: limit.Never, ResetAfter: time.Second}},
		"the end of time":            {window, limit.Result{RetryAfter: limit.Forever, ResetAfter: limit.Forever}},
	} {
		cache := newCache(8)
		charges := []limit.Charge{{Op: limit.Spend, Key: "k", Limits: []limit.Limit{c.limit}, Cost: 1}}
		redisstore.Learn(cache, charges, []limit.Result{c.said}, failure.Route{}, redisstore.Question(cache))
		if redisstore.Answer(cache, charges, make([]limit.Result, 1), false) {
			t.Errorf("%s: %+v is believed", name, c.said)
		}
	}
}

// TestBucketCache_IsBoundInTime: what happens to the bucket elsewhere is noticed after DenialLife.
func TestBucketCache_IsBoundInTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCached(8)
		ch := limit.Charge{Op: limit.Spend, Key: "k", Limits: []limit.Limit{hourly(1)}, Cost: 1}
		for range 2 {
			c.ask(ch)
		}
		clear(c.model) // somebody deletes the key
		time.Sleep(redisstore.DenialLife - 1)
		if !c.knows(ch) {
			t.Error("the denial ended early")
		}
		time.Sleep(time.Nanosecond)
		if c.knows(ch) {
			t.Error("a denial of an hour was believed for longer than DenialLife")
		}
	})
}

// TestBucketCache_SeveralCharges: a request that needs all results is answered only if each of them is known.
func TestBucketCache_SeveralCharges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &cached{BucketCache: redisstore.CacheWithoutCollisions("a", "b", "full"), model: model{}}
		a, b, full := limit.Charge{Op: limit.Spend, Key: "a", Limits: []limit.Limit{second(1)}, Cost: 1}, limit.Charge{Op: limit.Spend, Key: "b", Limits: []limit.Limit{second(2)}, Cost: 2},
			limit.Charge{Op: limit.Spend, Key: "full", Limits: []limit.Limit{second(3)}, Cost: 1, NeedsResult: true}
		c.ask(a, b)
		time.Sleep(100 * time.Millisecond)
		c.ask(a, b)
		c.ask(full)
		if c.knows(a, full) || c.knows(full, a) || c.knows(full) {
			t.Error("something unknown was answered")
		}
		results := make([]limit.Result, 2)
		if !redisstore.Answer(c.BucketCache, []limit.Charge{a, b}, results, false) {
			t.Fatal("two buckets that deny did not")
		}
		want := []limit.Result{
			{RetryAfter: 900 * time.Millisecond, ResetAfter: 900 * time.Millisecond},
			{RetryAfter: 1900 * time.Millisecond, ResetAfter: 1900 * time.Millisecond},
		}
		if diff := cmp.Diff(want, results); diff != "" {
			t.Errorf("results (-want +got):\n%s", diff)
		}
	})
}

// TestBucketCache_IsBoundInSize fills it with more than it holds.
func TestBucketCache_IsBoundInSize(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const size = 64
		c := newCached(size)
		deny := func(key string, cost int64) limit.Charge {
			ch := limit.Charge{Op: limit.Spend, Key: key, Limits: []limit.Limit{second(cost)}, Cost: cost}
			c.ask(ch)
			c.ask(ch)
			return ch
		}
		fill := func(kind string) (known int) {
			for i := range 20 * size {
				if ch := deny(fmt.Sprint(kind, i), 1); !c.knows(ch) {
					t.Fatalf("the newest denial, %v, is not known", ch.Key)
				}
			}
			for i := range 20 * size {
				if c.knows(limit.Charge{Op: limit.Spend, Key: fmt.Sprint(kind, i), Limits: []limit.Limit{second(1)}, Cost: 1}) {
					known++
				}
			}
			return known
		}
		if known := fill("a"); known != size {
			t.Errorf("%d known, want %d", known, size)
		}
		time.Sleep(redisstore.DenialLife)
		if known := fill("b"); known != size {
			t.Errorf("%d known: the room of ended denials is not free", known)
		}
		redisstore.ForgetAll(c.BucketCache)
		time.Sleep(time.Nanosecond)
		if known := fill("c"); known != size {
			t.Errorf("%d known: the room of forgotten denials is not free", known)
		}
	})
}

// TestBucketCache_AheadOnlyIfAllAreBusy: a request with a bucket that is not busy must be decided by Redis, whatever is
// known of its other buckets.
func TestBucketCache_AheadOnlyIfAllAreBusy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var others []string
		for i := range 10 {
			others = append(others, fmt.Sprint("tenant ", i))
		}
		cache := redisstore.CacheWithoutCollisions(append(others, "all", "tenant")...)
		inAdvance := func(keys ...string) (tokens []int64) {
			var charges []limit.Charge
			for _, key := range keys {
				charges = append(charges, limit.Charge{Op: limit.Spend, Key: key, Limits: []limit.Limit{second(1000)}, Cost: 1})
			}
			time.Sleep(10 * time.Millisecond)
			if refunds := redisstore.Ahead(cache, charges); len(refunds) > 0 {
				t.Errorf("%v is given back, but was never charged", refunds[0].Charges)
			}
			for _, ch := range charges {
				tokens = append(tokens, ch.Ahead)
			}
			return tokens
		}
		for i, other := range others {
			if got := inAdvance("all", other); got[0] != 0 || got[1] != 0 {
				t.Fatalf("request %d of another tenant each time: %v tokens are charged in advance", i, got)
			}
		}
		if got := inAdvance("all"); got[0] != 3 {
			t.Errorf("a busy bucket on its own: %v tokens are charged in advance, want 3", got)
		}
		time.Sleep(100 * time.Millisecond)
		for range 7 {
			inAdvance("all", "tenant")
		}
		if got := inAdvance("all", "tenant"); got[0] != 3 || got[1] != 3 {
			t.Errorf("two busy buckets: %v tokens are charged in advance, want 3 of each", got)
		}
	})
}

// TestBucketCache_ConcurrentUse: an answer is about the bucket that was asked for, and never mixed from two.
func TestBucketCache_ConcurrentUse(t *testing.T) {
	cache := newCache(16)
	said := func(n int64) limit.Result {
		wait := time.Duration(n) * time.Hour
		return limit.Result{RetryAfter: wait, ResetAfter: wait}
	}
	charges := func(n int64) []limit.Charge {
		return []limit.Charge{{Op: limit.Spend, Key: fmt.Sprint(n), Limits: []limit.Limit{hourly(n)}, Cost: n}}
	}
	const keys, rounds = 40, 3000
	var learners, readers sync.WaitGroup
	var learnt atomic.Bool
	var answers atomic.Int64
	for connection := range uint64(3) {
		learners.Go(func() {
			r := rand.New(rand.NewPCG(connection, 1))
			for i := range rounds {
				n := 1 + r.Int64N(keys)
				result := said(n)
				result.Allowed = i%5 == 0
				redisstore.Learn(cache, charges(n), []limit.Result{result}, failure.Route{}, redisstore.Question(cache))
				if i%50 == 0 {
					redisstore.ForgetAll(cache)
				}
			}
		})
	}
	for reader := range uint64(4) {
		readers.Go(func() {
			r, results := rand.New(rand.NewPCG(reader, 2)), make([]limit.Result, 1)
			for after := 0; after < rounds; { // all the time that others learn, and then so many times
				if learnt.Load() {
					after++
				}
				n := 1 + r.Int64N(keys)
				if !redisstore.Answer(cache, charges(n), results, false) {
					continue
				}
				answers.Add(1)
				want, got := said(n), results[0]
				if age := want.RetryAfter - got.RetryAfter; age < 0 || age > redisstore.DenialLife {
					t.Errorf("of bucket %d: %+v", n, got)
				}
			}
		})
	}
	learners.Wait()
	learnt.Store(true)
	readers.Wait()
	if answers.Load() == 0 {
		t.Error("nothing was answered: this test tests nothing")
	}
}

func TestBucketCache_LooksUpWithoutAllocation(t *testing.T) {
	for name, s := range cacheStates() {
		charges, results := []limit.Charge{s.asked}, make([]limit.Result, 1)
		s.deny()
		if allocs := testing.AllocsPerRun(1000, func() {
			_ = redisstore.Answer(s.BucketCache, charges, results, false)
		}); allocs != 0 {
			t.Errorf("%s: %v allocations", name, allocs)
		}
	}
}

// cacheState is a cache that knows of denied being denied, and a request for asked.
type cacheState struct {
	*cached
	denied, asked limit.Charge
}

// deny has the cache know for another DenialLife.
func (s cacheState) deny() {
	if s.denied.Key != "" {
		s.ask(s.denied)
		s.ask(s.denied)
	}
}

// cacheStates are those that cost a request different amounts.
func cacheStates() map[string]cacheState {
	key := "rl:v1:{0123456789abcdefghijkl}:resumint.tailor:1"
	bucket := limit.Charge{Op: limit.Spend, Key: key, Limits: []limit.Limit{hourly(1)}, Cost: 1}
	window := limit.Charge{Op: limit.Spend, Key: key, Limits: []limit.Limit{limit.NewSlidingWindow(1, time.Hour)}, Cost: 1}
	other := bucket
	other.Key += "2"
	states := map[string]cacheState{}
	for name, denied := range map[string]limit.Charge{
		"nothing": {}, "others": other, "token_bucket": bucket, "sliding_window": window,
	} {
		asked := denied
		if name == "nothing" || name == "others" {
			asked = bucket
		}
		states[name] = cacheState{cached: newCached(redisstore.BucketCacheSize), denied: denied, asked: asked}
	}
	return states
}

// BenchmarkBucketCache_Deny is what the cache costs a request, by what is denied.
func BenchmarkBucketCache_Deny(b *testing.B) {
	for name, s := range cacheStates() {
		b.Run("denied="+name, func(b *testing.B) {
			b.ReportAllocs()
			charges, results := []limit.Charge{s.asked}, make([]limit.Result, 1)
			for i := 0; b.Loop(); i++ {
				if i%1_000_000 == 0 { // long before the denial ends
					s.deny()
				}
				_ = redisstore.Answer(s.BucketCache, charges, results, false)
			}
		})
	}
}

// BenchmarkBucketCache_Learn is what the cache costs a connection for each decision.
func BenchmarkBucketCache_Learn(b *testing.B) {
	denied, admitted := limit.Result{RetryAfter: time.Hour, ResetAfter: time.Hour}, limit.Result{Allowed: true}
	for name, result := range map[string]limit.Result{"denied": denied, "admitted": admitted} {
		b.Run("result="+name, func(b *testing.B) {
			b.ReportAllocs()
			s := cacheStates()["others"]
			for i := 0; b.Loop(); i++ {
				if i%1_000_000 == 0 {
					s.deny()
				}
				redisstore.Learn(s.BucketCache, []limit.Charge{s.asked}, []limit.Result{result}, failure.Route{}, redisstore.Question(s.BucketCache))
			}
		})
	}
}

// Ten requests come during each round trip. Only those that ask for the next tokens may have to wait.
func TestBucketCache_AsksBeforeTokensRunOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cache, waited := newCache(8), 0
		for i := range 5000 {
			time.Sleep(200 * time.Microsecond)
			charges := []limit.Charge{{Op: limit.Spend, Key: "k", Limits: []limit.Limit{second(100_000)}, Cost: 1}}
			if redisstore.Answer(cache, charges, make([]limit.Result, 1), true) {
				continue
			}
			redisstore.Ahead(cache, charges)
			if i > 500 && charges[0].Ahead == 0 {
				waited++
			}
			asked := redisstore.Question(cache)
			time.AfterFunc(2*time.Millisecond, func() {
				redisstore.Learn(cache, charges, []limit.Result{{Allowed: true, Remaining: 95_000, Ahead: charges[0].Ahead}}, failure.Route{}, asked)
			})
		}
		if waited > 0 {
			t.Errorf("%d requests waited for tokens that another one had asked for", waited)
		}
	})
}

// The prefetch is the last that the fixed window grants, and the sliding window has an admission just before it.
func TestBucketCache_ARequestFromPrefetchedTokensCanBeRefunded(t *testing.T) {
	client := labtest.NewServer(t, lab.Config{}).Client()
	b := limit.Bucket{Key: "k", Limits: []limit.Limit{limit.NewSlidingWindow(1000, 400*time.Millisecond), limit.NewFixedWindow(1000, time.Second)}}
	const windowEnd = 1_800_000_000 * limit.Micro
	decide := func(before time.Duration, charge limit.Charge) limit.Result {
		charges, results := []limit.Charge{charge}, make([]limit.Result, 1)
		reply, err := client.Eval(t.Context(), storetest.ClockInArgument+scripts.Decide(), []string{b.Key},
			scripts.AppendRequest(nil, charges, false), windowEnd-before.Microseconds()).Text()
		if _, reading := scripts.ReadResults(reply, charges, results); reading != scripts.Decided {
			t.Fatal(reading, err)
		}
		return results[0]
	}
	prefetch := b.Spend(1, 3, limit.IfAdmitted)
	prefetch.Ahead = 10
	prefetched := decide(limit.AheadTime, prefetch)

	fromMemory := make([]limit.Result, 1)
	synctest.Test(t, func(t *testing.T) {
		cache := newCache(8)
		redisstore.Learn(cache, []limit.Charge{prefetch}, []limit.Result{prefetched}, failure.Route{}, redisstore.Question(cache))
		if !redisstore.Answer(cache, []limit.Charge{b.Spend(1, 4, limit.IfAdmitted)}, fromMemory, true) {
			t.Fatalf("no answer from the tokens of %+v", prefetched)
		}
	})
	timed := b.Refund(4)
	timed.ChargedAt = fromMemory[0].ChargedAt
	decide(limit.AheadTime/2, timed)

	stored := storetest.ReadBucket(client.Get(t.Context(), b.Key).Val())
	want := []limit.Admission{{At: prefetched.ChargedAt, Tokens: 3}, {At: windowEnd, Tokens: 6}}
	if diff := cmp.Diff(want, stored[0].State.Admitted); diff != "" {
		t.Errorf("the sliding window (-want +got):\n%s", diff)
	}
	if got := stored[1].State.Level; got != 9 {
		t.Errorf("the fixed window counts %d tokens, want 9", got)
	}
}

// A token bucket would take the refund of a request in full, which could enlarge a burst.
func TestBucketCache_UnusedTokensAreNotReturnedLikeARefund(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		returned := make(chan limit.Charge, 1)
		cache := redisstore.NewBucketCache(8, func(unused limit.Charge) { returned <- unused })
		charges := []limit.Charge{{Op: limit.Spend, Key: "k", Limits: []limit.Limit{second(1000)}, Cost: 1}}
		results := []limit.Result{{Allowed: true, Remaining: 999, Ahead: 10, ChargedAt: 12345}}
		redisstore.Learn(cache, charges, results, failure.Route{}, redisstore.Question(cache))
		charges[0] = <-returned
		redisstore.Ahead(cache, charges) // Every call passes this on its way to Redis.
		if c := &charges[0]; !c.ReturnsPrefetched() || c.Cost != -10 || c.ChargedAt != 12345 {
			t.Errorf("the unused tokens are returned by %+v", c)
		}
	})
}

func TestBucketCache_PrefetchesNoTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for queue, prefetches := range map[int64]bool{0: true, 500: false} {
			cache, prefetched := newCache(redisstore.BucketCacheSize), int64(0)
			for range 20 {
				time.Sleep(10 * time.Millisecond)
				charges := []limit.Charge{{Op: limit.Spend, Key: "all", Limits: []limit.Limit{second(1000)}, Cost: 1, Queue: queue}}
				redisstore.Ahead(cache, charges)
				prefetched += charges[0].Ahead
			}
			if prefetched > 0 != prefetches {
				t.Errorf("with a queue of %d, %d tokens are prefetched", queue, prefetched)
			}
		}
	})
}
