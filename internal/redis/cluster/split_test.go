package cluster

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"go.uber.org/goleak"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/pkg/emergency"
	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
	"github.com/honestlimit/ratelimit/test/lib/storetest"
)

// held answers only when release is closed.
func held(f *fakes, release <-chan struct{}, reply string) func([]string) string {
	return func([]string) string {
		f.mu.Unlock()
		<-release
		f.mu.Lock()
		return reply
	}
}

// awaitLog waits until so many commands were logged, and returns them in order of the alphabet.
func (f *fakes) awaitLog(t *testing.T, n int) (all []string) {
	t.Helper()
	labtest.Eventually(t, "the nodes are asked", func() bool { all = append(all, f.log()...); return len(all) >= n })
	slices.Sort(all)
	return all
}

// TestStore_OneSlotFails: the call fails at once, and the other slot gives back what it was charged, whenever it
// answers.
func TestStore_OneSlotFails(t *testing.T) {
	for name, failsFirst := range map[string]bool{"after the other has admitted": false, "before the other has answered": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := startFakes(t, 2)
				cfg := f.config()
				cfg.Store.Connections = 1
				r := run(t, cfg).serving()
				failing, admitting := f.key(0, 1), f.key(1, 1)
				fail, admit := make(chan struct{}), make(chan struct{})
				f.answer(0, held(f, fail, "-OOM command not allowed\r\n"))
				f.answer(1, held(f, admit, admits(1)))
				call := r.submit(one(failing), one(admitting))
				f.awaitLog(t, 2)
				order := []chan struct{}{admit, fail}
				if failsFirst {
					slices.Reverse(order)
				}
				close(order[0])
				if failsFirst {
					if got := r.cause(call); got != failure.CauseOOM {
						t.Errorf("the call ended with %v", got)
					}
				} else {
					labtest.Eventually(t, "one has answered", func() bool { return r.Stats().Store.InFlight == 1 })
				}
				f.answer(1, nil)
				close(order[1])
				if !failsFirst {
					if got := r.cause(call); got != failure.CauseOOM {
						t.Errorf("the call ended with %v", got)
					}
				}
				if diff := cmp.Diff([]string{"1: " + admitting}, f.awaitLog(t, 1)); diff != "" {
					t.Errorf("asked afterwards (-want +got):\n%s", diff)
				}
				labtest.Eventually(t, "it is counted", func() bool { return r.Stats().Refunds.Done == 1 })
			})
		})
	}
}

// TestStore_SilenceIsNotRefunded: a node that does not answer may not have charged anything, so nothing is refunded.
func TestStore_SilenceIsNotRefunded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := startFakes(t, 2)
		cfg := f.config()
		cfg.Store.Timing.Timeout, cfg.Store.Timing.CheckInterval = 50*time.Millisecond, time.Hour
		r := run(t, cfg).serving()
		f.answer(0, func([]string) string { return "" })
		f.answer(1, func([]string) string { return denies() })
		start := time.Now()
		call := r.submit(one(f.key(0, 1)), one(f.key(1, 1)))
		if got := r.cause(call); got != failure.CauseIOTimeout || time.Since(start) != cfg.Store.Timing.Timeout {
			t.Errorf("the call ended with %v after %v", got, time.Since(start))
		}
		f.awaitLog(t, 2)
		time.Sleep(time.Second) // A refund would be counted by now.
		if got := r.Stats().Refunds; got != (RefundStats{}) {
			t.Errorf("refunds %+v", got)
		}
	})
}

// TestStore_ARefundThatFails is given up and counted.
func TestStore_ARefundThatFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := startFakes(t, 2)
		r := run(t, f.config()).serving()
		asked := 0
		f.answer(0, func([]string) string {
			if asked++; asked == 1 {
				return admits(1)
			}
			return "-OOM command not allowed\r\n"
		})
		f.answer(1, func([]string) string { return denies() })
		r.take(one(f.key(0, 1)), one(f.key(1, 1)))
		labtest.Eventually(t, "the refund is lost", func() bool { return r.Stats().Refunds.Lost == 1 })
	})
}

