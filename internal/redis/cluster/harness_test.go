package cluster

import (
	"context"
	"fmt"
	"net"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/internal/redis/redisstore"
	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
	"github.com/honestlimit/ratelimit/test/lib/memredis"
)

func TestMain(m *testing.M) {
	// The first lookup makes channels that all resolvers share. They must not belong to a synctest bubble.
	_, _ = labtest.Names(0, "127.0.0.1").LookupHost(context.Background(), "node.test.")
	net.DefaultResolver = labtest.Names(400*time.Millisecond, "127.0.0.1")
	goleak.VerifyTestMain(tests{m})
}

// tests closes what the tests have shared before goroutines are counted.
type tests struct{ *testing.M }

func (t tests) Run() int {
	defer func() {
		if shared.cluster != nil {
			_ = shared.cluster.Close()
			_ = os.RemoveAll(shared.dir)
		}
	}()
	return t.M.Run()
}

// shared is a Cluster for all tests that leave it as they found it.
var shared struct {
	cluster *lab.Cluster
	dir     string
}

// sharedCluster returns a Cluster of three masters without keys.
func sharedCluster(t testing.TB) *lab.Cluster {
	t.Helper()
	if testing.Short() {
		t.Skip("left out by -short")
	}
	if shared.cluster == nil {
		var err error
		if shared.dir, err = os.MkdirTemp("", "cluster"); err != nil { //nolint:usetesting // it outlives the test
			t.Fatal(err)
		}
		shared.cluster, err = lab.StartCluster(context.Background(), lab.Config{Dir: shared.dir, Replicas: lab.None})
		if err != nil {
			t.Fatal(err)
		}
		steady(t, shared.cluster)
	}
	for _, n := range shared.cluster.Data() {
		if err := n.Client().FlushAll(t.Context()).Err(); err != nil {
			t.Fatal(err)
		}
	}
	return shared.cluster
}

// steady keeps the nodes from taking a slow node for a failed one. A Cluster that starts with so long a node timeout
// takes seconds longer to come up.
func steady(t testing.TB, set *lab.Cluster) {
	t.Helper()
	for _, n := range set.Data() {
		err := n.Client().ConfigSet(t.Context(), "cluster-node-timeout", fmt.Sprint(labtest.Timeout.Milliseconds())).Err()
		if err != nil {
			t.Fatal(err)
		}
	}
}

var endpoint = &limit.Endpoint{Domain: "test", ID: "test", FailMode: limit.FailClosed}

// yearly holds n tokens and refills too slowly for any test to see.
func yearly(n int64) limit.Limit {
	return limit.NewTokenBucket(n*limit.Micro, limit.Rate{Micro: limit.Micro, Period: limit.MaxPeriod})
}

func charge(key string, l limit.Limit, cost int64) limit.Charge {
	return limit.Charge{Op: limit.Spend, Key: "rl:v1:" + key, Limits: []limit.Limit{l}, Cost: cost, Endpoint: endpoint}
}

// addresses are where the nodes are.
func addresses(c *lab.Cluster) (all []string) {
	for _, n := range c.Data() {
		all = append(all, n.Addr())
	}
	return all
}

// config is that of a store whose times a test may change.
type config struct {
	timing
	Config
}

// quick has short pauses and timeouts. Only the fake clock makes those timeouts safe.
func quick(seeds ...string) config {
	times := timing{
		poll: time.Second, spacing: 20 * time.Millisecond, connect: 5 * time.Second, timeout: 500 * time.Millisecond,
	}
	return config{times, Config{
		Addresses: seeds,
		Store: redisstore.Config{
			Budget: time.Second,
			Timing: redisstore.Timing{
				Timeout: time.Second, ProofInterval: 20 * time.Millisecond,
				BackoffMin: 5 * time.Millisecond, BackoffMax: 50 * time.Millisecond,
			},
		},
		Breaker: failure.BreakerConfig{
			Budget: time.Second, EarlyEnd: 10 * time.Millisecond, Quarantine: 10 * time.Second,
		},
	}}
}

