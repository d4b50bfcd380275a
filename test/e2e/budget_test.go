//go:build timed

package e2e_test

import (
	"slices"
	"testing"
	"time"

	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

const (
	// promisedWait is the default of --budget as the README states it. It must not be taken from the code under test.
	promisedWait = 20 * time.Millisecond
	// overhead is the time allowed for the client, Envoy and the backend. They need a few milliseconds at most.
	overhead = 10 * time.Millisecond
	// minSamples is how many decisions are timed at least.
	minSamples = 5
)

// A request that waits for a hanging Redis is answered when the default budget ends.
func TestBudget_RedisHangs(t *testing.T) {
	m, st := newTimedMesh(t)
	for _, e := range endpoints {
		t.Run(e.id, func(t *testing.T) {
			checkFastest(t, promisedWait+overhead, func() (time.Duration, bool) {
				// A Redis that stays frozen loses its connections, and then requests no longer wait for it. So each
				// sample starts with a Redis that works.
				labtest.Eventually(t, "Redis to decide", func() bool {
					_, ok := m.timeDecision(t, e, "none")
					return ok
				})
				st.Freeze()
				defer st.Thaw()
				return m.timeDecision(t, e, "deadline")
			})
		})
	}
}

// A request that finds no connection to Redis is answered within the default budget.
func TestBudget_RedisIsDown(t *testing.T) {
	m, st := newTimedMesh(t)
	st.Kill()
	for _, e := range endpoints {
		t.Run(e.id, func(t *testing.T) {
			checkFastest(t, promisedWait, func() (time.Duration, bool) { return m.timeDecision(t, e, "dial") })
		})
	}
}

// newTimedMesh runs a service with the default budget and a breaker that stays closed.
func newTimedMesh(t *testing.T) (*mesh, *store) {
	t.Helper()
	m := newMesh(t, meshConfig{})
	st := newStore(t, m.secrets)
	m.service = startWithDefaultBudget(t, m.grpc, m.secrets, append(st.at(st.URL()), "--policies", m.policies, breakerStaysClosed)...)
	return m, st
}

// timeDecision sends one request through Envoy. It returns how long the client waited, and whether the service decided
// the request with that cause. Each request has a new tenant, so that the bucket cache cannot answer it.
func (m *mesh) timeDecision(t *testing.T, e endpoint, cause string) (time.Duration, bool) {
	t.Helper()
	before := m.service.metrics(t)
	_, _, took, err := m.by(t, e, m.newTenant(t)).send(t.Context(), m.edge, m.newMark())
	if err != nil {
		t.Fatalf("%s: %v", e.id, err)
	}
	counted := m.service.metrics(t).Since(before, decisionsTotal)
	return took, counted.Sum(decisionsTotal) == 1 && counted.Sum(decisionsTotal, `cause="`+cause+`"`) == 1
}

// checkFastest fails unless the fastest sample is within bound. Samples that return false do not count.
//
// A busy machine delays some requests, while a service that waits too long delays all of them. So sampling continues
// until one is fast enough, for up to labtest.Timeout.
func checkFastest(t *testing.T, bound time.Duration, sample func() (time.Duration, bool)) {
	t.Helper()
	var times []time.Duration
	for start := time.Now(); time.Since(start) < labtest.Timeout; {
		if took, ok := sample(); ok {
			times = append(times, took)
		}
		if len(times) >= minSamples && slices.Min(times) <= bound {
			t.Logf("the fastest of %d decisions took %v", len(times), slices.Min(times))
			return
		}
	}
	if len(times) < minSamples {
		t.Fatalf("%d decisions had the expected cause, want at least %d", len(times), minSamples)
	}
	t.Errorf("the fastest of %d decisions took %v, want at most %v", len(times), slices.Min(times), bound)
}
