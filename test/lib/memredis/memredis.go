// Package memredis is a scripted Redis on a network in memory, for tests that run in a synctest bubble.
//
// It is to the fake clock what labtest.Fake is to the real one, and takes the same answers, such as labtest.Healthy.
// It stores nothing and runs no Lua.
package memredis

import (
	"bufio"
	"context"
	"io"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/honestlimit/ratelimit/test/lib/labtest"
	"github.com/honestlimit/ratelimit/test/lib/memnet"
)

const port = 6379

// Network connects one client with any number of servers. It is the Dialer of a redisconn.Access.
type Network struct {
	t      testing.TB
	net    *memnet.Network
	client *memnet.Host

	mu      sync.Mutex
	servers map[netip.Addr]*Server
}

// New returns a network without servers. It must be called in the bubble that uses it.
func New(t testing.TB) *Network {
	n := &Network{t: t, servers: map[netip.Addr]*Server{}}
	n.net = memnet.New(n.latency)
	n.client = n.net.Host(netip.MustParseAddr("198.51.100.1"))
	return n
}

// NewServer starts a server that says what answer returns: raw bytes of the protocol, "" to say nothing, or
// labtest.HangUp. The first word of a command is in lower case. The server ends with the test, which waits for answer.
func (n *Network) NewServer(answer func(args []string) string) *Server {
	n.mu.Lock()
	ip := netip.AddrFrom4([4]byte{192, 0, 2, byte(len(n.servers) + 1)})
	s := &Server{Network: n, ip: ip, host: n.net.Host(ip), answer: answer, conns: map[net.Conn]bool{}}
	s.thawed = sync.NewCond(&s.mu)
	n.servers[ip] = s
	n.mu.Unlock()
	s.Accept()
	n.t.Cleanup(func() {
		s.Kill()
		s.Thaw()
		s.running.Wait()
	})
	return s
}

// DialContext implements redisconn.Dialer. An address without a server refuses the connection.
func (n *Network) DialContext(ctx context.Context, network, address string) (net.Conn, error) {
	to, _ := netip.ParseAddrPort(address) // The client reports a malformed address.
	if s := n.server(to.Addr()); s != nil {
		s.mu.Lock()
		s.dials = append(s.dials, time.Now())
		s.mu.Unlock()
	}
	return n.client.DialContext(ctx, network, address)
}

// server returns nil if no server has the address.
func (n *Network) server(ip netip.Addr) *Server {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.servers[ip]
}

func (n *Network) latency(from, _ netip.Addr) time.Duration {
	s := n.server(from)
	if s == nil {
		return 0
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.delay
}

// Server is one scripted Redis. It is safe for concurrent use, and an answer may call its methods.
type Server struct {
	// Network is where the server can be dialed.
	Network *Network

	ip      netip.Addr
	host    *memnet.Host
	running sync.WaitGroup

	mu         sync.Mutex
	answer     func(args []string) string
	onPipeline func(commands [][]string)
	listener   net.Listener // nil while connections are refused
	conns      map[net.Conn]bool
	dials      []time.Time
	delay      time.Duration
	drip       time.Duration
	isFrozen   bool
	thawed     *sync.Cond
}

// Addr returns the host:port to connect to.
func (s *Server) Addr() string { return netip.AddrPortFrom(s.ip, port).String() }

// URL returns the address as the service takes it.
func (s *Server) URL() string { return "redis://" + s.Addr() }

// Dials returns the times at which the server was dialed, the oldest first. Refused dials are among them.
func (s *Server) Dials() []time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.dials)
}

// Conns returns how many connections are open.
func (s *Server) Conns() int { return len(s.connections()) }

// Say changes what the server answers from now on.
func (s *Server) Say(answer func(args []string) string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.answer = answer
}

// OnPipeline makes the server read all commands that have arrived on a connection, and call f before it answers them.
func (s *Server) OnPipeline(f func(commands [][]string)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.onPipeline = f
}

// Delay makes all that the server sends from now on arrive after d, so that a dial and a round trip take exactly d.
func (s *Server) Delay(d time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.delay = d
}

// Drip makes the server wait for d before each byte of a reply. Zero ends that.
func (s *Server) Drip(d time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.drip = d
}

// Freeze makes the server silent, as SIGSTOP does. It still accepts connections, and commands wait for Thaw.
func (s *Server) Freeze() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.isFrozen = true
}

