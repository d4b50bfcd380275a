package evaluator

import (
	"context"
	"slices"
	"time"

	"github.com/honestlimit/ratelimit/internal/failure"
	"github.com/honestlimit/ratelimit/pkg/limit"
)

// Executor gets the results of a plan's operations, of which there is at least one, and returns the decision.
type Executor interface {
	Execute(ctx context.Context, p *Plan) failure.Decision
}

// Runner is the Executor that asks a store, through its guard. It is safe for concurrent use.
type Runner struct {
	guard   *failure.Guard
	waiters slotWaiters
}

// NewRunner returns a Runner.
func NewRunner(guard *failure.Guard) *Runner {
	return &Runner{guard: guard, waiters: slotWaiters{count: map[string]int64{}}}
}

// Execute implements Executor. All its calls to the store share one timeout. It panics only if the store did.
func (r *Runner) Execute(ctx context.Context, p *Plan) failure.Decision {
	p.began = time.Now()
	for _, c := range p.inFallback {
		r.guard.TellFallback(c)
	}
	if p.checks == 0 {
		return r.execute(ctx, p)
	}
	return p.applyBlocks(r.execute(ctx, p), func(c limit.Charge, inFallback bool) (limit.Result, bool) {
		charges, results := []limit.Charge{c}, make([]limit.Result, 1)
		if inFallback {
			d := r.guard.ByFailMode(charges, failure.CauseNone)
			return limit.Result{Allowed: d.Allowed, RetryAfter: d.RetryAfter}, true
		}
		// The block must also start if the client does not wait for its denial. But it must not make the denial late.
		detached := context.WithoutCancel(ctx)
		if deadline, ok := ctx.Deadline(); ok {
			var cancel context.CancelFunc
			detached, cancel = context.WithDeadline(detached, deadline)
			defer cancel()
		}
		cause := r.guard.Ask(detached, p.began, charges, results)
		return results[0], cause == failure.CauseNone
	})
}

func (r *Runner) execute(ctx context.Context, p *Plan) failure.Decision {
	ops := p.Operations
	if ops[0].Fixed == failure.CauseExempt {
		return failure.Decision{Reason: failure.Allowed, Cause: failure.CauseExempt, Allowed: true}
	}
	for _, op := range ops {
		if op.releasesInFallback() && !op.isUnverified {
			r.guard.TellFallback(op.Charge) // The fallback limiter may have allowed the request that has ended.
		}
	}

	if i := slices.IndexFunc(ops, (*Operation).isFixedVeto); i >= 0 {
		r.ask(ctx, p, (*Operation).settles)
		return failure.Decision{Reason: failure.RateLimited, Cause: ops[i].Fixed, Governing: i}
	}
	if slices.ContainsFunc(ops, (*Operation).isUnsent) {
		if d := r.decideUnsent(p); !d.Allowed {
			return d
		}
	}
	if cause := r.ask(ctx, p, (*Operation).needsStore); cause != failure.CauseNone {
		return r.decideWithoutStore(p, cause)
	}
	d := combine(ops)
	if !d.Allowed && slices.ContainsFunc(ops, (*Operation).acquires) {
		d = r.resolveSlots(ctx, p)
	}
	return d
}

func (op *Operation) needsStore() bool { return op.Fixed == failure.CauseNone }

func (op *Operation) isUnsent() bool { return op.Fixed == failure.CauseInvalid }

// neverFits tells whether op is denied whatever its bucket holds.
func (op *Operation) neverFits() bool { return !op.needsStore() && !op.Result.Allowed }

// isFixedVeto tells whether op denies the request, whatever any bucket holds.
func (op *Operation) isFixedVeto() bool { return op.neverFits() && op.Votes() }

// settles tells whether op concerns a request that was allowed earlier, so that it is due even if the call is denied.
func (op *Operation) settles() bool {
	return op.needsStore() && (op.Returns() || op.Operation() == limit.Report)
}

func (op *Operation) acquires() bool { return op.Operation() == limit.Acquire }

func (op *Operation) releasesInFallback() bool {
	return op.Operation() == limit.Release && op.Endpoint.FailMode == limit.FailOpen
}

// ask has the store decide the chosen operations, and returns what kept it from that.
func (r *Runner) ask(ctx context.Context, p *Plan, chosen func(*Operation) bool) failure.Cause {
	b := p.choose(chosen)
	if len(b.charges) == 0 {
		return failure.CauseNone
	}
	cause := r.guard.Ask(ctx, p.began, b.charges, b.results)
	if cause == failure.CauseNone {
		b.keepResults()
	}
	return cause
}

// decideUnsent applies the fail mode of the policies that cannot count the request, as if the store were down for them.
func (r *Runner) decideUnsent(p *Plan) failure.Decision {
	return r.askFailMode(p, failure.CauseInvalid, func(op *Operation) bool { return op.isUnsent() && isEnforced(op) })
}

// decideWithoutStore decides by the decision table. Shadow policies are decided apart from the others, so that they
// cannot affect them.
func (r *Runner) decideWithoutStore(p *Plan, cause failure.Cause) failure.Decision {
	d := r.byFailMode(p, cause, isEnforced)
	if d.Allowed && slices.ContainsFunc(p.Operations, isShadow) {
		noteShadow(&d, r.byFailMode(p, cause, isShadow))
	}
	return d
}

// byFailMode decides some of the operations without the store.
func (r *Runner) byFailMode(p *Plan, cause failure.Cause, counts func(*Operation) bool) failure.Decision {
	ops := p.Operations
	if i, found := certainDenial(ops, counts); found {
		return failure.Decision{Reason: failure.RateLimited, Cause: ops[i].Fixed, Governing: i}
	}
	return r.askFailMode(p, cause, func(op *Operation) bool {
		return counts(op) && !op.isUnsent() && !op.releasesInFallback() && !isHopeless(op, ops, counts)
	})
}

func (r *Runner) askFailMode(p *Plan, cause failure.Cause, chosen func(*Operation) bool) failure.Decision {
	ops, b := p.Operations, p.choose(chosen)
	d := r.guard.ByFailMode(b.charges, cause)
	if len(b.operations) > 0 {
		d.Governing = slices.Index(ops, b.operations[d.Governing])
	}
	if ops[d.Governing].IsSlot() {
		d.RetryAfter = 0 // Another request can end at any moment.
	}
	return d
}

// batch is some operations of a plan, in the form that the guard takes.
type batch struct {
	operations []*Operation
	charges    []limit.Charge
	results    []limit.Result
}

// choose returns the batch of the chosen operations. It is valid until the next call.
func (p *Plan) choose(chosen func(*Operation) bool) *batch {
	p.batch = p.batch.emptied()
	for _, op := range p.Operations {
		if chosen(op) {
			p.batch.add(op, op.Charge)
		}
	}
	return &p.batch
}

func (b *batch) add(op *Operation, c limit.Charge) {
	b.operations, b.charges, b.results = append(b.operations, op), append(b.charges, c), append(b.results, limit.Result{})
}

// keepResults gives the operations their results.
func (b *batch) keepResults() {
	for i, op := range b.operations {
		op.setResult(b.results[i])
	}
}

func (op *Operation) setResult(r limit.Result) {
	if op.IsSlot() {
		r.RetryAfter, r.ResetAfter = 0, 0 // Another request can end at any moment.
	}
	op.Result = r
}

func (b *batch) emptied() batch {
	return batch{operations: emptied(b.operations), charges: emptied(b.charges), results: b.results[:0]}
}