// Without a guard nothing repeats a refund, so it must outlast a slow round trip that is ahead of it.
func TestStore_ARefundWaitsForABusyNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := startFakes(t, 2)
		cfg := f.config()
		cfg.Store.Connections = 1
		r := run(t, cfg).serving()
		deny := make(chan struct{})
		f.answer(1, held(f, deny, denies()))
		r.submit(one(f.key(0, 1)), one(f.key(1, 1)))
		synctest.Wait()
		f.nodes[0].Delay(cfg.Store.Budget / 2)
		r.submit(one(f.key(0, 2)))
		synctest.Wait()
		close(deny)
		time.Sleep(2 * cfg.Store.Budget)
		if got := r.Stats().Refunds; got != (RefundStats{Done: 1}) {
			t.Errorf("refunds %+v", got)
		}
	})
}

// TestStore_APromotedReplicaStartsAnew: a node that was dialed while it was still a replica is tried at once when it
// takes over, whatever its breaker and the back-off have learnt.
func TestStore_APromotedReplicaStartsAnew(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := startFakes(t, 2)
		added := f.network.NewServer(func(args []string) string {
			if args[0] == "role" {
				return "*5\r\n$5\r\nslave\r\n$1\r\nh\r\n:1\r\n$9\r\nconnected\r\n:0\r\n"
			}
			return labtest.Healthy(func([]string) string { return "-ERR no\r\n" })(args)
		})
		f.added = added.Addr()
		cfg := f.config()
		cfg.poll = 20 * time.Millisecond
		// Nothing but a new start brings decisions back in the time of a test.
		cfg.Breaker.Quarantine, cfg.Breaker.EarlyEnd = 10*labtest.Timeout, 10*labtest.Timeout
		cfg.Store.Timing.BackoffMax = 10 * labtest.Timeout
		r := run(t, cfg)
		promoted := func() (ShardStats, bool) {
			for _, sh := range r.Stats().Shards {
				if sh.Address == added.Addr() {
					return sh, true
				}
			}
			return ShardStats{}, false
		}
		labtest.Eventually(t, "the replica was given up", func() bool {
			sh, found := promoted()
			return found && sh.Breaker.State == failure.Open
		})
		added.Say(f.as(2))
		f.promote(added.Addr())
		labtest.Eventually(t, "the promoted node decides", func() bool {
			sh, _ := promoted()
			return sh.Slots > 0 && r.cause(r.submit(one(f.key(0, 1)))) == failure.CauseNone
		})
		if sh, _ := promoted(); sh.Breaker.Opened > 0 || sh.Slots != Slots/2 {
			t.Errorf("the promoted node is %+v, want a breaker that never opened, and half of the slots", sh)
		}
	})
}

// breaks opens the breaker of the first shard.
func breaks(t *testing.T, f *fakes, r *rig) {
	t.Helper()
	f.answer(0, fails("OOM command not allowed"))
	labtest.Eventually(t, "the breaker is open", func() bool {
		return r.cause(r.submit(one(f.key(0, 1)))) == failure.CauseBreakerOpen
	})
	f.log()
}

// TestStore_ABreakerPerShard: a shard whose breaker is open is answered for without being asked, and takes no request
// down with it that is not its own.
func TestStore_ABreakerPerShard(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := startFakes(t, 2)
		cfg := f.config()
		cfg.Breaker.NoEarlyEnd = true
		r := run(t, cfg).serving()
		breaks(t, f, r)
		broken, fine := f.key(0, 1), f.key(1, 1)
		r.take(one(fine))
		if got := r.cause(r.submit(one(fine), one(broken))); got != failure.CauseBreakerOpen {
			t.Errorf("a call of both shards ended with %v", got)
		}
		if diff := cmp.Diff([]string{"1: " + fine}, f.log()); diff != "" {
			t.Errorf("asked (-want +got):\n%s", diff)
		}
		states := map[failure.State]int{}
		for _, s := range r.Stats().Shards {
			states[s.Breaker.State]++
		}
		if diff := cmp.Diff(map[failure.State]int{failure.Open: 1, failure.Closed: 1}, states); diff != "" {
			t.Errorf("breakers (-want +got):\n%s", diff)
		}
	})
}

