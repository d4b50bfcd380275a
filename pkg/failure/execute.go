package failure

import (
	"context"
	"slices"
	"time"

	"github.com/honestlimit/ratelimit/pkg/limit"
)

// Execute implements Executor. If the store does not answer, it returns within the budget, which all its calls to the
// store share. It waits longer only for its turn at a store that answers: see Call.WaitFor. It panics only if the store
// did.
func (g *Guard) Execute(ctx context.Context, p *Plan) Decision { return g.executor.Execute(ctx, p) }

// Use wraps the decisions of Execute, for example to count or log them. The Executor that wrap returns must
// call next. Use must be called before the first request.
func (g *Guard) Use(wrap func(next Executor) Executor) { g.executor = wrap(g.executor) }

// unwrapped is the Executor of a guard before any Use.
type unwrapped struct{ guard *Guard }

func (u unwrapped) Execute(ctx context.Context, p *Plan) Decision {
	return u.guard.executeWithBlocks(ctx, p)
}

func (g *Guard) executeWithBlocks(ctx context.Context, p *Plan) Decision {
	p.began = time.Now()
	g.noteReservations(p)
	p.addChecks()
	d := g.execute(ctx, p)
	if d.Allowed || ctx.Err() != nil {
		p.conclude(mayBeServed)
	} else {
		p.conclude(notServed)
	}
	if len(p.checks) == 0 {
		return d
	}
	return g.applyBlocks(ctx, p, d)
}

func (g *Guard) execute(ctx context.Context, p *Plan) Decision {
	ops := p.all
	if ops[0].Fixed == CauseExempt {
		return Decision{Reason: Allowed, Cause: CauseExempt, Allowed: true}
	}
	for _, op := range ops {
		if op.releasesInFallback() && !op.Unsure {
			g.releaseInFallback(op)
		}
	}

	if i := slices.IndexFunc(ops, (*Operation).alwaysDenies); i >= 0 {
		g.ask(ctx, p, (*Operation).settles)
		return Decision{Reason: RateLimited, Cause: ops[i].Fixed, Governing: i}
	}
	if slices.ContainsFunc(ops, (*Operation).isUnsent) {
		if d := g.decideUnsent(p); !d.Allowed {
			return d
		}
	}
	if cause := g.ask(ctx, p, (*Operation).needsStore); cause != CauseNone {
		return g.decideWithoutStore(ctx, p, cause)
	}
	if slices.ContainsFunc(ops, (*Operation).holds) {
		g.resolveHeld(ctx, p)
	}
	g.discountRefunds(p)
	return combine(ops)
}

// releaseInFallback frees a slot of the fallback limiter, which may have allowed the request that has ended. If that
// holds none in this bucket, it marks op as Unsure.
func (g *Guard) releaseInFallback(op *Operation) {
	if op.Endpoint.HasOwnFallback() {
		allSlots := op.Bucket().Read().WithNeed(op.Limits[0].Capacity)
		_, op.Unsure = g.askFallback(allSlots)
	}
	if !op.Unsure {
		g.askFallback(op.Charge)
	}
}

func (op *Operation) needsStore() bool { return op.Fixed == CauseNone }

func (op *Operation) isUnsent() bool { return op.Fixed == CauseInvalid }

// neverFits tells whether op is denied whatever its bucket holds.
func (op *Operation) neverFits() bool { return !op.needsStore() && !op.Result.Allowed }

// alwaysDenies tells whether op denies the request, whatever any bucket holds.
func (op *Operation) alwaysDenies() bool { return op.neverFits() && op.Votes() }

// settles tells whether op concerns a request that was allowed earlier, and so must be made even if the call is denied.
func (op *Operation) settles() bool {
	return op.needsStore() && (op.Returns() || op.Op == limit.Report)
}

func (op *Operation) acquires() bool { return op.Op == limit.Acquire }

func (op *Operation) releasesInFallback() bool {
	return op.Op == limit.Release && op.Endpoint.FailMode == limit.FailOpen
}

// ask sends the chosen operations to the store. It returns the cause if that fails.
func (g *Guard) ask(ctx context.Context, p *Plan, chosen func(*Operation) bool) Cause {
	b := p.choose(chosen)
	if len(b.charges) == 0 {
		return CauseNone
	}
	cause := g.askStore(ctx, p, b.charges, b.results)
	if cause == CauseNone {
		b.keepResults(isAny)
	}
	return cause
}

