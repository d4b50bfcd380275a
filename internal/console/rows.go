package console

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/honestlimit/ratelimit/internal/evaluator"
	"github.com/honestlimit/ratelimit/internal/lookup"
	"github.com/honestlimit/ratelimit/internal/server/describe"
	"github.com/honestlimit/ratelimit/internal/usage"
	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// limitRow is a limit of the client, or a policy that decides without its limits.
type limitRow struct {
	Domain, Policy    string
	IsFirst, IsShadow bool
	Limit, Note, Now  string
	Used, Size        int64 // Size is 0 if the usage is not known.
	// Reason is set if the row denies the client, or would without shadow mode.
	Reason string
}

func (r limitRow) denies() bool { return r.Reason != "" && !r.IsShadow }

// rowsOf shows what a policy means for a client. Used is nil if that is not known.
func rowsOf(domain *policy.Domain, c *evaluator.Coverage, used *usage.Policy) (rows []limitRow) {
	if row, isFixed := fixedRow(c); isFixed {
		rows = []limitRow{row}
	} else {
		if used != nil && used.BlockedSeconds > 0 {
			left := wait(time.Duration(used.BlockedSeconds) * time.Second)
			rows = []limitRow{{
				Limit: "block_for", Now: "Blocked for another " + left,
				Reason: "It has exceeded a limit, and is blocked for another " + left + ".",
			}}
		}
		rows = append(rows, limitRows(domain, c, used)...)
	}
	for i := range rows {
		r := &rows[i]
		r.Domain, r.Policy, r.IsFirst, r.IsShadow = domain.Name(), c.Policy.Endpoint.ID, i == 0, c.Policy.Shadow
		if r.Policy == policy.OverrideID {
			r.Domain, r.Policy = "", "a list"
		}
	}
	return rows
}

// fixedRow returns the row of a policy whose answer does not depend on usage.
func fixedRow(c *evaluator.Coverage) (row limitRow, isFixed bool) {
	if c.Listed() != "" && c.ListedBy != nil {
		row.Note = "By the override at " + position(c.ListedBy)
	}
	switch {
	case c.Listed() == policy.Deny:
		row.Limit, row.Reason = "Denylist", "It is on a denylist."
	case c.IsSkipped:
		row.Limit, row.Now = "Skipped", "The request has no "+c.MissingKeys[0].String()
	case c.Listed() == policy.Admit:
		row.Limit, row.Now = "Allowlist", "Always allowed"
	case c.Missing != nil:
		row.Limit, row.Reason = "Needs a key", fmt.Sprintf("As you describe it, it has no %v.", c.Missing)
	case c.CostTooHigh > 0:
		row.Limit, row.Reason = "Largest cost", fmt.Sprintf("Its cost of %s never fits.", number(c.CostTooHigh))
	case c.Action() == evaluator.Deny:
		row.Limit, row.Reason = "Denies all requests", "The policy or an override has always: deny, or a limit of 0."
	case c.Action() == evaluator.Exempt:
		row.Limit, row.Now = "No limit", "Always allowed"
	default:
		return row, false
	}
	row.Now = cmp.Or(row.Now, "Always denied")
	return row, true
}

func limitRows(domain *policy.Domain, c *evaluator.Coverage, used *usage.Policy) (rows []limitRow) {
	for _, b := range c.Buckets() {
		for i, l := range b.Limits {
			row := limitRow{Limit: describe.Limit(l), Note: overriddenBy(domain, c, b, i)}
			if _, open := entriesOf(c.Policy); len(open) == 0 || lookup.WhyShared(c) != "" {
				row.Note = strings.TrimSpace("Shared with other clients. " + row.Note)
			}
			if used != nil {
				row.setUsage(c.Policy, used.Limits[len(rows)])
			}
			rows = append(rows, row)
		}
	}
	return rows
}

func (r *limitRow) setUsage(p *policy.Policy, l usage.Limit) {
	r.Used, r.Size, r.Now = l.Limit-l.Remaining+l.Debt, l.Limit, number(l.Remaining)+" left"
	need := max(p.MinCost, 1)
	if p.Spec != nil {
		need = max(need, p.Spec.Cost.Estimate, p.Spec.Cost.Fixed)
	}
	switch isRunning := l.Definition.Algorithm == limit.Running; {
	case isRunning && l.Remaining == 0:
		r.Now = "All in use. The oldest began " + wait(l.Definition.Window()-l.Reset) + " ago"
		r.Reason = fmt.Sprintf("It has %s requests in progress, which is its limit.", number(r.Used))
	case isRunning, l.Remaining >= need, l.Definition.CountsRequests && l.Remaining > 0:
	case p.MaxDelay() > 0:
		r.Now = "Requests wait for their turn, and are denied if that takes over " + wait(p.MaxDelay())
	case l.Remaining > 0:
		r.Now += fmt.Sprintf(", and a request needs %s", number(need))
		r.Reason = fmt.Sprintf("It has %s.", r.Now)
	default:
		r.Now = "Used up. More in " + wait(l.Reset)
		r.Reason = fmt.Sprintf("It has used up its limit (%s), and gets more in %s.", r.Limit, wait(l.Reset))
	}
}

// overriddenBy names the last override that changes limit i of a bucket.
func overriddenBy(domain *policy.Domain, c *evaluator.Coverage, b limit.Bucket, i int) (note string) {
	limits := slices.Clone(c.Policy.Limits)
	if b.Limits[0].Algorithm == limit.Running && c.Policy.Running != nil {
		limits = slices.Clone(c.Policy.Running.Limits)
	}
	for _, o := range domain.Overrides(nil, c.Entries) {
		if o.Policy != c.Policy {
			continue
		}
		before := limits[i]
		if o.Apply(limits); limits[i] != before {
			note = "By the override at " + position(o)
		}
	}
	return note
}

func position(o *policy.Override) string {
	if o.Until.IsZero() {
		return fmt.Sprintf("%s:%d", o.File, o.Line)
	}
	return fmt.Sprintf("%s:%d, until %s UTC", o.File, o.Line, o.Until.UTC().Format("2006-01-02 15:04"))
}
