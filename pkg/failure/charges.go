package failure

import (
	"context"
	"sync"

	"github.com/honestlimit/ratelimit/internal/bucket/stored"
	"github.com/honestlimit/ratelimit/pkg/limit"
)

// This file is for programs that decide plain charges in place of plans. Among those, an exemption is a charge without
// limits, and a denylist is a charge with a limit of 0.

var plans = sync.Pool{New: func() any { return new(Plan) }}

// Decide decides the charges of one request, which have distinct keys, all or nothing. It waits no longer than Execute,
// and fills results, of the same length, if the decision's cause is CauseNone. It panics only if the store did.
//
// Charges in shadow mode are decided and made like all others, but they never change the decision.
func (g *Guard) Decide(ctx context.Context, charges []limit.Charge, results []limit.Result) Decision {
	p := plans.Get().(*Plan)
	for _, c := range charges {
		p.Add(c).CheckCost()
	}
	if len(charges[0].Limits) == 0 {
		p.Operations[0].Fixed = CauseExempt
	}
	d := g.Execute(ctx, p)
	for i, op := range p.Operations {
		results[i] = op.Result
	}
	p.Reset()
	plans.Put(p)
	return d
}

// Summarize makes one decision of what a store said about each charge. Those in shadow mode count like all others. It
// clears the times in the results of concurrency slots, which nothing can predict.
func Summarize(charges []limit.Charge, results []limit.Result) Decision {
	p := plans.Get().(*Plan)
	for i, c := range charges {
		op := p.Add(c)
		op.setResult(results[i])
		results[i] = op.Result
	}
	d := tally(p.Operations, isAny)
	p.Reset()
	plans.Put(p)
	return d
}

// DecideFunc makes an Executor of a function like Guard.Decide. A charge cannot ask for a 503, so an operation with
// CauseInvalid that fails closed gets 429. An estimate is no reservation then, but counts as usage.
type DecideFunc func(ctx context.Context, charges []limit.Charge, results []limit.Result) Decision

// Execute implements Executor.
func (decide DecideFunc) Execute(ctx context.Context, p *Plan) Decision {
	p.addChecks()
	p.batch = p.batch.emptied()
	for _, op := range p.all {
		p.batch.add(op, op.asCharge())
	}
	d := decide(ctx, p.batch.charges, p.batch.results)
	for i, op := range p.all {
		op.Result = p.batch.results[i]
	}
	if len(p.checks) == 0 {
		return d
	}
	return p.applyBlocks(d, func(c limit.Charge, _ bool) (limit.Result, bool) {
		started := decide(ctx, []limit.Charge{c}, make([]limit.Result, 1))
		return limit.Result{Allowed: started.Allowed, RetryAfter: started.RetryAfter}, started.Answer() != Unavailable
	})
}

func (op *Operation) asCharge() limit.Charge {
	c := op.Charge
	switch {
	case op.isUnsent() && op.Endpoint.FailMode == limit.FailClosed:
		c.Limits, c.MaxCost = []limit.Limit{limit.None}, 0
	case op.Fixed == CauseBlocked && len(op.Limits) == 0: // a denylist
		c.Key, c.Limits = c.Key+stored.DeniedSuffix, []limit.Limit{limit.None} // The keys of a call must be distinct.
	}
	return c
}
