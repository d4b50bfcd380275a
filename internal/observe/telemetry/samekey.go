package telemetry

import (
	"hash/maphash"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/honestlimit/ratelimit/internal/engine/evaluator"
	"github.com/honestlimit/ratelimit/internal/observe/summary"
	"github.com/honestlimit/ratelimit/internal/policy/match"
)

// If a proxy gives all clients the same key, they share one bucket. The search for that begins with a denial. A batch
// that is alone at night looks the same, so one request each second is sampled to tell what came before.

const (
	// sameValueFor is how long all requests must have had one value.
	sameValueFor = 30 * time.Second
	// Other clients have paused if the sampled value has changed fewer than busyChanges times in shortPause. That leaves
	// room for a monitor and the last visitors.
	busyChanges, shortPause = 6, 2 * time.Minute
	// longPause separates one night's batch from the next.
	longPause = 15 * time.Minute
	// innocentFor is how long a batch may be the reason. After that, a proxy may have changed during the night.
	innocentFor = 4 * time.Hour
)

var valueSeed = maphash.MakeSeed()

// Suspect is a policy that denies one client, and sees no others.
type Suspect struct {
	summary.Query
	// IsInnocent is true if these requests came after a pause of the others, and have not been denied for hours.
	IsInnocent bool
}

// streak has the first and the last of a series of events. A longPause starts a new series.
type streak struct{ first, last time.Time }

func (s *streak) extend(now time.Time) {
	if now.Sub(s.last) >= longPause {
		s.first = now
	}
	s.last = now
}

func (s *streak) isTooLong() bool { return s.last.Sub(s.first) >= innocentFor }

// run is a sequence of sampled requests with the same value.
type run struct {
	// value is the hash of the last other client, and changes has the times of the last ones, the oldest first.
	value   uint64
	changes [busyChanges]time.Time

	requests, denials streak
	// followsPause is true if the replica has seen other clients, and then their pause, before the run.
	followsPause bool
}

// see ends the run if a client differs from the last.
func (r *run) see(value uint64, now time.Time) {
	if value != r.value {
		copy(r.changes[:], r.changes[1:])
		r.changes[busyChanges-1] = now
		r.value, r.requests, r.denials = value, streak{}, streak{}
	}
}

// hasVaried tells whether the key has ever told clients apart. An idle start says nothing about that.
func (r *run) hasVaried() bool { return !r.changes[0].IsZero() }

// extend adds a request.
func (r *run) extend(now time.Time, isDenied bool) {
	if r.requests.extend(now); r.requests.first.Equal(now) {
		r.followsPause, r.denials = r.hasVaried() && now.Sub(r.changes[0]) > shortPause, streak{}
	}
	if isDenied {
		r.denials.extend(now)
	}
}

func (r *run) isInnocent() bool { return r.followsPause && !r.denials.isTooLong() }

// samples has the current run of a key.
type samples struct {
	// second is the Unix second of the last sample.
	second atomic.Int64

	mu   sync.Mutex
	same run
}

// isDue is true once each second.
func (s *samples) isDue(now time.Time) bool {
	last := s.second.Load()
	return last != now.Unix() && s.second.CompareAndSwap(last, now.Unix())
}

func (s *samples) add(now time.Time, value string, isDenied bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.same.see(maphash.String(valueSeed, value), now)
	s.same.extend(now, isDenied)
}

func (s *samples) current() run {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.same
}

func isPublic(address netip.Addr) bool { return address.IsGlobalUnicast() && !address.IsPrivate() }

// CountDenied notes which values a policy denies, and whether its requests have others.
func (k *Keys) CountDenied(e *evaluator.Evaluation) {
	if len(e.SentKeys) == 0 {
		return
	}
	now := time.Now()
	for _, sent := range e.SentKeys {
		a := k.all()[sent.Key]
		if a == nil || sent.Key.Shared {
			continue
		}
		isDenied := e.Denial.For != "" && e.Policy != nil && e.Policy.Endpoint.ID == a.id
		if sent.Value != "" && a.samples.isDue(now) {
			a.samples.add(now, sent.Value, isDenied)
		}
		if isDenied || a.denied.Load() != 0 {
			a.countValue(sent.Value, isDenied)
		}
		if sent.Key.Source == match.ClientAddress && (isDenied || a.deniedPrivate.Load() != 0) {
			a.countAddress(e.Request.Client, isDenied)
		}
	}
}

func (a *arrivals) countValue(value string, isDenied bool) {
	switch hash := maphash.String(valueSeed, value); {
	case value == "" || hash == a.denied.Load():
	case isDenied:
		a.deniedSince.Store(time.Now().Unix())
		a.denied.Store(hash)
	default:
		a.denied.Store(0)
	}
}

func (a *arrivals) countAddress(client string, isDenied bool) {
	switch address, err := netip.ParseAddr(client); {
	case err != nil:
	case isPublic(address):
		a.deniedPrivate.Store(0)
	case isDenied:
		a.deniedPrivate.Store(time.Now().Unix())
	}
}

// DenyingPrivate returns the policies that have just denied a private address, and seen no public one since. None is
// innocent, because a load balancer that arrives at night looks like an internal batch.
func (k *Keys) DenyingPrivate() (policies []Suspect) {
	for _, a := range k.all() {
		if time.Since(time.Unix(a.deniedPrivate.Load(), 0)) < failingAfter {
			policies = append(policies, Suspect{Query: summary.Query{Domain: a.domain, Policy: a.id}})
		}
	}
	return policies
}

// DenyingTheOnlyClient returns the policies that denied a client some time ago, and have seen no other since.
func (k *Keys) DenyingTheOnlyClient() (policies []Suspect) {
	hasOthers, newest := map[endpointName]bool{}, map[endpointName]run{}
	for key, a := range k.all() {
		if key.Shared {
			continue
		}
		isSame := a.denied.Load() != 0 && time.Since(time.Unix(a.deniedSince.Load(), 0)) >= sameValueFor
		hasOthers[a.endpointName] = hasOthers[a.endpointName] || !isSame
		// Of several keys, the last one to change has told the clients apart.
		same := a.samples.current()
		began, known := same.requests.first, newest[a.endpointName].requests.first
		if same.hasVaried() && (began.After(known) || began.Equal(known) && !same.isInnocent()) {
			newest[a.endpointName] = same
		}
	}
	for name, others := range hasOthers {
		if same := newest[name]; !others {
			policies = append(policies, Suspect{summary.Query{Domain: name.domain, Policy: name.id}, same.isInnocent()})
		}
	}
	return policies
}
