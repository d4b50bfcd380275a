package memnet

import (
	"bytes"
	"io"
	"net"
	"net/netip"
	"os"
	"sync"
	"time"
)

// Conn is one end of a connection. A write never blocks, and succeeds even if the peer has closed its end.
type Conn struct {
	host          *Host
	local, remote netip.AddrPort
	in, out       *stream
}

// Read implements net.Conn.
func (c *Conn) Read(b []byte) (int, error) {
	s := c.in
	s.mu.Lock()
	defer s.unlock()
	for {
		switch now := time.Now(); {
		case s.isAbandoned || c.host.isKilled.Load():
			return 0, c.error("read", net.ErrClosed)
		case hasPassed(s.readDeadline, now):
			return 0, c.error("read", os.ErrDeadlineExceeded)
		case s.hasArrived(now):
			return s.take(b)
		}
		s.wait()
	}
}

// Write implements net.Conn.
func (c *Conn) Write(b []byte) (int, error) {
	arrival, s := c.arrival(), c.out
	s.mu.Lock()
	defer s.unlock()
	switch {
	case s.hasEnded || c.host.isKilled.Load():
		return 0, c.error("write", net.ErrClosed)
	case hasPassed(s.writeDeadline, time.Now()):
		return 0, c.error("write", os.ErrDeadlineExceeded)
	case len(b) > 0:
		s.send(bytes.Clone(b), arrival)
	}
	return len(b), nil
}

// CloseWrite makes the peer read io.EOF after what has been written. This end can still read.
func (c *Conn) CloseWrite() error {
	arrival, s := c.arrival(), c.out
	s.mu.Lock()
	defer s.unlock()
	if !s.hasEnded {
		s.hasEnded = true
		s.send(nil, arrival)
		after(time.Until(s.lastArrival), func() { close(s.ended) })
	}
	return nil
}

// Close implements net.Conn.
func (c *Conn) Close() error {
	c.in.mu.Lock()
	c.in.isAbandoned = true
	c.in.unlock()
	n := c.host.network
	n.mu.Lock()
	delete(c.host.sockets, c)
	n.mu.Unlock()
	return c.CloseWrite()
}

// HasUnread tells whether Read would return data or the end of the connection without waiting, as poll does.
func (c *Conn) HasUnread() bool {
	c.in.mu.Lock()
	defer c.in.mu.Unlock()
	return c.in.isAbandoned || c.in.hasArrived(time.Now())
}

// PeerClosed returns a channel that is closed when the end of the connection has arrived, as EPOLLRDHUP reports it.
func (c *Conn) PeerClosed() <-chan struct{} { return c.in.ended }

// SetDeadline implements net.Conn.
func (c *Conn) SetDeadline(t time.Time) error {
	_ = c.SetReadDeadline(t) // It never fails.
	return c.SetWriteDeadline(t)
}

// SetReadDeadline implements net.Conn.
func (c *Conn) SetReadDeadline(t time.Time) error {
	c.in.mu.Lock()
	defer c.in.unlock()
	c.in.readDeadline = t
	return nil
}

// SetWriteDeadline implements net.Conn.
func (c *Conn) SetWriteDeadline(t time.Time) error {
	c.out.mu.Lock()
	defer c.out.mu.Unlock()
	c.out.writeDeadline = t
	return nil
}

// LocalAddr implements net.Conn.
func (c *Conn) LocalAddr() net.Addr { return net.TCPAddrFromAddrPort(c.local) }

// RemoteAddr implements net.Conn.
func (c *Conn) RemoteAddr() net.Addr { return net.TCPAddrFromAddrPort(c.remote) }

// arrival is when a packet that is sent now reaches the peer.
func (c *Conn) arrival() time.Time {
	return time.Now().Add(c.host.network.latency(c.local.Addr(), c.remote.Addr()))
}

func (c *Conn) error(op string, err error) error {
	return &net.OpError{Op: op, Net: "tcp", Source: c.LocalAddr(), Addr: c.RemoteAddr(), Err: err}
}

func hasPassed(deadline, now time.Time) bool { return !deadline.IsZero() && !deadline.After(now) }

// stream is one direction of a connection.
type stream struct {
	wake  chan struct{} // has an element when a waiting reader may have something to return
	timer *time.Timer   // adds that element later; nil if it need not
	ended chan struct{} // closed when the end has arrived

	mu            sync.Mutex
	packets       []packet
	lastArrival   time.Time
	readers       int // that wait
	readDeadline  time.Time
	writeDeadline time.Time
	hasEnded      bool // The writer has closed it.
	isAbandoned   bool // The reader has closed it.
}

type packet struct {
	data    []byte // nil for the end of the stream
	arrival time.Time
}

func newStream() *stream { return &stream{wake: make(chan struct{}, 1), ended: make(chan struct{})} }

func (s *stream) send(data []byte, arrival time.Time) {
	if arrival.After(s.lastArrival) {
		s.lastArrival = arrival
	}
	s.packets = append(s.packets, packet{data, s.lastArrival})
}

func (s *stream) hasArrived(now time.Time) bool {
	return len(s.packets) > 0 && !s.packets[0].arrival.After(now)
}

// take reads from the first packet.
func (s *stream) take(b []byte) (int, error) {
	first := &s.packets[0]
	if first.data == nil {
		return 0, io.EOF
	}
	n := copy(b, first.data)
	if first.data = first.data[n:]; len(first.data) == 0 {
		s.packets = s.packets[1:]
	}
	return n, nil
}

// wait releases the lock until a packet arrives, the deadline passes or the reader closes the stream.
func (s *stream) wait() {
	s.readers++
	s.unlock()
	<-s.wake
	s.mu.Lock()
	s.readers--
}

// unlock ends a change. It sets the timer for the readers that wait.
func (s *stream) unlock() {
	defer s.mu.Unlock()
	if s.readers == 0 {
		return
	}
	next := s.readDeadline
	if len(s.packets) > 0 && !hasPassed(next, s.packets[0].arrival) {
		next = s.packets[0].arrival
	}
	if s.timer != nil {
		s.timer.Stop()
	}
	if s.isAbandoned {
		s.wakeReader()
	} else if !next.IsZero() {
		s.timer = after(time.Until(next), s.wakeReader)
	}
}

func (s *stream) wakeReader() {
	select {
	case s.wake <- struct{}{}:
	default:
	}
}
