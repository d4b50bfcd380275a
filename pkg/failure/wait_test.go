package failure_test

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/pkg/limit"
)

const never = time.Hour

// server is slow from a moment on, and silent from another.
type server struct {
	inTime     context.Context
	silentFrom time.Time
}

func newServer(t *testing.T, slowAfter, silentAfter time.Duration) *server {
	ctx, cancel := context.WithTimeout(t.Context(), slowAfter)
	t.Cleanup(cancel)
	return &server{ctx, time.Now().Add(silentAfter)}
}

func (s *server) InTime() context.Context { return s.inTime }
func (s *server) Silence() time.Duration  { return max(time.Since(s.silentFrom), 0) }

func allow(c *failure.Call) {
	for i := range c.Results {
		c.Results[i] = limit.Result{Allowed: true, Remaining: 1, ChargedAt: 7}
	}
	c.Finish()
}

func TestGuard_ACallWaitsForItsTurnWhileRedisIsInTime(t *testing.T) {
	for name, c := range map[string]struct {
		deadline, turn, slow, silent time.Duration
		took                         time.Duration
		cause                        failure.Cause
	}{
		"its turn comes":                {250 * ms, 150 * ms, never, never, 150 * ms, failure.CauseNone},
		"the caller's deadline is near": {240 * ms, never, never, never, 210 * ms, failure.CauseOverload},
		"a second has passed":           {never, never, never, never, time.Second, failure.CauseOverload},
		"Redis stops later":             {never, never, 118 * ms, 100 * ms, 118 * ms, failure.CauseDeadline},
		"Redis was slow before":         {never, never, 0, 0, 19 * ms, failure.CauseDeadline},
		"Redis is back within 20 ms":    {never, 15 * ms, 0, never, 15 * ms, failure.CauseNone},
		"a short deadline, Redis hangs": {10 * ms, never, 18 * ms, 0, 8 * ms, failure.CauseDeadline},
		"a short deadline, a queue":     {10 * ms, never, never, never, 8 * ms, failure.CauseOverload},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				redis, start := newServer(t, c.slow, c.silent), time.Now()
				g, _ := newGuard(t, storeFunc(func(call *failure.Call) {
					call.WaitFor(redis)
					time.AfterFunc(c.turn, func() { allow(call) })
				}), nil, 0, failure.GuardConfig{})
				ctx, cancel := context.WithTimeout(t.Context(), c.deadline)
				defer cancel()
				if d := decide(ctx, g, charges(closed)); d.Cause != c.cause || time.Since(start) != c.took {
					t.Errorf("decided after %v by %v, want %v by %v", time.Since(start), d.Cause, c.took, c.cause)
				}
			})
		})
	}
}

// A Cluster redirects a part to another master, long after the guard has begun to wait beyond the budget.
func TestGuard_TheServerOfAnyPartEndsTheWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		healthy, hanging, start := newServer(t, never, never), newServer(t, 70*ms, 50*ms), time.Now()
		var part *failure.Call
		g, _ := newGuard(t, storeFunc(func(call *failure.Call) {
			part = call.Part(call.Charges, func(*failure.Call) {})
			part.WaitFor(healthy)
			time.AfterFunc(50*ms, func() { part.WaitFor(hanging) })
		}), nil, 0, failure.GuardConfig{})
		if d := decide(t.Context(), g, charges(closed)); d.Cause != failure.CauseDeadline || time.Since(start) != 70*ms {
			t.Errorf("decided after %v by %v, want 70ms by deadline", time.Since(start), d.Cause)
		}
		if until := part.WaitsUntil(); !until.IsZero() {
			t.Errorf("the store is told that the caller waits until %v", until)
		}
	})
}

