package policy

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/honestlimit/ratelimit/pkg/limit"
)

// warnings are the cases in which Envoy's protocol keeps a policy from counting exactly, or a default surprises.
var warnings = [...]struct {
	applies func(p *Policy) bool
	text    string
}{
	{
		(*Policy).MayCountCostByMistake,
		"all limits count the reported usage, and none counts requests. Write counts: requests on a request rate, " +
			"or counts: cost to confirm",
	},
	{
		func(p *Policy) bool { return p.NeedsEnd() && p.Spec == nil },
		"Envoy does not mark usage reports, so a cost above 1 is taken for one and is not counted as a request. " +
			"Send a cost of 0 before the response, and the slot ID after it (ratelimit lint checks both)",
	},
	{
		func(p *Policy) bool {
			return p.takesRefunds() && p.MaxCost == 0 && slices.ContainsFunc(p.Limits, func(l limit.Limit) bool {
				return l.Algorithm == limit.FixedWindow && l.Capacity > 0 && !l.CountsRequests
			})
		},
		"if Envoy sends refunds, one that arrives after the end of a fixed window is credited to the next window. " +
			"Set max_cost to bound that",
	},
	{
		func(p *Policy) bool { return p.takesRefunds() && p.LargestCost() >= limit.NoSlot },
		"if Envoy sends refunds, those from 900,000,000 to 999,999,999 are taken for slot IDs and ignored. " +
			"Set max_cost below that",
	},
	{
		func(p *Policy) bool { return len(p.Replaces) > 0 && !p.Shadow && p.Spec == nil },
		"replaces applies to one call. If Envoy sends refunds or usage reports, send this policy's descriptor with them",
	},
}

// MayCountCostByMistake tells whether p has several limits that count reported usage, without saying so. One of them is
// often meant as a request rate.
func (p *Policy) MayCountCostByMistake() bool {
	return p.Charging == limit.AfterResponse && len(p.Limits) > 1 && !p.hasCounts
}

// takesRefunds tells whether p charges before the response, and accepts refunds without a receipt after it.
func (p *Policy) takesRefunds() bool {
	return p.Running == nil && !p.IsRunning() && p.Charging != limit.AfterResponse && p.Spec == nil
}

// Warnings returns what the author of a valid policy file should know. A warning about the protocol is given once,
// at the first policy that it applies to. A domain of NewDomain has none: the remedies are fields of policy files.
func (d *Domain) Warnings() (found Faults) {
	if _, isFile := d.rules.(*tree); !isFile {
		return nil
	}
	for _, w := range warnings {
		affected := slices.DeleteFunc(d.Policies(), func(p *Policy) bool { return !w.applies(p) })
		if len(affected) == 0 {
			continue
		}
		p, others := affected[0], ""
		if len(affected) > 1 {
			others = fmt.Sprintf(" and %d more", len(affected)-1)
		}
		found = append(found, Fault{File: p.File, Line: p.Line, Text: p.Endpoint.ID + others + ": " + w.text})
	}
	for _, p := range d.policies {
		found = append(found, p.named(p.warnings)...)
	}
	return slices.Concat(found, d.weakDenials(), d.splitPlans(), d.overlappingDelays(), d.emptiedQueues())
}

// weakDenials finds policies that deny everything, but can lose to another.
func (d *Domain) weakDenials() (found Faults) {
	denies := func(p *Policy) bool {
		return slices.ContainsFunc(p.Limits, func(l limit.Limit) bool { return l.Tokens() == 0 })
	}
	// The descriptors of two policies with a Spec never overlap, so most policies need no comparison.
	var others, rivalsOfSpecs []*Policy
	replacers := map[string]*Policy{}
	for _, p := range d.policies {
		if p.Shadow || denies(p) {
			continue
		}
		if others = append(others, p); p.Spec == nil || p.Quota {
			rivalsOfSpecs = append(rivalsOfSpecs, p)
		}
		for _, id := range p.Replaces {
			replacers[id] = cmp.Or(replacers[id], p)
		}
	}
	for _, p := range d.policies {
		if p.Shadow || !denies(p) {
			continue
		}
		winner, rivals := replacers[p.Endpoint.ID], others
		if p.Spec != nil {
			rivals = rivalsOfSpecs
		}
		if i := slices.IndexFunc(rivals, func(other *Policy) bool { return other.bypasses(p) }); i >= 0 {
			winner = cmp.Or(winner, rivals[i])
		}
		if winner != nil {
			found = append(found, Fault{File: p.File, Line: p.Line, Text: fmt.Sprintf(
				"%s can lose to %s. An override with always: deny always wins", p.Endpoint.ID, winner.Endpoint.ID)})
		}
	}
	return found
}

// bypasses tells whether p can allow a request that a deny policy matches, without replacing that policy.
func (p *Policy) bypasses(deny *Policy) bool {
	return p.Quota && deny.Quota ||
		slices.EqualFunc(p.Pattern, deny.Pattern, Matcher.overlaps) && p.Pattern.compare(deny.Pattern) < 0
}

// overlaps tells whether some entry is accepted by both.
func (m Matcher) overlaps(o Matcher) bool {
	switch a, b := m.glob, o.glob; {
	case m.key != o.key:
		return false
	case m.kind == exactValue:
		return o.Accepts(m.text)
	case o.kind == exactValue:
		return m.Accepts(o.text)
	default:
		return (strings.HasPrefix(a.prefix, b.prefix) || strings.HasPrefix(b.prefix, a.prefix)) &&
			(strings.HasSuffix(a.suffix, b.suffix) || strings.HasSuffix(b.suffix, a.suffix))
	}
}

// splitPlans finds policies whose overrides go by a key like plan, which is also part of the bucket's name.
func (d *Domain) splitPlans() (found Faults) {
	seen := map[*Policy]bool{}
	for _, o := range d.overrides.all {
		if p := o.policy; o.patches != nil && !seen[p] {
			seen[p] = true
			keys := slices.DeleteFunc(slices.Clone(p.Pattern), func(m Matcher) bool { return !m.hasBuckets() })
			i := slices.IndexFunc(keys, func(m Matcher) bool { return isPlanName(m.key) })
			if i >= 0 && len(keys) > 1 {
				found = append(found, Fault{File: p.File, Line: p.Line, Text: fmt.Sprintf(
					"%s: a customer whose %s changes gets a new bucket. Add shared: true to that key", p.Endpoint.ID, keys[i].key)})
			}
		}
	}
	return found
}
