package manifest

import (
	"slices"
	"strings"

	"github.com/honestlimit/ratelimit/internal/policy/envoyregex"
	"github.com/honestlimit/ratelimit/internal/policy/match"
	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// The hashes that deployed proxies carry have two marks for some policies. So the conditions in this file must not
// change, even where those of the generator do. A repair of the generator adds no mark: the changelog says who should
// generate again.

// Replacers returns the policies by the IDs of those that they replace.
func Replacers(policies []*policy.Policy) map[string][]*policy.Policy {
	replacers := map[string][]*policy.Policy{}
	for _, p := range policies {
		for _, id := range slices.Compact(slices.Sorted(slices.Values(p.Replaces))) {
			replacers[id] = append(replacers[id], p)
		}
	}
	return replacers
}

// IsMatchedLate tells whether the stage behind authentication matches a policy, for itself or for one it replaces.
func IsMatchedLate(d *policy.Domain, p *policy.Policy) bool {
	isLate := func(id string) bool { p := d.Policy(id); return p != nil && p.Spec != nil && !p.Spec.BeforeAuth }
	return isLate(p.Endpoint.ID) || slices.ContainsFunc(p.Replaces, isLate)
}

// SkipsWithout tells whether a policy does not apply to a request that lacks one of its keys.
func SkipsWithout(p *policy.Policy, k match.Key) bool {
	return k.IfMissing == match.MissingSkip || k.IfMissing == match.MissingDeny && p.Kind() == policy.Admitting
}

// hasJSONWildcard tells whether match or except has a wildcard for a claim or for metadata.
func hasJSONWildcard(s *match.Spec) bool {
	return slices.ContainsFunc(slices.Concat(s.Alternatives, s.Except), func(a match.Alternative) bool {
		return slices.ContainsFunc(a.Conditions, func(c match.Condition) bool { return c.IsJSON() && c.HasPatterns() })
	})
}

// hasRevisedRules tells whether the rules of a policy have changed for any other reason.
func hasRevisedRules(p *policy.Policy, replacers []*policy.Policy) bool {
	if p.Kind() == policy.Admitting { // It is only a part of the rules that it replaces.
		return false
	}
	failsOpen := p.Endpoint.FailMode == limit.FailOpen
	anyRemoval := func(all []match.Alternative, asWritten bool) bool {
		return slices.ContainsFunc(all, func(a match.Alternative) bool {
			return isRevisedRemoval(&a, asWritten, failsOpen)
		})
	}
	isRevisedReplacer := func(by *policy.Policy) bool {
		isRevisedKey := func(k match.Key) bool {
			if !SkipsWithout(by, k) {
				return !failsOpen && !k.IsAlwaysSent()
			}
			return isPicked(k) || !failsOpen && k.Source == match.Header && k.Attribute != match.UserAgent
		}
		isRevisedException := func(a match.Alternative) bool {
			return a.Path.IsSet() && !by.Spec.IsExemption || isRevisedCoverage(a)
		}
		return !by.Shadow && (slices.ContainsFunc(by.Spec.Keys, isRevisedKey) ||
			anyRemoval(by.Spec.Alternatives, by.Spec.IsExemption) || slices.ContainsFunc(by.Spec.Except, isRevisedException))
	}
	return slices.ContainsFunc(p.Spec.Alternatives, isRevisedCoverage) || anyRemoval(p.Spec.Except, true) ||
		slices.ContainsFunc(replacers, isRevisedReplacer) || failsOpen && hasRevisedBucket(p)
}

func isPicked(k match.Key) bool { return k.Source == match.Query || k.Source == match.Cookie }

// hasRevisedBucket finds the keys that were taken for ambiguous, and the mappings that were charged twice.
func hasRevisedBucket(p *policy.Policy) bool {
	for i := range p.Spec.Alternatives {
		if p.Spec.PricedAhead(i) != nil {
			return true
		}
	}
	hasBucketsByKey := p.Endpoint.Fallback.Period == 0 && p.Kind() == policy.Counting
	return hasBucketsByKey && slices.ContainsFunc(p.Spec.Keys, func(k match.Key) bool {
		return !k.Shared && (isPicked(k) || k.Source == match.PathParam || k.Attribute == match.UserAgent)
	})
}

// isRevisedCoverage is for an alternative that makes a rule apply. It finds a query, and what is too long for one
// regular expression.
func isRevisedCoverage(a match.Alternative) bool {
	isTooLong := func(p match.Pattern) bool {
		expression := []string{envoyregex.Wildcard(p, `\C*`)}
		return !envoyregex.IsSmall(envoyregex.OneOf(envoyregex.BeforeValue, expression, envoyregex.AfterValue))
	}
	form := envoyregex.PathForm{IsPrefix: a.Path.IsPrefix}
	return a.Path.Parameters() != nil && len(form.Parts(strings.ToLower(a.Path.Text))) > 1 ||
		slices.ContainsFunc(a.Conditions, func(c match.Condition) bool {
			return c.Source == match.Query || c.Source == match.Header && slices.ContainsFunc(c.AsPatterns(), isTooLong)
		})
}

// isRevisedRemoval is the same for one that removes a rule. It also finds a path that may have a final slash, and a
// header that may be repeated.
func isRevisedRemoval(a *match.Alternative, asWritten, failsOpen bool) bool {
	isTooLong := func(p match.Pattern) bool {
		expression := []string{envoyregex.Wildcard(p, `\C*`)}
		return failsOpen && !p.IsOneComparison() && !envoyregex.IsSmall(envoyregex.OneOf("", expression, ""))
	}
	return isRevisedRemovalPath(&a.Path, asWritten, failsOpen) ||
		slices.ContainsFunc(a.Conditions, func(c match.Condition) bool {
			return c.Source == match.Query || c.AcceptsRepeats() ||
				c.Source == match.Header && slices.ContainsFunc(c.Patterns(), isTooLong)
		})
}

func isRevisedRemovalPath(p *match.Path, asWritten, failsOpen bool) bool {
	if p.Parameters() == nil {
		return !asWritten && !p.IsPrefix && len(p.Text) > 1
	}
	switch parts := (envoyregex.PathForm{IsPrefix: p.IsPrefix, AsWritten: asWritten}).Parts(p.Text); len(parts) {
	case 0:
		return failsOpen && !p.HasSpan()
	case 1:
		return !asWritten && (!p.IsPrefix || envoyregex.Punctuation.MatchString(p.Text))
	default:
		return true
	}
}
