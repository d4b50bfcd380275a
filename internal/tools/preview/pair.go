package preview

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/honestlimit/ratelimit/pkg/policy"
)

// pair is the two versions of a policy. One is nil if the policy is added or removed.
type pair struct{ old, next *policy.Policy }

// likenesses recognize the old version of a policy, the surest first. Both versions have the same key.
var likenesses = []struct {
	key          func(p *policy.Policy) string
	needsOverlap bool
}{
	{key: func(p *policy.Policy) string { return fmt.Sprintf("%q %q", p.Endpoint.Domain, p.Endpoint.ID) }},
	{key: func(p *policy.Policy) string { return p.Endpoint.ID }},
	{key: func(p *policy.Policy) string { return fmt.Sprintf("%q %s", p.Endpoint.Domain, requestsOf(p)) }},
	{key: requestsOf},
	{
		key: func(p *policy.Policy) string {
			return fmt.Sprintf("%q %v %v", p.Endpoint.Domain, p.Pattern[min(1, len(p.Pattern)):], p.Limits)
		},
		needsOverlap: true,
	},
}

// requestsOf says which requests p covers, by which keys, and whether it counts them.
func requestsOf(p *policy.Policy) string {
	if p.Spec == nil {
		return fmt.Sprint(p.Kind(), p.Pattern)
	}
	return fmt.Sprint(p.Kind(), p.Spec, p.Spec.Keys)
}

// pairUp returns all policies of both versions, by domain and endpoint ID.
func pairUp(oldSet, nextSet *policy.Set) (pairs []pair) {
	old, next := policiesOf(oldSet), policiesOf(nextSet)
	isPaired := map[*policy.Policy]bool{}
	for _, like := range likenesses {
		candidates := map[string][]*policy.Policy{}
		for _, p := range old {
			candidates[like.key(p)] = append(candidates[like.key(p)], p)
		}
		for _, p := range next {
			for _, o := range candidates[like.key(p)] {
				if !isPaired[o] && (!like.needsOverlap || overlap(o, p)) {
					pairs, isPaired[o], isPaired[p] = append(pairs, pair{o, p}), true, true
					break
				}
			}
		}
		isDone := func(p *policy.Policy) bool { return isPaired[p] }
		old, next = slices.DeleteFunc(old, isDone), slices.DeleteFunc(next, isDone)
	}
	for _, p := range old {
		pairs = append(pairs, pair{old: p})
	}
	for _, p := range next {
		pairs = append(pairs, pair{next: p})
	}
	slices.SortStableFunc(pairs, func(a, b pair) int {
		x, y := &cmp.Or(a.next, a.old).Endpoint, &cmp.Or(b.next, b.old).Endpoint
		return cmp.Or(cmp.Compare(x.Domain, y.Domain), cmp.Compare(x.ID, y.ID))
	})
	return pairs
}

func policiesOf(set *policy.Set) (all []*policy.Policy) {
	for _, name := range set.Domains() {
		all = append(all, set.Domain(name).Policies()...)
	}
	return all
}

// overlap tells whether the match of one policy includes that of the other.
func overlap(a, b *policy.Policy) bool {
	return a.Spec != nil && b.Spec != nil &&
		(coversAll(a.Spec.Alternatives, b.Spec.Alternatives) || coversAll(b.Spec.Alternatives, a.Spec.Alternatives))
}
