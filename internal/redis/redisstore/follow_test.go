package redisstore_test

import (
	"context"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/internal/redis/redisconn"
	"github.com/honestlimit/ratelimit/internal/redis/redisstore"
	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
	"github.com/honestlimit/ratelimit/test/lib/memredis"
)

// mover is a Mover that a test moves.
type mover struct {
	mu       sync.Mutex
	target   redisconn.Target
	moved    chan struct{}
	suspects int
	unknown  bool // nobody knows where the master is
}

func newMover(s *labtest.Server) *mover {
	return &mover{target: target(s), moved: make(chan struct{})}
}

func newMoverInMemory(s *memredis.Server) *mover {
	return &mover{target: redisconn.Target{Address: s.Addr(), Dialer: s.Network}, moved: make(chan struct{})}
}

func target(s *labtest.Server) redisconn.Target {
	return redisconn.Target{Address: s.Addr()}
}

func (m *mover) Resolve(ctx context.Context) (redisconn.Target, error) {
	if m.unknown {
		<-ctx.Done()
		return redisconn.Target{}, ctx.Err()
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.target, nil
}

func (m *mover) Moved() <-chan struct{} {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.moved
}

func (m *mover) Suspect() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.suspects++
}

// suspected tells whether the master was suspected since the last call.
func (m *mover) suspected() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	defer func() { m.suspects = 0 }()
	return m.suspects > 0
}

// move is what Sentinels would announce.
func (m *mover) move(to *labtest.Server) { m.moveTo(to.Addr()) }

func (m *mover) moveTo(address string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.target.Address = address
	close(m.moved)
	m.moved = make(chan struct{})
}

// decides waits until calls are decided at s, and fails if one is decided elsewhere after that.
func (r *rig) decides(at *labtest.Server) {
	r.t.Helper()
	probe := charge("where", 1)
	labtest.Eventually(r.t, "a call is decided there", func() bool {
		r.cause(r.submit(probe))
		return at.Client().Exists(r.t.Context(), probe.Key).Val() == 1
	})
}

// TestStore_FollowsTheMaster: every call of a steady load succeeds while the master moves from one living server to
// another, and soon all of them are decided at the new one.
func TestStore_FollowsTheMaster(t *testing.T) {
	t.Parallel()
	first, second := labtest.NewServer(t, lab.Config{}), labtest.NewServer(t, lab.Config{})
	m := newMover(first)
	r := run(t, m, quick()).serving()
	var failed []failure.Cause
	load, stop := context.WithCancel(t.Context())
	var loading sync.WaitGroup
	loading.Go(func() {
		for load.Err() == nil {
			c := r.submit(charge("k", 1))
			<-c.Done()
			if c.Cause() != failure.CauseNone {
				failed = append(failed, c.Cause())
			}
		}
	})
	r.decides(first)
	m.move(second)
	r.decides(second)
	labtest.Eventually(t, "every connection has left the old master", func() bool {
		return len(first.Client().ClientList(t.Context()).Val()) > 0 && r.Stats().Connected == 2 && connections(t, first) == 0
	})
	labtest.Eventually(t, "the new master is proved", func() bool { return r.health.count("moved") > 0 })
	stop()
	loading.Wait()
	if len(failed) > 0 {
		t.Errorf("%d calls failed, the first of %v", len(failed), failed[0])
	}
	if got := r.health.count("moved"); got != 1 {
		t.Errorf("the health was told of %d moves: %v", got, r.health.all())
	}
	if got := r.Stats().Address; got != second.Addr() {
		t.Errorf("the address is %s, want that of the new master", got)
	}
}

// answersOnce names each new master once, so that only one connection to it is opened.
type answersOnce struct {
	*mover
	first string
	named atomic.Bool
}

func (m *answersOnce) Moved() <-chan struct{} {
	m.named.Store(false) // A dial that was cancelled by the move may have used up the one answer.
	return m.mover.Moved()
}