// patient is for real servers. It has short pauses, and timeouts that a busy machine does not reach.
func patient(seeds ...string) config {
	cfg := quick(seeds...)
	cfg.connect, cfg.timeout = 2*labtest.Timeout, labtest.Timeout
	cfg.Store.Timing.Timeout, cfg.Store.Timing.OpenTimeout = labtest.Timeout, labtest.Timeout
	cfg.Store.Budget, cfg.Breaker.Budget = labtest.Timeout, labtest.Timeout
	return cfg
}

// rig is a running store.
type rig struct {
	*Store
	t    testing.TB
	stop func() // ends Run and waits for it
}

func run(t testing.TB, cfg config) *rig {
	t.Helper()
	s, err := New(cfg.Config)
	if err != nil {
		t.Fatal(err)
	}
	s.timing = cfg.timing
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { s.Run(ctx) })
	r := &rig{Store: s, t: t, stop: func() { cancel(); running.Wait() }}
	t.Cleanup(r.stop)
	return r
}

// serving waits until every shard that owns slots has all its connections.
func (r *rig) serving() *rig {
	r.t.Helper()
	defer func() {
		if r.t.Failed() {
			r.t.Logf("stats: %+v", r.Stats())
		}
	}()
	labtest.Eventually(r.t, "every shard serves", func() bool {
		s := r.Stats()
		return s.Slots == Slots && s.Store.Connected == s.Store.Connections
	})
	return r
}

// submit hands over a call whose caller would wait for a long time.
func (r *rig) submit(charges ...limit.Charge) *failure.Call {
	c := failure.NewCall(charges, time.Now().Add(labtest.Timeout))
	r.Submit(c)
	return c
}

// cause waits for c and returns what it failed of.
func (r *rig) cause(c *failure.Call) failure.Cause {
	r.t.Helper()
	timeout := time.NewTimer(labtest.Timeout)
	defer timeout.Stop()
	select {
	case <-c.Done():
		return c.Cause()
	case <-timeout.C:
		r.t.Fatalf("a call was never completed; stats: %+v", r.Stats())
		return 0
	}
}

func (r *rig) take(charges ...limit.Charge) []limit.Result {
	r.t.Helper()
	c := r.submit(charges...)
	if got := r.cause(c); got != failure.CauseNone {
		r.t.Fatalf("a call failed of %v: %+v", got, r.Stats())
	}
	return c.Results
}

// left is what a bucket still holds, in tokens.
func (r *rig) left(key string, l limit.Limit) int64 {
	r.t.Helper()
	return r.take(charge(key, l, 0))[0].Remaining
}

// keyIn returns a key of the slots from first to last, another one for each n.
func keyIn(first, last uint16, n int) string {
	for i := 0; ; i++ {
		key := fmt.Sprintf("{%d-%d}", n, i)
		if slot := Slot("rl:v1:" + key); first <= slot && slot <= last {
			return key
		}
	}
}

// charges are those of an ordinary request: one token of a bucket that lasts.
func (r *rig) charges(key string) []limit.Charge {
	return []limit.Charge{charge(key, yearly(limit.MaxTokens), 1)}
}

// fakes are nodes that say whatever a test wants. Each owns an equal share of the slots, in order. They need a synctest
// bubble.
type fakes struct {
	network *memredis.Network
	nodes   []*memredis.Server
	// migrating is what CLUSTER NODES lists after the slots of a node, by its id. Set it before a store runs.
	migrating map[string]string

	mu       sync.Mutex
	answers  map[int]func(keys []string) string // of some nodes, to the script; the others admit everything
	asked    []string                           // "node: command keys", in order
	added    string                             // the address of one more node, without slots; empty: there is none
	promoted bool                               // that one took over from the first node
}

func startFakes(t *testing.T, n int) *fakes { return startFakesOn(memredis.New(t), n) }

