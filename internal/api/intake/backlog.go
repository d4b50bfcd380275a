package intake

import (
	"cmp"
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
	// overloadedFor is how long the service counts as overloaded after a call was shed or missed its deadline.
	overloadedFor = 10 * time.Second
	// minCalls can always be in flight.
	minCalls = 128
)

// backlog notices when more calls arrive than the CPU can answer, even by their fail modes, which cost as much as a
// decision. To work on all of them would make every one miss its deadline. So while the backlog stands, a call is
// admitted only if those ahead of it will end within a third of its time, not counting their way to Redis and back.
type backlog struct {
	roundTrips *RoundTrips

	arrived             arrivals
	running             atomic.Int64              // calls whose handler has begun
	ended, missed, shed atomic.Int64              // in this interval
	perSecond           atomic.Int64              // how many calls end while the backlog stands; 0 if it does not
	began               atomic.Pointer[time.Time] // of this interval
	lastFailure         atomic.Pointer[time.Time] // the end of the last interval in which any call was shed or expired

	mu           sync.Mutex
	missedInARow int       // intervals in a row in which many calls missed their deadline
	lastShed     time.Time // the end of the last interval in which calls were shed or expired
}

// willMissDeadline tells whether a call that arrives now should be shed.
func (b *backlog) willMissDeadline(ctx context.Context) bool {
	if b.perSecond.Load() == 0 {
		return false
	}
	now := time.Now()
	b.tick(now)
	perSecond, ahead := b.perSecond.Load(), b.arrived.count(now)+b.running.Load()
	deadline, ok := ctx.Deadline()
	if !ok || perSecond == 0 || ahead <= minCalls {
		return false
	}
	// Even with CPU to spare, a call waits for the round trip that is under way, and then for its own.
	left := deadline.Sub(now)
	allowed := min(left/3+2*b.roundTrips.shortest(), left*3/4)
	return float64(ahead) > float64(perSecond)*allowed.Seconds()
}

func (b *backlog) isOverloaded(now time.Time) bool {
	b.tick(now)
	last := b.lastFailure.Load()
	return last != nil && now.Sub(*last) < overloadedFor || b.arrived.count(now)+b.running.Load() > minCalls
}

// begin notes that the handler of a call has begun.
func (b *backlog) begin(ctx context.Context) {
	b.running.Add(1)
	b.arrived.remove(ctx)
}

// end notes that the handler of a call has ended, with an answer unless the call was shed.
// Only a missed deadline is a sign of overload: a client can cancel its call at any time.
func (b *backlog) end(now time.Time, wasShed, isExpired bool) {
	b.running.Add(-1)
	if !wasShed {
		b.ended.Add(1)
		if isExpired {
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
	if missed+shed > 0 {
		b.lastFailure.Store(new(now))
	}
	b.missedInARow++
	if length > standingFor { // No call has ended for so long, so these counts are those of an overload that is over.
		missed, shed = 0, 0
	}
	if missed < minCalls || 4*missed < ended {
		b.missedInARow = 0
	}
	switch {
	case b.missedInARow >= standingAfter || shed > 0:
		b.perSecond.Store(1 + int64(float64(ended)/length.Seconds()))
		b.lastShed = now
	case b.missedInARow == 0 && now.Sub(b.lastShed) > standingFor:
		b.perSecond.Store(0)
	}
}

// rememberFor is the shortest time for which RoundTrips remembers one, while others follow.
const rememberFor = 30 * time.Second

// RoundTrips finds the shortest recent round trip to Redis. Unlike the others, that one has not waited for the CPU.
// It is safe for concurrent use, and its zero value is usable.
type RoundTrips struct {
	mu             sync.Mutex
	began          time.Time     // of the current period
	current, older time.Duration // the shortest of a period; 0 before the first
}

// Note is for each round trip that has succeeded.
func (r *RoundTrips) Note(took time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if now := time.Now(); now.Sub(r.began) > rememberFor {
		r.began, r.current, r.older = now, took, cmp.Or(r.current, took)
	}
	r.current = min(r.current, took)
}

func (r *RoundTrips) shortest() time.Duration {
	r.mu.Lock()
	defer r.mu.Unlock()
	return min(r.current, r.older)
}
