package failure

import (
	"cmp"
	"context"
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
		if op.Block.Key != "" && op.needsStore() && op.Op == limit.Spend {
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

// applyBlocks takes a decision about p.all, starts the blocks that it calls for, and returns the decision about
// p.Operations. There, a block appears as a denial by the rate limits that lasts as long as the block.
func (g *Guard) applyBlocks(ctx context.Context, p *Plan, d Decision) Decision {
	if d.Cause == CauseNone {
		for i := range p.checks {
			g.applyBlock(ctx, p, &p.checks[i])
		}
		return combine(p.Operations)
	}
	isDeniedByFallback := d.Reason == EmergencyLocalLimit && d.RetryAfter > 0
	for i := range p.checks {
		check := &p.checks[i]
		op := p.Operations[check.index]
		// All keys share a fallback rate, so its denial must not block this key.
		if isDeniedByFallback && d.Governing == check.index && op.Endpoint.HasOwnFallback() && !op.awaitsRefund {
			started := g.failMode([]FallbackCharge{{Charge: check.start()}}, CauseNone)
			d.RetryAfter = max(d.RetryAfter, check.length(started.Allowed, started.RetryAfter))
		}
	}
	d.Governing, d.ShadowGoverning = p.operationFor(d.Governing), p.operationFor(d.ShadowGoverning)
	return d
}

// applyBlock starts the block if the rate limits have denied the operation of a check, and denies that operation if its
// key is blocked.
func (g *Guard) applyBlock(ctx context.Context, p *Plan, check *blockCheck) {
	op, wait := p.Operations[check.index], check.Result.RetryAfter
	isOverLimit := !op.Result.Allowed && op.Result.RetryAfter != limit.Never && !op.awaitsRefund
	if check.Result.Allowed && isOverLimit {
		wait = g.startBlock(ctx, p, check)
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

// startBlock starts a block in the store, and returns its length. If that fails, it returns 0, and the next denial
// tries again.
func (g *Guard) startBlock(ctx context.Context, p *Plan, check *blockCheck) time.Duration {
	// The block must also start if the client does not wait for its denial. But it must not delay the denial.
	detached := context.WithoutCancel(ctx)
	if deadline, ok := ctx.Deadline(); ok {
		var cancel context.CancelFunc
		detached, cancel = context.WithDeadline(detached, deadline)
		defer cancel()
	}
	results := make([]limit.Result, 1)
	cause := g.askStore(detached, p, []limit.Charge{check.start()}, results)
	p.conclude(mayBeServed) // A block that starts after the timeout stays.
	if cause != CauseNone {
		return 0
	}
	return check.length(results[0].Allowed, results[0].RetryAfter)
}

// start returns the charge that starts the block.
func (check *blockCheck) start() limit.Charge { return check.Bucket().Spend(1, 1, limit.IfAdmitted) }

// length returns how long the key is blocked, by the result of that charge. It is less than block_for if another
// request was faster.
func (check *blockCheck) length(hasStarted bool, retryAfter time.Duration) time.Duration {
	if hasStarted {
		return check.Limits[0].Window()
	}
	return retryAfter
}

// operationFor turns an index of p.all into one of p.Operations.
func (p *Plan) operationFor(index int) int {
	if check := index - len(p.Operations); check >= 0 {
		return p.checks[check].index
	}
	return index
}