func (m *answersOnce) Resolve(ctx context.Context) (redisconn.Target, error) {
	target, err := m.mover.Resolve(ctx)
	if target.Address != m.first && m.named.Swap(true) {
		<-ctx.Done()
		return redisconn.Target{}, ctx.Err()
	}
	return target, err
}

// TestStore_ServesWhileItTellsOfANewMaster holds up the goroutine that switches, as a busy machine may do.
func TestStore_ServesWhileItTellsOfANewMaster(t *testing.T) {
	onFakeClock(t, func(t *testing.T, first *memredis.Server) {
		second := first.Network.NewServer(labtest.Healthy(func([]string) string { return labtest.Decided(1, 77, 1000) }))
		m := &answersOnce{mover: newMoverInMemory(first), first: first.Addr()}
		cfg := quick()
		cfg.Hooks.MasterChanged = func(string, string) { <-t.Context().Done() }
		r := run(t, m, cfg).serving()
		m.moveTo(second.Addr())
		labtest.Eventually(t, "a call is decided at the new master", func() bool {
			return r.take(charge("k", 1))[0].Remaining == 77
		})
	})
}

// connections is the number of connections to s that have run the script.
func connections(t *testing.T, s *labtest.Server) int {
	t.Helper()
	return strings.Count(s.Client().ClientList(t.Context()).Val(), "cmd=evalsha")
}

// TestStore_LeavesAHungMaster: what waits on the old master does not keep the connections from the new one.
func TestStore_LeavesAHungMaster(t *testing.T) {
	for name, c := range map[string]struct {
		lose func(*memredis.Server)
		wait time.Duration // how long the older calls may go on after the switch
	}{
		"frozen": {(*memredis.Server).Freeze, failure.DefaultBudget},
		"dead":   {(*memredis.Server).Kill, 0},
	} {
		t.Run(name, func(t *testing.T) {
			onFakeClock(t, func(t *testing.T, first *memredis.Server) {
				second := first.Network.NewServer(admitting)
				m := newMoverInMemory(first)
				switched := make(chan time.Time, 1)
				r := run(t, m, redisstore.Config{
					Hooks: redisstore.Hooks{MasterChanged: func(string, string) { switched <- time.Now() }},
					// Nothing but the move can free the connections in the time of a test.
					Timing: redisstore.Timing{Timeout: time.Hour, BackoffMin: time.Hour, BackoffMax: time.Hour},
				}).serving()
				c.lose(first)
				var stuck []*failure.Call
				for range 4 {
					stuck = append(stuck, r.submit(charge("k", 1)))
				}
				synctest.Wait()
				m.moveTo(second.Addr())
				for _, call := range stuck {
					r.cause(call)
				}
				if took := time.Since(<-switched); took != c.wait {
					t.Errorf("the calls ended %v after the switch, want %v", took, c.wait)
				}
				synctest.Wait()
				r.endsAfter(0, failure.CauseNone) // Only the new master can answer.
				r.serving()
			})
		})
	}
}

// TestStore_PassesAHungMaster: a new master that hangs does not keep the connections from the one after it.
func TestStore_PassesAHungMaster(t *testing.T) {
	t.Parallel()
	first, third := labtest.NewServer(t, lab.Config{}), labtest.NewServer(t, lab.Config{})
	m := newMover(first)
	cfg := quick()
	cfg.Timing.Timeout = 10 * labtest.Timeout
	r := run(t, m, cfg).serving()
	asked := make(chan struct{}, 100)
	second := labtest.NewFake(t, func([]string) string {
		asked <- struct{}{}
		return ""
	})
	m.moveTo(second.Addr())
	<-asked
	m.move(third)
	r.decides(third)
}

