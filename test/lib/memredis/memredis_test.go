package memredis_test

import (
	"bufio"
	"errors"
	"io"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/honestlimit/ratelimit/test/lib/memredis"
)

func TestServer_FollowsItsScriptOnTheFakeClock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := memredis.New(t)
		other := network.NewServer(nil)
		server := network.NewServer(func(args []string) string { return "+" + args[0] + args[1] + "\r\n" })
		conn, err := network.DialContext(t.Context(), "tcp", server.Addr())
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		replies := bufio.NewReader(conn)
		ask := func(want string, after time.Duration) {
			t.Helper()
			start := time.Now()
			_, _ = io.WriteString(conn, "*2\r\n$4\r\nECHO\r\n$2\r\n A\r\n") // The read shows whether it has arrived.
			if got, err := replies.ReadString('\n'); got != want || time.Since(start) != after {
				t.Errorf("got %q, %v after %v, want %q after %v", got, err, time.Since(start), want, after)
			}
		}
		ask("+echo A\r\n", 0)
		server.Freeze()
		time.AfterFunc(time.Second, server.Thaw)
		ask("+echo A\r\n", time.Second)
		server.Say(func([]string) string { return "+OK\r\n" })
		server.Delay(time.Millisecond)
		ask("+OK\r\n", time.Millisecond)
		server.Delay(0)
		server.Drip(time.Millisecond)
		ask("+OK\r\n", 5*time.Millisecond)
		server.Drip(0)

		server.Refuse()
		if _, err := network.DialContext(t.Context(), "tcp", server.Addr()); !errors.Is(err, syscall.ECONNREFUSED) {
			t.Errorf("a dial ended in %v, want a refusal", err)
		}
		ask("+OK\r\n", 0)
		server.Cut()
		ask("", 0)
		if len(server.Dials()) != 2 || len(other.Dials()) != 0 {
			t.Errorf("dials: %v and %v, want two and none", server.Dials(), other.Dials())
		}
	})
}
