package lab_test

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

func TestNetwork_CutSwallowsAndHealDelivers(t *testing.T) {
	t.Parallel()
	s := proxiedServer(t)
	old := dial(t, s)
	old.says("PING", "+PONG")

	if err := s.Network().Partition([]string{lab.Clients}, []string{"redis-0"}); err != nil {
		t.Fatal(err)
	}
	young := dial(t, s)
	for name, c := range map[string]*conn{"an old": old, "a new": young} {
		c.send("PING")
		if answer, err := c.wait(50 * time.Millisecond); !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("through the cut, %s connection says %q, %v, want nothing", name, answer, err)
		}
	}
	if err := s.Data().Client().Ping(within(t)).Err(); err != nil {
		t.Errorf("an observer does not reach the node: %v", err)
	}

	if err := s.Network().Heal(); err != nil {
		t.Fatal(err)
	}
	if answer, err := old.wait(testTimeout); answer != "+PONG" || err != nil {
		t.Errorf("after the cut, the old connection says %q, %v, want +PONG", answer, err)
	}
	if answer, err := young.wait(testTimeout); err == nil || errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("after the cut, the new connection says %q, %v, want an end", answer, err)
	}
	dial(t, s).says("PING", "+PONG")
}

func TestNetwork_EndsReachTheOtherSide(t *testing.T) {
	t.Parallel()
	s := proxiedServer(t)
	c := dial(t, s)
	c.says("CLIENT SETNAME visitor", "+OK")
	_ = c.Close()
	await(t, "the server to see its client go", func(ctx context.Context) error {
		list, err := s.Data().Client().ClientList(ctx).Result()
		if err == nil && strings.Contains(list, "name=visitor") {
			err = errors.New("it is still there")
		}
		return err
	})
	if err := s.Data().Kill(); err != nil {
		t.Fatal(err)
	}
	conn, err := net.DialTimeout("tcp", s.Data().Addr(), testTimeout)
	if err == nil { // else it was reset so soon
		defer conn.Close()
		_, err = conn.Read(make([]byte, 1))
	}
	if err == nil {
		t.Error("a dead server answers")
	}
}

func TestNetwork_ThrottledReplicaLags(t *testing.T) {
	t.Parallel()
	s := labtest.NewSentinel(t, lab.Config{Proxied: true, DownAfter: testTimeout}) // No stall of the proxies causes a failover.
	slow, swift := s.Node("redis-1"), s.Node("redis-2")
	// A report of what arrived takes 30 bytes a second, too.
	if err := s.Network().Throttle(slow.Name(), 1000); err != nil {
		t.Fatal(err)
	}
	master := s.Node("redis-0").Client()
	for i := range 100 {
		if err := master.Set(within(t), strconv.Itoa(i), strings.Repeat("x", 10000), 0).Err(); err != nil {
			t.Fatal(err)
		}
	}
	end := offset(t, s.Node("redis-0"), "master_repl_offset")
	await(t, "the swift replica", func(context.Context) error {
		if at := offset(t, swift, "slave_repl_offset"); at < end {
			return fmt.Errorf("it is at %d of %d", at, end)
		}
		return nil
	})
	// At 1000 bytes/s a million bytes take a quarter of an hour; the buffers on the way hold a part.
	if at := offset(t, slow, "slave_repl_offset"); end-at < 500_000 {
		t.Errorf("the slow replica lacks only %d bytes", end-at)
	}
	if err := s.Network().Throttle(slow.Name(), 0); err != nil {
		t.Fatal(err)
	}
	await(t, "the slow replica", func(context.Context) error {
		if at := offset(t, slow, "slave_repl_offset"); at < end {
			return fmt.Errorf("it is at %d of %d", at, end)
		}
		return nil
	})
}

func TestNetwork_DelayHoldsAnswersBack(t *testing.T) {
	t.Parallel()
	s := proxiedServer(t)
	c := dial(t, s)
	const delay = 100 * time.Millisecond
	if err := s.Network().Delay("redis-0", delay); err != nil {
		t.Fatal(err)
	}
	start := time.Now()
	c.says("PING", "+PONG")
	if took := time.Since(start); took < delay {
		t.Errorf("an answer came after %v, want %v at least", took, delay)
	}
	// The end of a delay ends it for what is held back, too: nobody waits for an hour here.
	if err := s.Network().Delay("redis-0", time.Hour); err != nil {
		t.Fatal(err)
	}
	c.send("PING")
	if answer, err := c.wait(delay); !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("within the delay the node says %q, %v, want nothing", answer, err)
	}
	if err := s.Network().Delay("redis-0", 0); err != nil {
		t.Fatal(err)
	}
	if answer, err := c.wait(testTimeout); answer != "+PONG" || err != nil {
		t.Errorf("after the delay the node says %q, %v, want +PONG", answer, err)
	}
}

func TestNetwork_RefusesWhatItCannotDo(t *testing.T) {
	t.Parallel()
	plain, err := lab.StartStandalone(within(t), lab.Config{Dir: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	defer plain.Close()
	proxied := proxiedServer(t)
	for name, err := range map[string]error{
		"a set without proxies": plain.Network().Heal(),
		"an unknown node":       proxied.Network().Isolate("redis-9"),
		"a negative rate":       proxied.Network().Throttle("redis-0", -1),
		"a negative delay":      proxied.Network().Delay("redis-0", -1),
	} {
		if err == nil {
			t.Errorf("%s is no error", name)
		}
	}
}

func proxiedServer(t *testing.T) *lab.Standalone {
	t.Helper()
	s, err := lab.StartStandalone(within(t), lab.Config{Dir: t.TempDir(), Proxied: true})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := s.Close(); err != nil {
			t.Error(err)
		}
	})
	return s
}

func offset(t *testing.T, n *lab.Node, name string) int {
	t.Helper()
	text := n.Client().Info(within(t), "replication").Val()
	for line := range strings.Lines(text) {
		if value, ok := strings.CutPrefix(line, name+":"); ok {
			at, err := strconv.Atoi(strings.TrimSpace(value))
			if err != nil {
				t.Fatal(err)
			}
			return at
		}
	}
	t.Fatalf("%s has no %s", n.Name(), name)
	return 0
}

// conn speaks Redis' inline commands.
type conn struct {
	net.Conn
	t *testing.T
	r *bufio.Reader
}

func dial(t *testing.T, s *lab.Standalone) *conn {
	t.Helper()
	c, err := net.Dial("tcp", s.Data().Addr())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	return &conn{Conn: c, t: t, r: bufio.NewReader(c)}
}

func (c *conn) send(command string) {
	c.t.Helper()
	if _, err := io.WriteString(c, command+"\r\n"); err != nil {
		c.t.Fatal(err)
	}
}

// wait reads a line.
func (c *conn) wait(d time.Duration) (string, error) {
	c.t.Helper()
	if err := c.SetReadDeadline(time.Now().Add(d)); err != nil {
		c.t.Fatal(err)
	}
	line, err := c.r.ReadString('\n')
	return strings.TrimSpace(line), err
}

func (c *conn) says(command, want string) {
	c.t.Helper()
	c.send(command)
	if got, err := c.wait(testTimeout); got != want || err != nil {
		c.t.Fatalf("%s: %q, %v, want %q", command, got, err, want)
	}
}
