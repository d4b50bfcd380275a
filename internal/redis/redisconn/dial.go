package redisconn

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/netip"
	"slices"
	"sync"
	"syscall"
	"time"
)

// stagger is how long an address has to itself before the next one is tried beside it.
const stagger = 50 * time.Millisecond

// Dial opens a connection to the address of the server that accepts one first. It does not log in: that is the client's
// part. The end of ctx interrupts every step, and nothing else does: give it several seconds.
func Dial(ctx context.Context, t Target) (*Conn, error) {
	addresses, err := Lookup(ctx, t.Address)
	if err != nil {
		return nil, err
	}
	return First(ctx, addresses, func(ctx context.Context, address string) (*Conn, error) {
		t := t
		t.Address = address
		return t.dial(ctx)
	})
}

// dial opens a connection to the address of t, which is no name.
func (t Target) dial(ctx context.Context) (*Conn, error) {
	if t.Dialer == nil {
		t.Dialer = new(net.Dialer)
	}
	conn, err := t.Dialer.DialContext(ctx, t.network(), t.Address)
	if err != nil {
		return nil, err
	}
	socket := newSocket(conn)
	conn = socket
	if t.TLS != nil {
		secure := tls.Client(conn, t.TLS)
		if err := secure.HandshakeContext(ctx); err != nil {
			_ = conn.Close()
			return nil, &net.OpError{Op: "dial", Net: t.network(), Addr: conn.RemoteAddr(), Err: err}
		}
		conn = secure
	}
	opened := newConn(conn, t.Password)
	opened.socket = socket
	return opened, nil
}

// Lookup returns what a host:port stands for: the same port of each IP address of the host, with IPv6 and IPv4 in turn.
// An IP address and the path of a socket stand for themselves, and are not looked up.
func Lookup(ctx context.Context, address string) ([]string, error) {
	host, port, err := net.SplitHostPort(address)
	if _, notIP := netip.ParseAddr(host); err != nil || host == "" || notIP == nil {
		return []string{address}, nil
	}
	ips, err := net.DefaultResolver.LookupNetIP(ctx, "ip", host)
	if err != nil {
		return nil, &net.OpError{Op: "dial", Net: "tcp", Err: err}
	}
	seen, turn := map[bool]int{}, map[netip.Addr]int{}
	for i := range ips {
		ips[i] = ips[i].Unmap()
		turn[ips[i]] = seen[ips[i].Is4()]
		seen[ips[i].Is4()]++
	}
	slices.SortStableFunc(ips, func(a, b netip.Addr) int { return turn[a] - turn[b] })
	addresses := make([]string, len(ips))
	for i, ip := range ips {
		addresses[i] = net.JoinHostPort(ip.String(), port)
	}
	return addresses, nil
}

// First calls open for each address and returns the first connection. The next address is tried when the one before has
// failed, or beside it after a moment, so that one that never answers costs little. Connections that come too late are
// closed. If there is none, the error is what a server answered, rather than that another one did not. Open must not
// panic.
func First[C io.Closer](
	ctx context.Context, addresses []string, open func(context.Context, string) (C, error),
) (first C, err error) {
	if len(addresses) == 1 {
		return open(ctx, addresses[0])
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var (
		trying sync.WaitGroup
		mu     sync.Mutex // guards the rest, first and err
		opened bool
	)
	try := func(address string) {
		conn, failed := open(ctx, address)
		mu.Lock()
		defer mu.Unlock()
		switch {
		case failed == nil && !opened:
			first, opened = conn, true
			cancel()
		case failed == nil:
			_ = conn.Close()
		case err == nil || !isAnswer(err):
			err = failed
		}
	}
	for _, address := range addresses {
		tried := make(chan struct{})
		trying.Go(func() {
			defer close(tried)
			try(address)
		})
		select {
		case <-tried:
		case <-time.After(stagger):
		case <-ctx.Done():
		}
		if ctx.Err() != nil {
			break
		}
	}
	trying.Wait()
	if opened {
		return first, nil
	}
	return first, err
}

// isAnswer tells whether the error comes from a server that was reached, and not from the network or the clock.
func isAnswer(err error) bool {
	var system syscall.Errno
	var timeout net.Error
	switch {
	case errors.As(err, &system), errors.Is(err, context.Canceled):
		return false
	case errors.As(err, &timeout):
		return !timeout.Timeout()
	default:
		return true
	}
}
