package proxies

import (
	"maps"
	"slices"
)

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
