// Package memnet is a TCP network in memory, for tests that run in a synctest bubble.
//
// A goroutine that waits for a real socket keeps the bubble's clock from advancing, and net.Pipe has neither a buffer
// nor a delay. The connections here have both. They lose no bytes, and their buffers have no bound.
package memnet

import (
	"context"
	"io"
	"maps"
	"net"
	"net/netip"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

const (
	// backlog is how many connections can wait for Accept. More are refused.
	backlog = 128
	// firstLocalPort is the port of a host's first outgoing connection.
	firstLocalPort = 32768
)

// Network connects hosts. It must be made in the bubble that uses it, and is safe for concurrent use.
type Network struct {
	latency func(from, to netip.Addr) time.Duration

	mu        sync.Mutex
	listeners map[netip.AddrPort]*listener
}

// New returns a network without hosts. It calls latency for each packet, from any goroutine, to learn how long that is
// on its way. The packets of a connection still arrive in order.
func New(latency func(from, to netip.Addr) time.Duration) *Network {
	return &Network{latency: latency, listeners: map[netip.AddrPort]*listener{}}
}

// Host is a process with an IP address.
type Host struct {
	network  *Network
	ip       netip.Addr
	isKilled atomic.Bool

	// The rest is guarded by Network.mu.

	sockets map[io.Closer]bool // the open listeners and connections
	dials   uint16
}

// Host returns a new host. It can have the address of one that was killed.
func (n *Network) Host(ip netip.Addr) *Host {
	return &Host{network: n, ip: ip, sockets: map[io.Closer]bool{}}
}

// Kill closes all sockets of the host, as SIGKILL does. What it has written still arrives, but its goroutines can never
// write, dial or listen again.
func (h *Host) Kill() {
	h.network.mu.Lock()
	h.isKilled.Store(true)
	sockets := slices.Collect(maps.Keys(h.sockets))
	h.network.mu.Unlock()
	for _, s := range sockets {
		s.Close()
	}
}

// Listen is like net.Listen. The address is the host's IP address with a port. Accept returns a *Conn.
func (h *Host) Listen(network, address string) (net.Listener, error) {
	at, err := netip.ParseAddrPort(address)
	if err != nil {
		return nil, &net.OpError{Op: "listen", Net: network, Err: err}
	}
	n := h.network
	n.mu.Lock()
	defer n.mu.Unlock()
	switch {
	case h.isKilled.Load(), at.Addr() != h.ip:
		return nil, systemError("listen", syscall.EADDRNOTAVAIL)
	case n.listeners[at] != nil:
		return nil, systemError("listen", syscall.EADDRINUSE)
	}
	l := &listener{host: h, address: at, waiting: make(chan *Conn, backlog)}
	n.listeners[at], h.sockets[l] = l, true
	return l, nil
}

// DialContext is like that of net.Dialer, for an IP address with a port. It takes one round trip, and returns a *Conn.
func (h *Host) DialContext(ctx context.Context, network, address string) (net.Conn, error) {
	to, err := netip.ParseAddrPort(address)
	if err != nil {
		return nil, &net.OpError{Op: "dial", Net: network, Err: err}
	}
	if err := sleep(ctx, h.network.latency(h.ip, to.Addr())); err != nil {
		return nil, &net.OpError{Op: "dial", Net: network, Err: err}
	}
	conn := h.connect(to)
	if err := sleep(ctx, h.network.latency(to.Addr(), h.ip)); err != nil {
		if conn != nil {
			conn.Close()
		}
		return nil, &net.OpError{Op: "dial", Net: network, Err: err}
	}
	if conn == nil {
		return nil, systemError("dial", syscall.ECONNREFUSED)
	}
	return conn, nil
}

// connect returns nil if the connection is refused.
func (h *Host) connect(to netip.AddrPort) *Conn {
	n := h.network
	n.mu.Lock()
	defer n.mu.Unlock()
	l := n.listeners[to]
	if l == nil || len(l.waiting) == backlog || h.isKilled.Load() || l.host.isKilled.Load() {
		return nil
	}
	from := netip.AddrPortFrom(h.ip, firstLocalPort+h.dials%firstLocalPort)
	h.dials++
	up, down := newStream(), newStream()
	client := &Conn{host: h, local: from, remote: to, in: down, out: up}
	server := &Conn{host: l.host, local: to, remote: from, in: up, out: down}
	h.sockets[client], l.host.sockets[server] = true, true
	l.waiting <- server
	return client
}

func sleep(ctx context.Context, d time.Duration) error {
	done := make(chan struct{})
	after(d, func() { close(done) })
	select {
	case <-done:
	case <-ctx.Done():
	}
	return ctx.Err()
}

// after is time.AfterFunc, but calls f itself and returns nil if that is due already. In a bubble, Go 1.26 runs such a
// timer on the caller's thread, and its race detector can crash when two threads do so at once.
func after(d time.Duration, f func()) *time.Timer {
	if d <= 0 {
		f()
		return nil
	}
	return time.AfterFunc(d, f)
}

func systemError(op string, errno syscall.Errno) error {
	return &net.OpError{Op: op, Net: "tcp", Err: os.NewSyscallError(op, errno)}
}

type listener struct {
	host    *Host
	address netip.AddrPort
	waiting chan *Conn // closed with the listener
}

// Accept implements net.Listener.
func (l *listener) Accept() (net.Conn, error) {
	if conn, ok := <-l.waiting; ok {
		return conn, nil
	}
	return nil, &net.OpError{Op: "accept", Net: "tcp", Err: net.ErrClosed}
}

// Close implements net.Listener. It closes the connections that have not been accepted.
func (l *listener) Close() error {
	n := l.host.network
	n.mu.Lock()
	if l.host.sockets[l] {
		delete(l.host.sockets, l)
		delete(n.listeners, l.address)
		close(l.waiting)
	}
	n.mu.Unlock()
	for conn := range l.waiting {
		conn.Close()
	}
	return nil
}

// Addr implements net.Listener.
func (l *listener) Addr() net.Addr { return net.TCPAddrFromAddrPort(l.address) }
