package cluster

import (
	"context"
	"fmt"
	"net"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
	"github.com/honestlimit/ratelimit/test/lib/memredis"
)

// nodeOf returns the node that owns the slot of key.
func nodeOf(t testing.TB, set *lab.Cluster, slot uint16) *lab.Node {
	t.Helper()
	n, err := labtest.SlotOwner(t.Context(), set, int(slot))
	if err != nil {
		t.Fatal(err)
	}
	return n
}

const beatInterval = 2 * time.Millisecond

// pulse makes a call at each beatInterval, and writes down how they end.
type pulse struct {
	mu      sync.Mutex
	causes  map[failure.Cause]int
	first   time.Time // success after a failure
	slowest time.Duration
	stop    func()
}

// beat begins a pulse of calls for the key, each of which is given up after the budget.
func beat(r *rig, key string, budget time.Duration) *pulse {
	p := &pulse{causes: map[failure.Cause]int{}}
	ctx, cancel := context.WithCancel(context.Background())
	var beating sync.WaitGroup
	tick := time.NewTicker(beatInterval)
	beating.Go(func() {
		for {
			select {
			case <-ctx.Done():
				return
			case <-tick.C:
				p.once(r, key, budget)
			}
		}
	})
	p.stop = func() { cancel(); beating.Wait(); tick.Stop() }
	r.t.Cleanup(p.stop)
	return p
}

func (p *pulse) once(r *rig, key string, budget time.Duration) {
	start := time.Now()
	c := failure.NewCall(r.charges(key), start.Add(budget))
	r.Submit(c)
	cause := failure.CauseDeadline
	timer := time.NewTimer(budget)
	defer timer.Stop()
	select {
	case <-c.Done():
		cause = c.Cause()
	case <-timer.C:
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.causes[cause]++
	p.slowest = max(p.slowest, time.Since(start))
	if len(p.causes) > 1 && cause == failure.CauseNone && p.first.IsZero() {
		p.first = time.Now()
	}
}

func (p *pulse) count(c failure.Cause) int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.causes[c]
}

// failures is the number of beats that failed.
func (p *pulse) failures() (n int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for c, count := range p.causes {
		if c != failure.CauseNone {
			n += count
		}
	}
	return n
}

func (p *pulse) String() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return fmt.Sprintf("%v, the slowest after %v", p.causes, p.slowest)
}

// recovered is when calls succeeded again.
func (p *pulse) recovered() time.Time {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.first
}

// TestStore_AMasterIsGone kills or freezes the master of some slots. Their calls fail at once, the others never do, and
// the replica decides as soon as it is promoted. The old master that comes back changes nothing.
func TestStore_AMasterIsGone(t *testing.T) {
	for name, c := range map[string]struct{ gone, back func(*memredis.Server) }{
		"killed": {(*memredis.Server).Kill, (*memredis.Server).Accept},
		"frozen": {(*memredis.Server).Freeze, (*memredis.Server).Thaw},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				const budget = 300 * time.Millisecond
				f := startFakes(t, 2)
				replica := f.network.NewServer(f.as(2))
				cfg := f.config()
				cfg.timing, cfg.poll = defaultTiming, time.Minute
				cfg.Store.Timing.Timeout = 250 * time.Millisecond
				cfg.Breaker.Budget, cfg.Breaker.EarlyEnd = budget, 500*time.Millisecond
				r := run(t, cfg).serving()
				dying, living := beat(r, f.key(0, 1), budget), beat(r, f.key(1, 1), budget)
				labtest.Eventually(t, "calls succeed", func() bool {
					return dying.count(failure.CauseNone) > 20 && living.count(failure.CauseNone) > 20
				})
				c.gone(f.nodes[0])
				labtest.Eventually(t, "the breaker of the shard is open", func() bool {
					return dying.count(failure.CauseBreakerOpen) > 0
				})
				start := time.Now()
				if got := r.cause(r.submit(one(f.key(0, 1)))); got != failure.CauseBreakerOpen || time.Since(start) != 0 {
					t.Errorf("a call ended with %v after %v, want an open breaker at once", got, time.Since(start))
				}
				f.promote(replica.Addr())
				labtest.Eventually(t, "calls succeed again", func() bool { return !dying.recovered().IsZero() })
				// A question that just missed the promotion ends, and the next one follows after a pause.
				if got, most := dying.recovered().Sub(start), 2*mergeTime+cfg.spacing+beatInterval; got > most {
					t.Errorf("the promoted replica decided after %v, want %v at most", got, most)
				}
				before, succeeded := dying.failures(), dying.count(failure.CauseNone)
				c.back(f.nodes[0])
				labtest.Eventually(t, "more calls succeed", func() bool { return dying.count(failure.CauseNone) > succeeded+100 })
				dying.stop()
				living.stop()
				if got := dying.failures(); got > before {
					t.Errorf("%d calls failed after the old master was back", got-before)
				}
				if living.failures() > 0 || living.slowest > 0 {
					t.Errorf("calls of other slots failed or waited: %v", living)
				}
			})
		})
	}
}