func startFakesOn(network *memredis.Network, n int) *fakes {
	f := &fakes{network: network, answers: map[int]func([]string) string{}}
	for i := range n {
		f.nodes = append(f.nodes, network.NewServer(f.as(i)))
	}
	return f
}

// as returns the answers of a node.
func (f *fakes) as(node int) labtest.Answer {
	return labtest.Healthy(func(args []string) string { return f.say(node, args) })
}

// config is that of a store which has every node as a seed.
func (f *fakes) config() config {
	cfg := quick()
	cfg.Access.Dialer = f.network
	for _, n := range f.nodes {
		cfg.Addresses = append(cfg.Addresses, n.Addr())
	}
	return cfg
}

// promote gives the slots of the first node to the node at the address.
func (f *fakes) promote(address string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.added, f.promoted = address, true
}

// answer changes what a node says to the script; nil admits everything.
func (f *fakes) answer(node int, answer func(keys []string) string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.answers[node] = answer
}

// log is what was asked of the nodes, and forgotten by being read.
func (f *fakes) log() []string {
	f.mu.Lock()
	defer f.mu.Unlock()
	out := f.asked
	f.asked = nil
	return out
}

func (f *fakes) say(node int, args []string) string {
	if args[0] == "cluster" {
		if strings.EqualFold(args[1], "nodes") {
			return bulk(f.topology(node))
		}
		return "*0\r\n"
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if args[0] == "asking" {
		f.asked = append(f.asked, fmt.Sprintf("%d: asking", node))
		return "+OK\r\n"
	}
	var keys []string
	for _, key := range args[3 : len(args)-1] {
		keys = append(keys, strings.TrimPrefix(key, "rl:v1:"))
	}
	if strings.HasPrefix(keys[0], "rl:proof") { // how a connection proves the store while the breaker is open
		return admits(1)
	}
	f.asked = append(f.asked, fmt.Sprintf("%d: %s", node, strings.Join(keys, " ")))
	if answer := f.answers[node]; answer != nil {
		return answer(keys)
	}
	return admits(len(keys))
}

// topology is what CLUSTER NODES says.
func (f *fakes) topology(self int) string {
	f.mu.Lock()
	defer f.mu.Unlock()
	var b strings.Builder
	for i, n := range f.nodes {
		flags := "master"
		if i == self {
			flags = "myself,master"
		}
		first, last := i*Slots/len(f.nodes), (i+1)*Slots/len(f.nodes)-1
		epoch, slots := i+1, fmt.Sprintf("%d-%d", first, last)
		if f.promoted && i == 0 {
			slots = ""
		}
		fmt.Fprintf(&b, "node%d %s@1 %s - 0 0 %d connected %s %s\n", i, n.Addr(), flags, epoch, slots,
			f.migrating[fmt.Sprint("node", i)])
	}
	flags := "master"
	if self == len(f.nodes) {
		flags = "myself,master"
	}
	switch {
	case f.promoted:
		fmt.Fprintf(&b, "added %s@1 %s - 0 0 99 connected 0-%d\n", f.added, flags, Slots/len(f.nodes)-1)
	case f.added != "":
		fmt.Fprintf(&b, "added %s@1 %s - 0 0 50 connected\n", f.added, flags)
	}
	return b.String()
}

// key returns a key that the node owns, another one for each n.
func (f *fakes) key(node, n int) string {
	return keyIn(uint16(node*Slots/len(f.nodes)), uint16((node+1)*Slots/len(f.nodes)-1), n)
}

// admits is the script's reply that so many buckets have 9 tokens left.
func admits(buckets int) string {
	_, one, _ := strings.Cut(labtest.Decided(1, 9, 1000), "\r\n")
	return bulk(strings.Repeat(strings.TrimSuffix(one, "\r\n"), buckets))
}

// denies is the reply that one bucket denies.
func denies() string { return labtest.Decided(0, 0, 1000) }

func bulk(text string) string { return fmt.Sprintf("$%d\r\n%s\r\n", len(text), text) }
