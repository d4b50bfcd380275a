package evaluator

import (
	"slices"

	"github.com/honestlimit/ratelimit/internal/policy/match"
	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// An overloaded service sheds calls without evaluating them. These functions tell it which ones it must not shed.

// ExpectsEnds tells whether a policy of the set needs a call at the end of its requests.
func ExpectsEnds(set *policy.Set) bool {
	return slices.ContainsFunc(set.Domains(), func(name string) bool {
		return slices.ContainsFunc(set.Domain(name).Policies(), func(p *policy.Policy) bool {
			spec := p.Spec
			return p.Charging == limit.AfterResponse || p.Running != nil || p.IsRunning() ||
				spec != nil && spec.Cost.Refund.IsSet()
		})
	})
}

// MayEnd tells whether a call may report the end of a request: with a receipt, a release, a refund or usage.
func MayEnd(list HitsList) bool {
	for i := range list.Len() {
		hits, _ := list.At(i) // An invalid descriptor reports nothing.
		if hits.Negative || hits.Addend > 1 || len(hits.Entries) > 0 && hits.Entries[0].Key == match.KeyReceipt {
			return true
		}
	}
	return false
}
