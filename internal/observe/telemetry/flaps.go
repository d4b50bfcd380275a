package telemetry

import (
	"slices"
	"sync"
	"time"

	"github.com/honestlimit/ratelimit/pkg/failure"
)

const (
	// A circuit breaker flaps if it opens flapOpenings times within flapWindow.
	flapOpenings, flapWindow = 3, 10 * time.Second
	// flapAvoidance is how long proxies should then prefer other replicas.
	flapAvoidance = 30 * time.Second
	// flapMemory bridges the time in which the proxies come back and the breaker flaps again.
	flapMemory = flapAvoidance + 15*time.Second
)

// Flaps notices that the circuit breaker of a Redis server keeps opening. Each server counts separately, so that
// neither a failover nor one failure of all masters of a Cluster is a flap. The zero value is ready, and safe for
// concurrent use.
type Flaps struct {
	mu       sync.Mutex
	openings []opening // within flapWindow
	last     time.Time // when a breaker last flapped
}

type opening struct {
	server string
	at     time.Time
}

// Note takes each transition of each breaker.
func (f *Flaps) Note(t failure.Transition) {
	if t.From != failure.Closed { // A failed probe belongs to the outage that is going on.
		return
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	now, count := time.Now(), 0
	f.openings = slices.DeleteFunc(f.openings, func(o opening) bool { return now.Sub(o.at) >= flapWindow })
	f.openings = append(f.openings, opening{t.Address, now})
	for _, o := range f.openings {
		if o.server == t.Address {
			count++
		}
	}
	if count >= flapOpenings {
		f.last = now
	}
}

// ShouldAvoid tells whether proxies should prefer other replicas, because the network of this one may be at fault.
func (f *Flaps) ShouldAvoid(now time.Time) bool { return f.sinceLast(now) < flapAvoidance }

// AreRecent is true somewhat longer than ShouldAvoid, and so stays true while a fault lasts.
func (f *Flaps) AreRecent(now time.Time) bool { return f.sinceLast(now) < flapMemory }

func (f *Flaps) sinceLast(now time.Time) time.Duration {
	f.mu.Lock()
	defer f.mu.Unlock()
	return now.Sub(f.last)
}