// TestStore_FollowsARealFailover is TestStore_AMasterIsGone with real nodes. It asserts nothing about time.
func TestStore_FollowsARealFailover(t *testing.T) {
	for name, c := range map[string]struct{ gone, back func(*lab.Node) error }{
		"killed": {(*lab.Node).Kill, func(n *lab.Node) error { return n.Restart(context.Background()) }},
		"frozen": {(*lab.Node).Freeze, (*lab.Node).Thaw},
	} {
		t.Run(name, func(t *testing.T) {
			// Without full coverage, which deploy/redis turns off as well, the other masters go on.
			set := labtest.NewCluster(t, lab.Config{RedisLines: []string{"cluster-require-full-coverage no"}})
			cfg := patient(addresses(set)...)
			cfg.spacing, cfg.poll = 100*time.Millisecond, 100*time.Millisecond
			r := run(t, cfg).serving()
			lost, master := keyIn(0, 5000, 1), nodeOf(t, set, 0)
			replicas, err := set.Replicas(t.Context(), master)
			if err != nil {
				t.Fatal(err)
			}
			// A frozen master never answers, so its callers have to give up.
			dying, living := beat(r, lost, 300*time.Millisecond), beat(r, keyIn(6000, 16383, 1), labtest.Timeout)
			labtest.Eventually(t, "calls succeed", func() bool {
				return dying.count(failure.CauseNone) > 20 && living.count(failure.CauseNone) > 20
			})
			before := dying.failures()
			if err := c.gone(master); err != nil {
				t.Fatal(err)
			}
			labtest.Eventually(t, "calls fail", func() bool { return dying.failures() > before })
			labtest.Eventually(t, "a replica owns the slots", func() bool {
				owner := r.routes.Load().owner(0)
				return owner != nil && slices.ContainsFunc(replicas, func(n *lab.Node) bool { return n.Addr() == owner.address })
			})
			dying.stop()
			labtest.Eventually(t, "the replica decides", func() bool {
				return r.cause(r.submit(r.charges(lost)...)) == failure.CauseNone
			})
			if err := c.back(master); err != nil {
				t.Fatal(err)
			}
			labtest.Eventually(t, "the Cluster is whole again", func() bool { return set.Healthy(t.Context()) == nil })
			after := beat(r, lost, labtest.Timeout)
			labtest.Eventually(t, "more calls succeed", func() bool { return after.count(failure.CauseNone) > 100 })
			after.stop()
			living.stop()
			if after.failures() > 0 {
				t.Errorf("calls failed after the old master was back: %v", after)
			}
			if living.failures() > 0 {
				t.Errorf("calls of other slots failed: %v", living)
			}
		})
	}
}

// TestStore_OneSeedIsEnough checks that a shard decides what is its own, wherever the topology was learnt.
func TestStore_OneSeedIsEnough(t *testing.T) {
	set := sharedCluster(t)
	hangsUp := labtest.NewListener(t, func(net.Conn) {})
	r := run(t, patient(hangsUp.Addr(), addresses(set)[1])).serving()
	var submitted atomic.Int64
	for n := range 200 {
		r.take(charge(fmt.Sprintf("{%d}", n), yearly(1), 1))
		submitted.Add(1)
	}
	stats := r.Stats()
	if len(stats.Shards) != 3 || stats.Redirects.Moved > 0 {
		t.Errorf("%d shards, redirects %+v", len(stats.Shards), stats.Redirects)
	}
	total := int64(0)
	for _, n := range set.Data() {
		total += n.Client().DBSize(t.Context()).Val()
	}
	if total < submitted.Load() {
		t.Errorf("%d buckets in the Cluster, want %d", total, submitted.Load())
	}
}

