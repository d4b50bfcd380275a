package server

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/honestlimit/ratelimit/internal/api/dropin"
)

// listen opens all listeners, or none. The first for HTTP is that of --admin.
func (s *Server) listen() (_ *cappedListener, http []net.Listener, _ error) {
	grpc, err := s.cfg.listenOrMove("--grpc", s.cfg.GRPC, s.cfg.GRPCMayMove)
	if err != nil {
		return nil, nil, err
	}
	ports := []dropin.Port{{Variable: "--admin", Address: s.cfg.Admin}}
	if s.cfg.DropIn != nil {
		ports = append(ports, s.cfg.DropIn.Ports...)
	}
	for i, p := range ports {
		l, err := s.cfg.listenOrMove(p.Variable, p.Address, i == 0 && s.cfg.AdminMayMove)
		if err != nil {
			for _, open := range append(http, grpc) {
				open.Close()
			}
			return nil, nil, err
		}
		if connections := min(maxFiles()/16, 1024); p.Variable == "PORT" {
			l = limitHTTP(s.admin, l, connections, dropInPatience)
			s.chargeOnlyOn(l)
		} else {
			l = keepNewest(l, connections)
		}
		http = append(http, l)
	}
	// The rest is kept for HTTP, Redis and policy files, also while a client opens connections without end.
	limit := maxFiles()/4*3 - s.cfg.apiConnections()
	return &cappedListener{Listener: grpc, limit: limit, accepted: map[net.Addr]acceptedConn{}}, http, nil
}

// FreeLoopbackPort takes the place of an address that the user has left empty, if its default is taken.
const FreeLoopbackPort = "127.0.0.1:0"

// listenOrMove is listen for an address that may give way to another program.
func (c *Config) listenOrMove(flag, address string, mayMove bool) (net.Listener, error) {
	l, err := c.listen(flag, address)
	if !mayMove || !errors.Is(err, syscall.EADDRINUSE) {
		return l, err
	}
	if l, err = c.listen(flag, FreeLoopbackPort); err != nil {
		return nil, err
	}
	c.Log.Warn().Str("flag", flag).
		Msgf("is empty and %s is taken, so this port is at %s until the next start: set an address", address, l.Addr())
	return l, nil
}

// UnixPrefix marks an address that is the path of a unix socket.
const UnixPrefix = "unix:"

// listen opens address, host:port or unix:PATH. The flag is for the error.
func (c *Config) listen(flag, address string) (net.Listener, error) {
	network := "tcp"
	if path, ok := strings.CutPrefix(address, UnixPrefix); ok {
		if path == "" { // Linux would choose an abstract address, which no file permissions protect.
			return nil, fmt.Errorf("%s: unix: needs a path, such as unix:/run/ratelimit.sock", flag)
		}
		network, address = "unix", path
		if err := removeStaleSocket(path); err != nil {
			return nil, fmt.Errorf("%s: %w", flag, err)
		}
	}
	open := c.Listen
	if open == nil {
		open = net.Listen
	}
	l, err := open(network, address)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", flag, err)
	}
	return l, nil
}

// removeStaleSocket removes the socket that a process which has ended left at path.
func removeStaleSocket(path string) error {
	info, err := os.Lstat(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	if info.Mode().Type() != fs.ModeSocket {
		return fmt.Errorf("%s exists and is not a socket", path)
	}
	conn, err := net.Dial("unix", path)
	if err == nil {
		conn.Close()
		return fmt.Errorf("another process listens on %s", path)
	}
	if !errors.Is(err, syscall.ECONNREFUSED) {
		return err
	}
	return os.Remove(path)
}

// maxFiles is how many files and connections the process may have open.
func maxFiles() int {
	var files syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &files); err != nil {
		files.Cur = 1024
	}
	return int(min(files.Cur, 1<<20))
}

// cappedListener stops accepting while limit connections are open. It does not wrap them, because gRPC releases the
// read buffer of an idle connection only if its type is from package net. It therefore has to poll for closed ones.
type cappedListener struct {
	net.Listener
	limit  int
	closed atomic.Bool
	// wasFull is set whenever Accept finds no room. Its reader resets it.
	wasFull atomic.Bool

	// mu guards accepted. Only Accept changes it, and so reads it without the lock.
	mu sync.Mutex
	// accepted may include closed connections. A key is the pointer that RemoteAddr returns, which gRPC passes on.
	accepted map[net.Addr]acceptedConn
	sweepAt  int // length of accepted at which closed connections are removed
}

// acceptedConn is a connection and its file descriptor.
type acceptedConn struct {
	conn net.Conn
	raw  syscall.RawConn
}

// capPoll is how often a cappedListener at its limit looks for closed connections.
const capPoll = 100 * time.Millisecond

// Accept implements net.Listener. Only one goroutine may call it.
func (l *cappedListener) Accept() (net.Conn, error) {
	for len(l.accepted) >= l.sweepAt && !l.closed.Load() {
		if len(l.accepted) >= l.limit {
			time.Sleep(capPoll)
		}
		l.mu.Lock()
		maps.DeleteFunc(l.accepted, func(_ net.Addr, c acceptedConn) bool {
			return c.raw.Control(func(uintptr) {}) != nil
		})
		l.mu.Unlock()
		if len(l.accepted) >= l.limit {
			l.wasFull.Store(true)
		}
		l.sweepAt = min(2*len(l.accepted)+1, l.limit)
	}
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	socket, ok := conn.(syscall.Conn)
	if !ok { // It takes no file descriptor.
		return conn, nil
	}
	raw, err := socket.SyscallConn()
	if err != nil {
		conn.Close()
		return nil, err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.accepted[conn.RemoteAddr()] = acceptedConn{conn, raw}
	return conn, nil
}

// disconnect closes the connection of a gRPC peer.
func (l *cappedListener) disconnect(peer net.Addr) {
	l.mu.Lock()
	c, ok := l.accepted[peer]
	l.mu.Unlock()
	if ok {
		c.conn.Close()
	}
}

// Close implements net.Listener.
func (l *cappedListener) Close() error {
	defer l.closed.Store(true)
	return l.Listener.Close()
}

// newestListener keeps only the newest connections open: each new one closes the oldest. So a probe is answered however
// many others connect and say nothing. Behind an httpLimiter, it would wait until those before it have expired.
type newestListener struct {
	net.Listener
	open []net.Conn
	next int
}

func keepNewest(l net.Listener, connections int) net.Listener {
	return &newestListener{Listener: l, open: make([]net.Conn, connections)}
}

// Accept implements net.Listener. Only one goroutine may call it.
func (l *newestListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	if oldest := l.open[l.next]; oldest != nil {
		oldest.Close()
	}
	l.open[l.next] = conn
	l.next = (l.next + 1) % len(l.open)
	return conn, nil
}
