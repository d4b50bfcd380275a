package cluster

import (
	"net"
	"sync"
	"testing"
	"time"

	"github.com/honestlimit/ratelimit/internal/lab"
	"github.com/honestlimit/ratelimit/pkg/failure"
)

// TestStore_DistantNodes has a name server that needs 400 ms, nodes that are 300 ms away, and one address where nobody
// ever answers. That one gets far more time than the test has, and must not delay the others.
func TestStore_DistantNodes(t *testing.T) {
	t.Parallel()
	f := startFakes(t, 2)
	silent := lab.NewProxy(t, "tcp", f.nodes[0].Addr())
	silent.Blackhole()
	cfg := quick(silent.Addr())
	cfg.timing = defaultTiming
	cfg.poll, cfg.connect = time.Second, time.Hour
	cfg.NAT = map[string]string{}
	for _, n := range f.nodes {
		proxy := lab.NewProxy(t, "tcp", n.Addr())
		proxy.Delay(300 * time.Millisecond)
		_, port, _ := net.SplitHostPort(proxy.Addr())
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
	lab.Eventually(t, "the nodes are asked again", func() bool { return r.Stats().Seen.Sub(seen) > 2*time.Second })
	mu.Lock()
	defer mu.Unlock()
	if len(reports) != 1 || reports[0].Owned != Slots {
		t.Errorf("reported %+v, want the slots once, and no alarm", reports)
	}
}

// TestStore_SaysWhyNobodyAnswers: what the log and the status page tell is the reason, and not only that there is none.
func TestStore_SaysWhyNobodyAnswers(t *testing.T) {
	t.Parallel()
	f := lab.NewFake(t, func([]string) string { return "-NOAUTH Authentication required.\r\n" })
	r := run(t, quick(f.Addr()))
	lab.Eventually(t, "the login is the reason", func() bool { return r.Stats().Store.LastError.Cause == failure.CauseAuth })
	if got := r.cause(r.submit(one("x"))); got != failure.CauseAuth {
		t.Errorf("a call ended with %v", got)
	}
}

// TestStore_AClusterWithoutFullCoverage: by default, every node refuses everything when one master is lost for good.
func TestStore_AClusterWithoutFullCoverage(t *testing.T) {
	t.Parallel()
	f := startFakes(t, 2)
	cfg := quick(f.addresses()...)
	cfg.Breaker.NoEarlyEnd = true
	r := run(t, cfg).serving()
	for node := range f.nodes {
		f.answer(node, fails("CLUSTERDOWN The cluster is down"))
		lab.Eventually(t, "the breaker is open", func() bool {
			return r.cause(r.submit(one(f.key(node, 1)))) == failure.CauseBreakerOpen
		})
	}
	for _, s := range r.Stats().Shards {
		if s.Breaker.State != failure.Open || s.Breaker.LastCause != failure.CauseClusterDown {
			t.Errorf("breaker of %s: %+v", s.Address, s.Breaker)
		}
	}
}

// TestStore_AShardGoesAway: who was told that it fails hears that this is over.
func TestStore_AShardGoesAway(t *testing.T) {
	t.Parallel()
	const late = "127.0.0.1:1"
	f := startFakes(t, 1)
	f.late, f.promoted = late, true
	cfg := quick(f.addresses()...)
	var mu sync.Mutex
	last := failure.Closed
	cfg.Breaker.OnTransition = func(t failure.Transition) {
		mu.Lock()
		defer mu.Unlock()
		if t.Address == late {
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
	lab.Eventually(t, "the late node fails", is(failure.Open))
	f.mu.Lock()
	f.late, f.promoted = "", false
	f.mu.Unlock()
	lab.Eventually(t, "the all-clear is given", is(failure.Closed))
}