// TestStore_EachShardProvesToWrite: a shard that answers everything but decisions is not tried in vain, whichever slots
// it owns, and is tried as soon as it can write.
func TestStore_EachShardProvesToWrite(t *testing.T) {
	set := labtest.NewCluster(t, lab.Config{})
	steady(t, set)
	mute := nodeOf(t, set, 16383)
	cfg := patient(addresses(set)...)
	// Only a proof can close the breaker in the time of a test.
	cfg.Breaker.EarlyEnd, cfg.Breaker.Quarantine = time.Millisecond, 10*labtest.Timeout
	var tries atomic.Int64
	cfg.Breaker.OnTransition = func(m failure.Transition) {
		if m.Address == mute.Addr() && m.To == failure.Closed {
			tries.Add(1)
		}
	}
	r := run(t, cfg).serving()
	for _, sh := range r.routes.Load().shards {
		key := r.proofKey(sh)
		if got := nodeOf(t, set, Slot(key)); got.Addr() != sh.address {
			t.Errorf("%s is to write %s, which is at %s", sh.address, key, got.Addr())
		}
	}

	unable := func(replicas string) {
		if err := mute.Client().ConfigSet(t.Context(), "min-replicas-to-write", replicas).Err(); err != nil {
			t.Fatal(err)
		}
	}
	key := keyIn(16000, 16383, 1)
	r.take(r.charges(key)...)
	before := tries.Load()
	unable("3")
	load := beat(r, key, labtest.Timeout)
	labtest.Eventually(t, "the breaker of the shard is open", func() bool {
		return load.count(failure.CauseBreakerOpen) > 0
	})
	// Of those under way when the breaker opened, none is a proof.
	refused := refusals(t, mute) + 2
	labtest.Eventually(t, "several proofs have failed", func() bool { return refusals(t, mute) > refused+5 })
	if got := tries.Load() - before; got > 0 {
		t.Errorf("the breaker was closed %d times for a shard that cannot write", got)
	}
	unable("0")
	labtest.Eventually(t, "calls succeed", func() bool { return !load.recovered().IsZero() })
}

// failedCalls is where INFO counts scripts that ended in an error.
var failedCalls = regexp.MustCompile(`cmdstat_evalsha:.*failed_calls=(\d+)`)

// refusals counts the scripts that the node failed.
func refusals(t *testing.T, n *lab.Node) int {
	t.Helper()
	found := failedCalls.FindStringSubmatch(n.Client().Info(t.Context(), "commandstats").Val())
	if found == nil {
		return 0
	}
	count, err := strconv.Atoi(found[1])
	if err != nil {
		t.Fatal(err)
	}
	return count
}

// TestStore_ANodeThatLies lists hundreds of masters, other ones whenever it is asked. Its own slots are served all the
// same, and the number of connections stays bounded.
func TestStore_ANodeThatLies(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := startFakes(t, 1)
		honest := f.nodes[0].Addr()
		var asked atomic.Int64
		f.nodes[0].Say(labtest.Healthy(func(args []string) string {
			if args[0] != "cluster" || !strings.EqualFold(args[1], "nodes") {
				return f.say(0, args)
			}
			round := asked.Add(1)
			var b strings.Builder
			fmt.Fprintf(&b, "honest %s@1 myself,master - 0 0 1 connected 0-9999\n", honest)
			for n := range int64(900) {
				slot := "" // some own none
				if n > 100 {
					slot = fmt.Sprint(10000 + n)
				}
				fmt.Fprintf(&b, "a%d.%d 127.0.0.%d:%d@1 master - 0 0 1 connected %s\n", round, n, 2+round%200, 1+n, slot)
			}
			return bulk(b.String())
		}))
		cfg := f.config()
		cfg.Store.Connections, cfg.poll = 1, 20*time.Millisecond
		cfg.Store.Timing.BackoffMin, cfg.Store.Timing.BackoffMax = time.Minute, time.Minute // most of the nodes are not there
		r := run(t, cfg)
		most := 0
		labtest.Eventually(t, "the topology has changed several times", func() bool {
			r.mu.Lock()
			defer r.mu.Unlock()
			most = max(most, r.open)
			return asked.Load() > 3
		})
		labtest.Eventually(t, "the honest shard serves", func() bool { return r.cause(r.submit(one(keyIn(0, 9999, 1)))) == 0 })
		if most > 1000 {
			t.Errorf("%d shards were open", most)
		}
	})
}
