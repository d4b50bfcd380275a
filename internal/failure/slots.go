package failure

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/honestlimit/ratelimit/pkg/limit"
)

// slotPauses are the times between the attempts to acquire a slot, as far as they fit into half of the budget. Envoy
// does not wait for the release at the end of a request, so the next request of the same client can arrive first, also
// at another replica.
var slotPauses = [...]time.Duration{2 * time.Millisecond, 6 * time.Millisecond, 18 * time.Millisecond}

// maxSlotWaiters bounds the requests of one bucket that retry, so that a flood does not multiply the load on the store.
const maxSlotWaiters = 8

// resolveSlots finishes a request that acquires slots and was denied by the store. It retries if only slots were
// missing, and makes sure that a request that stays denied holds none.
func (g *Guard) resolveSlots(
	ctx context.Context, began time.Time, charges []limit.Charge, results []limit.Result,
) Decision {
	ctx, cancel := context.WithDeadline(ctx, began.Add(g.cfg.Budget))
	defer cancel()
	if full := missingSlot(charges, results); full != nil && g.waiters.enter(full) {
		defer g.waiters.leave(full)
		g.retry(ctx, began.Add(g.cfg.Budget/2), charges, results)
	}
	d := summarize(charges, results, false)
	if d.Allowed || Vetoed(charges, results) {
		return d
	}
	var releases []limit.Charge
	for i := range charges {
		if charges[i].Operation() == limit.Acquire && results[i].Allowed {
			releases = append(releases, charges[i].Inverse())
		}
	}
	if releases != nil {
		g.askStore(ctx, releases, make([]limit.Result, len(releases))) // If this fails, Run makes them later.
	}
	return d
}

// missingSlot returns a charge that found no free slot, if the request lacks nothing but slots.
func missingSlot(charges []limit.Charge, results []limit.Result) (full *limit.Charge) {
	results = slices.Clone(results)
	for i := range charges {
		if c := &charges[i]; c.Operation() == limit.Acquire && c.Votes() && !results[i].Allowed {
			full, results[i].Allowed = c, true
		}
	}
	if !summarize(charges, results, false).Allowed {
		return nil
	}
	return full
}

// retry repeats what the store has not charged of a denied request. It updates results only if the store charges it, so
// a failure of the store leaves the request denied.
func (g *Guard) retry(ctx context.Context, until time.Time, charges []limit.Charge, results []limit.Result) {
	var again []limit.Charge
	var indexes []int
	for i := range charges {
		if c, ok := charges[i].Conditional(); ok && (results[i].Allowed || c.IsSlot()) {
			again, indexes = append(again, c), append(indexes, i)
		}
	}
	theirs := make([]limit.Result, len(again))
	deadline, _ := ctx.Deadline()
	for _, pause := range slotPauses {
		if time.Until(until) < pause || time.Until(deadline) < pause+2*callerMargin {
			return
		}
		time.Sleep(pause)
		if ctx.Err() != nil || g.askStore(ctx, again, theirs) != CauseNone {
			return
		}
		if !Vetoed(again, theirs) {
			for k, i := range indexes {
				results[i] = theirs[k]
			}
			return
		}
	}
}

// slotWaiters counts the requests that retry, by bucket.
type slotWaiters struct {
	mu    sync.Mutex
	count map[string]int64
}

func (w *slotWaiters) enter(c *limit.Charge) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.count[c.Key] >= min(c.Limits[0].Capacity, maxSlotWaiters) {
		return false
	}
	w.count[c.Key]++
	return true
}

func (w *slotWaiters) leave(c *limit.Charge) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.count[c.Key]--; w.count[c.Key] == 0 {
		delete(w.count, c.Key)
	}
}
