package failure

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/honestlimit/ratelimit/pkg/limit"
)

// A cost that is reported after the response has been used, so it must be charged even if the store is away when the
// report comes. Such charges are kept for lateTime and made when the store is back. One whose answer never arrives may
// be made twice.
//
// The end of a running request is kept as well, for as long as the request counts. It makes no difference if that is
// told twice. A refund is kept if it knows when its request was charged, and has certainly not been made.
//
// The slots and estimates that the store takes for a request that no longer waits are given back in the same way, and
// so is the cost of one that has got a 503.
const (
	lateTime     = 10 * time.Second
	refundTime   = 10 * time.Minute       // A refund that is lost costs a client who has done nothing wrong.
	lateInterval = 100 * time.Millisecond // between two attempts
	maxLate      = 10_000                 // charges kept at once
	lateBatch    = 256                    // charges of one attempt
)

// late keeps charges for later.
type late struct {
	wake chan struct{} // has a token when there is something to do

	mu      sync.Mutex
	charges []lateCharge
	stats   LateStats
}

type lateCharge struct {
	limit.Charge
	until time.Time
}

// LateStats tells what became of costs that were reported while the store was away.
type LateStats struct {
	// Waiting is how many wait for the store now.
	Waiting int `json:"waiting"`
	// Made counts those that were charged later, Lost those that were given up.
	Made uint64 `json:"made"`
	Lost uint64 `json:"lost"`
}

// Late returns what became of costs that were reported while the store was away.
func (g *Guard) Late() LateStats {
	g.late.mu.Lock()
	defer g.late.mu.Unlock()
	stats := g.late.stats
	stats.Waiting = len(g.late.charges)
	return stats
}

// keep keeps what must be made later of the charges of a call that has failed. The request was decided without the
// store then, so the store must not count it as running.
func (l *late) keep(charges []limit.Charge, cause Cause, f fate) {
	mayBeCharged := cause.MayBeCharged() && f != unsent
	for i := range charges {
		switch c := charges[i]; {
		case c.Operation() == limit.Release, c.Operation() == limit.Acquire && mayBeCharged:
			l.release(&c)
		case reportsUsage(c) && f != inFlight:
			l.report(&c)
		case c.Operation() == limit.Refund && c.Cost < 0 && c.ChargedAt != 0 && !mayBeCharged:
			l.add(lateCharge{c, time.Now().Add(refundTime)})
		}
	}
}

// giveBack queues the releases and refunds for a call that the store decided after its caller had stopped waiting.
// An ordinary cost is refunded only if the request is known to have got a 503: a caller that hung up may have let it
// pass.
func (l *late) giveBack(charges []limit.Charge, results []limit.Result, hasTimedOut bool) {
	isAllowed := !Vetoed(charges, results)
	isUnserved := hasTimedOut && slices.ContainsFunc(charges, failsClosed)
	for i := range charges {
		c, r := &charges[i], &results[i]
		part, isConditional := c.Conditional()
		switch {
		case c.Operation() == limit.Acquire:
			l.release(c)
		case c.Operation() != limit.Spend || !isConditional || !isAllowed || !r.Allowed:
		case c.IsEstimate:
			if !isUnserved {
				part.Requests = 0
			}
			l.add(lateCharge{refundOf(part, r.ChargedAt), time.Now().Add(refundTime)})
		case isUnserved && l.hasSpareRoom():
			l.add(lateCharge{refundOf(part, r.ChargedAt), time.Now().Add(lateTime)})
		}
	}
}

func failsClosed(c limit.Charge) bool {
	return !c.Shadow && c.Endpoint != nil && c.Endpoint.FailMode == limit.FailClosed
}

func reportsUsage(c limit.Charge) bool { return c.Charging == limit.AfterResponse && c.Cost > 0 }

