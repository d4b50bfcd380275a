package cluster

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

// one is a charge whose numbers do not matter.
func one(key string) limit.Charge { return charge(key, yearly(100), 1) }

// sends is an answer that sends calls elsewhere.
func sends(kind, address string) func([]string) string {
	return func([]string) string { return fmt.Sprintf("-%s 1 %s\r\n", kind, address) }
}

func fails(text string) func([]string) string {
	return func([]string) string { return "-" + text + "\r\n" }
}

// TestStore_FollowsNodes lets nodes send a call around.
func TestStore_FollowsNodes(t *testing.T) {
	for name, c := range map[string]struct {
		answers func(f *fakes) map[int]func([]string) string
		want    failure.Cause
		asked   []string // %s is the key
		counted RedirectStats
	}{
		"moved": {
			func(f *fakes) map[int]func([]string) string {
				return map[int]func([]string) string{0: sends("MOVED", f.nodes[1].Addr())}
			},
			failure.CauseNone,
			[]string{"0: %s", "1: %s"},
			RedirectStats{Moved: 1},
		},
		"ask": {
			func(f *fakes) map[int]func([]string) string {
				return map[int]func([]string) string{0: sends("ASK", f.nodes[1].Addr())}
			},
			failure.CauseNone,
			[]string{"0: %s", "1: asking", "1: %s"},
			RedirectStats{Ask: 1},
		},
		"asked and sent back": {
			func(f *fakes) map[int]func([]string) string {
				return map[int]func([]string) string{0: sends("ASK", f.nodes[1].Addr()), 1: sends("MOVED", f.nodes[0].Addr())}
			},
			failure.CauseMoved,
			[]string{"0: %s", "1: asking", "1: %s", "0: %s", "1: asking", "1: %s", "0: %s"},
			RedirectStats{Ask: 3, Moved: 2},
		},
		"moved in circles": {
			func(f *fakes) map[int]func([]string) string {
				return map[int]func([]string) string{0: sends("MOVED", f.nodes[1].Addr()), 1: sends("MOVED", f.nodes[0].Addr())}
			},
			failure.CauseMoved,
			[]string{"0: %s", "1: %s", "0: %s", "1: %s", "0: %s"},
			RedirectStats{Moved: 5},
		},
		"one bucket is to be tried again": {
			func(*fakes) map[int]func([]string) string {
				return map[int]func([]string) string{0: fails("TRYAGAIN later")}
			},
			failure.CauseTryAgain,
			[]string{"0: %s"},
			RedirectStats{TryAgain: 1},
		},
		"the cluster is down": {
			func(*fakes) map[int]func([]string) string {
				return map[int]func([]string) string{0: fails("CLUSTERDOWN it is")}
			},
			failure.CauseClusterDown,
			[]string{"0: %s"},
			RedirectStats{ClusterDown: 1},
		},
		"moved nowhere": {
			func(*fakes) map[int]func([]string) string { return map[int]func([]string) string{0: fails("MOVED 1")} },
			failure.CauseMoved,
			[]string{"0: %s"},
			RedirectStats{},
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := startFakes(t, 2)
				r := run(t, f.config()).serving()
				for node, answer := range c.answers(f) {
					f.answer(node, answer)
				}
				key := f.key(0, 1)
				start := time.Now()
				if got := r.cause(r.submit(one(key))); got != c.want || time.Since(start) != 0 {
					t.Errorf("the call ended with %v after %v, want %v at once", got, time.Since(start), c.want)
				}
				var want []string
				for _, line := range c.asked {
					if line != "1: asking" {
						line = fmt.Sprintf(line, key)
					}
					want = append(want, line)
				}
				if diff := cmp.Diff(want, f.log()); diff != "" {
					t.Errorf("asked (-want +got):\n%s", diff)
				}
				if got := r.Stats().Redirects; got != c.counted && name != "moved nowhere" {
					t.Errorf("redirects %+v, want %+v", got, c.counted)
				}
				for _, s := range r.Stats().Shards {
					if s.Breaker.Failures > 0 && name != "moved nowhere" {
						t.Errorf("evidence against %s: %+v", s.Address, s.Breaker)
					}
				}
			})
		})
	}
}

// TestStore_FollowsToAnUnlistedNode: a node may know of others before the topology does.
func TestStore_FollowsToAnUnlistedNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := startFakes(t, 2)
		unlisted := startFakesOn(f.network, 1)
		cfg := f.config()
		cfg.poll = time.Hour
		r := run(t, cfg).serving()
		f.answer(0, sends("ASK", unlisted.nodes[0].Addr()))
		key := f.key(0, 1)
		for range 3 {
			r.take(one(key))
		}
		want := []string{"0: asking", "0: " + key, "0: asking", "0: " + key, "0: asking", "0: " + key}
		if diff := cmp.Diff(want, unlisted.log()); diff != "" {
			t.Errorf("the unlisted node was asked (-want +got):\n%s", diff)
		}
		if got := len(r.Stats().Shards); got != 3 {
			t.Errorf("%d shards, want 3", got)
		}
		// Redirects cannot make us open any number of connections.
		for n := range 40 {
			f.answer(0, sends("ASK", fmt.Sprintf("127.0.0.1:%d", 1+n)))
			r.cause(r.submit(one(key)))
		}
		if got := len(r.Stats().Shards); got > 2+16 {
			t.Errorf("%d shards", got)
		}
	})
}

