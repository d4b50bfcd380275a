package evaluator

import (
	"slices"
	"time"

	"github.com/honestlimit/ratelimit/internal/denial"
	"github.com/honestlimit/ratelimit/internal/failure"
	"github.com/honestlimit/ratelimit/pkg/limit"
)

// A policy with block_for has a second bucket for each key, which holds one token for that long. Each request checks
// that the token is there, in the same call to the store as its charge. The first request that the rate limits deny
// spends it, in a second call. Later ones find it spent, so they cannot extend the block.

// Block returns the bucket of block_for. Its key is empty if the policy has none.
func (r *Rule) Block() limit.Bucket {
	o := denial.Of(r.Policy)
	if o.Block == nil || !r.hasTokens() {
		return limit.Bucket{}
	}
	return limit.Bucket{Key: r.Tokens.Key + ":block", Limits: o.Block, Endpoint: &o.BlockEndpoint}
}

// planBlocks adds the checks. They come last, so that they can be removed without moving another operation.
func (p *Plan) planBlocks(claims []*claim) {
	for _, c := range claims {
		asksStore := c.tokens != nil && c.tokens.needsStore() && c.tokens.Operation() == limit.Spend
		if block := c.Block(); block.Key != "" && asksStore {
			p.add(c, block.Spend(0, 0, limit.IfAdmitted)).Shadow = c.tokens.Shadow
			p.checks++
		}
	}
}

// starter makes the charge that starts a block, in the store or in the fallback limiter. It returns false if it cannot.
type starter func(c limit.Charge, inFallback bool) (limit.Result, bool)

// applyBlocks starts the blocks that a decision calls for. It then removes the checks from the plan: from here on, a
// blocked key looks like one whose rate limits deny for that long.
func (p *Plan) applyBlocks(d failure.Decision, start starter) failure.Decision {
	all := p.Operations
	p.Operations = all[:len(all)-p.checks]
	checks := all[len(p.Operations):]
	defer recycled(checks)

	if d.Cause == failure.CauseNone {
		for _, check := range checks {
			tokens := check.claim.tokens
			wait := check.Result.RetryAfter
			if check.Result.Allowed && !tokens.Result.Allowed && tokens.Result.RetryAfter != limit.Never {
				wait = startBlock(check, start, false)
			}
			if wait > 0 {
				wait = max(wait, tokens.Result.RetryAfter)
				tokens.hadRoom = tokens.Result.Allowed
				tokens.Result = limit.Result{
					Limit: tokens.Result.Limit, RetryAfter: wait, ResetAfter: wait, ChargedAt: tokens.Result.ChargedAt,
				}
			}
		}
		return combine(p.Operations)
	}

	denier := all[d.Governing]
	for _, check := range checks {
		tokens := check.claim.tokens
		hasOwnLimits := tokens.Endpoint.Fallback == limit.Rate{} // A fallback rate says nothing about this key.
		if denier == tokens && hasOwnLimits && d.Reason == failure.EmergencyLocalLimit && d.RetryAfter > 0 {
			d.RetryAfter = max(d.RetryAfter, startBlock(check, start, true))
		}
	}
	d.Governing, d.ShadowGoverning = p.indexFor(all[d.Governing]), p.indexFor(all[d.ShadowGoverning])
	return d
}

// startBlock returns how long the key is blocked, which is less than block_for if another request was faster.
func startBlock(check *Operation, start starter, inFallback bool) time.Duration {
	switch result, ok := start(check.Bucket().Spend(1, 1, limit.IfAdmitted), inFallback); {
	case !ok: // The next denial tries again.
		return 0
	case result.Allowed:
		return check.Limits[0].Window()
	default:
		return result.RetryAfter
	}
}

// indexFor returns the index of an operation. For a check that was removed, it is that of its rate limits.
func (p *Plan) indexFor(op *Operation) int {
	if i := slices.Index(p.Operations, op); i >= 0 {
		return i
	}
	return slices.Index(p.Operations, op.claim.tokens)
}