// Unanswered is for a store that is about to fail c, although its server may still run it. It returns a copy of c, or
// nil if the answer would change nothing. The store must finish the copy if it gets the answer after all, and fail it
// when it stops waiting.
func (c *Call) Unanswered() *Call {
	late, hasReports := c.late, c.whole != nil && slices.ContainsFunc(c.Charges, reportsUsage)
	canUndo := func(c limit.Charge) bool { return c.IsEstimate || c.Operation() == limit.Spend && failsClosed(c) }
	if late == nil || c.Route.Denied || !hasReports && !slices.ContainsFunc(c.Charges, canUndo) {
		return nil
	}
	if hasReports {
		c.whole.fate = inFlight
	}
	return NewPart(slices.Clone(c.Charges), c.Deadline, func(c *Call) {
		if c.cause == CauseNone {
			late.giveBack(c.Charges, c.Results, true)
		}
		for i := range c.Charges {
			switch {
			case !hasReports || !reportsUsage(c.Charges[i]):
			case c.cause == CauseNone:
				late.count(&late.stats.Made)
			default:
				late.report(&c.Charges[i])
			}
		}
	})
}

// report keeps the usage that c reports.
func (l *late) report(c *limit.Charge) {
	l.add(lateCharge{c.Bucket().Report(c.Cost), time.Now().Add(lateTime)})
}

// count raises a counter of l.stats.
func (l *late) count(counter *uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	*counter++
}

// release keeps the release of the slot of c.
func (l *late) release(c *limit.Charge) {
	l.add(lateCharge{c.Bucket().Release(c.Request), time.Now().Add(c.Limits[0].Window())})
}

// hasSpareRoom keeps the refunds of plain costs, of which there can be many, from crowding out usage and estimates.
func (l *late) hasSpareRoom() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.charges) < maxLate/2
}

// needsEnd tells whether c takes something that only the end of its request gives back.
func needsEnd(c limit.Charge) bool { return c.IsEstimate || c.Operation() == limit.Acquire }

// MayBeCharged tells whether the store may have made the charges of a call that ended so. This process closes
// a connection with calls in flight when it leaves a master, so that includes CauseClosed.
func (c Cause) MayBeCharged() bool {
	return c == CauseNone || c == CauseIOTimeout || c == CauseReset || c == CauseClosed || c == CauseProtocol
}

func (l *late) add(c lateCharge) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.charges) == maxLate {
		l.stats.Lost++
		return
	}
	l.charges = append(l.charges, c)
	select {
	case l.wake <- struct{}{}:
	default:
	}
}

// take returns the oldest charges, and gives up those that have waited too long.
func (l *late) take(n int) []lateCharge {
	l.mu.Lock()
	defer l.mu.Unlock()
	now, waited := time.Now(), len(l.charges)
	l.charges = slices.DeleteFunc(l.charges, func(c lateCharge) bool { return !c.until.After(now) })
	l.stats.Lost += uint64(waited - len(l.charges))
	n = min(n, len(l.charges))
	taken := slices.Clone(l.charges[:n])
	l.charges = slices.Delete(l.charges, 0, n)
	return taken
}

// Run makes the charges that came too late for the store, until ctx ends.
func (g *Guard) Run(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-g.late.wake:
		}
		for g.Late().Waiting > 0 {
			select {
			case <-ctx.Done():
				return
			case <-time.After(lateInterval):
			}
			g.makeLate()
		}
	}
}

func (g *Guard) makeLate() {
	n := lateBatch
	if g.breaker != nil && g.breaker.State() != Closed {
		n = 0
	}
	for _, c := range g.late.take(n) {
		call := NewPart([]limit.Charge{c.Charge}, time.Now().Add(g.cfg.Budget), func(call *Call) {
			switch mayBeCharged := call.cause.MayBeCharged() && call.fate != unsent; {
			case call.cause == CauseNone:
				g.late.count(&g.late.stats.Made)
			case call.fate == inFlight:
			case c.Operation() == limit.Refund && mayBeCharged: // It must not be made twice.
				g.late.count(&g.late.stats.Lost)
			default:
				g.late.add(c)
			}
		})
		call.late, call.whole = &g.late, call
		g.store.Submit(call)
	}
}
