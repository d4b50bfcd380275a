package redisstore_test

import (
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

// TestStore_FrozenServer checks that nobody waits on a frozen server but the connections, and that its thaw is noticed.
func TestStore_FrozenServer(t *testing.T) {
	onFakeClock(t, func(t *testing.T, server *memredis.Server) {
		cfg := quick()
		cfg.Timing.Timeout = 100 * time.Millisecond
		r := run(t, inMemory(server), cfg).serving()
		server.Freeze()
		var calls []*failure.Call
		start := time.Now()
		for range 2000 {
			calls = append(calls, r.submit(charge("k", 1)))
		}
		if took := time.Since(start); took != 0 {
			t.Errorf("submitting 2000 calls to a frozen server took %v", took)
		}
		for _, c := range calls {
			if got := r.cause(c); got.Outcome() != failure.Timeout {
				t.Fatalf("a call ended in %v", got)
			}
		}
		if took := time.Since(start); took != cfg.Timing.Timeout {
			t.Errorf("the calls ended after %v, want %v", took, cfg.Timing.Timeout)
		}
		if got := r.health.count("answered io_timeout"); got == 0 || got > 2 {
			t.Errorf("%d round trips timed out on 2 connections: %v", got, r.health.all())
		}
		server.Thaw()
		r.heals()
		r.serving()
		if got := r.health.owes(0); got != 0 {
			t.Errorf("%d round trips were begun and never ended", got)
		}
	})
}

func TestStore_KilledAndRestartedServer(t *testing.T) {
	t.Parallel()
	server := labtest.NewServer(t, lab.Config{})
	r := run(t, at(t, server.URL()), quick()).serving()
	server.Kill()
	r.fails(failure.CauseDial)
	if got := r.Stats(); got.Connected != 0 || got.LastError.Cause != failure.CauseDial {
		t.Errorf("Stats() = %+v, want no connection and a dial error", got)
	}
	server.Restart()
	r.heals()
}

func TestStore_StartsWithoutServer(t *testing.T) {
	onFakeClock(t, func(t *testing.T, server *memredis.Server) {
		server.Kill()
		r := run(t, inMemory(server), quick())
		r.endsAfter(0, failure.CauseDial)
		synctest.Wait()
		if r.health.count("failed dial") == 0 {
			t.Errorf("the breaker was not told of a failed dial: %v", r.health.all())
		}
		server.Accept()
		// No call comes before this: one that succeeds first makes the proof needless.
		labtest.Eventually(t, "a connection proves the store", func() bool { return r.health.count("proved") > 0 })
		r.endsAfter(0, failure.CauseNone)
	})
}

// TestStore_FirstConnectionIsWaitedFor: calls that come while the first connection is being made are not failed.
func TestStore_FirstConnectionIsWaitedFor(t *testing.T) {
	t.Parallel()
	server := labtest.NewServer(t, lab.Config{})
	server.Freeze()
	r := run(t, at(t, server.URL()), quick())
	c := r.submit(charge("k", 1))
	labtest.Eventually(t, "a dial is under way", func() bool { return r.Stats().Address != "" })
	select {
	case <-c.Done():
		t.Errorf("the call did not wait for the first connection: %v", c.Cause())
	default:
	}
	server.Thaw()
	if got := r.cause(c); got != failure.CauseNone {
		t.Errorf("the call failed of %v", got)
	}
}

func TestStore_LoadingServerIsNotServed(t *testing.T) {
	t.Parallel()
	fake := labtest.NewFake(t, func(args []string) string {
		if args[0] == "hello" {
			return "*0\r\n"
		}
		return "-LOADING Redis is loading the dataset in memory\r\n"
	})
	r := run(t, at(t, fake.URL()), quick())
	r.fails(failure.CauseLoading)
}

func TestStore_SilentTLSServer(t *testing.T) {
	onFakeClock(t, func(t *testing.T, server *memredis.Server) {
		server.Freeze()
		secure := inMemory(server)
		secure.Access.TLS = true
		cfg := quick()
		cfg.Timing.Timeout = 20 * time.Millisecond
		run(t, secure, cfg).endsAfter(cfg.Timing.Timeout, failure.CauseDial)
	})
}

// TestStore_SlowServer: a store that always answers, but later than the budget, proves nothing and serves nobody.
func TestStore_SlowServer(t *testing.T) {
	for name, c := range map[string]struct {
		slow func(*memredis.Server, time.Duration)
		by   time.Duration
	}{
		"delayed":  {(*memredis.Server).Delay, 30 * time.Millisecond},
		"dripping": {(*memredis.Server).Drip, 6 * time.Millisecond},
	} {
		t.Run(name, func(t *testing.T) {
			onFakeClock(t, func(t *testing.T, server *memredis.Server) {
				c.slow(server, c.by)
				cfg := quick()
				cfg.Budget = 20 * time.Millisecond
				r := run(t, inMemory(server), cfg)
				r.fails(failure.CauseDeadline)
				c.slow(server, 0)
				r.heals()
			})
		})
	}
}

// TestStore_HalfOpenConnection: the peer is gone without a word, and no request has to find that out.
func TestStore_HalfOpenConnection(t *testing.T) {
	onFakeClock(t, func(t *testing.T, server *memredis.Server) {
		cfg := quick()
		cfg.Timing.Timeout = 50 * time.Millisecond
		r := run(t, inMemory(server), cfg).serving()
		server.Say(func([]string) string { return "" })
		labtest.Eventually(t, "both connections have noticed", func() bool { return r.Stats().Connected == 0 })
		synctest.Wait()
		if got := r.health.count("failed io_timeout"); got < 2 {
			t.Errorf("evidence: %v, want two checks without an answer", r.health.all())
		}
		server.Say(admitting)
		server.Cut()
		r.serving().take(charge("k", 1))
	})
}

// TestStore_StuckConnectionIsAvoided: one connection hangs; the other one serves everybody.
func TestStore_StuckConnectionIsAvoided(t *testing.T) {
	t.Parallel()
	hangs, stuck := make(chan struct{}), make(chan struct{})
	var once sync.Once
	fake := labtest.NewFake(t, labtest.Healthy(func([]string) string {
		first := false
		once.Do(func() { first = true })
		if first {
			close(hangs)
			<-stuck
		}
		return labtest.Decided(1, 9, 1000)
	}))
	defer close(stuck)
	cfg := quick()
	cfg.Timing.CheckInterval = time.Hour
	r := run(t, at(t, fake.URL()), cfg).serving()
	hanging := r.submit(charge("k", 1))
	labtest.Eventually(t, "a connection hangs", func() bool { return r.Stats().InFlight == 1 })
	<-hangs // else the server might meet the next call first, and hang on that one
	for range 100 {
		r.take(charge("k", 1))
	}
	select {
	case <-hanging.Done():
		t.Error("the hanging call was answered: this test tests nothing")
	default:
	}
}

// TestStore_SlowChecksAreNoEvidence: on a busy machine every process waits for the CPU now and then, and a service that
// nobody asks must not give up a store for that.
func TestStore_SlowChecksAreNoEvidence(t *testing.T) {
	onFakeClock(t, func(t *testing.T, server *memredis.Server) {
		var checks atomic.Int64
		server.Say(func(args []string) string {
			if args[0] == "ping" {
				checks.Add(1)
			}
			return admitting(args)
		})
		cfg := quick()
		cfg.Budget, cfg.Timing.CheckInterval = 20*time.Millisecond, 5*time.Millisecond
		r := run(t, inMemory(server), cfg).serving()
		r.health.reset()
		server.Delay(2 * cfg.Budget)
		before := checks.Load()
		labtest.Eventually(t, "many checks were slow", func() bool { return checks.Load() >= before+10 })
		if got := r.health.all(); len(got) != 0 || r.health.owes(0) != 0 {
			t.Errorf("evidence of slow checks: %v", got)
		}
	})
}

// TestStore_HostileReplies: no reply of a server may cost this process its memory or its life, whatever it answers to.
func TestStore_HostileReplies(t *testing.T) {
	t.Parallel()
	for name, reply := range map[string]string{
		"huge string":  "$999999999999\r\n",
		"huge array":   "*999999999\r\n",
		"deep nesting": strings.Repeat("*1\r\n", 1e6),
	} {
		for _, command := range []string{"hello", "ping", "role", "script", "evalsha"} {
			t.Run(name+" to "+command, func(t *testing.T) {
				healthy := labtest.Healthy(func([]string) string { return labtest.Decided(1, 9, 1000) })
				fake := labtest.NewFake(t, func(args []string) string {
					if args[0] == command {
						return reply
					}
					return healthy(args)
				})
				r := run(t, at(t, fake.URL()), quick())
				r.fails(failure.CauseProtocol)
				fake.Say(healthy)
				r.heals()
			})
		}
	}
}
