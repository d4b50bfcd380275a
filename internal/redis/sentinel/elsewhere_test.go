package sentinel

import (
	"context"
	"net"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/honestlimit/ratelimit/internal/redis/redisconn"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
	"github.com/honestlimit/ratelimit/test/lib/memredis"
)

// loopback reaches a fake at the address that every name stands for in these tests.
type loopback struct{ *memredis.Server }

func (l loopback) DialContext(ctx context.Context, network, address string) (net.Conn, error) {
	if address == "127.0.0.1:26379" {
		address = l.Addr()
	}
	return l.Network.DialContext(ctx, network, address)
}

// TestWatcher_ReachesADistantSentinel has a name server that needs 400 ms, and a Sentinel that is 300 ms away.
func TestWatcher_ReachesADistantSentinel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(time.Second) }) // A lookup goes on when its caller has gone.
		n := newNetwork(t)
		f := n.fake(play{id: id("a"), master: "10.0.0.1:6379"})
		f.Delay(300 * time.Millisecond)
		r := watchWith(t, Config{
			Addresses: []string{"sentinel.test.:26379"}, Sentinels: redisconn.Access{Dialer: loopback{f}},
		}, defaultTiming)
		if got := r.resolve(); got != "10.0.0.1:6379" {
			t.Errorf("Resolve = %s", got)
		}
		r.await("it is subscribed to", func(s Stats) bool { return s.Sentinels[0].Subscribed })
		asked := r.answeredAt()
		labtest.Eventually(t, "it is asked again and again", func() bool { return r.answeredAt().Sub(asked) > 2*time.Second })
		if s := r.Stats(); s.Reachable != 1 || s.Sentinels[0].LastError != "" {
			t.Errorf("Stats = %+v", s)
		}
	})
}

// answeredAt is when the only Sentinel was asked the question that it answered last.
func (r *rig) answeredAt() time.Time {
	r.Watcher.mu.Lock()
	defer r.Watcher.mu.Unlock()
	return r.sorted()[0].answer.asked
}

// TestWatcher_BelievesADiscoveryService speaks to one as Redis Enterprise has it: its answers have no epochs, and it
// knows no other command and no events.
func TestWatcher_BelievesADiscoveryService(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNetwork(t)
		unknown := "-ERR unknown command\r\n"
		service := func(master string) labtest.Answer {
			host, port, _ := net.SplitHostPort(master)
			return acting(play{master: master, override: map[string]string{
				"sentinel master": array("name", name, "ip", host, "port", port, "flags", "master,disconnected",
					"num-other-sentinels", "0"),
				"sentinel myid": unknown, "sentinel sentinels": unknown, "sentinel replicas": unknown,
				"sentinel ckquorum": unknown, "psubscribe *": unknown,
			}})
		}
		f := n.NewServer(service("10.0.0.1:12000"))
		r := n.watch(Config{Addresses: []string{f.Addr(), "127.0.0.1:1"}})
		if got := r.resolve(); got != "10.0.0.1:12000" {
			t.Errorf("Resolve = %s", got)
		}
		moved := r.Moved()
		f.Say(service("10.0.0.2:12000"))
		labtest.Eventually(t, "the move is followed", func() bool { return isClosed(moved) })
		if got := r.resolve(); got != "10.0.0.2:12000" {
			t.Errorf("Resolve = %s after the move", got)
		}
		if s := r.Stats(); !s.Quorum.OK || s.SDown || s.NoReplacement || s.Agreeing != 1 {
			t.Errorf("Stats = %+v: a discovery service that works looks broken", s)
		}
		if told := r.problems()[f.Addr()]; len(told) > 0 {
			t.Errorf("reported %q", told)
		}
	})
}

// TestStats_NoReplacement tells when no failover can succeed.
func TestStats_NoReplacement(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNetwork(t)
		replicas := func(flags string) map[string]string {
			return map[string]string{"sentinel replicas": "*1\r\n" + array("ip", "10.0.0.2", "port", "6379", "flags", flags)}
		}
		p := play{id: id("a"), master: "10.0.0.1:6379", flags: ",s_down", override: replicas("slave")}
		f := n.fake(p)
		r := n.watch(Config{Addresses: []string{f.Addr()}})
		r.await("the master is down", func(s Stats) bool { return s.SDown && !s.NoReplacement })
		p.override = replicas("s_down,slave,disconnected")
		f.Say(acting(p))
		r.await("no replica is left", func(s Stats) bool { return s.NoReplacement })
		p.override = map[string]string{"sentinel replicas": "-NOPERM no\r\n"}
		f.Say(acting(p))
		r.await("nobody can tell", func(s Stats) bool { return !s.NoReplacement && strings.Contains(s.Sentinels[0].LastError, "NOPERM") })
	})
}

func TestStats_CountTheReplicasThatCanBePromoted(t *testing.T) {
	for name, c := range map[string]struct{ flags, link, priority, known, want string }{
		"healthy":           {"slave", "ok", "100", "1", "1"},
		"dead":              {"s_down,slave,disconnected", "ok", "100", "1", "0"},
		"priority 0":        {"slave", "ok", "0", "1", "0"},
		"without its link":  {"slave", "err", "100", "1", "0"},
		"one is not listed": {"slave", "ok", "0", "2", "unknown"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := newNetwork(t)
				r := n.watch(Config{Addresses: []string{n.fake(play{id: id("a"), master: "10.0.0.1:6379", override: map[string]string{
					"sentinel master": array("name", "m", "flags", "master", "config-epoch", "1", "num-slaves", c.known),
					"sentinel replicas": "*1\r\n" +
						array("ip", "10.0.0.2", "port", "6379", "flags", c.flags, "master-link-status", c.link, "slave-priority", c.priority),
				}}).Addr()}})
				r.await("the replica", func(s Stats) bool { return len(s.Replicas) == 1 })
				got := "unknown"
				if n := r.Stats().Promotable; n != nil {
					got = strconv.Itoa(*n)
				}
				if got != c.want || (r.Stats().Unannounced == 1) != (c.known == "2") {
					t.Errorf("%s can be promoted, want %s: %+v", got, c.want, r.Stats())
				}
			})
		})
	}
}
