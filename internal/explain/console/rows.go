package console

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/honestlimit/ratelimit/internal/engine/evaluator"
	"github.com/honestlimit/ratelimit/internal/engine/usage"
	"github.com/honestlimit/ratelimit/internal/explain/describe"
	"github.com/honestlimit/ratelimit/internal/policy/denial"
	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// limitRow is a limit of the client, or a policy that decides without its limits. It puts a decision into words.
type limitRow struct {
	Domain, Policy    string
	IsFirst, IsShadow bool
	Limit, Note, Now  string
	Used, Size        int64 // Size is 0 if the usage is not known.
	// Denies is true if the row has denied a call.
	Denies bool
	// Recent tells of the earlier denials by any limit of the policy. It is set in the last row, and shown below that.
	Recent string

	policy    *policy.Policy
	key       string // of the rule
	reason    string // is set if the row has no room for a request
	wasDenied bool   // The denials of Recent concern the client.
	counts    bool   // Its answer depends on usage.
	isSkipped bool   // The policy does not apply, for lack of a key.
	// allowsClient is true if the policy counts by the keys that are typed for a client, and has room.
	allowsClient bool
}

func (r limitRow) needsRedis() bool { return r.counts && !r.IsShadow }

func (r limitRow) failsWithoutRedis() bool {
	return r.needsRedis() && r.policy.Endpoint.FailMode == limit.FailClosed
}

// showRows sets the rows, with the policies that deny first. Recent has the earlier denials by the keys of the rules.
func (p *lookupPage) showRows(domain *policy.Domain, f findings, recent map[string]string) {
	var denying, others []limitRow
	seen := map[string]bool{}
	for _, t := range f.trials {
		for i := range t.covered {
			c := &t.covered[i]
			if seen[c.Key()] {
				continue
			}
			if len(seen) == maxCovered {
				p.Unchecked = append(p.Unchecked, "the usage of further policies. Use ratelimit bucket")
				p.Rows = append(denying, others...)
				return
			}
			seen[c.Key()] = true
			rows := t.rowsOf(domain, c, f.used[c.Key()], f.decider.isShadow)
			if text := recent[c.Key()]; text != "" {
				last := &rows[len(rows)-1]
				last.Recent, last.wasDenied = text, t.isOwn(c) || !t.isOfClient
			}
			if slices.ContainsFunc(rows, func(r limitRow) bool { return r.Denies }) {
				denying = append(denying, rows...)
			} else {
				others = append(others, rows...)
			}
		}
	}
	for _, d := range f.undecided[:min(len(f.undecided), maxCovered)] {
		row := limitRow{
			Domain: domain.Name(), Policy: d.policy.Endpoint.ID, IsFirst: true, Limit: "Depends on " + d.key,
			IsShadow: d.policy.Shadow || f.decider.isShadow, Now: "Not known", policy: d.policy, counts: true,
		}
		for _, c := range f.unjudged {
			if c.Policy == d.policy && !seen[c.Key()] && recent[c.Key()] != "" {
				row.Recent, row.wasDenied, seen[c.Key()] = recent[c.Key()], true, true
			}
		}
		others = append(others, row)
	}
	p.Rows = append(denying, others...)
}

// rowsOf shows what a policy has said about the call. Used is nil if the usage is not known.
func (t trial) rowsOf(domain *policy.Domain, c *evaluator.Coverage, used *usage.Policy, isShadow bool) []limitRow {
	var rows []limitRow
	fixed, isFixed := t.fixedRow(c)
	if isFixed {
		rows = append(rows, fixed)
	} else {
		if used != nil && used.BlockedSeconds > 0 {
			left := wait(time.Duration(used.BlockedSeconds) * time.Second)
			rows = append(rows, limitRow{
				Limit: "block_for", Now: "Blocked for another " + left,
				reason: "It has exceeded a limit, and is blocked for another " + left + ".",
			})
		}
		rows = append(rows, t.limitRows(domain, c, used)...)
	}
	denies := c == t.denier()
	for o := range t.Outcomes() {
		denies = denies || o.Key == c.Key() && o.IsDenied && !t.Decision.Allowed
	}
	for i := range rows {
		r := &rows[i]
		r.key, r.Policy, r.IsFirst, r.IsShadow = c.Key(), nameOf(c.Policy), i == 0, c.Policy.Shadow || isShadow
		r.policy, r.counts, r.isSkipped = c.Policy, !isFixed, c.IsSkipped
		r.allowsClient = t.isOfClient && t.passes() && t.isOwn(c) && !r.IsShadow && r.reason == ""
		if c.Policy.Endpoint.ID != policy.OverrideID {
			r.Domain = domain.Name()
		}
		r.Denies = denies && r.reason != "" && !r.IsShadow && t.lacking() == nil
		if r.IsShadow && r.reason != "" {
			r.Now = "Would be denied, if enforced"
		}
	}
	return rows
}

func nameOf(p *policy.Policy) string {
	if p.Endpoint.ID == policy.OverrideID {
		return "a list"
	}
	return p.Endpoint.ID
}

