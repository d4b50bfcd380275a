package redisstore_test

import (
	"context"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/internal/redis/redisstore"
	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
	"github.com/honestlimit/ratelimit/test/lib/memredis"
)

// names is a name server whose answer for every name can change.
type names struct {
	answer atomic.Pointer[net.Resolver]
	asked  atomic.Int64
	// inTurn are answers that take the place of answer, the next one for each query.
	inTurn []*net.Resolver
}

// newNames makes it the name server of the process until the test ends.
func newNames(t *testing.T, delay time.Duration, addresses ...string) *names {
	n := &names{}
	n.answer.Store(labtest.Names(delay, addresses...))
	before := net.DefaultResolver
	net.DefaultResolver = &net.Resolver{PreferGo: true, Dial: func(ctx context.Context, _, _ string) (net.Conn, error) {
		if asked := int(n.asked.Add(1)); n.inTurn != nil {
			return n.inTurn[asked%len(n.inTurn)].Dial(ctx, "", "")
		}
		return n.answer.Load().Dial(ctx, "", "")
	}}
	t.Cleanup(func() { net.DefaultResolver = before })
	return n
}

// set changes the answer, and waits until the store must have heard it.
func (n *names) set(t *testing.T, addresses ...string) {
	n.answer.Store(labtest.Names(0, addresses...))
	before := n.asked.Load()
	labtest.Eventually(t, "the name is looked up again", func() bool { return n.asked.Load() > before+10 })
}

// twins are two servers with the same port, so that one name can stand for both: at 127.0.0.1 and at 127.0.0.2.
func twins(t *testing.T) (port string, first, second *redis.Client) {
	a, b := labtest.NewServer(t, lab.Config{}), labtest.NewServer(t, lab.Config{})
	_, port, _ = net.SplitHostPort(a.Addr())
	do(t, b.Client(), "config", "set", "bind", "127.0.0.2", "port", port)
	second = redis.NewClient(&redis.Options{Addr: "127.0.0.2:" + port})
	t.Cleanup(func() { _ = second.Close() })
	return port, a.Client(), second
}

// named is the server called redis.test.
func named(port string) redisstore.Standalone {
	return redisstore.Standalone{Address: "redis.test.:" + port}
}

// decidesAt waits until calls are decided by the server, and fails if one is not decided at all.
func (r *rig) decidesAt(server *redis.Client) {
	r.t.Helper()
	probe := charge(server.Options().Addr, 1) // A replica has the keys of its master.
	labtest.Eventually(r.t, "a call is decided there", func() bool {
		r.take(probe)
		return server.Exists(r.t.Context(), probe.Key).Val() == 1
	})
}

// TestStore_FollowsTheName: the name stands for another server, which becomes a master only later, while the old one
// works. No call is lost.
func TestStore_FollowsTheName(t *testing.T) {
	port, first, second := twins(t)
	n := newNames(t, 0, "127.0.0.1")
	cfg := quick()
	cfg.NoCache, cfg.Timing.LookupInterval = true, 5*time.Millisecond
	var changes atomic.Int64
	cfg.Hooks.MasterChanged = func(from, to string) {
		changes.Add(1)
		if want := "redis.test.:" + port + " (127.0.0.2:" + port + ")"; to != want {
			t.Errorf("the master is %s, want %s", to, want)
		}
	}
	r := run(t, named(port), cfg).serving()
	r.decidesAt(first)
	for _, addresses := range [][]string{{"127.0.0.1", "127.0.0.2"}, {"127.0.0.2", "127.0.0.1"}, {}} {
		n.set(t, addresses...)
		if changes.Load() != 0 {
			t.Errorf("with the addresses %v the store left a server that works", addresses)
		}
	}
	do(t, second, "replicaof", "127.0.0.1", port)
	n.set(t, "127.0.0.2")
	labtest.Eventually(t, "the replica is refused", func() bool { return r.hooks.count("dialed readonly") > 0 })
	r.take(charge("k", 1))
	do(t, second, "replicaof", "no", "one")
	r.decidesAt(second)
	r.serving()
	if got := r.Stats(); changes.Load() != 1 || got.Address != "redis.test.:"+port || got.IPAddress != "127.0.0.2:"+port {
		t.Errorf("%d changes, and now at %s, %s", changes.Load(), got.Address, got.IPAddress)
	}
}

// TestStore_FindsTheMasterOfAName: the first address of the name is a replica.
func TestStore_FindsTheMasterOfAName(t *testing.T) {
	port, first, second := twins(t)
	do(t, first, "replicaof", "127.0.0.2", port)
	newNames(t, 0, "127.0.0.1", "127.0.0.2")
	run(t, named(port), quick()).serving().decidesAt(second)
}

// lookUpOnce has package net make its channels, which must not belong to a bubble.
func lookUpOnce(t *testing.T) {
	if _, err := labtest.Names(0, "127.0.0.1").LookupHost(t.Context(), "redis.test."); err != nil {
		t.Fatal(err)
	}
}

