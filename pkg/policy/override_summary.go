package policy

import (
	"slices"

	"github.com/honestlimit/ratelimit/pkg/limit"
)

// OverrideSummary is what all overrides of a policy can do to it, whether or not they have expired.
//
// It is exported for the packages of this module, and a program that embeds the service does not need it.
type OverrideSummary struct {
	// Highest has Policy.Limits with the highest size and the highest rate that the policy or any override gives each.
	Highest []limit.Limit
	// HasAllowlist and HasDenylist tell whether an override has that fixed answer.
	HasAllowlist, HasDenylist bool
	// HasOwnStatus is true if one denies with another status than 429.
	HasOwnStatus bool
}

// SummarizeOverrides returns the summary for a policy. For nil, it is that of the overrides which name no policy.
//
// It is exported for the packages of this module, and a program that embeds the service does not need it.
func (d *Domain) SummarizeOverrides(p *Policy) OverrideSummary {
	if s := d.overrides.summaries[p]; s != nil {
		return *s
	}
	return *newSummary(p)
}

func newSummary(p *Policy) *OverrideSummary {
	if p == nil {
		return &OverrideSummary{}
	}
	return &OverrideSummary{Highest: slices.Clone(p.Limits)}
}

func summarize(all []linkedOverride) map[*Policy]*OverrideSummary {
	summaries := map[*Policy]*OverrideSummary{}
	var limits []limit.Limit
	for i := range all {
		o := &all[i]
		s := summaries[o.policy]
		if s == nil {
			s = newSummary(o.policy)
			summaries[o.policy] = s
		}
		s.HasAllowlist = s.HasAllowlist || o.form.always == Admit
		s.HasDenylist = s.HasDenylist || o.form.always == Deny
		s.HasOwnStatus = s.HasOwnStatus || o.form.response != nil && o.form.response.HasOwnStatus()
		if o.patches != nil {
			limits = append(limits[:0], o.policy.Limits...)
			(&Override{Policy: o.policy, patches: o.patches}).Apply(limits)
			s.raise(limits)
		}
	}
	return summaries
}

// raise takes over the numbers that are higher in limits.
func (s *OverrideSummary) raise(limits []limit.Limit) {
	for i, l := range limits {
		highest := &s.Highest[i]
		highest.Capacity = max(highest.Capacity, l.Capacity)
		if float64(l.Refill)*float64(highest.Period) > float64(highest.Refill)*float64(l.Period) {
			highest.Refill, highest.Period = l.Refill, l.Period
		}
	}
}
