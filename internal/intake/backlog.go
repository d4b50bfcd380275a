package intake

import (
	"context"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// interval is the time over which calls are counted.
	interval = 50 * time.Millisecond
	// standingAfter is how many intervals in a row a quarter of the calls must miss their deadline. One stall is not
	// enough.
	standingAfter = 2
	// standingFor is how long the backlog counts as standing after the last call was shed or missed its deadline.
	standingFor = 500 * time.Millisecond
	// minCalls can always be in flight.
	minCalls = 128
)

// backlog notices when more calls arrive than the CPU can answer, even by their fail modes, which cost as much as a
// decision. To work on all of them would make every one miss its deadline. So while the backlog stands, a call is
// admitted only if those ahead of it will end within a third of its time.
type backlog struct {
	arrived, running    atomic.Int64              // calls whose handler has not begun, and has
	ended, missed, shed atomic.Int64              // in this interval
	perSecond           atomic.Int64              // how many calls end while the backlog stands; 0 if it does not
	began               atomic.Pointer[time.Time] // of this interval

	mu       sync.Mutex
	late     int       // intervals in a row in which many calls missed their deadline
	lastShed time.Time // the end of the last interval in which calls were shed or late
}

// isHopeless tells whether a call that arrives now should be shed.
func (b *backlog) isHopeless(ctx context.Context) bool {
	perSecond := b.perSecond.Load()
	if perSecond == 0 {
		return false
	}
	deadline, ok := ctx.Deadline()
	ahead := b.arrived.Load() + b.running.Load()
	return ok && ahead > minCalls && float64(ahead) > float64(perSecond)*time.Until(deadline).Seconds()/3
}

// begin notes that the handler of a call has begun.
func (b *backlog) begin() {
	b.running.Add(1)
	if b.arrived.Add(-1) < 0 { // See endInterval.
		b.arrived.Add(1)
	}
}

// end notes that the handler of a call has ended, with an answer unless the call was shed.
func (b *backlog) end(ctx context.Context, wasShed bool) {
	b.running.Add(-1)
	now := time.Now()
	if !wasShed {
		b.ended.Add(1)
		// Only a missed deadline is a sign of overload: a client can cancel its call at any time.
		if deadline, ok := ctx.Deadline(); ok && now.After(deadline) {
			b.missed.Add(1)
		}
	}
	b.tick(now)
}

// tick ends the interval if it is over.
func (b *backlog) tick(now time.Time) {
	began := b.began.Load()
	if length := now.Sub(*began); length >= interval && b.began.CompareAndSwap(began, new(now)) {
		b.endInterval(now, length)
	}
}

func (b *backlog) endInterval(now time.Time, length time.Duration) {
	b.mu.Lock()
	defer b.mu.Unlock()
	ended, missed, shed := b.ended.Swap(0), b.missed.Swap(0), b.shed.Swap(0)
	b.late++
	if missed < minCalls || 4*missed < ended {
		b.late = 0
	}
	switch {
	case b.late >= standingAfter || shed > 0:
		b.perSecond.Store(1 + int64(float64(ended)/length.Seconds()))
		b.lastShed = now
	case b.late == 0 && now.Sub(b.lastShed) > standingFor:
		b.perSecond.Store(0)
		b.arrived.Store(0) // gRPC itself rejects some malformed calls after they have arrived.
	}
}
