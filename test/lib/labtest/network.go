package labtest

import (
	"io"
	"net"
	"sync"
	"syscall"
	"testing"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
)

// NewListener starts a Listener. handle has a connection for itself until it returns.
func NewListener(t testing.TB, handle func(net.Conn)) *lab.Listener {
	t.Helper()
	l, err := lab.Listen()
	if err != nil {
		t.Fatal(err)
	}
	l.Accept(handle)
	t.Cleanup(func() { _ = l.Close() })
	return l
}

// NewBalancer returns an address that passes each new connection on to the host:port that next then returns.
func NewBalancer(t testing.TB, next func() string) string {
	t.Helper()
	return NewListener(t, func(client net.Conn) {
		server, err := net.Dial("tcp", next())
		if err != nil {
			return
		}
		var answering sync.WaitGroup
		answering.Go(func() {
			_, _ = io.Copy(client, server)
			_ = client.Close()
		})
		_, _ = io.Copy(server, client)
		_ = server.Close()
		answering.Wait()
	}).Addr()
}

// NewDead makes the host:port behave as if its machine were gone: it loses what is sent to it, and refuses nothing.
func NewDead(t testing.TB, addr string) {
	t.Helper()
	l, err := net.Listen("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	// The kernel drops the packets of new clients while a listener has as many waiting as it may.
	raw, err := l.(*net.TCPListener).SyscallConn()
	if err != nil {
		t.Fatal(err)
	}
	var listen error
	if err := raw.Control(func(fd uintptr) { listen = syscall.Listen(int(fd), 0) }); err != nil || listen != nil {
		t.Fatal(err, listen)
	}
	c, err := net.Dial("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
}