// fixedRow returns the row of a policy whose answer does not depend on usage.
func (t trial) fixedRow(c *evaluator.Coverage) (row limitRow, isFixed bool) {
	if c.Listed() != "" && c.ListedBy != nil {
		row.Note = "By the override at " + position(c.ListedBy)
	}
	switch {
	case c.Listed() == policy.Deny:
		row.Limit, row.reason = "Denylist", "It is on a denylist."
	case c.IsSkipped:
		row.Limit, row.Now = "Skipped", "The request has no "+c.MissingKeys[0].String()
	case c.Listed() == policy.Admit:
		row.Limit, row.Now = "Allowlist", "Always allowed"
	case c.Missing != nil:
		row.Limit, row.Now = "Needs a key", fmt.Sprintf("The request has no %v", c.Missing)
		row.reason = fmt.Sprintf("As you describe it, it has no %v.", c.Missing)
	case c.CostTooHigh > 0:
		row.Limit, row.reason = "Largest cost", fmt.Sprintf("Its cost of %s never fits.", number(c.CostTooHigh))
	case c == t.denier() && t.Denial.For == denial.CostTooHigh:
		row.Limit, row.reason = "Largest cost", "The cost of a request never fits."
	case c == t.denier() && t.Denial.For == denial.InvalidTeam:
		row.Limit, row.reason = "Invalid team", "The files of the team that owns this route are invalid."
	case c.Action() == evaluator.Deny:
		row.Limit, row.reason = "Denies all requests", "The policy or an override has always: deny, or a limit of 0."
	case c.Action() == evaluator.Exempt:
		row.Limit, row.Now = "No limit", "Always allowed"
	default:
		return row, false
	}
	row.Now = cmp.Or(row.Now, "Always denied")
	return row, true
}

func (t trial) limitRows(domain *policy.Domain, c *evaluator.Coverage, used *usage.Policy) (rows []limitRow) {
	for _, b := range c.Buckets() {
		for i, l := range b.Limits {
			row := limitRow{Limit: describe.Limit(l), Note: overriddenBy(domain, c, b, i)}
			if !t.isOwn(c) {
				row.Note = strings.TrimSpace("Shared with other clients. " + row.Note)
			}
			if used != nil {
				u := used.Limits[len(rows)]
				row.Used, row.Size, row.Now = u.Limit-u.Remaining+u.Debt, u.Limit, number(u.Remaining)+" left"
				for _, op := range t.Shortages() {
					if op.Key == b.Key && op.Result.Limit == i {
						row.setShortage(op, u, used.BlockedSeconds > 0)
					}
				}
			}
			rows = append(rows, row)
		}
	}
	return rows
}

// setShortage says why the limit of r, whose usage is u, had no room for an operation.
func (r *limitRow) setShortage(op *failure.Operation, u usage.Limit, isBlocked bool) {
	more := op.Result.RetryAfter
	if op.Block.Key != "" { // The wait of the result is that of the block.
		more = u.Reset
	}
	switch need := op.Demand(op.Result.Limit).Need; {
	case u.Definition.Algorithm == limit.Running:
		r.Now = "All in use. The oldest began " + wait(u.Definition.Window()-u.Reset) + " ago"
		r.reason = fmt.Sprintf("It has %s requests in progress, which is its limit.", number(r.Used))
	case op.MaxDelay > 0 && op.CanWait:
		r.Now = "The queue is full"
		r.reason = "Its queue is full: a request would wait for more than " + wait(op.MaxDelay) + "."
	case u.Remaining > 0 && need > u.Remaining:
		r.Now += ", and a request needs " + number(need)
		r.reason = fmt.Sprintf("It has %s.", r.Now)
	default:
		r.Now = "Used up. More in " + wait(more)
		r.reason = fmt.Sprintf("It has used up its limit (%s), and gets more in %s.", r.Limit, wait(more))
	}
	if op.Block.Key != "" && !isBlocked && op.Result.RetryAfter >= op.Block.Limits[0].Window() {
		r.reason += " Its next request starts a block of " + wait(op.Block.Limits[0].Window()) + "."
	}
}

// overriddenBy names the last override that changes limit i of a bucket.
func overriddenBy(domain *policy.Domain, c *evaluator.Coverage, b limit.Bucket, i int) (note string) {
	limits := writtenLimits(c.Policy, b)
	for _, o := range domain.Overrides(time.Time{}, nil, c.Entries) {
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

// writtenLimits returns a copy of the limits that a bucket of p has without overrides.
func writtenLimits(p *policy.Policy, b limit.Bucket) []limit.Limit {
	if b.Limits[0].Algorithm == limit.Running && p.Running != nil {
		return slices.Clone(p.Running.Limits)
	}
	return slices.Clone(p.Limits)
}

func position(o *policy.Override) string {
	if o.Until.IsZero() {
		return fmt.Sprintf("%s:%d", o.File, o.Line)
	}
	return fmt.Sprintf("%s:%d, until %s UTC", o.File, o.Line, o.Until.UTC().Format("2006-01-02 15:04"))
}
