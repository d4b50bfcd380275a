package telemetry

import (
	"cmp"
	"slices"
	"sync/atomic"
	"time"

	"github.com/honestlimit/ratelimit/internal/engine/evaluator"
	"github.com/honestlimit/ratelimit/internal/policy/match"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// A key is missing if so many requests in a row have lacked it, for so long. A key that has arrived before needs more
// evidence, because scanners and anonymous clients lack keys too.
const (
	neverRequests, neverFor = 5, 10 * time.Second
	goneRequests, goneFor   = 20, 30 * time.Second
	// missingShownFor is how long that is shown after the last such request.
	missingShownFor = 5 * time.Minute
)

// HaveStopped tells whether requests have stopped, from the time since the last one and the longest pause before it.
func HaveStopped(silence, longestPause time.Duration) bool {
	return silence >= max(10*time.Second, 3*longestPause)
}

// Keys notices a key of per that requests do not have, whatever its if_missing says, or that does not tell their
// clients apart. It is safe for concurrent use, and its zero value is usable.
type Keys struct {
	arrivals atomic.Pointer[map[*match.Key]*arrivals]
}

// keyName stays the same across a reload, unless the key is read from somewhere else.
type keyName struct {
	endpointName
	name, source string
}

// arrivals is what requests have shown of one key.
type arrivals struct {
	keyName
	hasArrived atomic.Bool
	// lacking counts the requests in a row without the key. The first and the last came at these Unix seconds.
	lacking, first, last atomic.Int64
	// recent counts those since a pause of missingShownFor, and pause is the longest between them, in seconds.
	recent, pause atomic.Int64
	// deniedPrivate is when a private address was last denied, in Unix seconds. It is 0 if a public one has come since.
	deniedPrivate atomic.Int64
	// denied is the hash of a value that was denied at the Unix second deniedSince. It is 0 if another has come since.
	denied      atomic.Uint64
	deniedSince atomic.Int64
	samples     samples
}

// MissingKey is a key that the recent requests of a policy have lacked.
type MissingKey struct {
	Domain     string          `json:"domain"`
	EndpointID string          `json:"endpoint_id"`
	Key        string          `json:"key"`
	Source     string          `json:"source"`
	IfMissing  match.IfMissing `json:"if_missing"`
	Requests   int64           `json:"requests_without"`
	// HasArrived tells whether an earlier request has had it.
	HasArrived bool `json:"has_arrived"`
	// HasEnded is true if such requests have stopped, judging by their own pace.
	HasEnded bool `json:"-"`
	// IsShared is true for a key that selects overrides, and no bucket.
	IsShared bool `json:"-"`
}

// Configure tells which policies there are, at the start and after every reload. It must not be called from two
// goroutines at once.
func (k *Keys) Configure(set *policy.Set) {
	before := map[keyName]*arrivals{}
	for _, a := range k.all() {
		before[a.keyName] = a
	}
	now := map[*match.Key]*arrivals{}
	for _, domain := range set.Domains() {
		for _, p := range set.Domain(domain).Policies() {
			for i := 0; p.Spec != nil && i < len(p.Spec.Keys); i++ {
				key := &p.Spec.Keys[i]
				name := keyName{endpointName{domain, p.Endpoint.ID}, key.Name, key.String()}
				now[key] = cmp.Or(before[name], &arrivals{keyName: name})
			}
		}
	}
	k.arrivals.Store(&now)
}

func (k *Keys) all() map[*match.Key]*arrivals {
	if all := k.arrivals.Load(); all != nil {
		return *all
	}
	return nil
}

// Count counts the keys of a call. While a key keeps arriving, it writes nothing.
func (k *Keys) Count(keys []evaluator.SentKey) {
	for _, sent := range keys {
		switch a := k.all()[sent.Key]; {
		case a == nil: // The policies are being reloaded.
		case sent.Value == "":
			a.countLacking(time.Now().Unix())
		case a.lacking.Load() > 0 || !a.hasArrived.Load():
			a.hasArrived.Store(true)
			a.lacking.Store(0)
		}
	}
}

func (a *arrivals) countLacking(now int64) {
	pause, isFirst := now-a.last.Swap(now), a.lacking.Load() == 0
	if isFirst {
		a.first.Store(now)
	}
	switch {
	case isFirst || pause >= int64(missingShownFor/time.Second):
		a.recent.Store(0)
		a.pause.Store(0)
	case pause > a.pause.Load():
		a.pause.Store(pause)
	}
	a.recent.Add(1)
	a.lacking.Add(1)
}

// hasEnded tells whether the requests without the key have stopped. That cannot be said of rare ones.
func (a *arrivals) hasEnded() bool {
	last := time.Unix(a.last.Load(), 0)
	areRare := last.Sub(time.Unix(a.first.Load(), 0))/time.Minute > time.Duration(a.lacking.Load())
	if areRare && a.recent.Load() < neverRequests {
		return false
	}
	return HaveStopped(time.Since(last), time.Duration(a.pause.Load())*time.Second)
}

// Missing returns the keys that do not arrive, by name.
func (k *Keys) Missing() []MissingKey {
	all := []MissingKey{}
	for key, a := range k.all() {
		m := MissingKey{
			a.domain, a.id, a.name, a.source, key.IfMissing, a.lacking.Load(), a.hasArrived.Load(), a.hasEnded(), key.Shared,
		}
		lasts := time.Since(time.Unix(a.first.Load(), 0))
		isMissing := m.Requests >= neverRequests && lasts >= neverFor
		if m.HasArrived { // A shared key only selects overrides, so most requests may lack it.
			isMissing = m.Requests >= goneRequests && lasts >= goneFor && !key.Shared
		}
		if isMissing && time.Since(time.Unix(a.last.Load(), 0)) < missingShownFor {
			all = append(all, m)
		}
	}
	slices.SortFunc(all, func(a, b MissingKey) int {
		return cmp.Or(cmp.Compare(a.Domain, b.Domain), cmp.Compare(a.EndpointID, b.EndpointID), cmp.Compare(a.Key, b.Key))
	})
	return all
}
