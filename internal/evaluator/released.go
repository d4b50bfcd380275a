package evaluator

import (
	"context"
	"sync"

	"github.com/honestlimit/ratelimit/internal/failure"
	"github.com/honestlimit/ratelimit/pkg/limit"
)

// The exported packages have no Operation. There, a limit.Charge carries max_cost, an exemption is a charge without
// limits, and a denylist is a charge with a limit of 0. This file translates in both directions. The service itself
// needs only Summarize, for the fallback limiter.

// DecideFunc is the method of an rls.Decider. It implements Executor.
type DecideFunc func(ctx context.Context, charges []limit.Charge, results []limit.Result) failure.Decision

// Execute implements Executor.
func (decide DecideFunc) Execute(ctx context.Context, p *Plan) failure.Decision {
	p.batch = p.batch.emptied()
	for _, op := range p.Operations {
		p.batch.add(op, op.exported())
	}
	d := decide(ctx, p.batch.charges, p.batch.results)
	for i, op := range p.Operations {
		op.Result = p.batch.results[i]
	}
	if p.checks == 0 {
		return d
	}
	return p.applyBlocks(d, func(c limit.Charge, _ bool) (limit.Result, bool) {
		started := decide(ctx, []limit.Charge{c}, make([]limit.Result, 1))
		return limit.Result{Allowed: started.Allowed, RetryAfter: started.RetryAfter}, started.Answer() != failure.Unavailable
	})
}

func (op *Operation) exported() limit.Charge {
	c := op.Charge
	c.Unsure = op.isUnverified
	switch {
	case op.claim == nil || op.Fixed == failure.CauseExempt: // Evaluator.Decide has left it as it came.
	case op.isUnsent() && op.Endpoint.FailMode == limit.FailClosed: // A charge cannot ask for a 503.
		c.Limits = []limit.Limit{limit.None}
	case op == op.claim.denial:
		c.Key, c.Limits = c.Key+":denied", []limit.Limit{limit.None} // The keys of a call must be distinct.
	case op == op.claim.tokens || !op.claim.hasTokens():
		c.MaxCost = op.claim.Policy.MaxCost
	}
	return c
}

var plans = sync.Pool{New: func() any { return new(Plan) }}

// Decide implements rls.Decider with the executor of ev.
func (ev *Evaluator) Decide(ctx context.Context, charges []limit.Charge, results []limit.Result) failure.Decision {
	p := plans.Get().(*Plan)
	for _, c := range charges {
		op := p.add(nil, c)
		op.isUnverified = c.Unsure
		op.fix(neverFits(&op.Charge, c.MaxCost))
	}
	if len(charges[0].Limits) == 0 {
		p.Operations[0].Fixed = failure.CauseExempt
	}
	d := ev.Executor.Execute(ctx, p)
	for i, op := range p.Operations {
		results[i] = op.Result
	}
	p.reset()
	plans.Put(p)
	return d
}

// Summarize makes one decision of what a store said about each charge. Those in shadow mode count like all others. It
// clears the times in the results of concurrency slots, which nothing can predict.
func Summarize(charges []limit.Charge, results []limit.Result) failure.Decision {
	p := plans.Get().(*Plan)
	for i, c := range charges {
		op := p.add(nil, c)
		op.setResult(results[i])
		results[i] = op.Result
	}
	d := tally(p.Operations, isAny)
	p.reset()
	plans.Put(p)
	return d
}
