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

// maxTries bounds the candidates that a policy is held against, so that the time grows linearly. A rename that is
// missed for this still gets the warning of warnOfPossibleRenames.
const maxTries = 64

// pairUp returns all policies of both versions, by domain and endpoint ID. It overwrites both lists.
func pairUp(old, next []*policy.Policy) (pairs []pair) {
	isPaired := map[*policy.Policy]bool{}
	for _, like := range likenesses {
		candidates := map[string][]*policy.Policy{}
		for _, p := range old {
			key := like.key(p)
			candidates[key] = append(candidates[key], p)
		}
		for _, p := range next {
			key := like.key(p)
			list := candidates[key]
			fits := func(o *policy.Policy) bool { return !like.needsOverlap || overlap(o, p) }
			if i := slices.IndexFunc(list[:min(len(list), maxTries)], fits); i >= 0 {
				pairs, isPaired[list[i]], isPaired[p] = append(pairs, pair{list[i], p}), true, true
				list[i] = list[0]
				candidates[key] = list[1:]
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
