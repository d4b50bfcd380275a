package evaluator

import (
	"cmp"
	"math/rand/v2"

	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

var noTokens = []limit.Limit{limit.None}

// plan chooses the operations of use i.
func (e *Evaluation) plan(i int, allShadow bool) {
	u := &e.uses[i]
	p, cost := u.Policy, max(-maxHits, min(u.cost, maxHits))
	hasEnded := e.ended != 0 && (u.DryRun || e.ended%2 == 0)
	isReport := p.Charging == limit.AfterResponse && (u.reports || hasEnded)
	isRequest := u.spends && !isReport && !u.isSkipped()
	if isRequest && p.NeedsEnd() {
		e.ifAllowed.add(u)
		e.ifDenied.add(u)
	}

	if u.Always == policy.Deny && u.spends {
		// This is denied without asking the store. Its key names the bucket in logs and top lists.
		denial := limit.Bucket{Key: u.key + ":denied", Limits: noTokens, Endpoint: &p.Endpoint}
		isRequest, u.denial = false, e.push(i, denial.Spend(1, 1, limit.IfAdmitted), allShadow)
		e.charges[u.denial].Quota, e.charges[u.denial].QuotaGroup = false, ""
	}

	switch {
	case u.Slots.Key == "":
	case u.release != 0: // A replaced policy releases too, because the policies may have changed since the request.
		if id := cmp.Or(e.ended, u.release); id&^1 != limit.NoSlot {
			u.slots = e.push(i, u.Slots.Release(id), allShadow)
			e.charges[u.slots].Unsure = !hasEnded
		}
	case isRequest && !hasEnded:
		if e.ifAllowed.add(u); e.acquired == 0 {
			e.acquired = limit.NoSlot + 2 + 2*rand.Int64N((limit.MaxSlot-limit.NoSlot)/2)
		}
		u.slots = e.push(i, u.Slots.Acquire(e.acquired), allShadow)
	}

	switch {
	case u.Tokens.Key == "" || u.isSkipped():
	case u.refunds && (!u.spends || cost < 0):
		if u.Blocks() {
			cost = 0 // A write would drop the usage of the limits that the policy had before it was blocked.
		}
		u.tokens = e.push(i, u.Tokens.Refund(-cost), allShadow)
	case isRequest:
		u.tokens = e.push(i, u.Tokens.Spend(1, cost, p.Charging), allShadow)
	case u.spends && isReport:
		u.tokens = e.push(i, u.Tokens.Report(cost), allShadow)
	}
}

// push adds an operation of use i, and returns its index.
func (e *Evaluation) push(i int, c limit.Charge, allShadow bool) int {
	u := &e.uses[i]
	c.Shadow = u.Policy.Shadow || allShadow
	if c.IsSlot() && u.Policy.Running != nil {
		// Overrides with different windows have different buckets for tokens, but the same slots.
		for at := range e.charges {
			if e.charges[at].Key == c.Key {
				e.charges[at].Limits = stricter(e.charges[at].Limits, c.Limits)
				return at
			}
		}
	} else {
		c.MaxCost, c.Quota, c.QuotaGroup = u.Policy.MaxCost, u.Policy.Quota, u.group
	}
	e.charges, e.owners = append(e.charges, c), append(e.owners, i)
	return len(e.charges) - 1
}

// audience says which policies need a slot ID back. An ID that only dry runs need is odd, and enforced policies do not
// take it for the end of a stream: they would not have seen it without the dry runs.
type audience struct{ dryRun, active bool }

func (a *audience) add(u *use) { a.dryRun, a.active = a.dryRun || u.DryRun, a.active || !u.DryRun }

// id returns the slot ID for the audience from an even one, 0 if no policy needs it.
func (a audience) id(even int64) int64 {
	switch {
	case a.active:
		return even
	case a.dryRun:
		return even + 1
	default:
		return 0
	}
}
