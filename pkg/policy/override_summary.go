package policy

import (
	"slices"
	"time"

	"github.com/honestlimit/ratelimit/pkg/limit"
)

// OverrideSummary is what the overrides of a policy can do to it.
type OverrideSummary struct {
	// Highest has Policy.Limits with the highest size and the highest rate that the policy or any override gives each.
	Highest []limit.Limit
	// HasAllowlist and HasDenylist tell whether an override has that fixed answer.
	HasAllowlist, HasDenylist bool
	// HasOwnStatus is true if one denies with another status than 429.
	HasOwnStatus bool
	// Since is the expiry of the last override without which the summary is another, and zero if there is none.
	Since time.Time
}

// SummarizeOverrides returns the summary for a policy, without the overrides that have expired at a time. At the zero
// time, none has. For a nil policy, it is the summary of the overrides which name no policy.
func (d *Domain) SummarizeOverrides(at time.Time, p *Policy) OverrideSummary {
	for _, s := range d.overrides.summaries[p] {
		if !at.Before(s.Since) {
			return s
		}
	}
	return newSummary(p)
}

func newSummary(p *Policy) OverrideSummary {
	if p == nil {
		return OverrideSummary{}
	}
	return OverrideSummary{Highest: slices.Clone(p.Limits)}
}

// summarize returns each summary that a policy has in the course of time, the latest first.
func summarize(all []linkedOverride) map[*Policy][]OverrideSummary {
	var permanent, expiring []*linkedOverride
	for i := range all {
		if all[i].until == nil {
			permanent = append(permanent, &all[i])
		} else {
			expiring = append(expiring, &all[i])
		}
	}
	slices.SortFunc(expiring, func(a, b *linkedOverride) int { return b.until.Compare(*a.until) })
	summaries := map[*Policy][]OverrideSummary{}
	var scratch OverrideSummary
	for _, o := range append(permanent, expiring...) {
		if summaries[o.policy] == nil {
			summaries[o.policy] = []OverrideSummary{newSummary(o.policy)}
		}
		earliest := &summaries[o.policy][len(summaries[o.policy])-1]
		if o.until == nil {
			earliest.add(o)
			continue
		}
		if earliest.copyTo(&scratch); scratch.add(o) {
			earliest.Since = *o.until
			summaries[o.policy], scratch = append(summaries[o.policy], scratch), OverrideSummary{}
		}
	}
	return summaries
}

// copyTo reuses the memory of other.
func (s *OverrideSummary) copyTo(other *OverrideSummary) {
	highest := append(other.Highest[:0], s.Highest...)
	*other = *s
	other.Highest = highest
}

// add takes in an override, and tells whether that has changed s.
func (s *OverrideSummary) add(o *linkedOverride) (hasChanged bool) {
	before := *s
	before.Highest = append(make([]limit.Limit, 0, 8), s.Highest...)
	s.HasAllowlist = s.HasAllowlist || o.form.always == Admit
	s.HasDenylist = s.HasDenylist || o.form.always == Deny
	s.HasOwnStatus = s.HasOwnStatus || o.form.response != nil && o.form.response.HasOwnStatus()
	if o.patches != nil {
		limits := append(make([]limit.Limit, 0, 8), o.policy.Limits...)
		(&Override{Policy: o.policy, patches: o.patches}).Apply(limits)
		s.raise(limits)
	}
	return s.HasAllowlist != before.HasAllowlist || s.HasDenylist != before.HasDenylist ||
		s.HasOwnStatus != before.HasOwnStatus || !slices.Equal(s.Highest, before.Highest)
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