func TestGuard_GivesBackWhatItTookForACallerThatHasGone(t *testing.T) {
	budget := limit.Bucket{Key: "budget", Limits: []limit.Limit{limit.NewFixedWindow(1000, time.Hour)}, Endpoint: closed}
	slots := limit.Bucket{Key: "slots", Limits: []limit.Limit{{Algorithm: limit.Running, Capacity: limit.Micro, Period: 3600 * limit.Micro}}, Endpoint: closed}
	estimate := budget.Spend(1, 600, limit.IfAdmitted)
	estimate.IsEstimate = true
	for name, c := range map[string]struct {
		answer func(call *failure.Call, leave func())
		want   int
		plain  int // A plain cost is refunded only after a 503.
	}{
		"Redis answers after the timeout": {func(call *failure.Call, _ func()) { time.AfterFunc(100*ms, func() { allow(call) }) }, 1, 1},
		"the caller leaves at the answer": {func(call *failure.Call, leave func()) { leave(); allow(call) }, 1, 0},
		"the caller gets the answer":      {func(call *failure.Call, _ func()) { allow(call) }, 0, 0},
		"Redis is never asked":            {func(call *failure.Call, _ func()) { call.Fail(failure.CauseDropped) }, 0, 0},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				caller, leave := context.WithCancel(t.Context())
				defer leave()
				var refunds, releases, plain int
				g, _ := newGuard(t, storeFunc(func(call *failure.Call) {
					switch first := call.Charges[0]; {
					case first.Op == limit.Spend:
						c.answer(call, leave)
						return
					case first.Op == limit.Release && first.Request == limit.NoSlot+2:
						releases++
					case first.Key == "budget" && first.Cost == -600 && first.ChargedAt == 7:
						refunds++
					case first.Key == "0" && first.Cost == -1 && first.ChargedAt == 7:
						plain++
					default:
						t.Errorf("the store is sent %+v", first)
					}
					call.Finish()
				}), nil, 0, failure.GuardConfig{})
				ctx, stop := context.WithTimeout(t.Context(), time.Second)
				defer stop()
				var running sync.WaitGroup
				running.Go(func() { g.Run(ctx) })
				decide(caller, g, append([]limit.Charge{estimate, slots.Acquire(limit.NoSlot + 2)}, charges(closed)...))
				running.Wait()
				if refunds != c.want || releases != c.want || plain != c.plain {
					t.Errorf("%d refunds, %d releases and %d plain refunds, want %+v", refunds, releases, plain, c)
				}
			})
		})
	}
}

func TestGuard_AShedCallFindsABucketEmptyThatRedisHasFoundEmpty(t *testing.T) {
	empty, lastToken := limit.Result{RetryAfter: time.Hour}, limit.Result{Allowed: true, ResetAfter: 10 * time.Second}
	room := limit.Result{Allowed: true, Remaining: 3, ResetAfter: time.Second}
	for name, c := range map[string]struct {
		seen       []limit.Result // at a cost of 2
		after      time.Duration
		edit       func(*limit.Charge)
		retryAfter time.Duration // 0 if the fallback limiter decides
	}{
		"denied":             {[]limit.Result{empty}, time.Second, nil, 59 * time.Second},
		"its last token":     {[]limit.Result{lastToken}, time.Second, nil, 9 * time.Second},
		"refilled since":     {[]limit.Result{lastToken}, 10 * time.Second, nil, 0},
		"long ago":           {[]limit.Result{empty}, time.Minute, nil, 0},
		"seen with room":     {[]limit.Result{empty, room}, 0, nil, 0},
		"a smaller cost":     {[]limit.Result{empty}, 0, func(c *limit.Charge) { c.Cost = 1 }, 0},
		"another key":        {[]limit.Result{empty}, 0, func(c *limit.Charge) { c.Key = "other" }, 0},
		"the limit is other": {[]limit.Result{empty}, 0, func(c *limit.Charge) { c.Limits = []limit.Limit{limit.NewFixedWindow(500, time.Hour)} }, 0},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				answers := c.seen
				g, _ := newGuard(t, storeFunc(func(call *failure.Call) {
					if len(answers) == 0 {
						call.Fail(failure.CauseOverload)
						return
					}
					call.Results[0], answers = answers[0], answers[1:]
					call.Finish()
				}), nil, 1, failure.GuardConfig{})
				request := charges(open)
				request[0].Cost = 2
				for range c.seen {
					decide(t.Context(), g, request)
				}
				time.Sleep(c.after)
				if c.edit != nil {
					c.edit(&request[0])
				}
				if d := decide(t.Context(), g, request); d.RetryAfter != c.retryAfter || d.Allowed != (c.retryAfter == 0) {
					t.Errorf("decision = %+v, want a retry after %v", d, c.retryAfter)
				}
			})
		})
	}
}

// The worker finds each answer 300 ms after it has sent the batch.
func TestBreaker_OpensOnlyIfTheServerIsSlowAndNotThisProcess(t *testing.T) {
	for slow, want := range map[time.Duration]failure.State{never: failure.Closed, 0: failure.Open} {
		breakerTest(t, failure.BreakerConfig{}, func(r *rig) {
			r.Watch(newServer(r.t, slow, slow))
			for range 10 {
				r.trip(300*ms, failure.CauseNone)
			}
			if got := r.Snapshot(); got.State != want || got.Failures > 0 {
				t.Errorf("the breaker is %+v, want it %v", got, want)
			}
		})
	}
}
