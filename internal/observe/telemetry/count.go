package telemetry

import (
	"time"

	"github.com/honestlimit/ratelimit/internal/observe/top"
	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/pkg/limit"
)

// countCall counts a call for the policy that has decided it.
func (d *Decisions) countCall(ops []*failure.Operation, decided failure.Decision) {
	op := ops[decided.Governing]
	e, c := op.Endpoint, d.countersOf(op.Endpoint)
	switch {
	case decided.Cause != failure.CauseNone:
		d.decisions(e, decided).Add(1)
	case decided.Allowed:
		c.allowed.Add(1)
	default:
		c.limited.Add(1)
	}
	switch {
	case decided.Cause == failure.CauseCanceled:
		return
	case decided.Cause == failure.CauseCostAboveMax || decided.Cause == failure.CauseBlocked:
		c.denied.Add(1)
	case decided.Reason == failure.EmergencyLocalLimit && isRequest(op):
		d.emergency.with(e.Domain, e.ID, "denied").Add(1)
	}
	d.checks.Add(1)
	if decided.Degraded() {
		d.causes[decided.Cause].Add(1)
	}
}

// isRequest tells whether op decides a request. Otherwise it belongs to the end of one, which was counted already.
func isRequest(op *failure.Operation) bool { return !op.Returns() && op.Op != limit.Report }

// isOfSameRequest tells whether other decides a request in the policy of op. A policy can have several operations: for
// its slots and its tokens, and for each value of a key.
func isOfSameRequest(op, other *failure.Operation) bool {
	return other.Endpoint.ID == op.Endpoint.ID && isRequest(other)
}

// countOperation counts the tokens of operation i and, if that is the first of its policy, the request.
func (d *Decisions) countOperation(now time.Time, ops []*failure.Operation, i int, decided failure.Decision) {
	op, c := ops[i], d.countersOf(ops[i].Endpoint)
	if op.IsSlot() {
		d.full.count(now, op, decided)
	} else {
		d.countTokens(c, op, decided)
	}
	if !isRequest(op) {
		return
	}
	for _, earlier := range ops[:i] {
		if isOfSameRequest(op, earlier) {
			return
		}
	}
	o := outcomeOf(ops, i, decided)
	c.recent.total.Add(1)
	if decided.Cause == failure.CauseExempt {
		c.recent.exempt.Add(1)
	}
	if decided.Degraded() {
		c.recent.withoutRedis.Add(1)
		if !decided.Cause.IsOverload() {
			c.recent.degraded.Add(1)
		}
	}
	if o.reason != 0 {
		d.countDenial(now, c, o.full, o.reason)
	}
	switch e := op.Endpoint; {
	case decided.Cause != failure.CauseNone:
		if asksFallback(op, decided) {
			d.emergency.with(e.Domain, e.ID, "admitted").Add(1)
		}
	case o.full != nil && op.Shadow:
	case o.full != nil:
		c.denied.Add(1)
		names := o.full.Endpoint.LimitNames
		if isSlotBesideRates := o.full.IsSlot() && names[0] != e.ID; isSlotBesideRates || len(names) > 1 {
			d.limitDenials.with(e.Domain, e.ID, names[o.full.Result.Limit]).Add(1)
		}
	case decided.Allowed:
		c.charged.Add(1)
		if o.isNearLimit {
			c.nearLimit.Add(1)
		}
		if o.queued != nil {
			d.countDelay(o.queued)
		}
	}
}

// outcome is what the operations of one policy have found for a request.
type outcome struct {
	// full had no room, and queued has max_delay. Either can be nil.
	full, queued *failure.Operation
	// reason is why the policy has denied the request, or would have without shadow mode, and 0 if it has not.
	reason      failure.Reason
	isNearLimit bool
}

func outcomeOf(ops []*failure.Operation, first int, decided failure.Decision) (o outcome) {
	reason, governing := decided.Reason, decided.Governing
	if ops[first].Shadow {
		reason, governing = decided.ShadowReason, decided.ShadowGoverning
	}
	// A shadow denial counts only if the request was allowed.
	denies := reason != 0 && decided.Allowed == ops[first].Shadow
	for i := first; i < len(ops); i++ {
		op := ops[i]
		if !isOfSameRequest(ops[first], op) {
			continue
		}
		isFull := decided.Cause == failure.CauseNone && !op.Result.Allowed
		if isFull && o.full == nil || denies && i == governing {
			o.full = op
		}
		if op.MaxDelay > 0 && (o.queued == nil || op.Delay > o.queued.Delay) {
			o.queued = op
		}
		o.isNearLimit = o.isNearLimit || isNearLimit(op)
	}
	if denies && o.full != nil {
		o.reason = reason
	}
	return o
}

// asksFallback tells whether the fallback limiter has allowed op, in a call that the store has not decided.
func asksFallback(op *failure.Operation, decided failure.Decision) bool {
	return decided.Allowed && decided.Cause != failure.CauseExempt && !op.Shadow
}

// countTokens counts what op has charged or refunded. A report or refund that waits for the store counts at once.
func (d *Decisions) countTokens(c endpointCounters, op *failure.Operation, decided failure.Decision) {
	byStore := decided.Cause == failure.CauseNone
	if !byStore && asksFallback(op, decided) {
		d.emergencyTokens.with(op.Endpoint.Domain, op.Endpoint.ID).Add(uint64(max(op.Cost, 0)))
	}
	switch isReset := -op.Cost > limit.MaxCapacity; {
	case isReset: // The earlier failures that it clears have happened.
		c.refunded.Add(uint64(op.Reservation.Tokens))
	case op.Cost < 0 && (byStore || op.ChargedAt != 0):
		c.refunded.Add(uint64(-op.Cost))
	case op.Cost <= 0:
	case byStore && op.IsCharged(decided.Allowed, op.Result.Allowed), op.Op == limit.Report && decided.Degraded():
		c.tokens.Add(uint64(op.Cost))
	}
}

// countDelay counts how long an allowed request waits in a policy with max_delay.
func (d *Decisions) countDelay(op *failure.Operation) {
	c, isConfigured := (*d.endpoints.Load())[endpointName{op.Endpoint.Domain, op.Endpoint.ID}]
	if !isConfigured {
		return
	}
	d.delays.WithLabelValues(op.Endpoint.Domain, op.Endpoint.ID).Observe(op.Delay.Seconds())
	if op.Delay > 0 {
		c.recent.delayed.Add(1)
		c.recent.waited.Add(op.Delay.Microseconds())
	}
}

// isNearLimit tells whether less than a fifth of the limit was left before the charge.
func isNearLimit(c *failure.Operation) bool {
	r := &c.Result
	if r.Limit >= len(c.Limits) {
		return false
	}
	l, charged := &c.Limits[r.Limit], c.Cost
	if l.CountsRequests {
		charged = c.Requests
	}
	return 5*(r.Remaining+charged) < l.Tokens()
}

func (d *Decisions) countDenial(now time.Time, c endpointCounters, op *failure.Operation, reason failure.Reason) {
	c.recent.denied.Add(1)
	name := top.Name{Domain: op.Endpoint.Domain, EndpointID: op.Endpoint.ID, Kind: top.Denied}
	if op.Shadow {
		name.Kind = top.ShadowDenied
	}
	switch {
	case reason != failure.RateLimited && reason != failure.EmergencyLocalLimit: // A 503 says nothing about the client.
		c.recent.failed.Add(1)
	case d.Top != nil:
		d.Top.Add(now, name, op.Key, 1)
	}
}
