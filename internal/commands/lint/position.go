package lint

import (
	"slices"
	"strings"

	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"

	"github.com/honestlimit/ratelimit/internal/commands/envoyconf"
	"github.com/honestlimit/ratelimit/internal/policy/match"
	"github.com/honestlimit/ratelimit/pkg/limit"
)

// position finds filters of the user's that defeat a stage from where they stand, or that the stage disturbs.
func (l *linter) position(r *route, s stage, where string) {
	for _, f := range r.filters[:s.position] {
		if f.Caches {
			l.fail("position/ahead", where, s.filter+" is behind the cache "+f.GetName()+
				", so the requests that it handles are not limited, and pass in an outage")
		}
		if i := slices.IndexFunc(f.SignedHeaders, s.readsHeader); i >= 0 {
			l.warn("position/ahead", where, f.GetName()+" replaces the header "+strings.ToLower(f.SignedHeaders[i])+
				" before "+s.filter+" reads it, so the policies see the backend's credential")
		}
	}
	if s.name == match.Late {
		l.behindLateStage(r, s, where)
		l.sideEffects(r, s, where)
	}
}

// readsHeader tells whether a stage sends a header as the filters ahead of it have left it.
func (s stage) readsHeader(name string) bool {
	return slices.ContainsFunc(s.request.source.GetActions(), func(a *routev3.RateLimit_Action) bool {
		return strings.EqualFold(a.GetRequestHeaders().GetHeaderName(), name)
	})
}

// behindLateStage finds filters that belong ahead of it.
func (l *linter) behindLateStage(r *route, s stage, where string) {
	isBehindBarrier := false
	for _, f := range r.filters[s.position+1:] {
		problem := s.filter + " is in front of " + f.GetName()
		switch {
		case f.Caches || f.Signs:
			isBehindBarrier = true
		case f.AddsCORS:
			l.warn("position/behind", where, problem+", so its 429 and 503 have no CORS headers")
		case f.Transcodes:
			l.warn("position/behind", where, problem+", so a request that has a route only after transcoding is not limited")
		case isBehindBarrier && f.MayAuthenticate:
			l.warn("position/behind", where, problem+", so it does not see the headers or metadata which that sets")
		}
	}
}

// sideEffects finds filters that get in the way of a stage on either side of it.
func (l *linter) sideEffects(r *route, s stage, where string) {
	for _, f := range r.filters {
		if f.Sheds && l.mayFailClosed(s) {
			l.warn("position/shedding", where, "in an outage, "+f.GetName()+
				" takes the 503s of fail_closed for failures of the backend, and rejects other requests too")
		}
		if r.mentions(f, ".custom_response.redirect_policy.") {
			l.warn("position/error-page", where, f.GetName()+" "+envoyconf.ErrorPageProblem)
		}
	}
}

func (l *linter) mayFailClosed(s stage) bool {
	d := l.domain(s.question)
	return d == nil || failModes(d, s.name, "")[limit.FailClosed] != ""
}
