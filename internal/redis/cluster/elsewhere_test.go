package cluster

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
	"github.com/honestlimit/ratelimit/test/lib/memredis"
)

// forwarder leads some addresses to others. Every name stands for 127.0.0.1 in these tests, where no fake is.
type forwarder struct {
	network *memredis.Network
	to      map[string]string
}

func (f forwarder) DialContext(ctx context.Context, network, address string) (net.Conn, error) {
	return f.network.DialContext(ctx, network, cmp.Or(f.to[address], address))
}

// TestStore_DistantNodes has a name server that needs 400 ms, nodes that are 300 ms away, and one address where nobody
// ever answers. That one gets far more time than the test has, and must not delay the others.
func TestStore_DistantNodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(time.Second) }) // A lookup goes on when its caller has gone.
		f := startFakes(t, 2)
		silent := f.network.NewServer(f.as(0))
		silent.Freeze()
		cfg := quick(silent.Addr())
		cfg.timing = defaultTiming
		cfg.poll, cfg.connect = time.Second, time.Hour
		cfg.NAT = map[string]string{}
		ports := forwarder{f.network, map[string]string{}}
		cfg.Access.Dialer = ports
		for i, n := range f.nodes {
			n.Delay(300 * time.Millisecond)
			port := fmt.Sprint(7000 + i)
			ports.to["127.0.0.1:"+port] = n.Addr()
			cfg.NAT[n.Addr()] = "node.test.:" + port
			cfg.Addresses = append(cfg.Addresses, "node.test.:"+port)
		}
		var mu sync.Mutex
		var reports []TopologyReport
		cfg.OnTopology = func(r TopologyReport) {
			mu.Lock()
			defer mu.Unlock()
			reports = append(reports, r)
		}
		r := run(t, cfg).serving()
		seen := r.Stats().Seen
		labtest.Eventually(t, "the nodes are asked again", func() bool { return r.Stats().Seen.Sub(seen) > 2*time.Second })
		mu.Lock()
		defer mu.Unlock()
		if len(reports) != 1 || reports[0].Owned != Slots {
			t.Errorf("reported %+v, want the slots once, and no alarm", reports)
		}
	})
}

// TestStore_SaysWhyNobodyAnswers: what the log and the status page tell is the reason, and not only that there is none.
func TestStore_SaysWhyNobodyAnswers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := startFakes(t, 2)
		f.nodes[0].Kill()
		f.nodes[1].Say(func([]string) string { return "-NOAUTH Authentication required.\r\n" })
		r := run(t, f.config())
		labtest.Eventually(t, "the login is the reason", func() bool { return r.Stats().Store.LastError.Cause == failure.CauseAuth })
		if got := r.cause(r.submit(one("x"))); got != failure.CauseAuth {
			t.Errorf("a call ended with %v", got)
		}
	})
}

// TestStore_AClusterWithoutFullCoverage: by default, every node refuses everything when one master is lost for good.
func TestStore_AClusterWithoutFullCoverage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := startFakes(t, 2)
		cfg := f.config()
		cfg.Breaker.NoEarlyEnd = true
		r := run(t, cfg).serving()
		for node := range f.nodes {
			f.answer(node, fails("CLUSTERDOWN The cluster is down"))
			labtest.Eventually(t, "the breaker is open", func() bool {
				return r.cause(r.submit(one(f.key(node, 1)))) == failure.CauseBreakerOpen
			})
		}
		for _, s := range r.Stats().Shards {
			if s.Breaker.State != failure.Open || s.Breaker.LastCause != failure.CauseClusterDown {
				t.Errorf("breaker of %s: %+v", s.Address, s.Breaker)
			}
		}
	})
}

// TestStore_AShardGoesAway: who was told that it fails hears that this is over.
func TestStore_AShardGoesAway(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const added = "127.0.0.1:1"
		f := startFakes(t, 1)
		f.promote(added)
		cfg := f.config()
		var mu sync.Mutex
		last := failure.Closed
		cfg.Breaker.OnTransition = func(t failure.Transition) {
			mu.Lock()
			defer mu.Unlock()
			if t.Address == added {
				last = t.To
			}
		}
		is := func(want failure.State) func() bool {
			return func() bool {
				mu.Lock()
				defer mu.Unlock()
				return last == want
			}
		}
		run(t, cfg)
		labtest.Eventually(t, "the added node fails", is(failure.Open))
		f.mu.Lock()
		f.added, f.promoted = "", false
		f.mu.Unlock()
		labtest.Eventually(t, "the all-clear is given", is(failure.Closed))
	})
}

func TestStore_FindsTheClusterHoweverManyNodesAreListed(t *testing.T) {
	for _, c := range []struct{ listed, down int }{{12, 0}, {12, 11}, {100, 0}, {100, 99}} {
		synctest.Test(t, func(t *testing.T) {
			f := startFakes(t, 2)
			cfg := f.config()
			cfg.Addresses, cfg.NAT = nil, map[string]string{}
			for i := range c.listed {
				announced := fmt.Sprint("192.0.2.1:", 7000+i)
				cfg.Addresses, cfg.NAT[announced] = append(cfg.Addresses, announced), fmt.Sprint("192.0.2.2:", 7000+i)
				if i >= c.down {
					cfg.NAT[announced] = f.nodes[i%2].Addr()
				}
			}
			run(t, cfg).serving()
		})
	}
}
