package lab

import (
	"fmt"
	"net"
	"sync"
)

// Listener accepts connections on a free port of 127.0.0.1 and gives each one to a function. Closing it ends all of
// them, and waits for the function.
type Listener struct {
	listener net.Listener
	handling sync.WaitGroup

	mu     sync.Mutex
	closed bool
	conns  map[net.Conn]struct{}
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
