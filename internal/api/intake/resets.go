package intake

import (
	"errors"
	"io"
	"net"
	"os"
	"sync"
	"syscall"
	"time"

	"golang.org/x/net/http2"
	"google.golang.org/grpc/mem"

	"github.com/honestlimit/ratelimit/internal/base/rawio"
)

// In a burst, Envoy often times out a call whose answer it has not read yet. It then resets the stream, which gRPC has
// forgotten by then. This file finds those resets in the bytes of the connection, so that the service can give back
// what the answer has taken.

const (
	// A stream is remembered for one to two generations.
	generationTime = 3 * time.Second
	generationSize = 16384

	frameHeader = 9 // bytes
	// tlsHandshake is the first byte of a connection with TLS.
	tlsHandshake = 0x16
)

// resets matches RST_STREAM frames with the undo functions of answered calls. Either can arrive first.
type resets struct {
	mu             sync.Mutex
	timer          *time.Timer       // ends the current generation, while any stream is remembered
	current, older map[uint32]func() // by stream ID; nil for a stream that was reset
}

// pair notes a reset, if undo is nil, and otherwise an answer. It starts undo once a stream has both.
func (r *resets) pair(stream uint32, undo func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, generation := range [...]map[uint32]func(){r.current, r.older} {
		if waiting, isKnown := generation[stream]; isKnown {
			generation[stream] = nil
			if waiting != nil {
				go waiting()
			} else if undo != nil {
				go undo()
			}
			return
		}
	}
	if r.current == nil && r.older == nil {
		r.timer = time.AfterFunc(generationTime, r.expire)
	}
	if r.current == nil {
		r.current = map[uint32]func(){}
	}
	if r.current[stream] = undo; len(r.current) == generationSize {
		r.endGeneration()
	}
}

// expire forgets streams on a quiet connection too. An undo function keeps all policies of its time in memory.
func (r *resets) expire() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.endGeneration()
}

func (r *resets) endGeneration() {
	if r.current, r.older = nil, r.current; r.older != nil {
		r.timer.Reset(generationTime)
	}
}

// scanningConn is a connection that follows the frames which gRPC reads and writes.
type scanningConn struct {
	net.Conn
	of             *connection
	received, sent frames

	hasBegun bool
}

// scanning wraps a connection from which nothing has been read.
func scanning(conn net.Conn, of *connection) net.Conn {
	scanner := &scanningConn{Conn: conn, of: of, received: frames{skip: len(http2.ClientPreface)}}
	raw := rawio.SocketOf(conn)
	if raw == nil {
		return scanner
	}
	s := &scanningSocket{scanningConn: scanner, raw: raw, writer: rawio.NewWriter(raw)}
	s.read = s.tryRead
	return s
}

// Read implements net.Conn.
func (c *scanningConn) Read(b []byte) (int, error) {
	c.of.intake.pace()
	n, err := c.Conn.Read(b)
	c.scan(b[:n])
	return n, err
}

func (c *scanningConn) scan(b []byte) {
	if !c.hasBegun && len(b) > 0 {
		if c.hasBegun = true; b[0] == tlsHandshake {
			c.of.intake.cfg.OnFailedHandshake(c.RemoteAddr(), errUnexpectedTLS)
		}
	}
	c.received.scan(b, func(kind http2.FrameType, stream uint32) {
		if kind == http2.FrameRSTStream {
			c.of.resets.pair(stream, nil)
			c.of.watched.noteReset(stream)
		}
	})
}

// scanningSocket is a scanningConn that holds no read buffer while it is idle, like a socket that is not wrapped.
type scanningSocket struct {
	*scanningConn
	raw    syscall.RawConn
	writer *rawio.Writer
	read   func(fd uintptr) bool // tryRead, allocated once

	// The arguments and results of tryRead.
	pool   mem.BufferPool
	size   int
	buffer *[]byte
	n      int
	err    error
}

// ReadOnReady is the method by which gRPC reads, if a connection has it. A gRPC that did not would call Read, which
// only takes more memory.
func (s *scanningSocket) ReadOnReady(size int, pool mem.BufferPool) (*[]byte, int, error) {
	s.of.intake.pace()
	s.pool, s.size = pool, size
	err := s.raw.Read(s.read)
	buffer := s.buffer
	s.buffer = nil
	switch {
	case err != nil:
		return nil, 0, err
	case s.err != nil:
		return nil, 0, os.NewSyscallError("read", s.err)
	case buffer == nil:
		return nil, 0, io.EOF
	}
	s.scan((*buffer)[:s.n])
	return buffer, s.n, nil
}

// Write implements net.Conn. Only one goroutine of gRPC writes at a time.
func (s *scanningSocket) Write(b []byte) (int, error) {
	s.scanSent(b)
	return s.writer.Write(b)
}

// tryRead returns false if there is nothing to read yet.
func (s *scanningSocket) tryRead(fd uintptr) bool {
	buffer := s.pool.Get(s.size)
	if s.n, s.err = rawio.Read(fd, *buffer); s.n > 0 {
		s.buffer = buffer
	} else {
		s.pool.Put(buffer)
	}
	return !errors.Is(s.err, syscall.EAGAIN)
}
