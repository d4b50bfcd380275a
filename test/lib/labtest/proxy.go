package labtest

import (
	"errors"
	"testing"
	"time"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
)

// Proxy is the network between one server and its clients. It has one fault at a time.
type Proxy struct {
	*lab.Proxy
	t       testing.TB
	network *lab.Network
}

// proxied is the name of the only node in the network of a Proxy.
const proxied = "server"

// NewProxy starts a proxy in front of the address.
func NewProxy(t testing.TB, network, addr string) *Proxy {
	t.Helper()
	n := lab.NewNetwork()
	p, err := n.Add(proxied, network, addr)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = n.Close() })
	return &Proxy{Proxy: p, t: t, network: n}
}

// Delay holds every answer back for d.
func (p *Proxy) Delay(d time.Duration) { p.set(d, 0, p.network.Heal) }

// Drip hands answers on byte by byte, one each interval.
func (p *Proxy) Drip(interval time.Duration) { p.set(0, int(time.Second/interval), p.network.Heal) }

// Blackhole lets nothing pass in either direction while every connection, old or new, stays open: the half-open
// connection of a peer that lost its power.
func (p *Proxy) Blackhole() { p.set(0, 0, func() error { return p.network.Isolate(proxied) }) }

// Heal ends all faults. What was held back arrives; connections that were opened during Blackhole are closed.
func (p *Proxy) Heal() { p.set(0, 0, p.network.Heal) }

func (p *Proxy) set(delay time.Duration, bytesPerSecond int, cutOrHeal func() error) {
	err := errors.Join(p.network.Delay(proxied, delay), p.network.Throttle(lab.Clients, bytesPerSecond), cutOrHeal())
	if err != nil {
		p.t.Error(err)
	}
}
