package failure

import (
	"cmp"
	"slices"
	"time"

	"github.com/honestlimit/ratelimit/pkg/limit"
)

// A policy with block_for has a second bucket for each key, which holds one token for that long. Each request checks
// that the token is there, in the same call to the store as its charge. The first request that the rate limits deny,
// and not just for reserved tokens, spends it in a second call. Later ones find it spent, so they cannot extend the
// block.

// blockCheck asks whether the key of an operation is blocked.
type blockCheck struct {
	Operation
	index int // of that operation in the plan
}

// addChecks fills p.checks and p.all.
func (p *Plan) addChecks() {
	p.checks = p.checks[:0]
	for i, op := range p.Operations {
		if op.Block.Key != "" && op.needsStore() && op.Operation() == limit.Spend {
			check := op.Block.Spend(0, 0, limit.IfAdmitted)
			check.Shadow = op.Shadow
			p.checks = append(p.checks, blockCheck{Operation{Charge: check}, i})
		}
	}
	p.all = append(p.all[:0], p.Operations...)
	for i := range p.checks {
		p.all = append(p.all, &p.checks[i].Operation)
	}
}

// starter makes the charge that starts a block, in the store or in the fallback limiter. It returns false if it cannot.
type starter func(c limit.Charge, inFallback bool) (limit.Result, bool)

// applyBlocks takes a decision about p.all, starts the blocks that it calls for, and returns the decision about
// p.Operations. There, a block appears as a denial by the rate limits that lasts as long as the block.
func (p *Plan) applyBlocks(d Decision, start starter) Decision {
	if d.Cause == CauseNone {
		for i := range p.checks {
			p.checks[i].apply(p.Operations[p.checks[i].index], start)
		}
		return combine(p.Operations)
	}
	isDeniedByFallback := d.Reason == EmergencyLocalLimit && d.RetryAfter > 0
	for i := range p.checks {
		check := &p.checks[i]
		op := p.Operations[check.index]
		// All keys share a fallback rate, so its denial must not block this key.
		if isDeniedByFallback && d.Governing == check.index && hasOwnFallback(op.Endpoint) && !op.awaitsRefund {
			d.RetryAfter = max(d.RetryAfter, check.start(start, true))
		}
	}
	d.Governing, d.ShadowGoverning = p.operationFor(d.Governing), p.operationFor(d.ShadowGoverning)
	return d
}

// apply starts the block if the rate limits of op have denied it, and denies op if its key is blocked.
func (check *blockCheck) apply(op *Operation, start starter) {
	wait := check.Result.RetryAfter
	isOverLimit := !op.Result.Allowed && op.Result.RetryAfter != limit.Never && !op.awaitsRefund
	if check.Result.Allowed && isOverLimit {
		wait = check.start(start, false)
	}
	if wait > 0 {
		wait = max(wait, op.Result.RetryAfter)
		op.HadRoom = op.Result.Allowed
		op.Result = limit.Result{
			Limit: blockedLimit(op), RetryAfter: wait, ResetAfter: wait, ChargedAt: op.Result.ChargedAt,
		}
	}
}

// blockedLimit returns the index of the limit that a blocked client is shown. If the store has not read the bucket,
// that is the smallest one.
func blockedLimit(op *Operation) int {
	if !op.Result.Unread {
		return op.Result.Limit
	}
	smallest := slices.MinFunc(op.Limits, func(a, b limit.Limit) int { return cmp.Compare(a.Tokens(), b.Tokens()) })
	return slices.Index(op.Limits, smallest)
}

// start returns how long the key is blocked, which is less than block_for if another request was faster.
func (check *blockCheck) start(start starter, inFallback bool) time.Duration {
	switch result, ok := start(check.Bucket().Spend(1, 1, limit.IfAdmitted), inFallback); {
	case !ok: // The next denial tries again.
		return 0
	case result.Allowed:
		return check.Limits[0].Window()
	default:
		return result.RetryAfter
	}
}

// operationFor turns an index of p.all into one of p.Operations.
func (p *Plan) operationFor(index int) int {
	if check := index - len(p.Operations); check >= 0 {
		return p.checks[check].index
	}
	return index
}
