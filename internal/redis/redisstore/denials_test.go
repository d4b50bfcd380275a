package redisstore

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/honestlimit/ratelimit/pkg/emergency"
	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/pkg/memstore"
)

// cachedMemory is the cache of a Store in front of buckets in memory.
type cachedMemory struct {
	Store
	memory   *memstore.Store
	calls    int
	timesOut bool
	// isSilent lets only the calls time out that the cache does not answer.
	isSilent bool
}

func (m *cachedMemory) Submit(c *failure.Call) {
	if m.timesOut {
		c.Refuse(failure.CauseDeadline)
		return
	}
	if !m.answerFromCache(c) {
		m.calls++
		if m.isSilent {
			c.Refuse(failure.CauseDeadline)
			return
		}
		m.memory.Decide(c.Charges, c.Results)
		m.cache.learn(c.Charges, c.Results, c.Route, m.cache.now())
	}
	c.Finish()
}

// cacheWithoutCollisions returns a cache in which these keys, and those of their blocks, have places of their own.
func cacheWithoutCollisions(keys ...string) *bucketCache {
	for {
		c, taken := newBucketCache(1024, func([]*failure.Call) {}), map[any]bool{}
		for _, key := range keys {
			for _, key := range []string{key, limit.Bucket{}.AsBlockFor(key).Key} {
				s, _ := c.lastSeen(key)
				taken[s], taken[c.place(key)] = true, true
			}
		}
		if len(taken) == 4*len(keys) {
			return c
		}
	}
}

// addOperation adds the operation that a word stands for: a key, or a key and a variant after a slash.
func addOperation(p *failure.Plan, word string) {
	key, variant, _ := strings.Cut(word, "/")
	l := map[string]limit.Limit{
		"minute": limit.NewSlidingWindow(1, time.Minute), "hour": limit.NewSlidingWindow(1, time.Hour),
		"brief": limit.NewSlidingWindow(1, 100*time.Millisecond), "two": limit.NewSlidingWindow(2, time.Hour),
		"wide": limit.NewSlidingWindow(9, time.Hour),
	}[key]
	b := limit.Bucket{Key: key, Limits: []limit.Limit{l}, Endpoint: &limit.Endpoint{FailMode: limit.FailOpen}}
	op := p.Add(b.Spend(1, 1, limit.IfAdmitted))
	switch variant {
	case "raised":
		op.Limits[0].Capacity += 10
	case "costly":
		op.Cost = 5
	case "shadow":
		op.Shadow = true
	case "quota":
		op.Quota = true
	case "always":
		op.Charging = limit.Always
	case "where_denied":
		op.Charging = limit.WhereDenied
	case "refund":
		op.Charge = b.Refund(1)
	case "estimate":
		op.IsEstimate, op.Reservation = true, failure.Reservation{Tokens: 1, Lifetime: time.Minute}
	case "blocks":
		op.Block = limit.Bucket{
			Limits: []limit.Limit{limit.NewSlidingWindow(1, 24*time.Hour)}, Endpoint: b.Endpoint,
		}.AsBlockFor(key)
	}
}

