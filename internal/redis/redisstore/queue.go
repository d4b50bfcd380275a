package redisstore

import (
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/pkg/limit"
)

// class says in which line a call waits. The lines take turns, so a flood of one class does not hold up the others.
type class uint8

const (
	// settling calls are releases, refunds and reports, or no request waits for them. Shedding one would spoil a count.
	settling class = iota
	plain
	// costly calls have more than plainLimits limits.
	costly
	// backlog calls are deferred usage reports. After an outage, all replicas have thousands, just when Redis comes back.
	backlog
	// aged calls have spent half of their time in another line. They get only the room that those leave, the newest
	// first: if the queue stands, it is better to decide some calls in time than all of them too late.
	aged
)

const (
	plainLimits = 16
	// slotsPerLimit is how many taken slots of a concurrency limit cost Redis as much time as one more limit.
	slotsPerLimit = 50
	// backlogWeight is how many limits another class gets for each one of the backlog.
	backlogWeight = 8
)

func (c class) weight() int {
	if c == backlog {
		return backlogWeight
	}
	return 1
}

// queued is a call in the queue.
type queued struct {
	call   *failure.Call
	limits int // of all its buckets, as a measure of its time in Redis
	since  time.Time
}

func newQueued(c *failure.Call) (queued, class) {
	q, isRequest, isReport := queued{call: c, since: time.Now()}, false, false
	for i := range c.Charges {
		q.limits += len(c.Charges[i].Limits)
		if c.Charges[i].IsSlot() {
			q.limits += int(c.Charges[i].Limits[0].Tokens() / slotsPerLimit)
		}
		op := c.Charges[i].Operation()
		isRequest = isRequest || op == limit.Spend || op == limit.Acquire
		isReport = isReport || op == limit.Report
	}
	switch {
	case isReport && c.Context == nil:
		return q, backlog
	case q.limits > plainLimits:
		return q, costly
	case isRequest && c.Context != nil:
		return q, plain
	default:
		return q, settling
	}
}

// line is a queue of calls, the oldest first.
type line struct {
	calls []queued
	head  int // The calls before it are taken.
}

func (l *line) isEmpty() bool { return l.head == len(l.calls) }

func (l *line) oldest() queued { return l.calls[l.head] }

func (l *line) newest() queued { return l.calls[len(l.calls)-1] }

func (l *line) add(q queued) {
	if l.head > len(l.calls)/2 {
		l.calls, l.head = slices.Delete(l.calls, 0, l.head), 0
	}
	l.calls = append(l.calls, q)
}

func (l *line) takeOldest() queued {
	q := l.oldest()
	l.calls[l.head] = queued{}
	l.head++
	return q
}

func (l *line) takeNewest() queued {
	q := l.newest()
	l.calls = slices.Delete(l.calls, len(l.calls)-1, len(l.calls))
	return q
}

// queue holds the calls that wait for a connection, or for room in the window. Its lock is never held while anything
// waits.
type queue struct {
	// wake has a token if a worker should look for calls.
	wake chan struct{}
	size int

	refusing atomic.Uint32 // the failure.Cause of every push, CauseNone while the queue is open; written under mu

	mu     sync.Mutex
	lines  [aged + 1]line
	served [aged]int // how many limits each class is ahead of the least served one
	count  int
	closed bool

	window     window
	saturation saturation
}

func newQueue(size int, w window) *queue {
	return &queue{wake: make(chan struct{}, 1), size: size, window: w}
}

// push queues c, or returns why it does not.
func (q *queue) push(c *failure.Call) failure.Cause {
	entry, class := newQueued(c)
	q.mu.Lock()
	defer q.mu.Unlock()
	if cause := q.refusal(); cause != failure.CauseNone {
		return cause
	}
	if q.count == q.size {
		return failure.CauseQueueFull
	}
	q.lines[class].add(entry)
	q.count++
	q.signalIfReady(entry.since)
	return failure.CauseNone
}

