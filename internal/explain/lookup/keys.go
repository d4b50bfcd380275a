// Package lookup finds the policies for what a user gives to the commands bucket and explain. If there are none, its
// errors say what to type instead.
//
//	keys.go     entries as KEY=VALUE, in any order, and the policies that are nearest to them
//	ranges.go   a CIDR range in place of a client's address
//	request.go  an HTTP request, and why each other policy does not cover it
//	fields.go   such a request as a person types it
//	unchecked.go  what a look-up could not check
package lookup

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/honestlimit/ratelimit/internal/engine/evaluator"
	"github.com/honestlimit/ratelimit/internal/policy/match"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// maxHints is how many policies an error suggests.
const maxHints = 5

// Options say what the caller does with the policies that Keys finds.
type Options struct {
	// Reset is true if it resets their buckets. With a limit override, the keys must then be in the policy's order.
	Reset bool
	// AcceptUnlimited makes a policy that allows every request a result instead of an error.
	AcceptUnlimited bool
}

// Keys returns the policies that the arguments KEY=VALUE name.
func Keys(domain *policy.Domain, d evaluator.Descriptor, opts Options) ([]evaluator.Coverage, error) {
	if opts.Reset && !d.Override.Set {
		d.Entries = withSharedKeys(domain, d.Entries)
	}
	entries, err := inPolicyOrder(domain, d.Entries)
	if err != nil {
		return nil, err
	}
	if d.Override.Set && opts.Reset && !slices.Equal(entries, d.Entries) {
		return nil, fmt.Errorf("with --limit, each order of the keys has a bucket: to reset that of the policy, give %s",
			template(domain.Match(entries).Pattern))
	}
	// --limit gives any keys a bucket, also misspelt ones.
	if p := domain.Policy(policy.ValueOf(entries, policy.RouteKey)); p != nil && p.Spec != nil {
		if d.Override.Set && domain.Match(entries) == nil {
			return nil, NoPolicyError(domain, entries)
		}
	}
	d.Entries = entries
	missing := evaluator.MissingKeys(domain.Routed(entries), entries)
	for _, key := range missing {
		if key.IfMissing != match.MissingShare {
			return nil, fmt.Errorf("%s is empty: give the value of the client's %v", key.Name, key)
		}
	}
	rules, err := evaluator.LookupDescriptor(domain, domain.Name(), d)
	if err != nil {
		return nil, err
	}
	if !slices.ContainsFunc(rules, func(r evaluator.Rule) bool { return len(r.Buckets()) > 0 }) {
		if err := checkWithoutBuckets(domain, entries, rules, opts); err != nil {
			return nil, err
		}
	}
	var all []evaluator.Coverage
	for _, r := range rules {
		all = append(all, evaluator.Coverage{Rule: r, Entries: entries, MissingKeys: missing})
	}
	if d.Entries = WithAddresses(domain.Routed(entries), entries); d.Entries == nil {
		return all, nil
	}
	ofClient, err := Keys(domain, d, opts)
	return append(ofClient, all...), err
}

// withSharedKeys adds the shared keys that the entries leave out. Those are no part of a bucket's name.
func withSharedKeys(domain *policy.Domain, entries []policy.Entry) []policy.Entry {
	p := domain.Policy(policy.ValueOf(entries, policy.RouteKey))
	if p == nil || p.Spec == nil || !slices.ContainsFunc(p.Spec.Keys, func(k match.Key) bool { return !k.Shared }) {
		return entries
	}
	for _, k := range p.Spec.Keys {
		if k.Shared && !slices.ContainsFunc(entries, func(e policy.Entry) bool { return e.Key == k.Name }) {
			entries = append(slices.Clip(entries), policy.Entry{Key: k.Name, Value: policy.MissingValue})
		}
	}
	return entries
}

// inPolicyOrder returns entries in the order in which a policy matches them. They stay as they are if one matches them
// so, or if none does in any order.
func inPolicyOrder(domain *policy.Domain, entries []policy.Entry) ([]policy.Entry, error) {
	if domain.Match(entries) != nil {
		return entries, nil
	}
	var found []policy.Entry
	for _, p := range domain.Policies() {
		ordered := p.Pattern.Order(entries)
		if !slices.Equal(sorted(ordered), sorted(entries)) || domain.Match(ordered) == nil {
			continue
		}
		if found != nil && !slices.Equal(found, ordered) {
			return nil, fmt.Errorf("several policies have these keys, so give them in the order of one:\n  %s\n  %s",
				template(domain.Match(found).Pattern), template(p.Pattern))
		}
		found = ordered
	}
	if found == nil {
		return entries, nil
	}
	return found, nil
}

func sorted(entries []policy.Entry) []policy.Entry {
	return slices.SortedFunc(slices.Values(entries), func(a, b policy.Entry) int { return cmp.Compare(a.Key, b.Key) })
}