func TestCachedDenial_AnswersForOtherBuckets(t *testing.T) {
	// A history has requests and pauses. The answer to its last request has the wait, what each bucket has left, and who
	// has answered.
	for name, c := range map[string]struct{ history, want string }{
		"other numbers are repeated":          {"minute wide, minute wide, minute wide", "1m0s [denied 8] cache"},
		"an unread bucket has none":           {"minute, minute, wide minute", "1m0s [unread denied] cache"},
		"numbers last for a second":           {"minute, minute wide, 1s, minute, minute wide", "59s [denied unread] cache"},
		"numbers of other limits are dropped": {"minute, minute wide, minute wide/raised", "1m0s [denied unread] cache"},
		"a denial lasts for a second":         {"minute, minute, 1s, minute wide", "59s [denied 9] store"},
		"a denial ends with its wait":         {"brief, brief, 100ms, brief wide", "0s [0 8] store"},
		"a raised limit ends it":              {"minute, minute, minute/raised wide", "0s [9 8] store"},
		"a refund ends it":                    {"minute, minute, minute/refund, minute wide", "0s [0 8] store"},
		"a shadow policy denies no other":     {"minute/shadow, minute/shadow, minute/shadow wide", "0s [denied 8] store"},
		"a quota denies no other":             {"minute/quota, minute/quota, minute/quota wide", "1m0s [denied 8] store"},
		"charge: always is charged":           {"minute, minute, minute wide/always", "1m0s [denied 8] store"},
		"where_denied may be charged":         {"minute, minute, minute wide/where_denied", "1m0s [denied 9] store"},
		"a refund is made":                    {"minute wide, minute, minute wide/refund", "1m0s [denied 9] store"},
		"the longest cached wait counts":      {"minute hour, minute, hour, minute hour wide", "1h0m0s [denied denied unread] cache"},
		"an old and longer wait is read":      {"minute hour, hour, 2s, minute, minute hour", "59m58s [denied denied] store"},
		"a used up bucket is read":            {"minute, minute, hour, minute hour", "1h0m0s [denied denied] store"},
		"also if less than its cost is left":  {"minute, minute, wide/costly, minute wide/costly", "1h0m0s [denied denied] store"},
		"a higher cost is read after a pause": {"minute wide/costly, minute wide, 101ms, minute wide/costly", "59m59.899s [denied denied] store"},
		"but not in a flood":                  {"minute wide/costly, minute wide, 60ms, minute, 60ms, minute wide/costly", "59.88s [denied unread] cache"},
		"but not for a shorter wait":          {"hour, hour, minute, minute hour", "1h0m0s [unread denied] cache"},
		"nor in shadow mode":                  {"minute, minute, hour/shadow, minute hour/shadow", "1m0s [denied unread] cache"},
		"a used up bucket starts its block":   {"hour, hour, brief, hour brief/blocks", "24h0m0s [denied denied] store"},
		"so does a cached denial":             {"minute, minute, minute/blocks", "24h0m0s [denied] store"},
		"a new block is read":                 {"minute brief, minute brief/blocks, 200ms, minute brief/blocks", "23h59m59.8s [denied denied] store"},
		"a block denies the others":           {"brief, brief/blocks, 2s, brief/blocks, brief/blocks wide", "23h59m58s [denied unread] cache"},
		"estimates elsewhere do not matter":   {"minute wide/estimate, minute wide/estimate, minute wide/estimate", "1m0s [denied 8] cache"},
		"estimates deny no other":             {"hour/estimate, hour/estimate, hour/estimate wide", "1s [denied 9] store"},
		"old numbers refill no bucket":        {"hour two, hour two, two, 1ms, hour two, timeout, two", "59.999s [] cache"},
		"an unread bucket is not empty":       {"minute, minute, minute wide, timeout, wide", "0s [] cache"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				store := &cachedMemory{Store: Store{cache: cacheWithoutCollisions("minute", "hour", "brief", "two", "wide")}}
				store.memory, _ = memstore.New(memstore.Config{})
				guard, err := failure.NewGuard(store, nil, emergency.New(), failure.GuardConfig{})
				if err != nil {
					t.Fatal(err)
				}
				var got string
				for step := range strings.SplitSeq(c.history, ", ") {
					if pause, err := time.ParseDuration(step); err == nil {
						time.Sleep(pause)
					} else if step == "timeout" {
						store.timesOut = true
					} else {
						got = store.play(t, guard, step)
					}
				}
				if got != c.want {
					t.Errorf("got %s, want %s", got, c.want)
				}
			})
		})
	}
}

