package proxies

import (
	"cmp"

	"github.com/honestlimit/ratelimit/internal/api/manifest"
)

// A stale proxy does no harm while it stands by, or if it lacks only what shadow policies need. So its manifest gives
// a risk, and its calls give the evidence that a request has met that risk.

// evidence is what the calls of an origin have shown since the policies last changed for it.
type evidence struct {
	hasCalled bool
	// missed is the ID of the last enforced policy for which a call has lacked something.
	missed string
}

func (e evidence) meets(r manifest.Risk) bool {
	return r.SkipsCalls || r.IsInAnyCall && e.hasCalled || r.Policies[e.missed]
}

// judgeCheck tells whether the proxy of a recent health check does harm. Its evidence is kept for as long as its checks
// go on and the risk remains, so that the answer does not change between the requests of a proxy with little traffic.
func (s *survey) judgeCheck(o origin, a *assessment) (isHarmful bool) {
	earlier, recent := s.earlierEvidence[o], s.calls[o].evidence
	if a.State == UnknownDomain {
		recent = s.calls[origin{address: o.address, hash: o.hash}].evidence // Its calls do not tell the domain.
	}
	e := evidence{hasCalled: recent.hasCalled || earlier.hasCalled, missed: cmp.Or(recent.missed, earlier.missed)}
	if !e.meets(a.risk) {
		return false
	}
	s.evidence[o] = e
	return true
}
