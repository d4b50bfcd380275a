package memnet_test

import (
	"context"
	"errors"
	"io"
	"net"
	"net/netip"
	"os"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/honestlimit/ratelimit/test/lib/memnet"
)

const address = "10.0.0.2:6379"

// link is a connection between two hosts. Each packet takes a millisecond, unless a test changes latency.
type link struct {
	latency                time.Duration
	network                *memnet.Network
	clientHost, serverHost *memnet.Host
	listener               net.Listener
	client, server         *memnet.Conn
}

// inBubble runs a test with a new link.
func inBubble(t *testing.T, test func(*testing.T, *link)) {
	synctest.Test(t, func(t *testing.T) {
		l := &link{latency: time.Millisecond}
		l.network = memnet.New(func(_, _ netip.Addr) time.Duration { return l.latency })
		l.clientHost, l.serverHost = l.network.Host(netip.MustParseAddr("10.0.0.1")), l.network.Host(netip.MustParseAddr("10.0.0.2"))
		var err error
		if l.listener, err = l.serverHost.Listen("tcp", address); err != nil {
			t.Fatal(err)
		}
		client, err := l.clientHost.DialContext(t.Context(), "tcp", address)
		if err != nil {
			t.Fatal(err)
		}
		server, err := l.listener.Accept()
		if err != nil {
			t.Fatal(err)
		}
		l.client, l.server = client.(*memnet.Conn), server.(*memnet.Conn)
		test(t, l)
	})
}

func write(t *testing.T, conn net.Conn, text string) {
	t.Helper()
	if _, err := io.WriteString(conn, text); err != nil {
		t.Fatal(err)
	}
}

func checkReadAll(t *testing.T, conn net.Conn, want string, takes time.Duration) {
	t.Helper()
	began := time.Now()
	if got, err := io.ReadAll(conn); string(got) != want || err != nil || time.Since(began) != takes {
		t.Errorf("read %q, %v in %v, want %q in %v", got, err, time.Since(began), want, takes)
	}
}

func checkError(t *testing.T, what string, got, want error) {
	t.Helper()
	if !errors.Is(got, want) {
		t.Errorf("%s: got %v, want %v", what, got, want)
	}
}

func TestConn_DeliversInOrderAfterTheLatency(t *testing.T) {
	inBubble(t, func(t *testing.T, l *link) {
		l.latency = time.Second
		write(t, l.client, "slow ")
		l.latency = time.Millisecond
		write(t, l.client, "fast")
		l.client.Close()
		checkReadAll(t, l.server, "slow fast", time.Second)
	})
}

func TestConn_CanReadAfterCloseWrite(t *testing.T) {
	inBubble(t, func(t *testing.T, l *link) {
		checkError(t, "CloseWrite", l.client.CloseWrite(), nil)
		checkReadAll(t, l.server, "", time.Millisecond)
		write(t, l.server, "reply")
		l.server.Close()
		checkReadAll(t, l.client, "reply", time.Millisecond)
	})
}

func TestConn_DeadlineEndsAWaitingReadAndLosesNothing(t *testing.T) {
	inBubble(t, func(t *testing.T, l *link) {
		l.latency = time.Minute
		write(t, l.server, "held")
		l.server.Close()
		time.AfterFunc(time.Second, func() { _ = l.client.SetDeadline(time.Now().Add(time.Second)) })
		_, err := l.client.Read(make([]byte, 1))
		checkError(t, "Read", err, os.ErrDeadlineExceeded)
		_, err = l.client.Write([]byte("x"))
		checkError(t, "Write", err, os.ErrDeadlineExceeded)
		checkError(t, "SetDeadline", l.client.SetDeadline(time.Time{}), nil)
		checkReadAll(t, l.client, "held", 58*time.Second)
	})
}

func TestConn_CloseEndsAllWaitingReads(t *testing.T) {
	inBubble(t, func(t *testing.T, l *link) {
		errs := make(chan error)
		for range 2 {
			go func() {
				_, err := l.client.Read(make([]byte, 1))
				errs <- err
			}()
		}
		synctest.Wait()
		l.client.Close()
		for range 2 {
			checkError(t, "Read", <-errs, net.ErrClosed)
		}
	})
}

func TestConn_TellsWhatHasArrivedWithoutARead(t *testing.T) {
	inBubble(t, func(t *testing.T, l *link) {
		began := time.Now()
		l.server.Close()
		if l.client.HasUnread() {
			t.Error("the end of the connection has arrived without latency")
		}
		<-l.client.PeerClosed()
		if !l.client.HasUnread() || time.Since(began) != time.Millisecond {
			t.Errorf("the end has arrived after %v, and HasUnread is %t", time.Since(began), l.client.HasUnread())
		}
	})
}

func TestHost_DialTakesARoundTripAndNeedsAListener(t *testing.T) {
	inBubble(t, func(t *testing.T, l *link) {
		_, err := l.serverHost.Listen("tcp", address)
		checkError(t, "a second Listen", err, syscall.EADDRINUSE)
		impatient, cancel := context.WithTimeout(t.Context(), 1500*time.Microsecond)
		defer cancel()
		_, err = l.clientHost.DialContext(impatient, "tcp", address)
		checkError(t, "an impatient dial", err, context.DeadlineExceeded)
		l.listener.Close()
		_, err = l.listener.Accept()
		checkError(t, "Accept", err, net.ErrClosed)
		_, err = l.clientHost.DialContext(t.Context(), "tcp", address)
		checkError(t, "a dial without a listener", err, syscall.ECONNREFUSED)
	})
}

func TestHost_KillDeliversOnlyWhatWasWrittenBefore(t *testing.T) {
	inBubble(t, func(t *testing.T, l *link) {
		write(t, l.server, "before")
		l.serverHost.Kill()
		_, err := l.server.Write([]byte("after"))
		checkError(t, "Write", err, net.ErrClosed)
		checkReadAll(t, l.client, "before", time.Millisecond)
		_, err = l.serverHost.Listen("tcp", address)
		checkError(t, "Listen of the killed host", err, syscall.EADDRNOTAVAIL)
		_, err = l.network.Host(netip.MustParseAddr("10.0.0.2")).Listen("tcp", address)
		checkError(t, "Listen of its successor", err, nil)
		_, err = l.serverHost.DialContext(t.Context(), "tcp", address)
		checkError(t, "a dial of the killed host", err, syscall.ECONNREFUSED)
	})
}