func TestStore_AShadowBucketOnABrokenShardFailsNoRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := startFakes(t, 2)
		cfg := f.config()
		cfg.Breaker.NoEarlyEnd = true
		r := run(t, cfg).serving()
		shadow, enforced := one(f.key(0, 1)), one(f.key(1, 1))
		shadow.Shadow = true
		f.answer(0, fails("OOM command not allowed"))
		if got := r.take(shadow, enforced); !got[1].Allowed {
			t.Errorf("while the shard fails: %+v", got)
		}
		breaks(t, f, r)
		f.answer(1, func([]string) string { return denies() })
		if got := r.take(shadow, enforced); got[1].Allowed {
			t.Errorf("while its breaker is open: %+v", got)
		}
	})
}

// TestStore_AnyRequestProbes: whatever its requests look like, a shard that works again is found out.
func TestStore_AnyRequestProbes(t *testing.T) {
	for name, buckets := range map[string]func(f *fakes) []string{
		"of one slot":                     func(f *fakes) []string { return []string{f.key(0, 1)} },
		"of two slots of the shard":       func(f *fakes) []string { return []string{f.key(0, 1), f.key(0, 2)} },
		"of a slot of each of two shards": func(f *fakes) []string { return []string{f.key(1, 1), f.key(0, 1)} },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := startFakes(t, 2)
				cfg := f.config()
				cfg.Breaker.Quarantine = 20 * time.Millisecond
				r := run(t, cfg).serving()
				breaks(t, f, r)
				keys := buckets(f)
				ask := func() failure.Cause {
					if len(keys) == 1 {
						return r.cause(r.submit(one(keys[0])))
					}
					return r.cause(r.submit(one(keys[0]), one(keys[1])))
				}
				opened := func() (n uint64) {
					for _, s := range r.Stats().Shards {
						n += s.Breaker.Opened
					}
					return n
				}
				// What is sent elsewhere is no answer to whether the shard works, and must not use up the only permit.
				f.answer(0, fails("CLUSTERDOWN it is"))
				labtest.Eventually(t, "probes get through", func() bool { return ask() == failure.CauseClusterDown })
				before := opened()
				// A permit comes back with the answer to the part that had it, so no probe has to wait for the clock.
				for n := range 20 {
					synctest.Wait()
					if got := ask(); got != failure.CauseClusterDown {
						t.Fatalf("probe %d ended with %v: a permit was lost", n, got)
					}
				}
				if got := opened(); got != before {
					t.Errorf("%d openings after answers that are no evidence", got-before)
				}
				f.answer(0, nil)
				labtest.Eventually(t, "a probe succeeds", func() bool { return ask() == failure.CauseNone })
				for _, s := range r.Stats().Shards {
					if s.Breaker.State != failure.Closed {
						t.Errorf("the breaker of %s is %v", s.Address, s.Breaker.State)
					}
				}
			})
		})
	}
}

// TestStore_Close: calls before, during and after it get an answer, and nothing is left running.
func TestStore_Close(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := startFakes(t, 2)
		s, err := New(f.config().Config)
		if err != nil {
			t.Fatal(err)
		}
		early := failure.NewCall(nil, time.Now())
		early.Charges = append(early.Charges, one(f.key(0, 1)))
		s.Submit(early)
		if <-early.Done(); early.Cause() != failure.CauseNotConnected {
			t.Errorf("a call before Run ended with %v", early.Cause())
		}
		running := goleak.IgnoreCurrent()
		r := run(t, f.config()).serving()
		release := make(chan struct{})
		f.answer(0, held(f, release, admits(1)))
		waiting := r.submit(one(f.key(0, 1)), one(f.key(1, 1)))
		f.awaitLog(t, 2)
		stopped := make(chan struct{})
		go func() { r.stop(); close(stopped) }()
		labtest.Eventually(t, "the store is closed", func() bool {
			return r.cause(r.submit(one(f.key(1, 1)))) == failure.CauseClosed
		})
		close(release)
		if got := r.cause(waiting); got != failure.CauseNone {
			t.Errorf("what was in flight ended with %v", got)
		}
		<-stopped
		synctest.Wait() // The goroutines of the fakes end when they see that their client is gone.
		goleak.VerifyNone(t, running)
		if got := r.cause(r.submit(one(f.key(1, 1)))); got != failure.CauseClosed {
			t.Errorf("a call after the end ended with %v", got)
		}
	})
}

