package failure

import (
	"context"
	"slices"
	"sync"
	"time"
)

// maxWait is the longest that a call waits for its turn at a server that answers in time.
const maxWait = time.Second

// Server is what a store with a queue knows about the server behind it. With that, the budget measures the server and
// not the queue: see Call.WaitFor. It connects this project's Redis store, and other stores can do without it.
type Server interface {
	// InTime returns a context that ends as soon as a round trip takes longer than the budget. It has ended already if
	// none has been in time since.
	InTime() context.Context
	// Silence is how long the server has left a round trip without an answer by now. An answer that this process has
	// not read yet does not count as silence.
	Silence() time.Duration
}

// wait says how long the guard waits for a call. The parts of the call share it, and can outlive the call.
type wait struct {
	began     time.Time // is when the request has begun
	budgetEnd time.Time
	latest    time.Time // holds in place of budgetEnd while all servers are in time

	mu       sync.Mutex
	servers  []awaited
	isOver   bool
	hasParts bool
	onSlow   func()        // is set while the guard waits beyond budgetEnd
	stops    []func() bool // of the calls of onSlow
}

// awaited is a server, and its InTime as of the moment at which the call reached its queue.
type awaited struct {
	server Server
	inTime context.Context
}

// WaitFor tells the guard that c is queued for s. It then waits for c beyond the budget, for as long as s and the other
// servers of c are in time, until the caller's deadline and for at most a second.
func (c *Call) WaitFor(s Server) {
	w := c.wait
	if w == nil {
		return
	}
	inTime := s.InTime()
	w.mu.Lock()
	defer w.mu.Unlock()
	w.servers = append(w.servers, awaited{s, inTime})
	if w.onSlow != nil {
		w.stops = append(w.stops, context.AfterFunc(inTime, w.onSlow))
	}
}

// WaitsUntil returns when the caller stops waiting for c, as things stand: Deadline, or later after WaitFor. It is the
// zero time if the caller has stopped, so that a store need not do the work.
func (c *Call) WaitsUntil() time.Time {
	w := c.wait
	if w == nil {
		return c.Deadline
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	switch {
	case w.isOver || c.Context.Err() != nil:
		return time.Time{}
	case w.areInTime():
		return w.latest
	default:
		return w.budgetEnd
	}
}

// share notes that a part uses w too, so that w cannot be recycled.
func (w *wait) share() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.hasParts = true
}

// areInTime tells whether the call is queued for servers, and none of them has been slow since. The caller holds w.mu.
func (w *wait) areInTime() bool {
	isSlow := func(a awaited) bool { return a.inTime.Err() != nil }
	return len(w.servers) > 0 && !slices.ContainsFunc(w.servers, isSlow)
}

// extend returns a channel that is closed when a server is slow, or nil if the guard must not wait beyond the budget.
func (w *wait) extend() <-chan struct{} {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.areInTime() || !w.latest.After(w.budgetEnd) {
		return nil
	}
	slow := make(chan struct{})
	w.onSlow = sync.OnceFunc(func() { close(slow) })
	for _, a := range w.servers {
		w.stops = append(w.stops, context.AfterFunc(a.inTime, w.onSlow))
	}
	return slow
}

// end notes that the guard no longer waits.
func (w *wait) end() {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, stop := range w.stops {
		stop()
	}
	w.isOver, w.onSlow, w.stops = true, nil, nil
}

// timeoutCause tells whether a call has timed out because of a server, or because this process is overloaded.
// If the store has named no server, the cause stays as it is.
func (w *wait) timeoutCause(cause Cause, waited time.Duration) Cause {
	w.mu.Lock()
	defer w.mu.Unlock()
	// A caller's deadline can pass before a server counts as slow.
	isSilent := func(a awaited) bool { return a.server.Silence() > waited/2 }
	switch {
	case len(w.servers) == 0:
		return cause
	case !w.areInTime() || slices.ContainsFunc(w.servers, isSilent):
		return CauseDeadline
	default:
		return CauseOverload
	}
}

// recycled returns a wait for the next call: w itself, unless a part may still use it.
func (w *wait) recycled() *wait {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.hasParts {
		return new(wait)
	}
	clear(w.servers)
	w.servers, w.isOver = w.servers[:0], false
	return w
}