// decideUnsent applies the fail mode of the policies that cannot count the request, as if the store were down for them.
func (g *Guard) decideUnsent(p *Plan) Decision {
	return g.askFailMode(p, CauseInvalid, func(op *Operation) bool { return op.isUnsent() && isEnforced(op) })
}

// decideWithoutStore decides by the decision table. Shadow policies are decided apart from the others, so that they
// cannot affect them.
func (g *Guard) decideWithoutStore(ctx context.Context, p *Plan, cause Cause) Decision {
	d := g.chargeOnceWithoutStore(ctx, p, cause)
	if d.Allowed && slices.ContainsFunc(p.all, isShadow) {
		noteShadow(&d, g.byFailMode(p, cause, isShadow))
	}
	return d
}

// byFailMode decides some of the operations without the store.
func (g *Guard) byFailMode(p *Plan, cause Cause, counts func(*Operation) bool) Decision {
	ops := p.all
	if i, found := certainDenial(ops, counts); found {
		return Decision{Reason: RateLimited, Cause: ops[i].Fixed, Governing: i}
	}
	return g.askFailMode(p, cause, func(op *Operation) bool {
		wasInFallback := op.isUnsent() || op.releasesInFallback() // See execute.
		return counts(op) && !wasInFallback && !isHopeless(op, ops, counts)
	})
}

// maxInFailMode bounds the requests in askFailMode. The fallback limiter decides one at a time, and the way to its lock
// doubles a goroutine's stack. So thousands that time out together wait here, where each needs 8 KiB less.
const maxInFailMode = 64

// askFailMode decides the chosen operations by their fail modes.
func (g *Guard) askFailMode(p *Plan, cause Cause, chosen func(*Operation) bool) Decision {
	g.inFailMode <- struct{}{}
	defer func() { <-g.inFailMode }()
	b := g.chooseForFallback(p, chosen)
	d := g.takeTurns(b, cause)
	if d.Allowed {
		for _, op := range b.reserving() {
			g.useCredit(op)
		}
	}
	if len(b.operations) > 0 {
		op := b.operations[d.Governing]
		op.awaitsRefund = b.isReservation(d.Governing) || g.mayBeRefundedAfterTimeout(p, op, d)
		d.RetryAfter = g.waitWithoutStore(op, b, d.RetryAfter)
		d.Governing = slices.Index(p.all, op)
	}
	if p.all[d.Governing].IsSlot() {
		d.RetryAfter = 0 // Another request can end at any moment.
	}
	return d
}

// takeTurns is failMode, and also sets the delay of each operation that has joined a queue.
func (g *Guard) takeTurns(b *fallbackBatch, cause Cause) Decision {
	if !slices.ContainsFunc(b.charges, func(c FallbackCharge) bool { return c.Queue > 0 }) {
		return g.failMode(b.charges, cause)
	}
	g.replica.counting.Lock() // No other request may join between the charge and the reading.
	defer g.replica.counting.Unlock()
	d := g.failMode(b.charges, cause)
	for i, c := range b.charges {
		if op := b.operations[i]; d.Allowed && c.Queue > 0 && op.CanWait { // Its turn comes when the queue is empty again.
			op.Delay, _ = g.askFallback(c.Bucket().Read().WithNeed(c.Queue))
			op.Delay = min(op.Delay, op.MaxDelay)
		}
	}
	return d
}

// mayBeRefundedAfterTimeout tells whether op was denied after a timeout, while tokens of its bucket may come back.
func (g *Guard) mayBeRefundedAfterTimeout(p *Plan, op *Operation, d Decision) bool {
	return d.Reason == EmergencyLocalLimit && d.Cause.Outcome() == Timeout && g.mayBeRefilled(op.Key, p.began)
}

// waitWithoutStore returns the retry time for the operation that governs a decision of the fail modes. It shortens the
// fallback limiter's wait if that includes tokens which can come back at any moment.
func (g *Guard) waitWithoutStore(op *Operation, b *fallbackBatch, wait time.Duration) time.Duration {
	switch {
	case op.awaitsRefund:
		return min(wait, briefRetry)
	case op.Quota && op.Endpoint.HasOwnFallback() && len(b.reserving()) > 0:
		return min(wait, g.waitForUsage(b.checks()))
	default:
		return wait
	}
}