// Thaw ends Freeze.
func (s *Server) Thaw() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.isFrozen = false
	s.thawed.Broadcast()
}

// Cut closes every connection there is.
func (s *Server) Cut() {
	for _, c := range s.connections() {
		c.Close()
	}
}

// Refuse makes the server refuse new connections until Accept. It keeps those it has.
func (s *Server) Refuse() {
	s.mu.Lock()
	l := s.listener
	s.listener = nil
	s.mu.Unlock()
	if l != nil {
		l.Close()
	}
}

// Kill cuts all connections, and refuses new ones until Accept.
func (s *Server) Kill() {
	s.Refuse()
	s.Cut()
}

// Accept makes the server accept connections again after Refuse or Kill.
func (s *Server) Accept() {
	l, err := s.host.Listen("tcp", s.Addr())
	if err != nil {
		s.Network.t.Errorf("memredis: %v", err)
		return
	}
	s.mu.Lock()
	s.listener = l
	s.mu.Unlock()
	s.running.Go(func() {
		for c, err := l.Accept(); err == nil; c, err = l.Accept() {
			if !s.add(l, c) {
				c.Close()
				continue
			}
			s.running.Go(func() { s.serve(c) })
		}
	})
}

func (s *Server) connections() []net.Conn {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Collect(maps.Keys(s.conns))
}

// add returns false if the listener that accepted c has been closed since.
func (s *Server) add(l net.Listener, c net.Conn) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.listener != l {
		return false
	}
	s.conns[c] = true
	return true
}

func (s *Server) drop(c net.Conn) {
	c.Close()
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.conns, c)
}

func (s *Server) serve(c net.Conn) {
	defer s.drop(c)
	for r := bufio.NewReader(c); ; {
		if _, err := r.Peek(1); err != nil {
			return
		}
		answer := s.awaitThaw()
		commands, err := s.read(c.(*memnet.Conn), r)
		if err != nil {
			return
		}
		var replies strings.Builder
		for _, args := range commands {
			reply := answer(args)
			if reply == labtest.HangUp {
				return
			}
			replies.WriteString(reply)
		}
		if s.write(c, replies.String()) != nil {
			return
		}
	}
}

// read returns one command, or after OnPipeline all that have arrived.
func (s *Server) read(c *memnet.Conn, r *bufio.Reader) (commands [][]string, _ error) {
	s.mu.Lock()
	onPipeline := s.onPipeline
	s.mu.Unlock()
	for {
		args, err := readCommand(r)
		commands = append(commands, args)
		if err != nil || onPipeline == nil {
			return commands, err
		}
		if r.Buffered() == 0 && !c.HasUnread() {
			onPipeline(commands)
			return commands, nil
		}
	}
}

func (s *Server) write(c net.Conn, reply string) error {
	s.mu.Lock()
	drip := s.drip
	s.mu.Unlock()
	for reply != "" {
		size := len(reply)
		if drip > 0 {
			size = 1
			time.Sleep(drip)
		}
		if _, err := io.WriteString(c, reply[:size]); err != nil {
			return err
		}
		reply = reply[size:]
	}
	return nil
}

// awaitThaw waits for as long as the server is frozen, and returns what it answers then.
func (s *Server) awaitThaw() func(args []string) string {
	s.mu.Lock()
	defer s.mu.Unlock()
	for s.isFrozen {
		s.thawed.Wait()
	}
	return s.answer
}

func readCommand(r *bufio.Reader) ([]string, error) {
	words, err := readLength(r, "*")
	if err != nil {
		return nil, err
	}
	args := make([]string, words)
	for i := range args {
		size, err := readLength(r, "$")
		if err != nil {
			return nil, err
		}
		word := make([]byte, size+len("\r\n"))
		if _, err := io.ReadFull(r, word); err != nil {
			return nil, err
		}
		args[i] = string(word[:size])
	}
	args[0] = strings.ToLower(args[0])
	return args, nil
}

// readLength reads the line that begins an array or a string.
func readLength(r *bufio.Reader, kind string) (int, error) {
	line, err := r.ReadString('\n')
	if err != nil {
		return 0, err
	}
	return strconv.Atoi(strings.TrimPrefix(strings.TrimSpace(line), kind))
}