// TestStore_ABatchIsTakenApart: when a slot is on its way, calls that share a command are sent one by one, each to
// where its own bucket is, and those that come later do not share one at all.
func TestStore_ABatchIsTakenApart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := startFakes(t, 2)
		cfg := f.config()
		cfg.Store.Connections, cfg.poll = 1, time.Hour
		r := run(t, cfg).serving()
		here, there := f.key(0, 1)+"here", f.key(0, 1)+"there"
		release := make(chan struct{})
		first := f.key(0, 2)
		f.answer(0, holding(f, first, release, here, there))
		hold := r.submit(one(first))
		labtest.Eventually(t, "the connection waits", func() bool { return r.Stats().Store.InFlight == 1 })
		calls := []*failure.Call{r.submit(one(here)), r.submit(one(there)), r.submit(one(here))}
		close(release)
		r.cause(hold)
		for _, c := range calls {
			if got := r.cause(c); got != failure.CauseNone {
				t.Errorf("a call ended with %v", got)
			}
		}
		want := []string{
			"0: " + first, "0: " + here + " " + there + " " + here, "0: " + here, "0: " + there, "0: " + here,
			"1: asking", "1: " + there,
		}
		if diff := cmp.Diff(want, f.log()); diff != "" {
			t.Errorf("asked (-want +got):\n%s", diff)
		}
	})
}

// holding answers first only when release is closed, knows only here, and has given there away.
func holding(f *fakes, first string, release <-chan struct{}, here, there string) func([]string) string {
	return func(keys []string) string {
		switch {
		case keys[0] == first:
			f.mu.Unlock()
			<-release
			f.mu.Lock()
		case len(keys) > 1:
			return "-TRYAGAIN some are here\r\n"
		case keys[0] == there:
			return "-ASK 1 " + f.nodes[1].Addr() + "\r\n"
		}
		return admits(1)
	}
}

// TestStore_ARequestIsTakenApart: one whose own buckets are at two nodes is decided bucket by bucket.
func TestStore_ARequestIsTakenApart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := startFakes(t, 2)
		r := run(t, f.config()).serving()
		here, there := f.key(0, 1)+"here", f.key(0, 1)+"there"
		f.answer(0, holding(f, "", nil, here, there))
		if got := r.take(one(here), one(there)); !got[0].Allowed || !got[1].Allowed {
			t.Errorf("results %+v", got)
		}
		f.answer(1, func([]string) string { return denies() })
		got := r.take(one(here), one(there))
		if !got[0].Allowed || got[0].Remaining != 10 || got[1].Allowed {
			t.Errorf("results %+v; want 10 left as if nothing had been charged, and denied", got)
		}
		r.settle()
		if refunds := r.Stats().Refunds; refunds.Done != 1 || refunds.Lost > 0 {
			t.Errorf("refunds %+v", refunds)
		}
	})
}

// load is many callers who charge the same buckets, and count what they are told.
type load struct {
	admitted, denied atomic.Int64
	mu               sync.Mutex
	failed           map[failure.Cause]int
	stop             func()
}

// offer begins a load of requests, each of the next of the sets of charges.
func offer(r *rig, callers int, requests ...[]limit.Charge) *load {
	l := &load{failed: map[failure.Cause]int{}}
	ctx, cancel := context.WithCancel(context.Background())
	var calling sync.WaitGroup
	for n := range callers {
		calling.Go(func() {
			for ; ctx.Err() == nil; n++ {
				l.once(r, requests[n%len(requests)])
			}
		})
	}
	l.stop = func() { cancel(); calling.Wait() }
	r.t.Cleanup(l.stop)
	return l
}

func (l *load) once(r *rig, charges []limit.Charge) {
	c := failure.NewCall(slices.Clone(charges), time.Now().Add(labtest.Timeout))
	r.Submit(c)
	<-c.Done()
	switch {
	case c.Cause() != failure.CauseNone:
		l.mu.Lock()
		l.failed[c.Cause()]++
		l.mu.Unlock()
	case slices.ContainsFunc(c.Results, func(r limit.Result) bool { return !r.Allowed }):
		l.denied.Add(1)
		<-time.After(time.Millisecond) // a denial needs no answer of Redis: do not take all the CPU from it
	default:
		l.admitted.Add(1)
	}
}

// unharmed fails the test if any call failed.
func (l *load) unharmed(t *testing.T) {
	t.Helper()
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.failed) > 0 {
		t.Errorf("calls failed of %v", l.failed)
	}
	if l.admitted.Load() == 0 {
		t.Error("nothing was admitted: this load tests nothing")
	}
}

// areEmpty tells whether the first bucket of each request has no token left.
func (r *rig) areEmpty(requests [][]limit.Charge) bool {
	return !slices.ContainsFunc(requests, func(c []limit.Charge) bool {
		return r.take(limit.Charge{Op: limit.Spend, Key: c[0].Key, Limits: c[0].Limits})[0].Remaining > 0
	})
}

