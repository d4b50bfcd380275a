package rls

import (
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/honestlimit/ratelimit/pkg/policy"
)

// Bounds of what is remembered of unmatched descriptors.
const (
	maxUnmatchedShown = 10
	maxKeysShown      = 16
	maxTextShown      = 100 // bytes of a key or a domain
)

// Stats tells of what a Server did not hand to its executor.
type Stats struct {
	// Unmatched counts the descriptors that no policy governed, which were not limited, for each configured domain and
	// for policy.OtherDomain.
	Unmatched map[string]uint64 `json:"unmatched_descriptors"`
	// LastUnmatched are the latest of them, the newest first. Descriptors with the same keys are shown once.
	LastUnmatched []UnmatchedDescriptor `json:"last_unmatched"`
	// Invalid counts the requests that were denied because they cannot be decided.
	Invalid uint64 `json:"invalid"`
	// LastInvalid says what was wrong with the latest of them, and LastInvalidAt when it came.
	LastInvalid   string    `json:"last_invalid,omitempty"`
	LastInvalidAt time.Time `json:"last_invalid_at,omitzero"`
}

// UnmatchedDescriptor has the keys of a descriptor, and never its values, which are identities.
type UnmatchedDescriptor struct {
	Domain string    `json:"domain"`
	Keys   []string  `json:"keys"`
	Last   time.Time `json:"last"`
}

// undecided counts requests and descriptors that are not decided by a policy.
type undecided struct {
	mu    sync.Mutex
	stats Stats
}

// Stats returns what has been counted since the server was made.
func (s *Server) Stats() Stats {
	u := &s.undecided
	u.mu.Lock()
	defer u.mu.Unlock()
	now := u.stats
	now.Unmatched = map[string]uint64{policy.OtherDomain: u.stats.Unmatched[policy.OtherDomain]}
	if set := s.policies.Current(); set != nil {
		for _, domain := range set.Domains() {
			now.Unmatched[domain] = u.stats.Unmatched[domain]
		}
	}
	now.LastUnmatched = append([]UnmatchedDescriptor{}, u.stats.LastUnmatched...)
	return now
}

// CountUnmatched adds a descriptor that came by another protocol to the Stats. Configured tells whether its domain is.
func (s *Server) CountUnmatched(domain string, configured bool, entries []policy.Entry) {
	s.undecided.countUnmatched(domain, configured, entries)
}

// CountInvalid adds an invalid request that came by another protocol to the Stats. The error must quote no identity.
func (s *Server) CountInvalid(err error) { s.undecided.countInvalid(err) }

func (u *undecided) countInvalid(err error) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.stats.Invalid++
	u.stats.LastInvalid, u.stats.LastInvalidAt = err.Error(), time.Now()
}

func (u *undecided) countUnmatched(domain string, configured bool, entries []policy.Entry) {
	label := domain
	if !configured {
		label = policy.OtherDomain
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.stats.Unmatched == nil {
		u.stats.Unmatched = map[string]uint64{}
	}
	u.stats.Unmatched[label]++
	last := u.stats.LastUnmatched
	i := slices.IndexFunc(last, func(d UnmatchedDescriptor) bool { return d.shows(domain, entries) })
	if i < 0 {
		i = min(len(last), maxUnmatchedShown-1)
		last = append(last[:i], newUnmatchedDescriptor(domain, entries))
	}
	found := last[i]
	found.Last = time.Now()
	copy(last[1:], last[:i])
	last[0] = found
	u.stats.LastUnmatched = last
}

func newUnmatchedDescriptor(domain string, entries []policy.Entry) UnmatchedDescriptor {
	d := UnmatchedDescriptor{Domain: strings.Clone(clip(domain)), Keys: []string{}}
	for _, e := range entries[:min(len(entries), maxKeysShown)] {
		d.Keys = append(d.Keys, strings.Clone(clip(e.Key))) // not a part of the request, which would stay in memory
	}
	return d
}

// shows tells whether d is what newUnmatchedDescriptor would return.
func (d *UnmatchedDescriptor) shows(domain string, entries []policy.Entry) bool {
	entries = entries[:min(len(entries), maxKeysShown)]
	return d.Domain == clip(domain) && slices.EqualFunc(d.Keys, entries, func(key string, e policy.Entry) bool {
		return key == clip(e.Key)
	})
}

func clip(text string) string { return text[:min(len(text), maxTextShown)] }
