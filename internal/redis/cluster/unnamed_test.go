package cluster

import (
	"fmt"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

// Nodes that must name each other by a hostname, and have none, redirect to "?". Each has an IP address of its own.
func TestStore_FollowsToANodeWithoutHostname(t *testing.T) {
	t.Parallel()
	const slot = 100
	ip := func(node int) string { return fmt.Sprint("127.0.0.", 2+node) }
	lines := map[string][]string{}
	for i := range 3 {
		lines[fmt.Sprint("redis-", i)] = []string{"bind 127.0.0.1 " + ip(i), "cluster-preferred-endpoint-type hostname"}
	}
	set := labtest.NewCluster(t, lab.Config{Replicas: lab.None, NodeLines: lines})
	steady(t, set)
	from, to := nodeOf(t, set, slot), set.Data()[2]
	for i, n := range set.Data() {
		if err := n.Client().ConfigSet(t.Context(), "cluster-announce-ip", ip(i)).Err(); err != nil {
			t.Fatal(err)
		}
	}
	for _, n := range set.Data() {
		labtest.Eventually(t, "the nodes know the new addresses", func() bool {
			return !strings.Contains(n.Client().ClusterNodes(t.Context()).Val(), "127.0.0.1:")
		})
	}
	cfg := patient(addresses(set)...)
	cfg.poll, cfg.spacing = time.Hour, time.Hour // The topology is never reloaded.
	r := run(t, cfg).serving()

	migration, err := set.BeginMigration(t.Context(), slot, from, to)
	if err != nil {
		t.Fatal(err)
	}
	if err := from.Client().Get(t.Context(), tag(slot)).Err(); err == nil || !strings.Contains(err.Error(), " ?:") {
		t.Fatalf("the node answers %v, want a redirection to ?", err)
	}
	r.take(one(tag(slot)))
	if err := migration.Finish(t.Context()); err != nil {
		t.Fatal(err)
	}
	if left := r.take(one(tag(slot)))[0].Remaining; left != 98 {
		t.Errorf("%d tokens are left, want 98", left)
	}
	if got := r.Stats().Redirects; got != (RedirectStats{Ask: 1, Moved: 1}) {
		t.Errorf("redirects: %+v, want one of each kind", got)
	}
}

// In Kubernetes, all nodes have the same port, so that "?:6379" can be any of them.
func TestStore_FindsANodeWithoutHostnameAmongMany(t *testing.T) {
	for name, c := range map[string]struct {
		kind          string
		nodes, target int
		lister, entry string // The node that lists the migration, and how.
	}{
		"moved":                     {kind: "MOVED", nodes: 5, target: 4},
		"ask":                       {kind: "ASK", nodes: 5, target: 4},
		"ask, listed by the source": {"ASK", 9, 8, "node0", "[%d->-node8]"},
		"ask, listed by the target": {"ASK", 9, 8, "node8", "[%d-<-node0]"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := startFakes(t, c.nodes)
				key := f.key(0, 1)
				if c.lister != "" {
					f.migrating = map[string]string{c.lister: fmt.Sprintf(c.entry, Slot("rl:v1:"+key))}
				}
				r := run(t, f.config()).serving()
				_, port, _ := net.SplitHostPort(f.nodes[c.target].Addr())
				for node := range c.target {
					f.answer(node, sends("MOVED", "?:"+port))
				}
				f.answer(0, sends(c.kind, "?:"+port))
				if got := r.cause(r.submit(one(key))); got != failure.CauseNone {
					t.Errorf("the call ended with %v", got)
				}
				asked, want := strings.Join(f.log(), ", "), fmt.Sprintf("%d: %s", c.target, key)
				if c.kind == "ASK" {
					want = fmt.Sprintf("%d: asking, %s", c.target, want)
				}
				if !strings.HasSuffix(asked, want) {
					t.Errorf("asked %s, want it to end with %s", asked, want)
				}
			})
		})
	}
}
