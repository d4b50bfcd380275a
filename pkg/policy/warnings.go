package policy

import (
	"fmt"
	"slices"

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
		func(p *Policy) bool { return p.NeedsEnd() && p.Route == nil },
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
		func(p *Policy) bool { return len(p.Replaces) > 0 && !p.Shadow && p.Route == nil },
		"replaces applies to one call. If Envoy sends refunds or usage reports, send this policy's descriptor with them",
	},
}

// MayCountCostByMistake tells whether p has several limits that count reported usage, without saying so. One of them is
// often meant as a request rate.
func (p *Policy) MayCountCostByMistake() bool {
	return p.Charging == limit.AfterResponse && len(p.Limits) > 1 && !p.hasCounts
}

// takesRefunds tells whether p charges before the response, and accepts refunds after it.
func (p *Policy) takesRefunds() bool {
	return p.Running == nil && !p.IsRunning() && p.Charging != limit.AfterResponse &&
		(p.Route == nil || p.Route.Cost.RefundHeader != "")
}

// Warnings returns what the author of a valid policy file should know. Each warning is given once, at the first policy
// that it applies to. A domain of NewDomain has none, because the remedies are fields of policy files.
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
	return found
}