func TestCachedDenial_BlockAnswersAnyCost(t *testing.T) {
	const blockFor = 15 * time.Minute
	sliding, fixed := limit.NewSlidingWindow(1000, time.Hour), limit.NewFixedWindow(1000, time.Hour)
	for name, c := range map[string]struct {
		limit       limit.Limit
		first, step int64
		keepsWait   bool // that of the first cost, and not only that of the block
	}{
		"rising":                    {sliding, 1, 1, true},
		"falling":                   {sliding, 400, -1, false},
		"falling in a fixed window": {fixed, 400, -1, true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				store, send := newBlockingKey(t, c.limit, blockFor)
				for range 3 {
					send(500)
				}
				before := store.calls
				want := send(c.first).RetryAfter
				if want <= blockFor {
					t.Fatalf("the limit's wait of %v is no longer than the block", want)
				}
				if !c.keepsWait {
					want = blockFor
				}
				for i := int64(1); i < 400; i++ {
					if d := send(c.first + i*c.step); d.Allowed || d.RetryAfter != want {
						t.Fatalf("cost %d: got %+v, want a wait of %v", c.first+i*c.step, d, want)
					}
				}
				if calls := store.calls - before; calls != 1 {
					t.Errorf("400 requests made %d calls, want 1", calls)
				}
				time.Sleep(denialLife)
				if send(7); store.calls-before != 2 {
					t.Error("the store was not asked again after a second")
				}
			})
		})
	}
}

func TestCachedDenial_BlockedKeyGetsTheWaitOfItsCostOutsideAFlood(t *testing.T) {
	const blockFor = 15 * time.Minute
	for name, c := range map[string]struct {
		gap       time.Duration
		costs     []int64
		wantCalls int
		isExact   bool
	}{
		"a pause before each cost":   {floodGap + time.Millisecond, []int64{2, 5, 4, 1, 5}, 20, true},
		"costs that have had room":   {floodGap + time.Millisecond, []int64{3, 1, 2}, 4, true},
		"a flood with varying costs": {floodGap / 3, []int64{2, 5, 4, 1, 5}, 1, false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				store, send := newBlockingKey(t, limit.NewSlidingWindow(5, time.Hour), blockFor)
				began := time.Now()
				send(2)
				send(5)
				before := store.calls
				for i := range 20 {
					time.Sleep(c.gap)
					cost, want := c.costs[i%len(c.costs)], blockFor-time.Since(began)
					if cost > 3 {
						want = time.Hour - time.Since(began)
					}
					if d := send(cost); d.Allowed || c.isExact && d.RetryAfter != want {
						t.Errorf("request %d of cost %d: got %+v, want a wait of %v", i, cost, d, want)
					}
				}
				if calls := store.calls - before; calls > c.wantCalls {
					t.Errorf("20 requests made %d calls, want at most %d", calls, c.wantCalls)
				}
			})
		})
	}
}

func TestCachedDenial_OnlyTheFirstRequestOfAWaveReachesRedis(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store, send := newBlockingKey(t, limit.NewSlidingWindow(100, time.Hour), time.Minute)
		for range 3 {
			send(90)
		}
		store.isSilent = true // No reply arrives, so only the requests themselves show that they are a flood.
		for wave := range 3 {
			time.Sleep(2 * floodGap)
			before := store.calls
			for cost := range int64(50) {
				send(11 + cost)
			}
			if calls := store.calls - before; calls != 1 {
				t.Errorf("wave %d has made %d calls, want 1", wave, calls)
			}
		}
	})
}

// newBlockingKey returns a store, and a function that sends it a request for a key with block_for.
func newBlockingKey(t *testing.T, l limit.Limit, blockFor time.Duration) (*cachedMemory, func(cost int64) failure.Decision) {
	store := &cachedMemory{Store: Store{cache: cacheWithoutCollisions("key")}}
	store.memory, _ = memstore.New(memstore.Config{})
	guard, err := failure.NewGuard(store, nil, emergency.New(), failure.GuardConfig{})
	if err != nil {
		t.Fatal(err)
	}
	b := limit.Bucket{Key: "key", Limits: []limit.Limit{l}, Endpoint: &limit.Endpoint{}}
	return store, func(cost int64) failure.Decision {
		var p failure.Plan
		p.Add(b.Spend(1, cost, limit.IfAdmitted)).Block = limit.Bucket{
			Limits: []limit.Limit{limit.NewSlidingWindow(1, blockFor)}, Endpoint: b.Endpoint,
		}.AsBlockFor(b.Key)
		return guard.Execute(t.Context(), &p)
	}
}

