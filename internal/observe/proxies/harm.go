package proxies

import (
	"cmp"
	"slices"

	"github.com/honestlimit/ratelimit/internal/policy/match"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// A stale proxy does no harm while it stands by, or if it lacks only what shadow policies need. So its manifest gives
// a risk, and its calls give the evidence that a request has met that risk.

// risk says which evidence shows that a proxy with some manifest does harm. The zero value means that none does.
type risk struct {
	// skipsCalls is true if a request can be harmed without a call, so that no evidence can be expected.
	skipsCalls bool
	// isInAnyCall is true if calls do not tell which requests are harmed, so that each one counts.
	isInAnyCall bool
	// policies has the IDs of the enforced policies with a Gap.
	policies map[string]bool
}

// evidence is what the calls of an origin have shown since the policies last changed for it.
type evidence struct {
	hasCalled bool
	// missed is the ID of the last enforced policy for which a call has lacked something.
	missed string
}

func (r risk) isMetBy(e evidence) bool {
	return r.skipsCalls || r.isInAnyCall && e.hasCalled || r.policies[e.missed]
}

// risk compares the manifest with the policies of its domain, which is nil if it is not configured.
func (m *Manifest) risk(d *policy.Domain) risk {
	if d == nil {
		return risk{skipsCalls: !m.Late.All, isInAnyCall: true}
	}
	r, refinements := risk{policies: map[string]bool{}}, refinementsOf(d)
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
		r.policies[p.Endpoint.ID] = true
		r.skipsCalls = r.skipsCalls || m.callGap(p) != ""
		// The calls name the shadow policy, and not the enforced one that refines it.
		r.isInAnyCall = r.isInAnyCall || p.Shadow || isUnreported(p.Spec)
	}
	return r
}

// judgeCheck tells whether the proxy of a recent health check does harm. Its evidence is kept for as long as its checks
// go on and the risk remains, so that the answer does not change between the requests of a proxy with little traffic.
func (s *survey) judgeCheck(o origin, a *assessment) (isHarmful bool) {
	earlier, recent := s.earlierEvidence[o], s.calls[o].evidence
	if a.State == UnknownDomain {
		recent = s.calls[origin{address: o.address, hash: o.hash}].evidence // Its calls do not tell the domain.
	}
	e := evidence{hasCalled: recent.hasCalled || earlier.hasCalled, missed: cmp.Or(recent.missed, earlier.missed)}
	if !a.risk.isMetBy(e) {
		return false
	}
	s.evidence[o] = e
	return true
}
