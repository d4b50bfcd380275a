package evaluator

import (
	"slices"
	"time"

	"github.com/honestlimit/ratelimit/internal/failure"
	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// Operation is one thing that a call does to one bucket, and its result.
type Operation struct {
	limit.Charge
	// Fixed is set if the result does not depend on the bucket, so that the store is not asked. It is CauseExempt,
	// CauseBlocked or CauseCostAboveMax, or CauseInvalid if the proxy has not sent what it takes to count the request.
	Fixed failure.Cause
	// Result is valid if the cause of the decision is CauseNone.
	Result limit.Result

	// isUnverified marks a release whose ID may never have held a slot. The fallback limiter cannot check IDs.
	isUnverified bool
	// hadRoom is true if only a block has made Result a denial. The store charges a shadow policy even then.
	hadRoom bool
	claim   *claim
}

// Plan has the operations of one call. Those that go to the store have distinct keys.
type Plan struct {
	Operations []*Operation

	slot int64 // the ID under which the request takes its slots, 0 if it takes none
	// The policies that have to recognize the end of the request, if it is allowed and if it is denied.
	ifAllowed, ifDenied audience

	checks int // how many operations at the end check a block
	// inFallback are charges for the fallback limiter alone.
	inFallback []limit.Charge

	// These belong to the executor.
	began time.Time
	batch batch
}

// audience says which policies need the call at the end of a request. The wider one is the larger value.
type audience uint8

const (
	noPolicy audience = iota
	shadowPolicies
	enforcedPolicies
)

func (p *Plan) reset() { *p = Plan{Operations: recycled(p.Operations), batch: p.batch.emptied()} }

// build plans the operations of all claims. With allShadow, none of them can deny the request.
func (p *Plan) build(claims []*claim, allShadow bool) {
	p.prepareEnd(claims)
	for _, c := range claims {
		p.planDenial(c)
		p.planSlots(c)
		p.planTokens(c)
	}
	for _, op := range p.Operations {
		op.Shadow = op.claim.Policy.Shadow || allShadow
		if op.claim.isUnsent && op.needsStore() {
			op.Fixed, op.Result = failure.CauseInvalid, limit.Result{Allowed: true, Remaining: limit.MaxCapacity}
		}
	}
	p.planBlocks(claims)
	if len(p.Operations) > 0 {
		return
	}
	if c := exemption(claims); c != nil {
		p.add(c, limit.Charge{Endpoint: &c.Policy.Endpoint}).Fixed = failure.CauseExempt
	}
}

// prepareEnd finds out which policies need the end of the request, and chooses its slot ID.
func (p *Plan) prepareEnd(claims []*claim) {
	for _, c := range claims {
		wants := enforcedPolicies
		if c.DryRun {
			wants = shadowPolicies
		}
		if c.isRequest() && c.Policy.NeedsEnd() && !c.isDescribed {
			p.ifAllowed, p.ifDenied = max(p.ifAllowed, wants), max(p.ifDenied, wants)
		}
		if c.takesSlot() {
			p.ifAllowed = max(p.ifAllowed, wants)
		}
	}
	if slices.ContainsFunc(claims, (*claim).takesSlot) {
		p.slot = newSlot(p.ifAllowed)
	}
}

// isRequest tells whether the policy counts a new request. A usage report for the same bucket shows that it is none.
func (c *claim) isRequest() bool { return c.request.isSet() && !c.report.isSet() && c.counts() }

func (c *claim) isDenylisted() bool { return c.Listed() == policy.Deny }

func (c *claim) takesSlot() bool { return c.needsSlot() && !c.neverEnds }

func (c *claim) needsSlot() bool {
	isRunning := c.isRequest() && !c.request.isOver && !c.release.isSet()
	return c.hasSlots() && isRunning && !c.isDenylisted()
}

// planDenial denies what is on a denylist. Neither replaces nor another quota lifts that.
func (p *Plan) planDenial(c *claim) {
	if !c.isDenylisted() || !c.spends() {
		return
	}
	// The key names the bucket in logs and top lists.
	c.denial = p.add(c, limit.Bucket{Key: c.key, Endpoint: &c.Policy.Endpoint}.Spend(1, 1, limit.IfAdmitted))
	c.denial.fix(failure.CauseBlocked)
}

// IsDenylist tells whether op denies its request because of an override with always: deny, and is no dry run.
func (op *Operation) IsDenylist() bool { return op.claim != nil && op == op.claim.denial && !op.Shadow }

func (p *Plan) planSlots(c *claim) {
	switch {
	case c.takesSlot():
		c.slots = p.addSlots(c, c.Slots.Acquire(p.slot))
	case c.needsSlot():
		c.slots = p.addSlots(c, perSecond(c.Slots).Spend(1, 1, limit.IfAdmitted))
	case c.hasSlots() && c.release.slot != 0:
		// A policy that does not count releases too, because the policies may have changed since the request.
		c.slots = p.addSlots(c, c.Slots.Release(c.release.slot))
		c.slots.isUnverified = c.release.mayBeRefund || c.release.forShadow && !c.DryRun
	}
}

// perSecond returns what the fallback limiter counts in place of slots that nothing would release: as many requests
// per second.
func perSecond(slots limit.Bucket) limit.Bucket {
	rate := limit.NewSlidingWindow(slots.Limits[0].Tokens(), time.Second)
	return limit.Bucket{Key: slots.Key + ":rate", Limits: []limit.Limit{rate}, Endpoint: slots.Endpoint}
}

func (p *Plan) addSlots(c *claim, charge limit.Charge) *Operation {
	if !c.hasTokens() {
		return p.addLimited(c, charge)
	}
	// Rate limit overrides with different windows have different buckets for tokens, but the same slots.
	for _, op := range p.Operations {
		if op.Key == charge.Key {
			op.Limits = stricter(op.Limits, charge.Limits)
			return op
		}
	}
	return p.add(c, charge) // A free slot is no alternative to an exhausted quota, so this is never one.
}

func (p *Plan) planTokens(c *claim) {
	if !c.hasTokens() || !c.counts() {
		return
	}
	spent, refunded := c.request.tokens+c.report.tokens, c.refund.tokens
	switch {
	case c.refund.isSet() && (!c.spends() || refunded > spent):
		tokens := min(refunded-spent, maxTokens)
		if c.hasZeroLimit() {
			tokens = 0 // A write would drop the usage of the limits that the policy had before it was blocked.
		}
		c.tokens = p.addLimited(c, c.Tokens.Refund(tokens))
		c.tokens.ChargedAt = c.refund.chargedAt
	case c.report.isSet():
		c.tokens = p.addLimited(c, c.Tokens.Report(min(spent-refunded, maxTokens)))
		if estimate := c.report.estimateInFallback; estimate > 0 {
			p.inFallback = append(p.inFallback, c.Tokens.Refund(estimate))
		}
	case c.request.isSet() && !c.isDenylisted():
		c.tokens = p.addLimited(c, c.Tokens.Spend(1, min(spent-refunded, maxTokens), c.request.charging(c.Policy)))
		c.tokens.IsEstimate = c.cost != nil && c.cost.IsReported() && c.tokens.Cost > 0
	}
}

// addLimited adds an operation on the main bucket of a policy, to which quota and max_cost apply.
func (p *Plan) addLimited(c *claim, charge limit.Charge) *Operation {
	charge.Quota, charge.QuotaGroup = c.Policy.Quota, c.group
	op := p.add(c, charge)
	op.fix(neverFits(&op.Charge, c.Policy.MaxCost))
	return op
}

func (p *Plan) add(c *claim, charge limit.Charge) *Operation {
	op := grow(&p.Operations)
	op.Charge, op.claim = charge, c
	return op
}

// fix denies an operation without the store, unless the cause is CauseNone.
func (op *Operation) fix(cause failure.Cause) {
	if cause != failure.CauseNone {
		op.Fixed, op.Result = cause, limit.Result{RetryAfter: limit.Never}
	}
}

// neverFits returns why a charge is denied whatever its bucket holds, and CauseNone if it is not. A maxCost of 0 is no
// bound.
func neverFits(c *limit.Charge, maxCost int64) failure.Cause {
	if c.Returns() {
		return failure.CauseNone
	}
	for i, l := range c.Limits {
		if l.Tokens() == 0 {
			return failure.CauseBlocked
		}
		if !c.Always() && c.Demand(i).Need > l.Tokens() {
			return failure.CauseCostAboveMax
		}
	}
	if maxCost > 0 && c.Need() > maxCost {
		return failure.CauseCostAboveMax
	}
	return failure.CauseNone
}
