package redisstore_test

import (
	"context"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/internal/redis/redisconn"
	"github.com/honestlimit/ratelimit/internal/redis/redisstore"
	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
	"github.com/honestlimit/ratelimit/test/lib/memredis"
)

// TestStore_BatchesWhatHasGathered holds the only connection's answer back while more calls come.
func TestStore_BatchesWhatHasGathered(t *testing.T) {
	t.Parallel()
	server := labtest.NewServer(t, lab.Config{})
	proxy := labtest.NewProxy(t, server.Network(), server.Addr())
	cfg := quick()
	cfg.Connections, cfg.NoCache, cfg.Timing.CheckInterval = 1, true, time.Hour
	cfg.SetBounds(0, 30)
	r := run(t, at(t, "redis://"+proxy.Addr()), cfg).serving()
	proxy.Delay(labtest.Timeout)
	calls := []*failure.Call{r.submit(charge("k", 1))}
	labtest.Eventually(t, "the first call is sent", func() bool { return r.Stats().InFlight == 1 })
	for range 50 {
		calls = append(calls, r.submit(charge("k", 1)))
	}
	if got := r.Stats(); got.Queued != 50 || got.InFlight != 1 {
		t.Errorf("%d queued, %d in flight; want 50, 1", got.Queued, got.InFlight)
	}
	proxy.Heal()
	for _, c := range calls {
		if got := r.cause(c); got != failure.CauseNone {
			t.Errorf("a call failed of %v", got)
		}
	}
	want := map[string]int{"dialed none": 1, "batch of 1: none": 1, "batch of 30: none": 1, "batch of 20: none": 1}
	if diff := cmp.Diff(want, r.hooks.all()); diff != "" {
		t.Errorf("hooks (-want +got):\n%s", diff)
	}
	if got := r.health.count("answered none"); got != 3 {
		t.Errorf("%d pieces of evidence for 3 round trips of 51 calls", got)
	}
}

func TestStore_FullQueue(t *testing.T) {
	t.Parallel()
	server := labtest.NewServer(t, lab.Config{})
	proxy := labtest.NewProxy(t, server.Network(), server.Addr())
	cfg := quick()
	cfg.Connections, cfg.Timing.CheckInterval = 1, time.Hour
	cfg.SetBounds(3, 0)
	r := run(t, at(t, "redis://"+proxy.Addr()), cfg).serving()
	proxy.Delay(labtest.Timeout)
	calls := []*failure.Call{r.submit(charge("k", 1))}
	labtest.Eventually(t, "the first call is sent", func() bool { return r.Stats().InFlight == 1 })
	for range 3 {
		calls = append(calls, r.submit(charge("k", 1)))
	}
	if got := r.ask(); got != failure.CauseQueueFull {
		t.Errorf("a call beyond the queue failed of %v", got)
	}
	proxy.Heal()
	for _, c := range calls {
		if got := r.cause(c); got != failure.CauseNone {
			t.Errorf("a queued call failed of %v", got)
		}
	}
	if r.hooks.count("dropped queue_full") != 1 || r.health.count("answered none") != 2 || len(r.health.all()) != 1 {
		t.Errorf("hooks: %v, evidence: %v", r.hooks.all(), r.health.all())
	}
}

// TestStore_ExpiredCallsAreNotSent: Redis would charge for a request that has already been answered.
func TestStore_ExpiredCallsAreNotSent(t *testing.T) {
	t.Parallel()
	server := labtest.NewServer(t, lab.Config{})
	r := run(t, at(t, server.URL()), quick()).serving()
	expired := failure.NewCall([]limit.Charge{charge("expired", 1)}, time.Now())
	r.Submit(expired)
	if got := r.cause(expired); got != failure.CauseDropped {
		t.Errorf("an expired call ended with %v, want dropped", got)
	}
	if n := server.Client().Exists(t.Context(), charge("expired", 1).Key).Val(); n != 0 {
		t.Error("a dropped call was charged")
	}
	labtest.Eventually(t, "the hook, which runs after the call has ended", func() bool { return r.hooks.count("dropped dropped") > 0 })
	if r.hooks.count("dropped dropped") != 1 || r.health.count("answered none") != 0 {
		t.Errorf("hooks: %v, evidence: %v", r.hooks.all(), r.health.all())
	}
}

