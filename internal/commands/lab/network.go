package lab

import (
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"
	"time"
)

// Clients stands for everything that connects from outside of the set, the service among it, in Network's methods.
const Clients = "clients"

// Network is the network between the nodes of a set with Config.Proxied, and between them and their clients.
//
// What is sent during a partition arrives after Heal on connections that were there before, as TCP would retransmit
// it. A connection that is opened during a partition is accepted, never answered, and closed by Heal.
type Network struct {
	mu      sync.Mutex
	names   map[string]string // of nodes, by source address
	cuts    []cut
	rates   map[string]int           // bytes per second, by node
	delays  map[string]time.Duration // of answers, by node
	changed chan struct{}            // closed when anything above changes, or the network closes
	closed  bool
	proxies []*Proxy
}

// cut is two sides that do not hear each other.
type cut struct{ a, b []string }

// NewNetwork returns one without nodes. The caller must Close it.
func NewNetwork() *Network {
	return &Network{
		names: map[string]string{}, rates: map[string]int{}, delays: map[string]time.Duration{},
		changed: make(chan struct{}),
	}
}

// Partition cuts every connection, old and new, in both directions, between a node of a and a node of b; one that is
// named in neither still reaches everybody. It adds to the cuts that are there. Names are those of nodes, or Clients.
func (n *Network) Partition(a, b []string) error {
	return n.change(slices.Concat(a, b), func() { n.cuts = append(n.cuts, cut{a: a, b: b}) })
}

// Isolate cuts the nodes named off from all others and, unless named too, from Clients. They reach each other.
func (n *Network) Isolate(side ...string) error {
	return n.Partition(side, n.others(side))
}

// Heal ends all cuts. Rates and delays stay.
func (n *Network) Heal() error {
	return n.change(nil, func() { n.cuts = nil })
}

// Throttle limits what arrives on each connection that the node has opened, its replication link above all, to that
// many bytes per second; 0 ends the limit. Connections to the node, Sentinels' for one, stay as fast as they are.
func (n *Network) Throttle(node string, bytesPerSecond int) error {
	if bytesPerSecond < 0 {
		return errors.New("lab: a rate must not be negative")
	}
	return n.change([]string{node}, func() { n.rates[node] = bytesPerSecond })
}

// Delay holds back whatever the node answers, to everybody, for at least d and at most twice that; 0 ends it. What the
// node is asked, and what it asks others, arrives as before.
func (n *Network) Delay(node string, d time.Duration) error {
	if d < 0 {
		return errors.New("lab: a delay must not be negative")
	}
	return n.change([]string{node}, func() { n.delays[node] = d })
}

func (n *Network) change(names []string, apply func()) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	if len(n.proxies) == 0 {
		return errors.New("lab: the network cannot be changed: set Config.Proxied")
	}
	for _, name := range names {
		if name != Clients && !n.knows(name) {
			return fmt.Errorf("lab: no node is called %q", name)
		}
	}
	apply()
	n.announce()
	return nil
}

func (n *Network) knows(name string) bool {
	return slices.ContainsFunc(n.proxies, func(p *Proxy) bool { return p.owner == name })
}

func (n *Network) announce() {
	close(n.changed)
	n.changed = make(chan struct{})
}

func (n *Network) others(side []string) []string {
	n.mu.Lock()
	defer n.mu.Unlock()
	all := []string{Clients}
	for _, p := range n.proxies {
		all = append(all, p.owner)
	}
	return slices.DeleteFunc(all, func(name string) bool { return slices.Contains(side, name) })
}

// from names who connects.
func (n *Network) from(addr net.Addr) string {
	host, _, _ := net.SplitHostPort(addr.String())
	n.mu.Lock()
	defer n.mu.Unlock()
	if name, ok := n.names[host]; ok {
		return name
	}
	return Clients
}

// isCut is whether a and b do not hear each other now.
func (n *Network) isCut(a, b string) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.cutLocked(a, b)
}

func (n *Network) cutLocked(a, b string) bool {
	return slices.ContainsFunc(n.cuts, func(c cut) bool {
		return slices.Contains(c.a, a) && slices.Contains(c.b, b) ||
			slices.Contains(c.a, b) && slices.Contains(c.b, a)
	})
}