// TestStore_NobodyAnswers: calls fail at once, and the first node that can be asked changes that.
func TestStore_NobodyAnswers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := startFakes(t, 1)
		f.nodes[0].Freeze()
		cfg := f.config()
		cfg.Addresses = append(cfg.Addresses, "127.0.0.1:1")
		cfg.timeout = 50 * time.Millisecond
		r := run(t, cfg)
		labtest.Eventually(t, "it was tried in vain", func() bool { return r.Stats().ReloadsFailed > 0 })
		if got := r.cause(r.submit(one("x"))); got != failure.CauseDial {
			t.Errorf("a call ended with %v", got)
		}
		f.nodes[0].Thaw()
		r.serving().take(one("x"))
		if s := r.Stats(); s.Epoch != 1 || s.Seen.IsZero() {
			t.Errorf("epoch %d, seen %v", s.Epoch, s.Seen)
		}
	})
}

// settle waits until nothing is being given back.
func (r *rig) settle() {
	r.t.Helper()
	labtest.Eventually(r.t, "refunds arrive", func() bool { return r.Stats().Refunds.InFlight == 0 })
}

// bucket is what a model knows of one.
type bucket struct {
	key   string
	limit limit.Limit
	held  int64
}

func newBucket(random *rand.Rand) bucket {
	l := randomLimit(random)
	return bucket{key: fmt.Sprint(random.Uint64()), limit: l, held: l.Tokens()}
}

func (b *bucket) fits(cost int64) bool { return max(1, cost) <= b.held }

// randomLimit refills so slowly, or has so long a window, that no test sees it.
func randomLimit(random *rand.Rand) limit.Limit {
	if random.IntN(2) == 0 {
		return yearly(1 + random.Int64N(20))
	}
	return limit.NewSlidingWindow(1+random.Int64N(20), 24*time.Hour)
}

// TestStore_ADenialChargesNothing makes random requests over buckets in many slots and compares with a model in which
// a request is one atomic step. What is denied leaves no trace, and reads as if nothing had been charged.
func TestStore_ADenialChargesNothing(t *testing.T) {
	set := sharedCluster(t)
	cfg := patient(addresses(set)...)
	cfg.Store.NoCache = true
	r := run(t, cfg).serving()
	random := rand.New(rand.NewPCG(1, 16))
	buckets := make([]bucket, 12)
	for n := range buckets {
		buckets[n] = newBucket(random)
	}
	denied := 0
	for step := range 600 {
		var asked []*bucket
		var charges []limit.Charge
		admit := true
		for _, n := range random.Perm(len(buckets))[:2+random.IntN(4)] {
			b := &buckets[n]
			if b.held == 0 && random.IntN(3) == 0 {
				*b = newBucket(random)
			}
			c := charge(b.key, b.limit, random.Int64N(5))
			asked, charges = append(asked, b), append(charges, c)
			admit = admit && b.fits(c.Cost)
		}
		got := r.take(charges...)
		for i, b := range asked {
			want := limit.Result{Allowed: b.fits(charges[i].Cost), Remaining: b.held}
			if admit {
				b.held -= charges[i].Cost
				want.Remaining = b.held
			}
			if got[i].Allowed != want.Allowed || got[i].Remaining != want.Remaining {
				t.Fatalf("step %d: %+v of %+v, want %+v; admitted as a whole: %v", step, got[i], charges[i], want, admit)
			}
		}
		if !admit {
			denied++
		}
		r.settle()
	}
	stats := r.Stats()
	t.Logf("%d of 600 denied, refunds %+v", denied, stats.Refunds)
	if stats.Refunds.Lost > 0 || stats.Refunds.Done < 50 || denied < 100 {
		t.Errorf("%d denied, refunds %+v: nothing may be lost, and much must be refunded", denied, stats.Refunds)
	}
}