// TestStore_WaitsForTheNewMaster: a server that Sentinels name before it is master is not asked, and is asked as soon
// as it is one.
func TestStore_WaitsForTheNewMaster(t *testing.T) {
	t.Parallel()
	first, second := labtest.NewServer(t, lab.Config{}), labtest.NewServer(t, lab.Config{})
	host, port, _ := net.SplitHostPort(first.Addr())
	do(t, second.Client(), "replicaof", host, port)
	m := newMover(first)
	r := run(t, m, quick()).serving()
	m.move(second)
	labtest.Eventually(t, "the replica is refused", func() bool { return r.hooks.count("dialed readonly") > 0 })
	do(t, second.Client(), "replicaof", "no", "one")
	r.decides(second)
}

// TestStore_VouchesOnlyForAMasterThatWrites: without enough replicas a new master answers everything but decisions, and
// the breaker is not told to try it.
func TestStore_VouchesOnlyForAMasterThatWrites(t *testing.T) {
	t.Parallel()
	first := labtest.NewServer(t, lab.Config{})
	second := labtest.NewServer(t, lab.Config{RedisLines: []string{"min-replicas-to-write 1"}})
	m := newMover(first)
	r := run(t, m, quick()).serving()
	r.health.set(failure.Open)
	m.move(second)
	labtest.Eventually(t, "every connection is at the new master", func() bool {
		return r.Stats().Address == second.Addr() && connections(t, second) == 2
	})
	labtest.Eventually(t, "a proof has failed", func() bool { return r.Stats().LastError.Cause == failure.CauseNoReplicas })
	if got := r.health.count("moved"); got != 0 {
		t.Errorf("it was called proved: %v", r.health.all())
	}
	do(t, second.Client(), "config", "set", "min-replicas-to-write", "0")
	labtest.Eventually(t, "the breaker is told of the move", func() bool { return r.health.count("moved") == 1 })
}

// TestStore_ProofWrites: a server that cannot write proves nothing while the breaker is open.
func TestStore_ProofWrites(t *testing.T) {
	t.Parallel()
	server := labtest.NewServer(t, lab.Config{})
	r := run(t, at(t, server.URL()), quick()).serving()
	do(t, server.Client(), "config", "set", "min-replicas-to-write", "1")
	r.health.set(failure.Open)
	labtest.Eventually(t, "a proof has failed", func() bool { return r.Stats().LastError.Cause == failure.CauseNoReplicas })
	r.health.reset()
	do(t, server.Client(), "config", "set", "min-replicas-to-write", "0")
	labtest.Eventually(t, "a proof succeeds", func() bool { return r.health.count("proved") > 0 })
	labtest.Eventually(t, "the proof leaves nothing behind", func() bool {
		return server.Client().DBSize(t.Context()).Val() == 0
	})
}

func TestStore_SuspectsTheMaster(t *testing.T) {
	t.Parallel()
	server, other := labtest.NewServer(t, lab.Config{}), labtest.NewServer(t, lab.Config{})
	m := newMover(server)
	r := run(t, m, quick()).serving()
	host, port, _ := net.SplitHostPort(other.Addr())
	do(t, server.Client(), "replicaof", host, port)
	labtest.Eventually(t, "a demoted master is suspected", func() bool {
		r.ask()
		return m.suspected()
	})
	do(t, server.Client(), "replicaof", "no", "one")
	r.serving()
	m.suspected()
	server.Kill()
	labtest.Eventually(t, "a dead master is suspected", m.suspected)
}

// TestStore_DoesNotWaitForNews: while nobody knows where the master is, calls fail at once, as if it were known to be
// away.
func TestStore_DoesNotWaitForNews(t *testing.T) {
	onFakeClock(t, func(t *testing.T, server *memredis.Server) {
		m := newMoverInMemory(server)
		m.unknown = true
		cfg := quick()
		cfg.Timing.Timeout = 20 * time.Millisecond
		r := run(t, m, cfg)
		r.endsAfter(cfg.Timing.Timeout, failure.CauseDial) // The first attempt to connect is waited for.
		r.endsAfter(0, failure.CauseDial)
		labtest.Eventually(t, "the breaker is told", func() bool { return r.health.count("failed dial") > 0 })
	})
}