// await waits until a and b hear each other; false if the network closes first.
func (n *Network) await(a, b string) bool {
	for {
		n.mu.Lock()
		blocked, closed, changed := n.cutLocked(a, b), n.closed, n.changed
		n.mu.Unlock()
		if closed {
			return false
		}
		if !blocked {
			return true
		}
		<-changed
	}
}

// rate is what the node may receive in bytes per second; 0 is no limit.
func (n *Network) rate(node string) int {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.rates[node]
}

// delay is how long the node's answers are held back.
func (n *Network) delay(node string) time.Duration {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.delays[node]
}

// pause waits for d, or until anything changes.
func (n *Network) pause(d time.Duration) {
	if d == 0 {
		return
	}
	n.mu.Lock()
	changed := n.changed
	n.mu.Unlock()
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-changed:
	}
}

func (n *Network) name(source, node string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.names[source] = node
}

// Close ends every proxy and waits for it.
func (n *Network) Close() error {
	n.mu.Lock()
	proxies := n.proxies
	if !n.closed {
		n.closed = true
		n.announce()
	}
	n.mu.Unlock()
	errs := make([]error, len(proxies))
	for i, p := range proxies {
		errs[i] = p.Close()
	}
	return errors.Join(errs...)
}

// proxyBuffer is what a proxy reads at once, and what the kernel may hold for it, in bytes: what is under way in a slow
// connection must stay small next to what a replica lacks.
const proxyBuffer = 16 << 10

// Proxy is the network between one server and its clients, on a loopback port of its own. Every node of a set with
// Config.Proxied has one, which Set.Network controls.
type Proxy struct {
	*Listener
	net      *Network
	owner    string // the node behind it
	network  string // of the server: tcp or unix
	upstream string
}

// serve carries one connection until either end closes it.
func (p *Proxy) serve(client net.Conn) {
	from := p.net.from(client.RemoteAddr())
	if p.net.isCut(from, p.owner) {
		p.net.await(from, p.owner)
		return
	}
	server, err := net.Dial(p.network, p.upstream)
	if err != nil {
		reset(client)
		return
	}
	if !p.Track(server) {
		return
	}
	defer p.Drop(server)
	limitBuffers(client)
	limitBuffers(server)
	var up sync.WaitGroup
	up.Go(func() { p.copy(server, client, from, false) })
	p.copy(client, server, from, true)
	up.Wait()
}

// copy copies until src ends, and then ends both. Only answers are held back and slowed down. What src sends into a cut
// stays here and in the buffers of the kernel, its end included.
func (p *Proxy) copy(dst, src net.Conn, from string, answers bool) {
	defer dst.Close()
	defer src.Close()
	buf := make([]byte, proxyBuffer)
	for {
		n, err := src.Read(buf)
		if answers {
			p.net.pause(p.net.delay(p.owner))
		}
		for rest := buf[:n]; len(rest) > 0; {
			if !p.net.await(from, p.owner) {
				return
			}
			piece, pause := len(rest), time.Duration(0)
			if rate := p.net.rate(from); answers && rate > 0 {
				piece = min(piece, max(1, rate/200))
				pause = time.Duration(piece) * time.Second / time.Duration(rate)
			}
			if _, err := dst.Write(rest[:piece]); err != nil {
				return
			}
			rest = rest[piece:]
			p.net.pause(pause)
		}
		if err != nil {
			p.net.await(from, p.owner)
			return
		}
	}
}

// reset ends a connection as the kernel of a machine without the server would, nearly: it was accepted before.
func reset(c net.Conn) {
	if t, ok := c.(*net.TCPConn); ok {
		_ = t.SetLinger(0)
	}
}

// limitBuffers keeps the kernel from hiding a slow connection in its buffers.
func limitBuffers(c net.Conn) {
	if t, ok := c.(*net.TCPConn); ok {
		_ = t.SetReadBuffer(proxyBuffer)
		_ = t.SetWriteBuffer(proxyBuffer)
	}
}

// Add puts a proxy in front of the address of the node called owner.
func (n *Network) Add(owner, network, addr string) (*Proxy, error) {
	l, err := Listen()
	if err != nil {
		return nil, err
	}
	p := &Proxy{Listener: l, net: n, owner: owner, network: network, upstream: addr}
	n.mu.Lock()
	n.proxies = append(n.proxies, p)
	n.mu.Unlock()
	l.Accept(p.serve)
	return p, nil
}