// TestStore_WhatIsKnownToDenyChargesNobody: once a bucket is known to deny, the others of a request are skipped.
func TestStore_WhatIsKnownToDenyChargesNobody(t *testing.T) {
	set := sharedCluster(t)
	r := run(t, patient(addresses(set)...)).serving()
	var (
		denial  limit.Result
		answers [][]limit.Result
		before  Stats
		cached  uint64
	)
	// A denial is cached for a second of real time, so a round that took longer is made again with other buckets.
	labtest.Eventually(t, "a round takes less than a second", func() bool {
		r.settle()
		start := time.Now()
		bucket := func(name string, tokens int64) limit.Charge {
			return charge(fmt.Sprint(name, start.UnixNano()), yearly(tokens), 1)
		}
		empty, other, full := bucket("empty", 1), bucket("also empty", 1), bucket("full", 100)
		before, answers = r.Stats(), nil
		r.take(empty)
		denial = r.take(empty)[0]
		for range 20 {
			answers = append(answers, r.take(full, empty))
		}
		r.take(other)
		r.take(other)
		asked := r.Stats().Store.Cache.Denied
		r.take(other, empty)
		cached = r.Stats().Store.Cache.Denied - asked
		return time.Since(start) < time.Second
	})
	for _, got := range answers {
		want := []limit.Result{{Allowed: true, Skipped: true, Unread: true}, denial}
		near := cmp.Comparer(func(a, b time.Duration) bool { return (a - b).Abs() < time.Minute })
		if diff := cmp.Diff(want, got, near); diff != "" {
			t.Fatalf("results (-want +got):\n%s", diff)
		}
	}
	if got := r.Stats().Refunds; got != before.Refunds {
		t.Errorf("refunds went from %+v to %+v for requests whose denial was known", before.Refunds, got)
	}
	if cached != 1 {
		t.Errorf("a request of two buckets known to deny: %d answers of the cache, want 1", cached)
	}
}

// TestStore_ManyNeverAdmitMore lets several stores race for buckets in different slots. However charges and refunds
// interleave, no bucket admits more than it holds; when all is over it holds what was not admitted.
func TestStore_ManyNeverAdmitMore(t *testing.T) {
	const capacity, workers, each = 120, 8, 80
	set := sharedCluster(t)
	var stores []*rig
	for range 3 {
		stores = append(stores, run(t, patient(addresses(set)...)).serving())
	}
	for name, l := range map[string]limit.Limit{
		"token bucket": yearly(capacity), "sliding window": limit.NewSlidingWindow(capacity, 24*time.Hour),
	} {
		t.Run(name, func(t *testing.T) {
			var admitted [4]atomic.Int64
			var racing sync.WaitGroup
			for w := range workers * len(stores) {
				racing.Go(func() {
					r, random := stores[w%len(stores)], rand.New(rand.NewPCG(uint64(w), 17))
					for range each {
						picked := random.Perm(len(admitted))[:2]
						c := failure.NewCall([]limit.Charge{
							charge(fmt.Sprint(name, picked[0]), l, 1), charge(fmt.Sprint(name, picked[1]), l, 1),
						}, time.Now().Add(labtest.Timeout))
						r.Submit(c)
						<-c.Done()
						if c.Cause() != failure.CauseNone {
							t.Errorf("a call failed of %v", c.Cause())
							return
						}
						if c.Results[0].Allowed && c.Results[1].Allowed {
							admitted[picked[0]].Add(1)
							admitted[picked[1]].Add(1)
						}
					}
				})
			}
			racing.Wait()
			for _, r := range stores {
				r.settle()
			}
			for n := range admitted {
				got := admitted[n].Load()
				if got > capacity {
					t.Errorf("bucket %d admitted %d of %d", n, got, capacity)
				}
				// A store may believe in a denial for a second that another one's refund has ended.
				labtest.Eventually(t, "the bucket holds what was not admitted", func() bool {
					return got+stores[0].left(fmt.Sprint(name, n), l) == capacity
				})
			}
		})
	}
	for _, r := range stores {
		if got := r.Stats().Refunds; got.Lost > 0 {
			t.Errorf("refunds %+v", got)
		}
	}
}