// checkWithoutBuckets returns an error for keys that lead to no bucket, unless a list or a policy gives the full
// answer. "Always allow" is not the full answer if a key of another policy may have been forgotten.
func checkWithoutBuckets(domain *policy.Domain, entries []policy.Entry, rules []evaluator.Rule, opts Options) error {
	switch {
	case len(rules) > 0 && rules[0].Listed() == policy.Deny:
		return nil
	case domain.Match(entries) == nil:
		if len(rules) > 0 && !slices.ContainsFunc(domain.Policies(), func(p *policy.Policy) bool {
			return nearnessOf(p, entries).fits > 0
		}) {
			return nil // Only an allowlist has these keys.
		}
		return NoPolicyError(domain, entries)
	}
	longer := slices.DeleteFunc(domain.Policies(), func(p *policy.Policy) bool {
		n := nearnessOf(p, entries)
		return p.Kind() == policy.Admitting || len(n.missing) == 0 || len(n.wrong) > 0
	})
	switch id := rules[0].Policy.Endpoint.ID; {
	case len(longer) > 0 && domain.Routed(entries) == nil:
		return fmt.Errorf("these keys match only %s, which has no buckets.%s", id, hints(longer, entries))
	case rules[0].Listed() == "" && !opts.AcceptUnlimited:
		return fmt.Errorf("%s allows every request, so it has no buckets", id)
	}
	return nil
}

// NoPolicyError says that no policy matches the entries, and what the nearest ones take.
func NoPolicyError(domain *policy.Domain, entries []policy.Entry) error {
	return fmt.Errorf("no policy matches these keys.%s", hints(domain.Policies(), entries))
}

// nearness is how well entries fit a policy, in any order.
type nearness struct {
	policy *policy.Policy
	// fits has a point for each key that both have, and one more if the policy names that very value.
	fits           int
	missing, wrong []string
}

func nearnessOf(p *policy.Policy, entries []policy.Entry) nearness {
	n, rest := nearness{policy: p}, slices.Clone(entries)
	for _, m := range p.Pattern {
		i := slices.IndexFunc(rest, func(e policy.Entry) bool { return e.Key == m.Key() })
		if i < 0 {
			n.missing = append(n.missing, m.Key()+" is missing")
			continue
		}
		switch value := rest[i].Value; {
		case !m.Accepts(value):
			n.wrong = append(n.wrong, m.Key()+" has another value")
		case m.Value() == value:
			n.fits += 2
		default:
			n.fits++
		}
		rest = slices.Delete(rest, i, i+1)
	}
	for _, e := range rest {
		n.wrong = append(n.wrong, fmt.Sprintf("leave out %q", e.Key))
	}
	return n
}

// hints says what to type for the policies that are nearest to the entries.
func hints(policies []*policy.Policy, entries []policy.Entry) string {
	var all []nearness
	for _, p := range policies {
		all = append(all, nearnessOf(p, entries))
	}
	slices.SortStableFunc(all, func(a, b nearness) int {
		return cmp.Or(b.fits-a.fits, len(a.missing)+len(a.wrong)-len(b.missing)-len(b.wrong))
	})
	if len(all) == 0 {
		return " The domain has no policies."
	}
	text := " The nearest policies take:"
	for _, n := range all[:min(len(all), maxHints)] {
		text += fmt.Sprintf("\n  %s: %s (%s)", n.policy.Endpoint.ID, template(n.policy.Pattern),
			strings.Join(slices.Concat(n.missing, n.wrong), ", "))
	}
	return text
}

// template writes a pattern as arguments.
func template(p policy.Pattern) string {
	var words []string
	for _, m := range p {
		if m.Value() == "*" {
			words = append(words, m.Key()+"=VALUE")
		} else {
			words = append(words, m.Key()+"="+m.Value())
		}
	}
	return strings.Join(words, " ")
}

// WhyShared returns a reason if the keys look like those of one client, but name a bucket of many.
func WhyShared(c *evaluator.Coverage) string {
	if len(c.Buckets()) == 0 {
		return ""
	}
	p := c.Policy
	for _, key := range c.MissingKeys {
		if !key.Shared {
			return fmt.Sprintf("%s is empty, and all requests without it share a bucket of %s", key.Name, p.Endpoint.ID)
		}
	}
	i := slices.IndexFunc(p.Pattern, policy.Matcher.Shared)
	if ignoresValues := i >= 0 && p.BucketKey(c.Entries) == p.BucketKey(p.Pattern.Order(nil)); ignoresValues {
		return fmt.Sprintf("all values of %s share the bucket of %s", p.Pattern[i].Key(), p.Endpoint.ID)
	}
	return ""
}