// tag returns a hash tag whose keys are in the slot.
func tag(slot uint16) string {
	for i := 0; ; i++ {
		if text := fmt.Sprint("{", i, "}"); Slot(text) == slot {
			return text
		}
	}
}

// TestStore_ASlotMigratesUnderLoad moves a slot, bucket by bucket, while requests of one bucket and of several charge
// them. No call fails, and every bucket admits what it holds, wherever it is. On a busy machine a few tokens that were
// charged in advance come back too late to count.
func TestStore_ASlotMigratesUnderLoad(t *testing.T) {
	const slot, buckets, capacity = 100, 8, 3000
	set := sharedCluster(t)
	cfg := patient(addresses(set)...)
	cfg.poll = time.Minute
	r := run(t, cfg).serving()
	var singles, all [][]limit.Charge
	for n := range buckets {
		one := charge(fmt.Sprint(tag(slot), n), yearly(capacity), 1)
		singles = append(singles, []limit.Charge{one})
		if n > 0 {
			all = append(all, []limit.Charge{singles[n-1][0], one})
		}
		r.take(charge(fmt.Sprint(tag(slot), n), yearly(capacity), 0))
	}
	l, pairs := offer(r, 6, singles...), offer(r, 3, all...)
	from, to := nodeOf(t, set, slot), set.Data()[2]
	// There and back again, slowly, so that each state of the way is met by many.
	for range 2 {
		m, err := set.BeginMigration(t.Context(), slot, from, to)
		if err != nil {
			t.Fatal(err)
		}
		for moved := 1; moved > 0; {
			met := l.admitted.Load() + l.denied.Load()
			labtest.Eventually(t, "requests meet this state", func() bool {
				return l.admitted.Load()+l.denied.Load() > met+200
			})
			if moved, err = m.MoveKeys(t.Context(), 1); err != nil {
				t.Fatal(err)
			}
		}
		if err := m.Finish(t.Context()); err != nil {
			t.Fatal(err)
		}
		from, to = to, from
	}
	labtest.Eventually(t, "every bucket is empty", func() bool { return r.areEmpty(singles) })
	l.stop()
	pairs.stop()
	l.unharmed(t)
	pairs.unharmed(t)
	stats := r.Stats()
	t.Logf("%d admitted alone, %d as pairs; redirects %+v, refunds %+v", l.admitted.Load(), pairs.admitted.Load(),
		stats.Redirects, stats.Refunds)
	got := l.admitted.Load() + 2*pairs.admitted.Load()
	if lost := int64(stats.Refunds.Lost); got > buckets*capacity || got+lost < buckets*capacity*95/100 {
		t.Errorf("%d tokens admitted and %d refunds lost, the buckets held %d", got, lost, buckets*capacity)
	}
	if stats.Redirects.Ask == 0 || stats.Redirects.Moved == 0 || stats.Redirects.TryAgain == 0 {
		t.Errorf("redirects %+v: this test does not meet all kinds", stats.Redirects)
	}
}

// TestStore_ANodeIsAdded adds a master and gives it slots that hold buckets while requests come. The store learns of
// the master by being sent there.
func TestStore_ANodeIsAdded(t *testing.T) {
	t.Parallel()
	const capacity, moved = 150, 40
	set := labtest.NewCluster(t, lab.Config{Replicas: lab.None})
	cfg := patient(addresses(set)...)
	cfg.poll = time.Hour
	r := run(t, cfg).serving()
	var requests [][]limit.Charge
	for slot := range uint16(moved) {
		requests = append(requests, []limit.Charge{charge(tag(slot), yearly(capacity), 1)})
	}
	added, err := set.AddNode(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	steady(t, set)
	l := offer(r, 6, requests...)
	if err := set.Reshard(t.Context(), moved, nodeOf(t, set, 0), added); err != nil {
		t.Fatal(err)
	}
	labtest.Eventually(t, "everybody is sent straight to the new node", func() bool {
		for _, s := range r.Stats().Shards {
			if s.Address == added.Addr() {
				return s.Slots == moved
			}
		}
		return false
	})
	labtest.Eventually(t, "every bucket is empty", func() bool { return r.areEmpty(requests) })
	labtest.Eventually(t, "many requests are denied", func() bool { return l.denied.Load() > 500 })
	l.stop()
	l.unharmed(t)
	t.Logf("%d admitted, %d denied, %+v", l.admitted.Load(), l.denied.Load(), r.Stats().Redirects)
	for _, c := range requests {
		if left := r.take(limit.Charge{Op: limit.Spend, Key: c[0].Key, Limits: c[0].Limits})[0].Remaining; left > 0 {
			t.Fatalf("a bucket was not emptied: %d left", left)
		}
	}
	// As above, a few tokens can come back too late.
	if got, want := l.admitted.Load(), int64(len(requests)*capacity); got > want || got < want*95/100 {
		t.Errorf("%d admitted, the buckets held %d", got, want)
	}
}