// TestStore_NothingIsExecutedTwice cuts the connections under requests that were executed, and whose answers are on
// their way: they fail, and have charged once.
func TestStore_NothingIsExecutedTwice(t *testing.T) {
	set := sharedCluster(t)
	cfg := patient(addresses(set)...)
	cfg.NAT = map[string]string{}
	proxies := map[string]*labtest.Proxy{}
	for _, n := range set.Data() {
		p := labtest.NewProxy(t, "tcp", n.Addr())
		cfg.NAT[n.Addr()], proxies[n.Addr()] = p.Addr(), p
	}
	cfg.Store.Timing.CheckInterval = time.Hour
	r := run(t, cfg).serving()
	for _, s := range r.Stats().Shards {
		if !slices.ContainsFunc(set.Data(), func(n *lab.Node) bool { return cfg.NAT[n.Addr()] == s.Address }) {
			t.Fatalf("shard at %s: the NAT map was not applied", s.Address)
		}
	}
	first, second := keyIn(0, 5000, 1), keyIn(6000, 10000, 2)
	cut := proxies[nodeOf(t, set, 0).Addr()]
	cut.Delay(labtest.Timeout)
	alone := r.submit(charge(first, yearly(10), 1))
	crossed := r.submit(charge(first, yearly(10), 1), charge(second, yearly(10), 1))
	admin := nodeOf(t, set, 0).Client()
	labtest.Eventually(t, "both were executed", func() bool {
		stored := storetest.ReadBucket(admin.Get(t.Context(), "rl:v1:"+first).Val())
		return len(stored) == 1 && stored[0].State.Level == 8*limit.Micro
	})
	labtest.Eventually(t, "the other slot has answered", func() bool { return r.Stats().Store.InFlight == 2 })
	cut.Cut()
	cut.Heal()
	for name, c := range map[string]*failure.Call{"one slot": alone, "two slots": crossed} {
		if got := r.cause(c); got != failure.CauseReset {
			t.Errorf("the call of %s ended with %v, want reset", name, got)
		}
	}
	labtest.Eventually(t, "the shard is back", func() bool {
		return r.cause(r.submit(charge(first, yearly(10), 0))) == failure.CauseNone
	})
	r.settle()
	if got := r.left(first, yearly(10)); got != 8 {
		t.Errorf("after two requests that failed the bucket holds %d of 10, want 8", got)
	}
	if got := r.left(second, yearly(10)); got != 10 {
		t.Errorf("the other bucket of a request that failed holds %d of 10", got)
	}
}

// While a slot moves, a bucket and its block are asked one by one. The bucket comes last, so its denial is
// true and starts the block.
func TestStore_AsksABucketWithABlockLastWhileItsSlotMoves(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := startFakes(t, 1)
		r := run(t, f.config()).serving()
		f.answer(0, func(keys []string) string {
			switch {
			case len(keys) > 1:
				return "-TRYAGAIN later\r\n"
			case keys[0] == "{a}":
				return denies()
			default:
				return admits(1)
			}
		})
		guard, err := failure.NewGuard(r, nil, emergency.New(), failure.GuardConfig{Budget: labtest.Timeout})
		if err != nil {
			t.Fatal(err)
		}
		var plan failure.Plan
		plan.Add(one("{a}")).Block = limit.Bucket{
			Limits: []limit.Limit{limit.NewSlidingWindow(1, time.Hour)}, Endpoint: endpoint,
		}.AsBlockFor("rl:v1:{a}")
		if d := guard.Execute(t.Context(), &plan); d.RetryAfter != time.Hour {
			t.Errorf("got %+v, want a block of an hour", d)
		}
		if diff := cmp.Diff([]string{"0: {a} {a}:block", "0: {a}:block", "0: {a}", "0: {a}:block"}, f.log()); diff != "" {
			t.Errorf("asked (-want +got):\n%s", diff)
		}
	})
}
