// Package failure bounds the time that a request waits for the store, and says what happens if the store fails.
//
// Guard.Ask asks the store, if the Breaker allows that. The store has the budget to answer. What goes wrong has a
// Cause, and Guard.ByFailMode looks it up in the decision table. A Redis timeout, for example, is CauseDeadline: if the
// endpoint fails closed, the Reason is FailClosed and the Answer Unavailable, a 503.
//
// The package knows no policies, no Redis and no gRPC. All types are safe for concurrent use unless they say otherwise.
// pkg/failure has aliases of all but Guard, so a field or method that is added to one of those becomes public.
package failure

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/honestlimit/ratelimit/pkg/limit"
)

// DefaultBudget is the time that the store has for one request.
const DefaultBudget = 20 * time.Millisecond

// CallerMargin is how long before the caller's own deadline the decision is ready.
const CallerMargin = 2 * time.Millisecond

// Emergency limits fail_open endpoints while the store is away; emergency.Limiter does.
//
// Take must admit all charges or none, must never block, and must charge nothing when it denies. If it denies,
// retryAfter is its estimate of when the same charges would be admitted, and denied the index of the charge that has to
// wait that long.
type Emergency interface {
	Take(charges []limit.Charge) (retryAfter time.Duration, denied int, ok bool)
}

// GuardConfig has the settings of a Guard. Zero values mean the defaults.
type GuardConfig struct {
	// Budget is the longest that the store may hold up one request. Default DefaultBudget.
	Budget time.Duration
	// MaxInFlight is how many requests wait for the store at once. More are decided as if it had timed out. Default 16384.
	MaxInFlight int
}

// Guard stands between requests and a store.
type Guard struct {
	store     Store
	breaker   *Breaker
	emergency Emergency
	cfg       GuardConfig
	inFlight  atomic.Int64
	calls     sync.Pool // of *Call
	late      late
}

// NewGuard returns a guard in front of store. breaker may be nil for a store that cannot fail.
func NewGuard(store Store, breaker *Breaker, emergency Emergency, cfg GuardConfig) (*Guard, error) {
	if store == nil || emergency == nil {
		return nil, errors.New("failure: a guard needs a store and a fallback limiter")
	}
	if cfg.Budget < 0 || cfg.MaxInFlight < 0 {
		return nil, errors.New("failure: budget and in-flight cap must be > 0")
	}
	cfg.Budget = cmp.Or(cfg.Budget, DefaultBudget)
	cfg.MaxInFlight = cmp.Or(cfg.MaxInFlight, 16384)
	g := &Guard{store: store, breaker: breaker, emergency: emergency, cfg: cfg}
	g.late.wake = make(chan struct{}, 1)
	g.calls.New = func() any {
		c := &Call{done: make(chan struct{}, 1), release: g.release, timer: time.NewTimer(time.Hour)}
		c.timer.Stop()
		return c
	}
	return g, nil
}

// InFlight is the number of requests that wait for the store now.
func (g *Guard) InFlight() int { return int(g.inFlight.Load()) }

// Budget is the longest that the store may hold up one request.
func (g *Guard) Budget() time.Duration { return g.cfg.Budget }

// Ask has the store decide charges with distinct keys, all or nothing. It returns within the budget, with what kept the
// store from deciding. If that is CauseNone, it has filled results, of the same length. It panics only if the store
// did.
func (g *Guard) Ask(ctx context.Context, charges []limit.Charge, results []limit.Result) Cause {
	if g.breaker == nil {
		return g.call(ctx, charges, results)
	}
	permit, refused := g.breaker.Allow()
	if refused != CauseNone {
		g.late.keep(charges, refused)
		return refused
	}
	cause := g.call(ctx, charges, results)
	g.breaker.Done(permit, cause)
	return cause
}

// call hands the charges to the store and waits for the results.
func (g *Guard) call(ctx context.Context, charges []limit.Charge, results []limit.Result) Cause {
	defer g.inFlight.Add(-1)
	if g.inFlight.Add(1) > int64(g.cfg.MaxInFlight) {
		g.late.keep(charges, CauseOverload)
		return CauseOverload
	}
	now := time.Now()
	wait := g.cfg.Budget - g.cfg.Budget/20 // the rest is for everything but waiting
	if deadline, ok := ctx.Deadline(); ok {
		wait = min(wait, deadline.Sub(now)-CallerMargin)
	}
	if wait <= 0 {
		g.late.keep(charges, CauseDropped)
		return CauseDropped
	}
	c := g.calls.Get().(*Call)
	c.Charges = append(c.Charges[:0], charges...)
	c.Results = append(c.Results[:0], results...)
	c.Deadline, c.Context = now.Add(wait), ctx
	g.store.Submit(c)
	cause := g.await(ctx, c, results, wait)
	if cause.Outcome() == Timeout && cause != CauseCanceled && time.Since(now) > wait+g.cfg.Budget {
		return CauseStalled // Its timer would have ended this long ago if this process had run.
	}
	return cause
}

// await waits for c on its channel and a timer, never on a socket.
func (g *Guard) await(ctx context.Context, c *Call, results []limit.Result, wait time.Duration) Cause {
	select {
	case <-c.done: // the embedded store answers at once
		return g.finish(c, results)
	default:
	}
	c.timer.Reset(wait)
	cause := CauseDeadline
	select {
	case <-c.done:
		c.timer.Stop()
		return g.finish(c, results)
	case <-c.timer.C:
	case <-ctx.Done():
		c.timer.Stop()
		cause = CauseCanceled
	}
	if c.abandon() {
		return cause
	}
	<-c.done // it completed at the same moment
	return g.finish(c, results)
}

// finish takes the results of a call that is complete.
func (g *Guard) finish(c *Call, results []limit.Result) Cause {
	cause, bug := c.cause, c.panicked
	copy(results, c.Results)
	g.release(c)
	if bug != nil {
		panic(bug)
	}
	return cause
}

// release makes a call that nobody uses any more ready for the next request.
func (g *Guard) release(c *Call) {
	if c.cause != CauseNone || c.state.Load() == callAbandoned {
		g.late.keep(c.Charges, c.cause)
	}
	clear(c.Charges) // drop the keys
	c.cause, c.panicked, c.Context = CauseNone, nil, nil
	c.state.Store(callPending)
	g.calls.Put(c)
}

// ByFailMode decides charges by the decision table, after Ask has returned a cause. It denies them if one fails closed,
// and otherwise asks the fallback limiter.
func (g *Guard) ByFailMode(charges []limit.Charge, cause Cause) Decision {
	for i := range charges {
		if charges[i].Endpoint.FailMode != limit.FailOpen {
			return Decision{Reason: ReasonWithoutStore(cause, limit.FailClosed), Cause: cause, Governing: i}
		}
	}
	allowed := Decision{Reason: ReasonWithoutStore(cause, limit.FailOpen), Cause: cause, Allowed: true}
	if len(charges) == 0 {
		return allowed
	}
	if cause == CauseCanceled { // The caller has gone, so the fallback limiter is not charged.
		return Decision{Reason: EmergencyLocalLimit, Cause: cause}
	}
	if retryAfter, denied, ok := g.emergency.Take(charges); !ok {
		return Decision{Reason: EmergencyLocalLimit, Cause: cause, RetryAfter: retryAfter, Governing: denied}
	}
	return allowed
}

// TellFallback makes a charge in the fallback limiter, whether or not the store is available.
func (g *Guard) TellFallback(c limit.Charge) { g.emergency.Take([]limit.Charge{c}) }
