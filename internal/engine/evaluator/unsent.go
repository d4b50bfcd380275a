package evaluator

import (
	"github.com/honestlimit/ratelimit/internal/policy/match"
	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// This file has what a policy does if the proxy does not send all that it needs. See also unsent.go in package match.

// finalCost stands for a cost that the end of the request cannot correct. It is charged like a fixed one.
var finalCost match.Cost

func (e *Evaluation) noteUnsent(p *policy.Policy, a match.Attribute) {
	if e.Request.IsPlain() {
		a = a.InPlainForm()
	}
	_, hasOtherForm := e.Request.Lookup(a.InOtherForm())
	e.Unsent = append(e.Unsent, Unsent{Policy: p, Attribute: a, HasOtherForm: hasOtherForm})
}

// MissingCall returns the call that a policy needs for the requests of a spec, if the proxy that has described r makes
// only the one of the plain form.
func MissingCall(r *match.Request, s *match.Spec, p *policy.Policy) match.Attribute {
	switch {
	case !r.IsPlain() || p.Kind() != policy.Counting:
		return match.Attribute{}
	case p.IsRunning() || p.Running != nil:
		return match.CallAtEnd
	case s.BeforeAuth && r.MayFollowAuth():
		return match.CallBeforeAuth
	default:
		return match.Attribute{}
	}
}

// MissingWait returns match.CanWait if p would delay requests, and the proxy that has described r cannot. The policy
// then denies what would have to wait.
func MissingWait(r *match.Request, p *policy.Policy) match.Attribute {
	if p.MaxDelay() == 0 || p.Shadow || r.Sends(match.CanWait) {
		return match.Attribute{}
	}
	return match.CanWait
}

// hasFailMode is false for a policy with always, and for one that denies nothing.
func hasFailMode(p *policy.Policy) bool { return p.Kind() == policy.Counting && !p.Shadow }

// MissingKey returns the attribute of a key that the proxy does not send, and that p cannot do without. The policy is
// that of the spec, or a more specific one.
func MissingKey(r *match.Request, s *match.Spec, p *policy.Policy) match.Attribute {
	for i, k := range s.Keys {
		if r.Sends(k.Attribute) {
			continue
		}
		isShared := 1+i < len(p.Pattern) && p.Pattern[1+i].Shared()
		isCondition := p.Kind() != policy.Counting && p.Spec != nil && p.Spec.Keys[i].IfMissing == match.MissingSkip
		if !isShared || isCondition {
			return k.Attribute
		}
	}
	return match.Attribute{}
}

// guessesKey tells whether the proxy does not send a key that names the bucket, or without which the policy would not
// apply. Such a policy replaces no other.
func guessesKey(r *match.Request, s *match.Spec) bool {
	for _, k := range s.Keys {
		if r.Sends(k.Attribute) {
			continue
		}
		if !k.Shared || k.IfMissing == match.MissingSkip || s.IsExemption && k.IfMissing == match.MissingDeny {
			return true
		}
	}
	return false
}

// failsOpen tells whether only the fallback limiter can deny a request that the rule cannot count.
func (r *Rule) failsOpen() bool {
	return r.Policy.Endpoint.FailMode == limit.FailOpen && r.Action() == Enforce
}

// withoutFallbackRate makes the fallback limiter count each bucket by its own limits. All keys share a fallback rate,
// so one client could use it up for the others. The endpoint can be nil.
func withoutFallbackRate(e *limit.Endpoint) *limit.Endpoint {
	if e == nil || e.Fallback == (limit.Rate{}) {
		return e
	}
	own := *e
	own.Fallback = limit.Rate{}
	return &own
}
