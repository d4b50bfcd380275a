// This file makes sure that a concurrency slot stays released when Redis forgets its latest writes.
//
// Replication is asynchronous, so a new master may have the acquisition of a slot without its release. So may a master
// that restarts from a file. The slot would stay taken until it expires. A release is idempotent, so a Repeater
// remembers the recent ones, and sends them again whenever it may be talking to another server.

package cluster

import (
	"context"
	"sync"
	"time"

	"github.com/honestlimit/ratelimit/internal/redis/redisconn"
	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/pkg/limit"
)

const (
	batchSize = 64
	// After a batch, the pause is pauseFactor times as long as the batch took, and at most maxPause. All service replicas
	// repeat at the same time, and must leave Redis to the requests.
	pauseFactor = 9
	maxPause    = time.Second
	// retryInterval is the time between two passes over the releases that are due.
	retryInterval = 100 * time.Millisecond
	sendTimeout   = time.Second
)

// Repeater is a failure.Store in front of another one. It is safe for concurrent use.
type Repeater struct {
	submit func(*failure.Call)
	wake   chan struct{} // has a token if releases have become due

	mu  sync.Mutex
	log releaseLog
}

// newRepeater returns a Repeater that passes calls to submit, which is the Submit of a failure.Store.
func newRepeater(submit func(*failure.Call)) *Repeater {
	return &Repeater{submit: submit, wake: make(chan struct{}, 1), log: releaseLog{known: map[slotKey]*release{}}}
}

// Submit passes c on, and remembers its releases. If c fails, it is still up to the caller to try them again.
func (r *Repeater) Submit(c *failure.Call) {
	for i := range c.Charges {
		if c.Charges[i].IsSlot() {
			r.submitWithSlots(c)
			return
		}
	}
	r.submit(c)
}

// submitWithSlots also looks after a request that was denied and tries again with the same slot ID. The release of its
// first attempt must not free the slot that it gets now. So that release is canceled or, if it is in flight, awaited.
func (r *Repeater) submitWithSlots(c *failure.Call) {
	r.mu.Lock()
	earlier := r.log.undoing(c.Charges)
	for _, e := range earlier {
		if r.log.isInFlight(e) {
			e.waiting = append(e.waiting, c)
			r.mu.Unlock()
			return
		}
	}
	for _, e := range earlier {
		r.log.forget(e)
	}
	for i := range c.Charges {
		if charge := &c.Charges[i]; charge.Op == limit.Release {
			r.log.noteSent(charge)
		}
	}
	r.mu.Unlock()
	if earlier != nil {
		c = r.secondAttempt(c, earlier)
	}
	r.submit(c)
}

// secondAttempt returns a call that completes c. Unless it is allowed, the canceled releases are made after all.
func (r *Repeater) secondAttempt(c *failure.Call, canceled []*release) *failure.Call {
	attempt := c.Part(c.Charges, func(attempt *failure.Call) {
		if attempt.Cause() != failure.CauseNone || failure.Vetoed(attempt.Charges, attempt.Results) {
			for _, e := range canceled {
				r.Release(new(e.charge()))
			}
		}
		switch {
		case attempt.Bug() != nil:
			c.Panic(attempt.Bug())
		case attempt.Cause() != failure.CauseNone:
			c.Fail(attempt.Cause())
		default:
			copy(c.Results, attempt.Results)
			c.Finish()
		}
	})
	attempt.Route = c.Route
	return attempt
}

// Release frees the slot of c, which is an Acquire or a Release. It sends the release now, and again until it succeeds.
// It does not block.
func (r *Repeater) Release(c *limit.Charge) {
	r.mu.Lock()
	e := r.log.start(c)
	r.mu.Unlock()
	if e != nil {
		r.send(e, func() {})
	}
}

// Repeat has the recent releases sent again, the latest first. It does not block.
func (r *Repeater) Repeat() {
	r.mu.Lock()
	r.log.repeat()
	r.mu.Unlock()
	r.wakeUp()
}

func (r *Repeater) wakeUp() {
	select {
	case r.wake <- struct{}{}:
	default:
	}
}

// Run sends the releases that are due until ctx ends.
func (r *Repeater) Run(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-r.wake:
		}
		r.mu.Lock()
		due := r.log.due.Len()
		r.mu.Unlock()
		for ; due > 0 && ctx.Err() == nil; due -= batchSize {
			start := time.Now()
			r.sendBatch(min(due, batchSize))
			redisconn.Sleep(ctx, min(pauseFactor*time.Since(start), maxPause))
		}
		redisconn.Sleep(ctx, retryInterval)
	}
}

// sendBatch sends up to n releases that are due, and waits for the answers.
func (r *Repeater) sendBatch(n int) {
	r.mu.Lock()
	batch := r.log.startDue(n)
	r.mu.Unlock()
	var answers sync.WaitGroup
	answers.Add(len(batch))
	for _, e := range batch {
		r.send(e, answers.Done)
	}
	answers.Wait()
}

// send sends a release that the log has as in flight, and calls done when it is answered.
func (r *Repeater) send(e *release, done func()) {
	r.submit(failure.NewPart([]limit.Charge{e.charge()}, time.Now().Add(sendTimeout), func(c *failure.Call) {
		defer done()
		r.mu.Lock()
		isDue, waiting := c.Cause() != failure.CauseNone || e.again, e.waiting
		e.again, e.waiting = false, nil
		if isDue {
			r.log.retry(e)
		} else {
			r.log.addRecent(e)
		}
		r.mu.Unlock()
		for _, call := range waiting {
			r.submitWithSlots(call)
		}
		if isDue { // Any earlier, the release could be in flight again before those calls have canceled it.
			r.wakeUp()
		}
	}))
}
