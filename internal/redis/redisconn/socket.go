package redisconn

import (
	"errors"
	"io"
	"net"
	"os"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/honestlimit/ratelimit/internal/base/rawio"
)

// readGrace is the time to read a reply that has arrived, but was not read before the deadline.
const readGrace = 100 * time.Millisecond

// socket is a connection that knows whether it waits for the server. A goroutine that reads from it may also be waiting
// for a CPU, long after the reply has arrived.
type socket struct {
	net.Conn
	raw     syscall.RawConn // nil if the connection is none of the operating system
	opened  time.Time
	timeout time.Duration // see Conn.SetTimeout
	writer  io.Writer
	read    func(fd uintptr) bool // tryRead, allocated once

	// The argument and the results of tryRead.
	buffer []byte
	n      int
	err    error

	sentAt    atomic.Int64 // when the last write began, in nanoseconds after opened
	isWaiting atomic.Bool  // in a write, or in a read that has found nothing
}

// memorySocket is a connection of a test's network in memory. It tells what the kernel is asked about a real one.
type memorySocket interface {
	HasUnread() bool
	PeerClosed() <-chan struct{}
}

func newSocket(conn net.Conn) *socket {
	s := &socket{Conn: conn, opened: time.Now(), writer: conn, raw: rawio.SocketOf(conn)}
	if s.raw != nil { // Without it, a delayed read counts as silence.
		s.writer, s.read = rawio.NewWriter(s.raw), s.tryRead
	}
	return s
}

// Write implements net.Conn.
func (s *socket) Write(b []byte) (int, error) {
	now := time.Now()
	if s.timeout > 0 {
		_ = s.SetDeadline(now.Add(s.timeout)) // The write reports what is wrong with the socket.
	}
	s.sentAt.Store(int64(now.Sub(s.opened)))
	s.isWaiting.Store(true)
	defer s.isWaiting.Store(false)
	return s.writer.Write(b)
}

// SetReadDeadline implements net.Conn.
func (s *socket) SetReadDeadline(t time.Time) error {
	if s.timeout > 0 {
		return nil
	}
	return s.Conn.SetReadDeadline(t)
}

// SetWriteDeadline implements net.Conn.
func (s *socket) SetWriteDeadline(t time.Time) error {
	if s.timeout > 0 {
		return nil
	}
	return s.Conn.SetWriteDeadline(t)
}

// Read implements net.Conn. The reply stays in the kernel's buffer for as long as isWaiting is true.
func (s *socket) Read(b []byte) (int, error) {
	if s.raw == nil || len(b) == 0 {
		s.isWaiting.Store(true)
		defer s.isWaiting.Store(false)
		return s.Conn.Read(b)
	}
	s.buffer = b
	err := s.raw.Read(s.read)
	s.buffer = nil
	s.isWaiting.Store(false)
	switch {
	case err != nil: // Conn.Read gives the same error in its usual form.
	case s.err != nil:
		return 0, rawio.Error("read", s.err)
	case s.n == 0:
		return 0, io.EOF
	default:
		return s.n, nil
	}
	n, err := s.Conn.Read(b)
	for errors.Is(err, os.ErrDeadlineExceeded) && s.hasUnread() { // This process is slow, and not the server.
		_ = s.Conn.SetReadDeadline(time.Now().Add(readGrace)) // The read reports what is wrong with the socket.
		n, err = s.Conn.Read(b)
	}
	return n, err
}

// tryRead returns false if there is nothing to read yet.
func (s *socket) tryRead(fd uintptr) bool {
	s.isWaiting.Store(false)
	s.n, s.err = rawio.Read(fd, s.buffer)
	isWaiting := errors.Is(s.err, syscall.EAGAIN)
	s.isWaiting.Store(isWaiting)
	return !isWaiting
}

func (s *socket) hasUnread() (found bool) {
	if memory, ok := s.Conn.(memorySocket); ok {
		return memory.HasUnread()
	}
	return s.raw != nil && (s.raw.Control(func(fd uintptr) { found = rawio.IsReadable(fd) }) != nil || found)
}

// SetTimeout gives each command this long for its reply, from the moment of its write. It takes the place of the
// client's deadlines, which a busy process can miss before it has written anything.
func (c *Conn) SetTimeout(d time.Duration) { c.socket.timeout = d }

// SetAbortOnClose says whether closing the connection, or the end of the process, discards what the server has not
// received yet. By default, the kernel goes on sending that for minutes.
func (c *Conn) SetAbortOnClose(abort bool) {
	tcp, ok := c.socket.Conn.(*net.TCPConn)
	if !ok {
		return
	}
	seconds := -1 // the default
	if abort {
		seconds = 0
	}
	_ = tcp.SetLinger(seconds) // It fails only if the socket is closed already.
}

// HasUnread tells whether the server has sent something that is not read yet, or has closed the connection. Any
// goroutine may call it.
func (c *Conn) HasUnread() bool { return c.socket.hasUnread() }

// Silence returns how long ago the command was sent whose reply is missing, or 0 if this process does not wait for the
// server now. Any goroutine may call it.
func (c *Conn) Silence() time.Duration {
	s := c.socket
	now := time.Since(s.opened)
	// The second load is for a reply that was read between the first one and the look at the socket.
	if !s.isWaiting.Load() || c.HasUnread() || !s.isWaiting.Load() {
		return 0
	}
	return max(now-time.Duration(s.sentAt.Load()), 0)
}

// RawConn returns the socket, or nil if the connection is none of the operating system.
func (c *Conn) RawConn() syscall.RawConn { return c.socket.raw }

// PeerClosed returns a channel that is closed when the server has closed a connection in memory. It is nil for a
// socket of the operating system, which is watched through RawConn.
func (c *Conn) PeerClosed() <-chan struct{} {
	if memory, ok := c.socket.Conn.(memorySocket); ok {
		return memory.PeerClosed()
	}
	return nil
}
