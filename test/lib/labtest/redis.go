package labtest

import (
	"context"
	"fmt"
	"os/exec"
	"strconv"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/internal/redis/redisconn"
)

// Server is one Redis for a test. Its methods end the test where those of a Node return an error.
type Server struct {
	*lab.Node
	t   testing.TB
	set *lab.Standalone
}

// NewServer starts a server and waits until it answers. Config.Dir may be empty. With -short, the test is skipped where
// Redis is not installed.
func NewServer(t testing.TB, cfg lab.Config) *Server {
	t.Helper()
	if _, err := exec.LookPath("redis-server"); err != nil && testing.Short() {
		t.Skip("left out by -short: redis-server is not installed")
	}
	s := launch(t, cfg, lab.StartStandalone)
	return &Server{Node: s.Data(), t: t, set: s}
}

// URL is the address as the service takes it, without credentials.
func (s *Server) URL() string { return s.set.URL() }

// Client is a new client of the default user, which waits up to Timeout for a reply. The test's Cleanup closes it.
func (s *Server) Client() *redis.Client {
	c := s.NewClient(Timeout)
	s.t.Cleanup(func() { _ = c.Close() })
	return c
}

// SetUser makes the account anew, with a password and nothing but what the ACL rules allow, such as "~rl:*", "+get".
func (s *Server) SetUser(name, password string, rules ...string) {
	s.t.Helper()
	s.ACL(name, append([]string{"reset", "on", ">" + password}, rules...)...)
}

// ACL changes the account by ACL rules, and leaves what they do not name.
func (s *Server) ACL(name string, rules ...string) {
	s.t.Helper()
	args := []any{"acl", "setuser", name}
	for _, r := range rules {
		args = append(args, r)
	}
	if err := s.Client().Do(s.t.Context(), args...).Err(); err != nil {
		s.t.Fatalf("acl setuser %s %v: %v", name, rules, err)
	}
}

// Kill ends the process at once, as a crash would, and waits until it is gone. Killing a dead server does nothing.
func (s *Server) Kill() {
	s.t.Helper()
	s.must(s.Node.Kill())
}

// Restart kills the server and starts it anew, empty, at the same address.
func (s *Server) Restart() {
	s.t.Helper()
	ctx, cancel := context.WithTimeout(context.WithoutCancel(s.t.Context()), Timeout)
	defer cancel()
	s.must(s.Node.Restart(ctx))
}

// Freeze stops the process where it is: its kernel still accepts connections, but no answer comes.
func (s *Server) Freeze() {
	s.t.Helper()
	s.must(s.Node.Freeze())
}

// Thaw lets a frozen process go on.
func (s *Server) Thaw() {
	s.t.Helper()
	s.must(s.Node.Thaw())
}

// CPU is the processor time that the server has used.
func (s *Server) CPU() (total time.Duration) {
	s.t.Helper()
	info := s.Client().InfoMap(context.Background(), "cpu").Val()["CPU"]
	for _, field := range []string{"used_cpu_sys", "used_cpu_user"} {
		seconds, err := strconv.ParseFloat(info[field], 64)
		s.must(err)
		total += time.Duration(seconds * float64(time.Second))
	}
	return total
}

func (s *Server) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

// NewSentinel starts a master with replicas under Sentinels. Config.Dir may be empty. If the test fails, it shows how
// the logs end. With -short, the test is skipped, because a set takes seconds to start.
func NewSentinel(t testing.TB, cfg lab.Config) *lab.Sentinel {
	t.Helper()
	if testing.Short() {
		t.Skip("left out by -short")
	}
	return launch(t, cfg, lab.StartSentinel)
}

// SetDownAfter changes down-after-milliseconds on every Sentinel of a running set.
func SetDownAfter(t testing.TB, set *lab.Sentinel, d time.Duration) {
	t.Helper()
	for _, s := range set.Sentinels() {
		reply := s.Client().Do(t.Context(), "sentinel", "set", lab.MasterName, "down-after-milliseconds", d.Milliseconds())
		if err := reply.Err(); err != nil {
			t.Fatal(err)
		}
	}
}

// NewCluster starts a Cluster, as NewSentinel starts its set.
func NewCluster(t testing.TB, cfg lab.Config) *lab.Cluster {
	t.Helper()
	if testing.Short() {
		t.Skip("left out by -short")
	}
	return launch(t, cfg, lab.StartCluster)
}

// SlotOwner returns the node that most running nodes name as the master of a slot, or an error if there is none.
func SlotOwner(ctx context.Context, cluster *lab.Cluster, slot int) (*lab.Node, error) {
	votes, voters := map[string]int{}, 0
	for _, n := range cluster.Data() {
		if n.Running() {
			votes[ownerKnownTo(ctx, n, slot)]++
			voters++
		}
	}
	for _, n := range cluster.Data() {
		if 2*votes[n.Addr()] > voters {
			return n, nil
		}
	}
	return nil, fmt.Errorf("labtest: no majority of nodes knows who serves slot %d", slot)
}

// ownerKnownTo returns the address that n has for the master of a slot. It is empty if n has none or does not answer.
func ownerKnownTo(ctx context.Context, n *lab.Node, slot int) string {
	text, err := n.Observer().ClusterNodes(ctx).Result()
	if err != nil {
		return ""
	}
	nodes, err := redisconn.ParseClusterNodes(text)
	if err != nil {
		return ""
	}
	for _, node := range nodes {
		for _, r := range node.Slots {
			if int(r.First) <= slot && slot <= int(r.Last) {
				return node.Address
			}
		}
	}
	return ""
}

// started is what sets have in common.
type started interface {
	Close() error
	Nodes() []*lab.Node
}

func launch[S started](t testing.TB, cfg lab.Config, start func(context.Context, lab.Config) (S, error)) S {
	t.Helper()
	if cfg.Dir == "" {
		cfg.Dir = t.TempDir()
	}
	s, err := start(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		for _, n := range s.Nodes() {
			if t.Failed() {
				t.Logf("the log of %s ends with:\n%s", n.Name(), n.Tail())
			}
		}
		if err := s.Close(); err != nil {
			t.Error(err)
		}
	})
	return s
}
