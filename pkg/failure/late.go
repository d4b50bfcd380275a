package failure

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/honestlimit/ratelimit/pkg/limit"
)

// A cost that is reported after the response has been used, so it must be charged even if the store is away when the
// report comes. Such charges are kept for lateTime and made when the store is back. One whose answer got lost may be
// made twice.
//
// The end of a running request is kept as well, for as long as the request counts. It makes no difference if that is
// told twice. A refund is kept if it knows when its request was charged, and has certainly not been made.
//
// The slots and estimates that the store takes for a request that no longer waits are given back in the same way.
const (
	lateTime     = 10 * time.Second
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

// keep keeps what must be made later of the charges of a call. It has failed of the cause, or was answered when nobody
// waited any more. The request was decided without the store then, so the store must not count it as running.
// The results are needed only if the cause is CauseNone.
func (l *late) keep(charges []limit.Charge, results []limit.Result, cause Cause) {
	isAllowed := cause == CauseNone && !Vetoed(charges, results)
	for i := range charges {
		switch c := charges[i]; {
		case c.Operation() == limit.Release && cause != CauseNone, c.Operation() == limit.Acquire && cause.MayBeCharged():
			l.add(lateCharge{c.Bucket().Release(c.Request), time.Now().Add(c.Limits[0].Window())})
		case c.IsEstimate && isAllowed && c.IsCharged(true, results[i].Allowed):
			refund := c.Bucket().Refund(c.Cost)
			refund.ChargedAt = results[i].ChargedAt
			l.add(lateCharge{refund, time.Now().Add(lateTime)})
		case c.Charging == limit.AfterResponse && c.Cost > 0 && cause != CauseNone:
			l.add(lateCharge{c.Bucket().Report(c.Cost), time.Now().Add(lateTime)})
		case c.Operation() == limit.Refund && c.ChargedAt != 0 && !cause.MayBeCharged():
			l.add(lateCharge{c, time.Now().Add(lateTime)})
		}
	}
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
		g.store.Submit(NewPart([]limit.Charge{c.Charge}, time.Now().Add(g.cfg.Budget), func(call *Call) {
			cause := call.Cause()
			mustNotRepeat := c.Operation() == limit.Refund && cause.MayBeCharged()
			if cause != CauseNone && !mustNotRepeat {
				g.late.add(c)
				return
			}
			g.late.mu.Lock()
			defer g.late.mu.Unlock()
			if cause == CauseNone {
				g.late.stats.Made++
			} else {
				g.late.stats.Lost++
			}
		}))
	}
}