func TestStore_MovesOnlyAtRegularLookUpsIfEachAnswerHasAnotherAddress(t *testing.T) {
	lookUpOnce(t)
	onFakeClock(t, func(t *testing.T, server *memredis.Server) {
		const lookup = 20 * time.Millisecond
		n := newNames(t, 0)
		_, port, _ := net.SplitHostPort(server.Addr())
		for range 7 {
			ip, _, _ := net.SplitHostPort(server.Network.NewServer(admitting).Addr())
			n.inTurn = append(n.inTurn, labtest.Names(lookup, ip))
		}
		byName := named(port)
		byName.Access.Dialer = server.Network
		var moves atomic.Int64
		cfg := redisstore.Config{Connections: 4}
		cfg.Hooks.MasterChanged = func(string, string) { moves.Add(1) }
		t.Cleanup(func() { time.Sleep(lookup) }) // The name server ends what it has begun.
		run(t, byName, cfg)
		time.Sleep(time.Minute)
		if got := moves.Load(); got == 0 || got > 24 { // The pauses between look-ups last 2.5 to 5 s.
			t.Errorf("the store has moved %d times in a minute, want 1 to 24", got)
		}
	})
}

// TestStore_SlowNameServer: a look-up takes longer than a round trip to Redis may.
func TestStore_SlowNameServer(t *testing.T) {
	lookUpOnce(t)
	onFakeClock(t, func(t *testing.T, server *memredis.Server) {
		const lookup = 150 * time.Millisecond
		ip, port, _ := net.SplitHostPort(server.Addr())
		newNames(t, lookup, ip)
		byName := named(port)
		byName.Access.Dialer = server.Network
		cfg := quick()
		cfg.Connections, cfg.Timing.Timeout = 1, 100*time.Millisecond // Look-ups of two connections would help each other.
		t.Cleanup(func() { time.Sleep(lookup) })                      // The name server ends what it has begun.
		run(t, byName, cfg).serving().take(charge("k", 1))
	})
}

// TestStore_DistantServer: the budget says that answers may take long.
func TestStore_DistantServer(t *testing.T) {
	onFakeClock(t, func(t *testing.T, server *memredis.Server) {
		const distance = 260 * time.Millisecond // more than the default timeout
		server.Delay(distance)
		run(t, inMemory(server), redisstore.Config{Budget: labtest.Timeout, Connections: 1}).serving().endsAfter(distance, failure.CauseNone)
	})
}

// TestStore_TriesAgainBesideAHangingAttempt: a server never answers the first connections, as if a firewall had dropped
// something, and answers the next one.
func TestStore_TriesAgainBesideAHangingAttempt(t *testing.T) {
	onFakeClock(t, func(t *testing.T, server *memredis.Server) {
		var greeted atomic.Int64
		server.Say(func(args []string) string {
			if args[0] == "hello" && greeted.Add(1) <= 3 {
				return ""
			}
			return admitting(args)
		})
		cfg := quick()
		cfg.Connections, cfg.Timing.Timeout, cfg.Timing.OpenTimeout = 1, 100*time.Millisecond, time.Hour
		r := run(t, inMemory(server), cfg)
		r.endsAfter(cfg.Timing.Timeout, failure.CauseIOTimeout)
		r.serving().take(charge("k", 1))
	})
}

// TestStore_ABrokenAttemptCostsNoOther: the network is mended, which resets the attempt that has hung so far. The next one
// succeeds.
func TestStore_ABrokenAttemptCostsNoOther(t *testing.T) {
	onFakeClock(t, func(t *testing.T, server *memredis.Server) {
		server.Freeze()
		cfg := quick()
		cfg.Connections, cfg.Timing.Timeout, cfg.Timing.OpenTimeout = 1, 100*time.Millisecond, time.Hour
		cfg.Timing.BackoffMin, cfg.Timing.BackoffMax = time.Second, time.Second
		var failures atomic.Int64
		cfg.Hooks.Dialed = func(_ time.Duration, c failure.Cause) {
			if c != failure.CauseNone && failures.Add(1) == 2 {
				server.Cut()
				server.Thaw()
			}
		}
		run(t, inMemory(server), cfg).serving()
		if n := failures.Load(); n != 2 {
			t.Errorf("%d attempts failed, want only the 2 before the network was mended", n)
		}
	})
}

// TestStore_SlowRefusal: a server needs longer than Timing.Timeout to say why it refuses the login.
func TestStore_SlowRefusal(t *testing.T) {
	onFakeClock(t, func(t *testing.T, server *memredis.Server) {
		server.Say(func([]string) string {
			time.Sleep(60 * time.Millisecond)
			return "-WRONGPASS invalid username-password pair or user is disabled.\r\n"
		})
		wrong := inMemory(server)
		wrong.Access.Password = "wrong"
		cfg := quick()
		cfg.Timing.Timeout = 50 * time.Millisecond
		run(t, wrong, cfg).fails(failure.CauseAuth)
	})
}
