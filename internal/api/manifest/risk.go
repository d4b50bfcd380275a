package manifest

import (
	"slices"

	"github.com/honestlimit/ratelimit/internal/policy/match"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// Risk says which evidence shows that a proxy with some manifest does harm. The zero value means that none does.
type Risk struct {
	// SkipsCalls is true if a request can be harmed without a call, so that no evidence can be expected.
	SkipsCalls bool
	// IsInAnyCall is true if calls do not tell which requests are harmed, so that each one counts.
	IsInAnyCall bool
	// Policies has the IDs of the enforced policies with a Gap.
	Policies map[string]bool
}

// Risk compares the manifest with the policies of its domain, which is nil if it is not configured.
func (m *Manifest) Risk(d *policy.Domain) Risk {
	if d == nil {
		return Risk{SkipsCalls: !m.Late.All, IsInAnyCall: true}
	}
	r, refinements := Risk{Policies: map[string]bool{}}, refinementsOf(d)
	// These can only lower a charge, so no call reports that it lacks them.
	isUnreported := func(s *match.Spec) bool {
		return slices.ContainsFunc(s.Attributes(), func(a match.Attribute) bool {
			return !m.sends(a) && (a == match.Responder || a == s.Cost.Usage.Final)
		})
	}
	for _, p := range Matched(d) {
		if m.Gaps(p) == nil || p.Shadow && refinements[p] == nil {
			continue
		}
		r.Policies[p.Endpoint.ID] = true
		r.SkipsCalls = r.SkipsCalls || m.callGap(p) != ""
		// The calls name the shadow policy, and not the enforced one that refines it.
		r.IsInAnyCall = r.IsInAnyCall || p.Shadow || isUnreported(p.Spec)
	}
	return r
}