func TestStore_PanicCostsOneBatch(t *testing.T) {
	t.Parallel()
	server := labtest.NewServer(t, lab.Config{})
	r := run(t, at(t, server.URL()), quick()).serving()
	r.health.explode(true)
	if got := r.ask(); got != failure.CauseOther {
		t.Errorf("the call at hand ended with %v", got)
	}
	r.serving().take(charge("k", 1))
	if r.hooks.count("panicked the test's own bug") != 1 {
		t.Errorf("hooks: %v", r.hooks.all())
	}
	if got := r.health.owes(0); got != 0 {
		t.Errorf("%d round trips are owed after a panic", got)
	}
}

// exploding is a resolver with a bug.
type exploding struct {
	redisstore.Resolver
	left *int
}

func (e exploding) Resolve(ctx context.Context) (redisconn.Target, error) {
	if *e.left--; *e.left >= 0 {
		panic("the resolver's bug")
	}
	return e.Resolver.Resolve(ctx)
}

func TestStore_PanicWhileConnecting(t *testing.T) {
	t.Parallel()
	server := labtest.NewServer(t, lab.Config{})
	cfg := quick()
	cfg.Connections = 1
	left := 3
	r := run(t, exploding{at(t, server.URL()), &left}, cfg).serving()
	r.take(charge("k", 1))
	if got := r.hooks.count("panicked the resolver's bug"); got != 3 {
		t.Errorf("hooks: %v", r.hooks.all())
	}
}

// TestStore_PanicWhileOpening: the name of the server has two addresses, and the attempt at the first one meets a bug.
func TestStore_PanicWhileOpening(t *testing.T) {
	server := labtest.NewServer(t, lab.Config{})
	_, port, _ := net.SplitHostPort(server.Addr())
	newNames(t, 0, "127.0.0.1", "127.0.0.2")
	cfg := quick()
	cfg.Connections = 1
	var asked atomic.Int64
	cfg.ProofKey = func() string {
		if asked.Add(1) == 1 {
			panic("the key's bug")
		}
		return "rl:proof"
	}
	r := run(t, named(port), cfg).serving()
	r.take(charge("k", 1))
	if got := r.hooks.count("panicked the key's bug"); got != 1 {
		t.Errorf("hooks: %v", r.hooks.all())
	}
}

// TestStore_Close also finds a goroutine that outlives the store, because its bubble cannot end then.
func TestStore_Close(t *testing.T) {
	onFakeClock(t, func(t *testing.T, server *memredis.Server) {
		cfg := quick()
		cfg.Connections, cfg.Timing.CheckInterval = 1, time.Hour
		r := run(t, inMemory(server), cfg).serving()
		server.Delay(20 * time.Millisecond)
		inFlight := r.submit(charge("k", 1))
		labtest.Eventually(t, "the first call is sent", func() bool { return r.Stats().InFlight == 1 })
		queued := r.submit(charge("k", 1))
		r.stop()
		if got := r.cause(inFlight); got != failure.CauseNone {
			t.Errorf("what was in flight failed of %v", got)
		}
		if got := r.cause(queued); got != failure.CauseClosed {
			t.Errorf("what was queued ended with %v, want closed", got)
		}
		if got := r.ask(); got != failure.CauseClosed {
			t.Errorf("a call after the end failed of %v, want closed", got)
		}
		labtest.Eventually(t, "the connections are gone", func() bool { return server.Conns() == 0 })
	})
}

// TestStore_CloseWithoutConnection: what waits for the first connection, or met a dead server, is let go too.
func TestStore_CloseWithoutConnection(t *testing.T) {
	onFakeClock(t, func(t *testing.T, server *memredis.Server) {
		server.Freeze()
		cfg := quick()
		cfg.Timing.Timeout = 100 * time.Millisecond
		r := run(t, inMemory(server), cfg)
		waiting := r.submit(charge("k", 1))
		synctest.Wait()
		r.stop()
		if got := r.cause(waiting); got != failure.CauseClosed {
			t.Errorf("what waited for the first connection ended with %v", got)
		}
		if got := r.ask(); got != failure.CauseClosed {
			t.Errorf("a call after the end failed of %v, want closed", got)
		}
	})
}
