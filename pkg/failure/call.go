package failure

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/honestlimit/ratelimit/internal/bucket/charging"
	"github.com/honestlimit/ratelimit/pkg/limit"
)

// Call is one request on its way through a store. The Guard may stop waiting for it at any time. The store completes
// the call all the same.
type Call struct {
	// Charges are what the store must decide, with distinct keys. Read-only.
	Charges []limit.Charge
	// Results has one entry for each charge. The store fills it before Finish.
	Results []limit.Result
	// Deadline is when the caller stops waiting, unless the store calls WaitFor. A store may fail a call that cannot meet
	// it.
	Deadline time.Time
	// Context is that of the request, which may have ended, and nil for a call that no request waits for. It tells to
	// which trace the call belongs.
	Context context.Context
	// Route belongs to the store.
	Route Route

	cause    Cause
	panicked any
	state    atomic.Uint32
	done     chan struct{} // of capacity 1
	timer    *time.Timer   // the guard's
	wait     *wait         // nil if no guard waits for the call
	release  func(*Call)   // called instead of done if the guard stopped waiting
	notify   func(*Call)   // called instead of done for a part of another call

	// These are for owner.go.
	owner     *owner   // nil if neither a guard nor Split has made the call
	reporter  *Call    // reports the outcome of just these charges, and is often this call; nil if none does
	delivery  delivery // of the charges
	splitter  Splitter // has made the call as a part of a larger one; nil otherwise
	isOverdue bool     // The call is a copy from Unanswered, so no request gets its results.
}

// delivery is what a store knows about the charges of a call, beyond the cause with which it completes.
type delivery uint8

const (
	// unsent charges have not left this process.
	unsent delivery = 1 + iota
	// handedOver charges get their outcome from other calls: see Call.Split and Call.Unanswered.
	handedOver
)

const (
	callPending uint32 = iota
	callCompleted
	callAbandoned // The request goes on without the results.
)

// NewCall returns a call that is submitted to a store directly, without a Guard. Done reports its completion.
func NewCall(charges []limit.Charge, deadline time.Time) *Call {
	return &Call{
		Charges: charges, Results: make([]limit.Result, len(charges)), Deadline: deadline,
		done: make(chan struct{}, 1),
	}
}

// NewPart returns a call that a store makes as a part of another one. When it is complete, done is called on the
// goroutine that completed it, and must not block.
func NewPart(charges []limit.Charge, deadline time.Time, done func(*Call)) *Call {
	return &Call{Charges: charges, Results: make([]limit.Result, len(charges)), Deadline: deadline, notify: done}
}

// Part is NewPart for a part without which c cannot be completed. The part has the Deadline and Context of c, and
// WaitFor and WaitsUntil apply to both.
func (c *Call) Part(charges []limit.Charge, done func(*Call)) *Call {
	part := NewPart(charges, c.Deadline, done)
	part.Context, part.wait, part.owner, part.splitter = c.Context, c.wait, c.owner, c.splitter
	if len(charges) == len(c.Charges) {
		part.reporter = c.reporter
	}
	if w := c.wait; w != nil {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.hasParts = true
	}
	return part
}

// Split is Part for a part that a server runs by itself, so that it has an outcome of its own. The store must put each
// charge of c into one such part, and complete them all. It must not refund or repeat any.
func (c *Call) Split(s Splitter, charges []limit.Charge, done func(*Call)) *Call {
	if c.owner == nil {
		c.owner = &owner{deferred: new(deferred), isAlone: true}
	}
	part := c.Part(charges, func(part *Call) {
		part.owner.report(part)
		done(part)
	})
	part.splitter = s
	c.handOver(part)
	// During a slot migration, a bucket and its reservations are read at different times, so a denial must not start a
	// block.
	isReservation := func(other limit.Charge) bool { return charging.IsReservationFor(&other, &charges[0]) }
	if len(charges) == 1 && slices.ContainsFunc(c.Charges, isReservation) {
		c.owner.expectRefunds(charges[0].Key)
	}
	return part
}

// Unanswered is for a store that is about to fail c, although its server may still run it. It returns a copy of c, or
// nil if the answer would change nothing. The store must finish the copy if it gets the answer after all, and fail it
// when it stops waiting. A store that completes each call only when its outcome is known does not need this.
func (c *Call) Unanswered() *Call {
	hasEnds := slices.ContainsFunc(c.Charges, isEnd)
	hasChecks := !c.Route.Denied && slices.ContainsFunc(c.Charges, isConditional)
	// If c has only some charges of its call, that call is judged as a whole, and its ends must not be repeated twice.
	if c.owner == nil || hasEnds && c.reporter == nil || !hasEnds && !hasChecks {
		return nil
	}
	overdue := NewPart(slices.Clone(c.Charges), c.Deadline, c.owner.report)
	overdue.owner, overdue.splitter, overdue.Route, overdue.isOverdue = c.owner, c.splitter, c.Route, true
	c.handOver(overdue)
	return overdue
}

// handOver makes part report an outcome in place of c.
func (c *Call) handOver(part *Call) {
	if c.reporter != nil {
		c.reporter.delivery = handedOver
	}
	part.reporter = part
	c.owner.hasParts.Store(true)
	c.owner.mu.Lock()
	defer c.owner.mu.Unlock()
	c.owner.open++
}

// Finish completes the call: Results say what was decided.
func (c *Call) Finish() { c.complete(CauseNone) }

// Fail completes the call without a decision. The cause must not be CauseNone.
func (c *Call) Fail(cause Cause) { c.complete(cause) }

// Refuse is Fail for a call that has not been sent, so that nothing was charged, whatever the cause is.
func (c *Call) Refuse(cause Cause) {
	if c.reporter != nil && c.reporter.delivery != handedOver {
		c.reporter.delivery = unsent
	}
	c.complete(cause)
}

// Panic completes the call after a panic with value. The goroutine of the caller then panics with it.
func (c *Call) Panic(value any) {
	c.panicked = value
	c.complete(CauseOther)
}

// Bug is what Panic was called with, or nil. It is valid once the call is complete.
func (c *Call) Bug() any { return c.panicked }

// Done is signalled once, when the call completes.
func (c *Call) Done() <-chan struct{} { return c.done }

// Cause is why the call failed, CauseNone if it did not. It is valid once the call is complete.
func (c *Call) Cause() Cause { return c.cause }

func (c *Call) complete(cause Cause) {
	c.cause = cause
	if c.notify != nil {
		c.notify(c)
		return
	}
	if c.state.CompareAndSwap(callPending, callCompleted) {
		c.done <- struct{}{}
		return
	}
	c.release(c)
}

// abandon stops waiting for the call. It returns false if the call has completed meanwhile.
func (c *Call) abandon() bool { return c.state.CompareAndSwap(callPending, callAbandoned) }

// outcome returns the outcome of a call that is complete.
func (c *Call) outcome() outcome {
	switch {
	case c.cause == CauseNone:
		return ran
	case c.delivery == unsent || !c.cause.MayBeCharged():
		return notRun
	default:
		return unknown
	}
}

// result returns the result of a call that is complete. It shares the slices of c.
func (c *Call) result() callResult {
	return callResult{
		charges: c.Charges, results: c.Results, outcome: c.outcome(), splitter: c.splitter,
		isOverdue: c.isOverdue, deadline: c.Deadline,
	}
}
