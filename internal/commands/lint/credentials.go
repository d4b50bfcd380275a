package lint

import (
	"slices"
	"strings"

	"github.com/honestlimit/ratelimit/internal/api/manifest"
	"github.com/honestlimit/ratelimit/internal/policy/match"
)

// lostExemptions finds policies that exempt requests by a credential which a filter in front of the stage removes.
func (l *linter) lostExemptions(s stage, where string) {
	d := l.domain(s.question)
	if d == nil {
		return
	}
	for _, f := range s.ahead {
		for _, removed := range f.RemovedCredentials {
			for _, p := range d.Policies() {
				isLost := p.Spec != nil && p.Spec.ExemptsBy(removed.Header, len(p.Replaces) > 0) && manifest.IsMatchedLate(d, p)
				if isLost && !s.sendsAsSent(removed.Header) {
					l.note("removed-credential", where, "policy "+p.Endpoint.ID+" exempts no request with a valid "+
						removed.Header+", because "+f.GetName()+" removes that header")
				}
			}
		}
	}
}

// sendsAsSent tells whether the stage takes a header from a note, so that the service cannot tell that it is gone.
func (s stage) sendsAsSent(header string) bool {
	key := match.Attribute{Source: match.Header, Field: header}.Key()
	return slices.ContainsFunc(s.request.entries, func(e entry) bool {
		return e.key == key && !strings.Contains(e.cel, "request.headers")
	})
}