// take appends the calls of one round trip to into: up to n, and as many as the window allows. It wakes another worker
// if there is room for more. In addition, it appends calls whose callers have stopped waiting, so that the worker can
// drop them. The worker must pass the flight to done.
func (q *queue) take(into []*failure.Call, n int) ([]*failure.Call, flight) {
	q.mu.Lock()
	defer q.mu.Unlock()
	before, now := len(into), time.Now()
	q.noteAged(&q.lines[plain], now)
	q.noteAged(&q.lines[costly], now)
	for _, l := range [...]*line{&q.lines[aged], &q.lines[settling], &q.lines[backlog]} {
		for !l.isEmpty() && l.oldest().call.WaitsUntil().Before(now) {
			into = append(into, l.takeOldest().call)
		}
	}

	q.window.decay(now)
	f := flight{sent: now}
	for room := q.window.room(now); n > 0 && f.limits < room; n-- {
		var next queued
		if class := q.leastServed(); class != aged {
			next = q.lines[class].takeOldest()
			q.served[class] += next.limits * class.weight()
		} else if !q.lines[aged].isEmpty() {
			next = q.lines[aged].takeNewest()
		} else {
			break
		}
		into, f.limits = append(into, next.call), f.limits+next.limits
	}
	q.carryOver()
	q.count -= len(into) - before
	f.isFull = q.count > 0
	if pause := q.window.add(f); pause > 0 {
		time.AfterFunc(pause, q.signal)
	}
	q.signalIfReady(now)
	return into, f
}

// done frees the room of a flight.
func (q *queue) done(f flight, s sample) {
	q.mu.Lock()
	defer q.mu.Unlock()
	now := time.Now()
	q.saturation.note(&q.window, f, s, now)
	q.window.remove(f, s, now)
	q.signalIfReady(now)
}

// noteConnection takes the shortest round trip with which a new connection was checked.
func (q *queue) noteConnection(shortest time.Duration) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.window.guessBase(shortest)
}

func (q *queue) isSaturated() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.saturation.isSaturated(time.Now())
}

// noteAged moves the calls that have spent half of the time that a round trip leaves them.
func (q *queue) noteAged(l *line, now time.Time) {
	reply := now.Add(q.window.latest)
	for !l.isEmpty() && now.Sub(l.oldest().since) > l.oldest().call.WaitsUntil().Sub(reply) {
		q.lines[aged].add(l.takeOldest())
	}
}

// leastServed returns the class whose turn it is. That is aged if no other has a call.
func (q *queue) leastServed() class {
	least := aged
	for c := range aged {
		if !q.lines[c].isEmpty() && (least == aged || q.served[c] < q.served[least]) {
			least = c
		}
	}
	return least
}

// carryOver lets the next round trip continue the turns of this one, which may have had room for only one call. A class
// earns no turns while it has no calls.
func (q *queue) carryOver() {
	least := math.MaxInt
	if c := q.leastServed(); c != aged {
		least = q.served[c]
	}
	for c := range aged {
		q.served[c] = max(q.served[c]-least, 0)
	}
}

// takeAll empties the queue.
func (q *queue) takeAll() (calls []*failure.Call) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for i := range q.lines {
		for !q.lines[i].isEmpty() {
			calls = append(calls, q.lines[i].takeOldest().call)
		}
	}
	q.count = 0
	return calls
}

// open accepts calls again, unless the queue was closed.
func (q *queue) open() {
	q.mu.Lock()
	defer q.mu.Unlock()
	if !q.closed {
		q.refusing.Store(uint32(failure.CauseNone))
	}
}

// refuse turns every call away with c, and returns those that were waiting.
func (q *queue) refuse(c failure.Cause) []*failure.Call {
	q.mu.Lock()
	if !q.closed {
		q.refusing.Store(uint32(c))
	}
	q.mu.Unlock()
	return q.takeAll()
}

// close turns every call away for ever, and returns those that were waiting.
func (q *queue) close() []*failure.Call {
	q.mu.Lock()
	q.closed = true
	q.refusing.Store(uint32(failure.CauseClosed))
	q.mu.Unlock()
	return q.takeAll()
}

// refusal is the cause with which a push would fail now, CauseNone if the queue is open. It never blocks.
func (q *queue) refusal() failure.Cause { return failure.Cause(q.refusing.Load()) }

func (q *queue) len() int {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.count
}

// signalIfReady wakes a worker if that could send something. The caller holds q.mu.
func (q *queue) signalIfReady(now time.Time) {
	if q.count > 0 && q.window.room(now) > 0 {
		q.signal()
	}
}

func (q *queue) signal() {
	select {
	case q.wake <- struct{}{}:
	default:
	}
}
