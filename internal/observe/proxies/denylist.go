package proxies

import (
	"maps"
	"slices"
	"time"

	"github.com/honestlimit/ratelimit/pkg/policy"
)

// A proxy with --send matching makes no call for a request that no policy covers, so no denylist can deny that. It is
// not stale: generating it again with the same flags changes nothing, and a stale proxy would page during an attack.

const (
	// PartialDenylists completes the sentence "The proxy ..." for one that MissesDenylists.
	PartialDenylists = "has --send matching, so a denylist holds only for requests that some policy covers"
	// SendAll is the remedy for that.
	SendAll = "to deny on every path, run ratelimit generate with --send all, and apply its output"
)

// MissesDenylists tells whether the proxy skips the call for some requests, although the domain has a denylist that
// names no policy.
func (m *Manifest) MissesDenylists(d *policy.Domain, now time.Time) bool {
	return !m.Late.All && d.SummarizeOverridesAt(now, nil).HasDenylist
}

// partialDenylists returns the domains with a running proxy that MissesDenylists.
func (s *survey) partialDenylists() []string {
	domains := map[string]bool{}
	for c, last := range s.checks {
		d := s.set.Domain(c.manifest.Domain)
		if d != nil && s.now.Sub(last) <= checkTTL && c.manifest.MissesDenylists(d, s.now) {
			domains[d.Name()] = true
		}
	}
	return slices.Sorted(maps.Keys(domains))
}
