package lab

import (
	"fmt"
	"net"
	"slices"
	"sync"
	"time"
)

// maxDials bounds how many times a Listener remembers: the newest are kept.
const maxDials = 1 << 16

// Listener accepts connections on a free port of 127.0.0.1 and gives each one to a function. Closing it ends all of
// them, and waits for the function.
type Listener struct {
	listener net.Listener
	handling sync.WaitGroup

	mu     sync.Mutex
	closed bool
	conns  map[net.Conn]struct{}
	dials  []time.Time
}

// Listen returns a Listener that has its port, and accepts nothing before Accept. The caller must Close it. The port
// is reserved, so that a client of a closed Listener reaches no other server.
func Listen() (*Listener, error) {
	addrs, err := FreeAddresses(1)
	if err != nil {
		return nil, err
	}
	l, err := net.Listen("tcp", addrs[0])
	if err != nil {
		return nil, fmt.Errorf("lab: %w", err)
	}
	return &Listener{listener: l, conns: map[net.Conn]struct{}{}}, nil
}

// Accept starts to accept connections, and returns. handle has a connection for itself until it returns.
func (l *Listener) Accept(handle func(net.Conn)) {
	l.handling.Go(func() {
		for {
			c, err := l.listener.Accept()
			if err != nil {
				return
			}
			l.record()
			if !l.Track(c) {
				return
			}
			l.handling.Go(func() {
				defer l.Drop(c)
				handle(c)
			})
		}
	})
}

// Addr is the host:port to connect to.
func (l *Listener) Addr() string { return l.listener.Addr().String() }

// Dials are the times at which connections were accepted, the oldest first.
func (l *Listener) Dials() []time.Time {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.dials)
}

// Cut closes every connection there is. New ones are accepted.
func (l *Listener) Cut() {
	l.mu.Lock()
	defer l.mu.Unlock()
	for c := range l.conns {
		_ = c.Close()
	}
}

// Close ends it.
func (l *Listener) Close() error {
	err := l.listener.Close()
	l.mu.Lock()
	l.closed = true
	l.mu.Unlock()
	l.Cut()
	l.handling.Wait()
	return err
}

func (l *Listener) record() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.dials) == maxDials {
		l.dials = slices.Delete(l.dials, 0, maxDials/2)
	}
	l.dials = append(l.dials, time.Now())
}

// Track makes Cut and Close end the connection too. It is false if Close was called before, and then c is closed.
func (l *Listener) Track(c net.Conn) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed {
		_ = c.Close()
		return false
	}
	l.conns[c] = struct{}{}
	return true
}

// Drop closes a connection, and undoes Track.
func (l *Listener) Drop(c net.Conn) {
	_ = c.Close()
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.conns, c)
}
