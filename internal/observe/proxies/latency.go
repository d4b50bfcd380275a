package proxies

import (
	"maps"
	"net/netip"
	"sync"
	"time"

	"github.com/honestlimit/ratelimit/internal/api/manifest"
)

const (
	// minLatency is the shortest round trip that can count as slow. Envoy's timers can be delayed by less than that.
	minLatency = 100 * time.Millisecond
	// slowAfter is how many slow round trips in a row make a replica slow, and slowFor how long it then stays so.
	slowAfter = 2
	slowFor   = 5 * time.Second
)

// Latencies finds the proxies for which this replica passes its health checks, but is too slow for calls. What the time
// between two checks has beyond CheckInterval is a round trip as the proxy sees it, with the network and every queue.
// It is safe for concurrent use, and its zero value is usable.
type Latencies struct {
	mu      sync.Mutex
	proxies map[proxy]roundTrips
	sweptAt time.Time
}

type proxy struct {
	address netip.Addr
	name    string
}

// roundTrips is what the checks of one proxy have shown.
type roundTrips struct {
	lastCheck time.Time
	slow      int // in a row
	slowUntil time.Time
}

// IsSlow records a health check, and tells whether the calls of its proxy would exceed their timeout.
func (l *Latencies) IsSlow(now time.Time, address netip.Addr, name string, timeout time.Duration) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.proxies == nil {
		l.proxies = map[proxy]roundTrips{}
	}
	if now.Sub(l.sweptAt) > checkTTL {
		l.sweptAt = now
		maps.DeleteFunc(l.proxies, func(_ proxy, r roundTrips) bool { return now.Sub(r.lastCheck) > checkTTL })
	}
	p := proxy{address, printable(name)}
	r, isKnown := l.proxies[p]
	if !isKnown && len(l.proxies) >= maxProxies {
		return false
	}
	// After a longer time, a check has failed or has gone to another replica behind the same address.
	took := now.Sub(r.lastCheck) - manifest.CheckInterval
	if took > max(timeout, minLatency) && took < manifest.MinCheckTimeout+minLatency {
		r.slow++
	} else {
		r.slow = 0
	}
	if r.slow >= slowAfter {
		r.slowUntil = now.Add(slowFor)
	}
	r.lastCheck = now
	l.proxies[p] = r
	return now.Before(r.slowUntil)
}
