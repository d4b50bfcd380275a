package failure

import (
	"context"
	"slices"
	"sync"
	"time"
)

// slotPauses are the times between the attempts to acquire a slot, as far as they fit into half of the timeout. Envoy
// does not wait for the release at the end of a request, so the next request of the same client can arrive first, also
// at another replica.
var slotPauses = [...]time.Duration{2 * time.Millisecond, 6 * time.Millisecond, 18 * time.Millisecond}

// maxSlotWaiters bounds the requests of one bucket that retry, so that a flood does not multiply the load on the store.
const maxSlotWaiters = 8

// resolveSlots finishes a request that acquires slots and was denied by the store. It retries if only slots were
// missing, and makes sure that a request that stays denied holds none.
func (g *Guard) resolveSlots(ctx context.Context, p *Plan) Decision {
	if full := missingSlot(p.all); full != nil && g.waiters.enter(full) {
		defer g.waiters.leave(full)
		g.retry(ctx, p)
	}
	d := combine(p.all)
	if d.Allowed || slices.ContainsFunc(p.all, (*Operation).vetoes) {
		return d
	}
	// Only the quotas deny the request, so the store has given it its slots.
	var releases batch
	for _, op := range p.all {
		if op.acquires() && op.Result.Allowed {
			releases.add(op, op.Inverse())
		}
	}
	if len(releases.charges) > 0 {
		g.askStore(ctx, p.began, releases.charges, releases.results) // If this fails, the guard repeats it later.
	}
	return d
}

func (op *Operation) vetoes() bool { return op.Votes() && !op.Result.Allowed }

// missingSlot returns an operation that found no free slot, if the request lacks nothing but slots.
func missingSlot(ops []*Operation) *Operation {
	isFull := func(op *Operation) bool { return op.acquires() && op.vetoes() }
	i := slices.IndexFunc(ops, isFull)
	if i < 0 || !tally(ops, func(op *Operation) bool { return isEnforced(op) && !isFull(op) }).Allowed {
		return nil
	}
	return ops[i]
}

// retry repeats what the store has not charged of a denied request. It changes the results only if the store charges
// it, so a failure of the store leaves the request denied.
func (g *Guard) retry(ctx context.Context, p *Plan) {
	var again batch
	for _, op := range p.all {
		uncharged, ok := op.Conditional()
		if ok && op.needsStore() && (op.Result.Allowed || op.IsSlot()) {
			again.add(op, uncharged)
		}
	}
	until, deadline := p.began.Add(g.cfg.Budget/2), p.began.Add(g.cfg.Budget)
	if callers, ok := ctx.Deadline(); ok && callers.Before(deadline) {
		deadline = callers
	}
	for _, pause := range slotPauses {
		if hasTime := time.Until(until) >= pause && time.Until(deadline) >= pause+2*callerMargin; !hasTime {
			return
		}
		time.Sleep(pause)
		if ctx.Err() != nil || g.askStore(ctx, p.began, again.charges, again.results) != CauseNone {
			return
		}
		if !Vetoed(again.charges, again.results) {
			again.keepResults()
			return
		}
	}
}

// slotWaiters counts the requests that retry, by bucket.
type slotWaiters struct {
	mu    sync.Mutex
	count map[string]int64
}

func (w *slotWaiters) enter(op *Operation) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.count[op.Key] >= min(op.Limits[0].Capacity, maxSlotWaiters) {
		return false
	}
	if w.count == nil {
		w.count = map[string]int64{}
	}
	w.count[op.Key]++
	return true
}

func (w *slotWaiters) leave(op *Operation) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.count[op.Key]--
	if w.count[op.Key] == 0 {
		delete(w.count, op.Key)
	}
}