func (m *cachedMemory) play(t *testing.T, guard *failure.Guard, request string) string {
	var p failure.Plan
	for word := range strings.FieldsSeq(request) {
		addOperation(&p, word)
	}
	calls, by := m.calls, "cache"
	d := guard.Execute(t.Context(), &p)
	if m.calls > calls {
		by = "store"
	}
	var left []any
	for _, op := range p.Operations {
		switch {
		case d.Degraded():
		case !op.Result.Allowed:
			left = append(left, "denied")
		case op.Result.Unread:
			left = append(left, "unread")
		default:
			left = append(left, op.Result.Remaining)
		}
	}
	return fmt.Sprint(d.RetryAfter, " ", left, " ", by)
}

func TestCachedDenial_AllocatesNothingForAnAllowedRequestOrAFlood(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &Store{cache: cacheWithoutCollisions("minute", "wide")}
		var p failure.Plan
		addOperation(&p, "minute")
		addOperation(&p, "wide")
		c := failure.NewCall([]limit.Charge{p.Operations[0].Charge, p.Operations[1].Charge}, time.Now())
		allowed := []limit.Result{{Allowed: true, ResetAfter: time.Minute}, {Allowed: true, Remaining: 8}}
		if n := testing.AllocsPerRun(100, func() {
			s.answerFromCache(c)
			s.cache.learn(c.Charges, allowed, c.Route, s.cache.now())
		}); n != 0 {
			t.Errorf("an allowed request makes %v allocations", n)
		}
		s.cache.learn(c.Charges, []limit.Result{{RetryAfter: time.Minute, ResetAfter: time.Minute}, allowed[1]}, c.Route, s.cache.now())
		if n := testing.AllocsPerRun(100, func() {
			if !s.answerFromCache(c) {
				t.Error("the denial is not cached")
			}
		}); n != 0 {
			t.Errorf("a cached denial makes %v allocations", n)
		}
	})
}

// A denial can leave the cache at any moment, also while it answers a request. The answer must then be that denial or
// none: the other buckets are skipped, so a request that is allowed would not be charged.
func TestCachedDenial_ThatEndsMeanwhileAllowsNothing(t *testing.T) {
	for name, end := range map[string]func(c *bucketCache, denied limit.Charge){
		"it expires":  func(*bucketCache, limit.Charge) { time.Sleep(denialLife) },
		"Redis fails": func(c *bucketCache, _ limit.Charge) { c.forgetAll() },
		"it is evicted": func(c *bucketCache, denied limit.Charge) {
			c.place(denied.Key).bucket.Store(&knownBucket{key: "other"})
		},
		"a refund arrives": func(c *bucketCache, denied limit.Charge) {
			room := limit.Result{Allowed: true, Remaining: 1}
			c.learn([]limit.Charge{denied.Inverse()}, []limit.Result{room}, failure.Route{}, c.now())
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var p failure.Plan
				addOperation(&p, "wide")
				addOperation(&p, "minute")
				charges := []limit.Charge{p.Operations[0].Charge, p.Operations[1].Charge}
				denial := limit.Result{RetryAfter: time.Minute, ResetAfter: time.Minute}
				// Each bucket is looked up twice. The denial ends before any of those, or not at all.
				for endsAt := range 2*len(charges) + 1 {
					c, results := cacheWithoutCollisions("minute", "wide"), make([]limit.Result, len(charges))
					c.learn(charges[1:], []limit.Result{denial}, failure.Route{}, c.now())
					lookups := 0
					isAnswered := denyFromCache(charges, results, func(string) *bucketCache {
						if lookups++; lookups == endsAt {
							end(c, charges[1])
						}
						return c
					})
					if (isAnswered || endsAt == 0) && results[1] != denial {
						t.Errorf("ended before lookup %d: the answer is %+v, want %+v", endsAt, results[1], denial)
					}
				}
			})
		})
	}
}
