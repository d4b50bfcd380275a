package redisstore_test

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/honestlimit/ratelimit/internal/redis/redisstore"
	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
	"github.com/honestlimit/ratelimit/test/lib/memredis"
	"github.com/honestlimit/ratelimit/test/lib/storetest"
)

// TestStore_ProvesWhileOpen: an open breaker is told of proof again and again, but not by a store that is no master.
func TestStore_ProvesWhileOpen(t *testing.T) {
	onFakeClock(t, func(t *testing.T, server *memredis.Server) {
		cfg := quick()
		cfg.Timing.Timeout = 100 * time.Millisecond
		r := run(t, inMemory(server), cfg).serving()
		r.health.reset()
		r.take(charge("k", 1))
		if got := r.health.count("proved"); got != 0 {
			t.Errorf("proved %d times although the breaker is closed", got)
		}
		r.health.set(failure.Open)
		labtest.Eventually(t, "proof comes in", func() bool { return r.health.count("proved") >= 4 })
		server.Freeze()
		labtest.Eventually(t, "the connections notice", func() bool { return r.Stats().Connected == 0 })
		r.health.reset()
		server.Thaw()
		labtest.Eventually(t, "new connections prove it", func() bool { return r.health.count("proved") >= 4 })
	})
}

// guarded is a running store behind a real breaker and a guard.
type guarded struct {
	*failure.Guard
	t       *testing.T
	breaker *failure.Breaker
	mu      sync.Mutex
	moves   []string
}

// newGuarded uses the default budget.
func newGuarded(t *testing.T, server *memredis.Server, cfg redisstore.Config, breaker failure.BreakerConfig) *guarded {
	t.Helper()
	g := &guarded{t: t}
	breaker.OnTransition = func(m failure.Transition) {
		g.mu.Lock()
		defer g.mu.Unlock()
		g.moves = append(g.moves, fmt.Sprintf("%v to %v: %v", m.From, m.To, m.Trigger))
	}
	var err error
	if g.breaker, err = failure.NewBreaker(breaker); err != nil {
		t.Fatal(err)
	}
	store := redisstore.New(inMemory(server), g.breaker, cfg)
	if g.Guard, err = failure.NewGuard(store, g.breaker, denyAll{}, failure.GuardConfig{}); err != nil {
		t.Fatal(err)
	}
	var running sync.WaitGroup
	for _, run := range []func(context.Context){store.Run, g.breaker.Run, g.Run} {
		running.Go(func() { run(t.Context()) })
	}
	t.Cleanup(running.Wait)
	return g
}

// untilProof is a breaker that nothing but a proof closes in the time of a test.
var untilProof = failure.BreakerConfig{Quarantine: time.Hour, EarlyEnd: 10 * time.Millisecond}

func (g *guarded) decide() failure.Decision {
	d, _ := storetest.Execute(g.t.Context(), g, charge("k", 1))
	return d
}

// moved compares the transitions of the breaker.
func (g *guarded) moved(want ...string) {
	g.t.Helper()
	g.mu.Lock()
	defer g.mu.Unlock()
	if diff := cmp.Diff(want, g.moves); diff != "" {
		g.t.Errorf("transitions (-want +got):\n%s", diff)
	}
}

// TestStore_WithBreaker runs the real breaker through an outage.
func TestStore_WithBreaker(t *testing.T) {
	onFakeClock(t, func(t *testing.T, server *memredis.Server) {
		g := newGuarded(t, server, redisstore.Config{}, untilProof)
		if d := g.decide(); !d.Allowed {
			t.Errorf("first decision: %+v", d)
		}
		server.Kill()
		labtest.Eventually(t, "the breaker is open", func() bool { return g.decide().Cause == failure.CauseBreakerOpen })
		server.Accept()
		labtest.Eventually(t, "the quarantine ends early", func() bool { return g.decide().Allowed })
		g.moved("closed to open: failures", "open to closed: proof")
	})
}

// TestStore_ABurstAfterAnOutageWithoutRequests: nobody asked anything while Redis was away. When it is back, the first
// requests find the breaker closed, however many they are.
func TestStore_ABurstAfterAnOutageWithoutRequests(t *testing.T) {
	onFakeClock(t, func(t *testing.T, server *memredis.Server) {
		g := newGuarded(t, server, redisstore.Config{}, untilProof)
		if d := g.decide(); !d.Allowed {
			t.Errorf("first decision: %+v", d)
		}
		server.Freeze()
		labtest.Eventually(t, "the breaker is open", func() bool { return g.breaker.State() == failure.Open })
		server.Thaw()
		labtest.Eventually(t, "the breaker is closed", func() bool { return g.breaker.State() == failure.Closed })
		var refused atomic.Int64
		var requests sync.WaitGroup
		for range 200 {
			requests.Go(func() {
				if d := g.decide(); !d.Allowed {
					refused.Add(1)
				}
			})
		}
		requests.Wait()
		if n := refused.Load(); n > 0 {
			t.Errorf("%d of 200 requests were refused", n)
		}
		g.moved("closed to open: failures", "open to closed: proof")
	})
}

// TestStore_CrowdOnFrozenServer: every request of a crowd gets the answer of its fail mode within the budget, however
// many wait with it.
func TestStore_CrowdOnFrozenServer(t *testing.T) {
	onFakeClock(t, func(t *testing.T, server *memredis.Server) {
		const want = 19 * time.Millisecond // The guard keeps 1 ms of the default budget for the answer.
		g := newGuarded(t, server, redisstore.Config{NoCache: true}, failure.BreakerConfig{})
		if d := g.decide(); !d.Allowed {
			t.Fatalf("first decision: %+v", d)
		}
		server.Freeze()
		start := time.Now()
		var crowd sync.WaitGroup
		for range 200 {
			crowd.Go(func() {
				d := g.decide()
				if took := time.Since(start); took != want || d.Allowed || d.Cause != failure.CauseDeadline || d.Reason != failure.FailClosed {
					t.Errorf("got %+v after %v, want a refusal for the deadline after %v", d, took, want)
				}
			})
		}
		crowd.Wait()
	})
}

type denyAll struct{}

func (denyAll) Take([]failure.FallbackCharge) (time.Duration, int, bool) { return 0, 0, false }
