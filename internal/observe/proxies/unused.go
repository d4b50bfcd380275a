package proxies

import (
	"slices"
	"sync/atomic"
	"time"

	"github.com/honestlimit/ratelimit/internal/api/manifest"
	"github.com/honestlimit/ratelimit/internal/engine/evaluator"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// How long a domain may be without a user, while there are proxies, before that is reported.
const (
	// graceAtStart leaves time for all proxies and other clients to find a new replica.
	graceAtStart = time.Minute
	// graceAfterReload is for a domain that an edit has added, and may have misspelt.
	graceAfterReload = 10 * time.Second
)

// UnusedRemedy is the remedy for an Unused domain.
const UnusedRemedy = "correct the name of the domain, or run ratelimit generate for it and apply the output"

// Unused is a domain that has policies with match or per, and that no health check and no call has named. A domain with
// only descriptors is never reported: its proxies show only through traffic, so it may just be quiet.
type Unused struct {
	Domain string `json:"domain"`
	// Files have those policies.
	Files []string `json:"files"`
}

// use tells whether a domain has been used. It lasts as long as a domain of that name is configured.
type use struct {
	isUsed atomic.Bool
	grace  time.Duration
	// since is when the domain was first found unused while there were proxies. Tracker.judging protects it.
	since time.Time

	// isDescribed is set by the first call that describes a request, and hasDescriptors by the first that does not.
	isDescribed, hasDescriptors atomic.Bool
	// isCalledByProxy is set by each RLS call that describes a request, and cleared while health checks arrive.
	isCalledByProxy atomic.Bool
	// hasGeneratedProxy is set by the first health check with a manifest, and by the first call with a hash.
	hasGeneratedProxy atomic.Bool
	// Tracker.judging protects these.
	leftAt           time.Time
	hadChecks        bool
	undescribedSince time.Time
}

// useOf returns the use of a domain for the view that follows v.
func (v *view) useOf(domain string) *use {
	switch {
	case v.uses[domain] != nil:
		return v.uses[domain]
	case len(v.uses) == 0:
		return &use{grace: graceAtStart}
	default:
		return &use{grace: graceAfterReload}
	}
}

// Used records that a client of any API has named a domain, which can be nil. It takes no lock.
func (t *Tracker) Used(d *policy.Domain) {
	if d == nil {
		return
	}
	if u := t.view.Load().uses[d.Name()]; u != nil {
		setOnce(&u.isUsed)
	}
}

// Decided is Used for a call of RLS or of the HTTP API.
func (t *Tracker) Decided(d *policy.Domain, e *evaluator.Evaluation) { t.decided(d, e) }

// decided returns the use of the domain if the call has described a request, and otherwise nil.
func (t *Tracker) decided(d *policy.Domain, e *evaluator.Evaluation) *use {
	if d == nil {
		return nil
	}
	u := t.view.Load().uses[d.Name()]
	if u == nil {
		return nil
	}
	if setOnce(&u.isUsed); e.Request.Stage != "" || e.Request.IsComplete || e.HasDerived {
		setOnce(&u.isDescribed)
		return u
	}
	if !u.hasDescriptors.Load() && e.BeginsRequest() {
		u.hasDescriptors.Store(true)
	}
	return nil
}

// setOnce sets a flag without writing to memory that all calls read.
func setOnce(flag *atomic.Bool) {
	if !flag.Load() {
		flag.Store(true)
	}
}

// unused returns the domains whose grace period has ended. The caller holds t.judging.
func (t *Tracker) unused(s *survey) (all []Unused) {
	for m := range s.worst {
		setOnce(&t.hasSeenProxy)
		t.Used(s.set.Domain(m.domain))
	}
	if !t.hasSeenProxy.Load() {
		return nil
	}
	for _, name := range s.set.Domains() {
		u := s.uses[name]
		if u.since.IsZero() {
			u.since = s.now
		}
		if u.isUsed.Load() || s.now.Sub(u.since) < u.grace {
			continue
		}
		var files []string
		for _, p := range manifest.Matched(s.set.Domain(name)) {
			files = append(files, p.File)
		}
		if slices.Sort(files); files != nil {
			all = append(all, Unused{Domain: name, Files: slices.Compact(files)})
		}
	}
	return all
}

// unserved returns the domains whose proxies have all gone, and those whose callers have never described a request,
// although policies need that. The caller holds Tracker.judging.
func (s *survey) unserved() (gone, undescribed []string) {
	isChecked := map[string]bool{}
	for h := range s.names {
		isChecked[h.domain] = true
	}
	for _, name := range s.set.Domains() {
		switch u := s.uses[name]; {
		case isChecked[name]:
			u.hadChecks = true
			u.isCalledByProxy.Store(false)
		case u.hadChecks && !u.isCalledByProxy.Load():
			gone = append(gone, name)
		case u.hadChecks, u.isDescribed.Load(), !u.hasDescriptors.Load(), len(manifest.Matched(s.set.Domain(name))) == 0:
		case u.undescribedSince.IsZero():
			u.undescribedSince = s.now
		case s.now.Sub(u.undescribedSince) >= graceAfterReload:
			undescribed = append(undescribed, name)
		}
	}
	return gone, undescribed
}
