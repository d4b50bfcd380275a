// Package failure decides requests within a time budget, whatever the store does.
//
// Guard.Decide decides a request. The Breaker says whether the store may be asked at all. If it may, the store has the
// budget to answer. What goes wrong has a Cause, and the decision table says what becomes of the request then. A Redis
// timeout, for example, is CauseDeadline: if the endpoint fails closed, the Reason is FailClosed and the Answer
// Unavailable, a 503.
//
// The package knows no Redis and no gRPC. All types are safe for concurrent use unless they say otherwise.
package failure

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/honestlimit/ratelimit/pkg/limit"
)

// DefaultBudget is the time that the store has for one request.
const DefaultBudget = 20 * time.Millisecond

// callerMargin is how long before the caller's own deadline the decision is ready.
const callerMargin = 2 * time.Millisecond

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

// Guard decides requests.
type Guard struct {
	store     Store
	breaker   *Breaker
	emergency Emergency
	cfg       GuardConfig
	inFlight  atomic.Int64
	calls     sync.Pool // of *Call
	late      late
	waiters   slotWaiters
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
	g.waiters.count = map[string]int64{}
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

// Decide decides the charges of one request, which have distinct keys, all or nothing. It always returns within the
// budget, and fills results, of the same length, if the decision's cause is CauseNone. It panics only if the store did.
//
// Charges in shadow mode are decided and made like all others, but they never change the decision.
func (g *Guard) Decide(ctx context.Context, charges []limit.Charge, results []limit.Result) Decision {
	if len(charges[0].Limits) == 0 {
		return Decision{Reason: Allowed, Cause: CauseExempt, Allowed: true}
	}
	var began time.Time // only needed for further calls about slots
	for i := range charges {
		switch c := &charges[i]; {
		case c.Operation() == limit.Acquire:
			began = time.Now()
		case c.Operation() == limit.Release && c.Endpoint.FailMode == limit.FailOpen && !c.Unsure:
			g.emergency.Take(charges[i : i+1]) // It may have admitted the request that has ended.
		}
	}
	for i := range charges {
		if cause := impossible(&charges[i]); cause != CauseNone && charges[i].Votes() {
			g.settle(ctx, charges)
			return Decision{Reason: RateLimited, Cause: cause, Governing: i}
		}
	}
	if cause := g.askStore(ctx, charges, results); cause != CauseNone {
		return g.decideWithoutStore(charges, cause)
	}
	d := summarize(charges, results, false)
	if !d.Allowed && !began.IsZero() {
		d = g.resolveSlots(ctx, began, charges, results)
	}
	if d.Allowed && slices.ContainsFunc(charges, isShadow) {
		d.noteShadow(Summarize(charges, results))
	}
	return d
}

func isShadow(c limit.Charge) bool { return c.Shadow }

// noteShadow records what would have been decided if the policies in shadow mode were enforced.
func (d *Decision) noteShadow(shadow Decision) {
	if !shadow.Allowed {
		d.ShadowReason, d.ShadowGoverning = shadow.Reason, shadow.Governing
	}
}

// settle makes the usage reports, refunds and releases of a call that is denied without asking the store. They concern
// a request that was admitted earlier.
func (g *Guard) settle(ctx context.Context, charges []limit.Charge) {
	var due []limit.Charge
	for i := range charges {
		if c := &charges[i]; (c.Returns() || c.Operation() == limit.Report) && impossible(c) == CauseNone {
			due = append(due, *c)
		}
	}
	if due != nil {
		g.askStore(ctx, due, make([]limit.Result, len(due)))
	}
}

var nothing = []limit.Limit{limit.None}

// impossible returns why a charge can never be admitted, whatever the store says, and CauseNone if it can.
func impossible(c *limit.Charge) Cause {
	if c.Returns() {
		return CauseNone
	}
	for i, l := range c.Limits {
		switch tokens := l.Tokens(); {
		case tokens == 0:
			return CauseBlocked
		case !c.Always() && c.Demand(i).Need > tokens:
			return CauseCostAboveMax
		}
	}
	if c.MaxCost > 0 && c.Need() > c.MaxCost {
		return CauseCostAboveMax
	}
	return CauseNone
}

// askStore has the store decide, and returns what kept it from that; CauseNone if nothing did.
func (g *Guard) askStore(ctx context.Context, charges []limit.Charge, results []limit.Result) Cause {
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
		wait = min(wait, deadline.Sub(now)-callerMargin)
	}
	if wait <= 0 {
		g.late.keep(charges, CauseDropped)
		return CauseDropped
	}
	c := g.calls.Get().(*Call)
	c.Charges = append(c.Charges[:0], charges...)
	for i := range c.Charges {
		if ch := &c.Charges[i]; !ch.Votes() && impossible(ch) != CauseNone {
			// The store knows no MaxCost. This charge is denied, and does not touch the real bucket.
			ch.Op, ch.Limits, ch.Charging, ch.Request = limit.Spend, nothing, limit.IfAdmitted, 0
			ch.Key, ch.MirrorKey = ch.Key+":none", ""
		}
	}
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

// decideWithoutStore decides by the decision table. Charges in shadow mode are decided apart from the others, so that
// they cannot affect them.
func (g *Guard) decideWithoutStore(charges []limit.Charge, cause Cause) Decision {
	if !slices.ContainsFunc(charges, func(c limit.Charge) bool { return c.Shadow || c.Operation() == limit.Release }) {
		return g.byFailMode(charges, cause)
	}
	decide := func(shadow bool) Decision {
		var some []limit.Charge
		var indexes []int
		for i, c := range charges {
			isDone := c.Operation() == limit.Release && c.Endpoint.FailMode == limit.FailOpen // by Decide
			if c.Shadow == shadow && !isDone {
				some, indexes = append(some, c), append(indexes, i)
			}
		}
		if some == nil {
			return Decision{Reason: ReasonWithoutStore(cause, limit.FailOpen), Cause: cause, Allowed: true}
		}
		d := g.byFailMode(some, cause)
		d.Governing = indexes[d.Governing]
		return d
	}
	d := decide(false)
	if d.Allowed {
		d.noteShadow(decide(true))
	}
	return d
}

// byFailMode denies the charges if one fails closed, and otherwise asks the emergency limiter.
func (g *Guard) byFailMode(charges []limit.Charge, cause Cause) Decision {
	for i := range charges {
		if charges[i].Endpoint.FailMode != limit.FailOpen {
			return Decision{Reason: ReasonWithoutStore(cause, limit.FailClosed), Cause: cause, Governing: i}
		}
	}
	if cause == CauseCanceled { // nobody hears the answer, so the emergency limiter is not charged
		return Decision{Reason: EmergencyLocalLimit, Cause: cause}
	}
	if i := impossibleQuotas(charges); i >= 0 {
		return Decision{Reason: RateLimited, Cause: impossible(&charges[i]), Governing: i}
	}
	retryAfter, denied, ok := g.emergency.Take(charges)
	if !ok {
		if charges[denied].IsSlot() {
			retryAfter = 0
		}
		return Decision{Reason: EmergencyLocalLimit, Cause: cause, RetryAfter: retryAfter, Governing: denied}
	}
	return Decision{Reason: ReasonWithoutStore(cause, limit.FailOpen), Cause: cause, Allowed: true}
}

// impossibleQuotas returns the index of a quota if none of the quotas can ever admit the request, and otherwise -1.
func impossibleQuotas(charges []limit.Charge) int {
	found := -1
	for i := range charges {
		if charges[i].Quota {
			if impossible(&charges[i]) == CauseNone {
				return -1
			}
			found = i
		}
	}
	return found
}
