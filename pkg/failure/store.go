package failure

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/honestlimit/ratelimit/pkg/limit"
)

// Store decides all charges of a call together: it charges all buckets or none.
//
// Submit must not block: it must never wait for a socket, a full queue, or a lock that is held while something waits
// for a socket. The store must complete the call exactly once, by Finish, Fail, Refuse or Panic, from any goroutine and
// as late as it likes, and must not touch it afterwards.
type Store interface {
	Submit(c *Call)
}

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
	whole     *Call    // reports the outcome of just these charges, and is often this call; nil if none does
	fate      fate     // of the charges
	splitter  Splitter // has made the call as a part of a larger one; nil otherwise
	isOverdue bool     // The call is a copy from Unanswered, so no request gets its results.
}

// Route is what the store of a Redis Cluster notes about a call.
type Route struct {
	// Slot is the slot of all charges. Charges in different slots cannot be decided together.
	Slot uint16
	// Hops counts how often the call was redirected.
	Hops uint8
	// Alone: the call must not share a command with others.
	Alone bool
	// Asking: the command must follow ASKING, because the server does not own the slot yet.
	Asking bool
	// Denied: another part of the request has been denied. The charges must be decided, and made only if they are always
	// made.
	Denied bool
}

// fate is what a store knows about the charges of a call, beyond the cause with which it completes.
type fate uint8

const (
	// unsent charges have not left this process.
	unsent fate = 1 + iota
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

// Finish completes the call: Results say what was decided.
func (c *Call) Finish() { c.complete(CauseNone) }

// Fail completes the call without a decision. The cause must not be CauseNone.
func (c *Call) Fail(cause Cause) { c.complete(cause) }

// Refuse is Fail for a call that has not been sent, so that nothing was charged, whatever the cause is.
func (c *Call) Refuse(cause Cause) {
	if c.whole != nil && c.whole.fate != handedOver {
		c.whole.fate = unsent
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

// Vetoed tells whether a bucket has denied that alone can deny the request. If none has, the store has charged the
// request, even if its quotas deny it.
func Vetoed(charges []limit.Charge, results []limit.Result) bool {
	for i := range charges {
		if !results[i].Allowed && charges[i].Votes() {
			return true
		}
	}
	return false
}
