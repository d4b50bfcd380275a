package redisstore

import (
	"sync"
	"sync/atomic"

	"github.com/honestlimit/ratelimit/internal/failure"
)

// queue holds the calls that wait for a connection. Its lock is never held while anything waits.
type queue struct {
	// wake has a token while there may be calls that no worker has been woken for.
	wake chan struct{}

	refusing atomic.Uint32 // the failure.Cause of every push, CauseNone while the queue is open; written under mu

	mu     sync.Mutex
	ring   []*failure.Call
	head   int
	count  int
	closed bool
}

func newQueue(size int) *queue {
	return &queue{wake: make(chan struct{}, 1), ring: make([]*failure.Call, size)}
}

// push queues c, or returns why it does not.
func (q *queue) push(c *failure.Call) failure.Cause {
	q.mu.Lock()
	defer q.mu.Unlock()
	if cause := q.refusal(); cause != failure.CauseNone {
		return cause
	}
	if q.count == len(q.ring) {
		return failure.CauseQueueFull
	}
	q.ring[(q.head+q.count)%len(q.ring)] = c
	q.count++
	q.signal()
	return failure.CauseNone
}

// take appends up to n calls to into, the oldest first, and wakes another worker if any are left.
func (q *queue) take(into []*failure.Call, n int) []*failure.Call {
	q.mu.Lock()
	defer q.mu.Unlock()
	for n = min(n, q.count); n > 0; n-- {
		into = append(into, q.ring[q.head])
		q.ring[q.head] = nil
		q.head = (q.head + 1) % len(q.ring)
		q.count--
	}
	if q.count > 0 {
		q.signal()
	}
	return into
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
	return q.take(nil, len(q.ring))
}

// close turns every call away for ever, and returns those that were waiting.
func (q *queue) close() []*failure.Call {
	q.mu.Lock()
	q.closed = true
	q.refusing.Store(uint32(failure.CauseClosed))
	q.mu.Unlock()
	return q.take(nil, len(q.ring))
}

// refusal is the cause with which a push would fail now, CauseNone if the queue is open. It never blocks.
func (q *queue) refusal() failure.Cause { return failure.Cause(q.refusing.Load()) }

func (q *queue) len() int {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.count
}

func (q *queue) signal() {
	select {
	case q.wake <- struct{}{}:
	default:
	}
}
