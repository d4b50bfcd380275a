package failure_test

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/pkg/limit"
)

// What is reported while the store is away is charged when it is back, once, and given up when it is too old for its
// limit. Some calls fail at once, and the answer to others comes long after the guard has stopped waiting.
func TestGuard_ChargesDeferredReports(t *testing.T) {
	for name, c := range map[string]struct {
		away    time.Duration
		limit   limit.Limit
		charged int64
		want    failure.DeferredStats
	}{
		"a short outage":            {3 * time.Second, limit.NewSlidingWindow(900, time.Second), 210, failure.DeferredStats{Made: 20}},
		"beyond a short window":     {11 * time.Second, limit.NewSlidingWindow(900, time.Second), 0, failure.DeferredStats{Lost: 20}},
		"within a long window":      {9 * time.Minute, limit.NewSlidingWindow(900, 24*time.Hour), 210, failure.DeferredStats{Made: 20}},
		"under a sixteenth of it":   {224 * time.Second, limit.NewSlidingWindow(900, time.Hour), 210, failure.DeferredStats{Made: 20}},
		"over a sixteenth of it":    {226 * time.Second, limit.NewSlidingWindow(900, time.Hour), 0, failure.DeferredStats{Lost: 20}},
		"into the next fixed one":   {61 * time.Second, limit.NewFixedWindow(900, time.Minute), 0, failure.DeferredStats{Lost: 20}},
		"within a fixed one":        {50 * time.Second, limit.NewFixedWindow(900, time.Minute), 210, failure.DeferredStats{Made: 20}},
		"for more than ten minutes": {11 * time.Minute, limit.NewSlidingWindow(900, 24*time.Hour), 0, failure.DeferredStats{Lost: 20}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				start := time.Now()
				var charged atomic.Int64
				store := storeFunc(func(call *failure.Call) {
					switch {
					case time.Since(start) >= c.away:
						charged.Add(call.Charges[0].Cost)
						call.Finish()
					case call.Charges[0].Cost%2 == 0:
						call.Fail(failure.CauseDial)
					default:
						time.AfterFunc(250*time.Millisecond, func() { call.Fail(failure.CauseReset) })
					}
				})
				guard, _ := newGuard(t, store, nil, 100, failure.GuardConfig{})
				ctx, stop := context.WithCancel(t.Context())
				done := make(chan struct{})
				go func() { guard.Run(ctx); close(done) }()
				for cost := range int64(20) {
					report := charges(open)
					report[0] = report[0].Bucket().Report(cost + 1)
					report[0].Limits = []limit.Limit{c.limit}
					decide(t.Context(), guard, report)
				}
				decide(t.Context(), guard, charges(open)) // an ordinary request, which the emergency limiter has counted
				time.Sleep(c.away + 5*time.Second)
				if got := guard.Deferred(); got != c.want || charged.Load() != c.charged {
					t.Errorf("%+v, and %d tokens were charged; want %+v and %d", got, charged.Load(), c.want, c.charged)
				}
				stop()
				<-done
			})
		})
	}
}

func TestGuard_JudgesADeferredReportForEachLimit(t *testing.T) {
	limits := []limit.Limit{
		limit.NewTokenBucket(320*limit.Micro, limit.Rate{Micro: 1, Period: 1}), // It refills in 320 s.
		limit.NewFixedWindow(900, time.Minute),
		limit.NewSlidingWindow(900, 24*time.Hour),
	}
	for name, c := range map[string]struct {
		away         time.Duration
		isResettable bool
		isUnanswered bool // The store waits for a reply throughout the outage.
		isUnsent     bool // The caller has no time left, so the guard does not ask the store.
		charged      [3]int64
		want         failure.DeferredStats
	}{
		"young enough for all":    {away: 19 * time.Second, charged: [3]int64{7, 7, 7}, want: failure.DeferredStats{Made: 1}},
		"too old for the rate":    {away: 21 * time.Second, charged: [3]int64{0, 7, 7}, want: failure.DeferredStats{Made: 1, Partial: 1}},
		"and the fixed window":    {away: 61 * time.Second, charged: [3]int64{0, 0, 7}, want: failure.DeferredStats{Made: 1, Partial: 1}},
		"aged without a reply":    {away: 61 * time.Second, isUnanswered: true, charged: [3]int64{0, 0, 7}, want: failure.DeferredStats{Made: 1, Partial: 1}},
		"resettable, and young":   {away: 9 * time.Second, isResettable: true, charged: [3]int64{7, 7, 7}, want: failure.DeferredStats{Made: 1}},
		"resettable, and too old": {away: 11 * time.Second, isResettable: true, want: failure.DeferredStats{Lost: 1}},
		"resettable, and unsent":  {away: 11 * time.Second, isResettable: true, isUnsent: true, want: failure.DeferredStats{Lost: 1}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				start := time.Now()
				var charged [3]int64
				guard, _ := newGuard(t, storeFunc(func(call *failure.Call) {
					switch {
					case time.Since(start) >= c.away:
						for i := range charged {
							charged[i] += call.Charges[0].Demand(i).Amount
						}
						call.Finish()
					case c.isUnanswered:
						overdue := call.Unanswered()
						call.Fail(failure.CauseIOTimeout)
						time.AfterFunc(c.away, func() { overdue.Fail(failure.CauseIOTimeout) })
					default:
						call.Fail(failure.CauseDial)
					}
				}), nil, 100, failure.GuardConfig{})
				var running sync.WaitGroup
				ctx, stop := context.WithCancel(t.Context())
				running.Go(func() { guard.Run(ctx) })
				var p failure.Plan
				p.Add(limit.Bucket{Key: "k", Limits: limits, Endpoint: open}.Report(7)).IsResettable = c.isResettable
				timeout := time.Second
				if c.isUnsent {
					timeout = time.Millisecond
				}
				request, cancel := context.WithTimeout(t.Context(), timeout)
				defer cancel()
				guard.Execute(request, &p)
				time.Sleep(c.away + time.Second)
				stop()
				running.Wait()
				if got := guard.Deferred(); got != c.want || charged != c.charged {
					t.Errorf("%+v, and the limits were charged %v; want %+v and %v", got, charged, c.want, c.charged)
				}
			})
		})
	}
}

// While a Cluster moves a slot, a report can be made and the end of its reservation fail.
func TestGuard_EndsTheReservationOfAnOldReport(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		var ended int64
		guard, _ := newGuard(t, storeFunc(func(call *failure.Call) {
			switch {
			case time.Since(start) < time.Minute:
				call.Refuse(failure.CauseDial)
			case len(call.Charges) == 2:
				ignore := func(*failure.Call) {}
				call.Split(new(servers), call.Charges[:1], ignore).Finish()
				call.Split(new(servers), call.Charges[1:], ignore).Refuse(failure.CauseDial)
				call.Fail(failure.CauseDial)
			default:
				ended -= call.Charges[0].Demand(0).Amount
				call.Finish()
			}
		}), nil, 100, failure.GuardConfig{})
		var running sync.WaitGroup
		ctx, stop := context.WithCancel(t.Context())
		running.Go(func() { guard.Run(ctx) })
		var plan failure.Plan
		limits := []limit.Limit{limit.NewSlidingWindow(900, time.Minute), limit.NewSlidingWindow(900, 24*time.Hour)}
		report := plan.Add(limit.Bucket{Key: "k", Limits: limits, Endpoint: closed}.Report(7))
		report.Reservation = failure.Reservation{Tokens: 5, Lifetime: time.Hour, At: start.UnixMicro()}
		guard.Execute(t.Context(), &plan)
		time.Sleep(time.Minute + time.Second)
		stop()
		running.Wait()
		if got, want := guard.Deferred(), (failure.DeferredStats{Made: 2, Partial: 1}); got != want || ended != 5 {
			t.Errorf("%+v, and %d reserved tokens were freed; want %+v and 5", got, ended, want)
		}
	})
}

// A policy in shadow mode denies nothing. The decision tells what it would have done.
func TestGuard_Shadow(t *testing.T) {
	tried, enforced := charges(closed)[0], charges(closed)[0]
	tried.Key, tried.Shadow = "tried", true
	denies := limit.Result{RetryAfter: time.Minute}
	admits := limit.Result{Allowed: true, Remaining: 5}
	allowed := failure.Decision{Reason: failure.Allowed, Allowed: true}
	would := func(d failure.Decision, reason failure.Reason, governing int) failure.Decision {
		d.ShadowReason, d.ShadowGoverning = reason, governing
		return d
	}
	tooDear := tried
	tooDear.Cost = 11
	away := failure.Decision{Reason: failure.RedisConnectionError, Cause: failure.CauseDial, Allowed: true}
	for name, c := range map[string]struct {
		charges []limit.Charge
		results []limit.Result // nil: the store is away
		want    failure.Decision
	}{
		"admits":               {[]limit.Charge{tried}, []limit.Result{admits}, allowed},
		"would deny":           {[]limit.Charge{tried}, []limit.Result{denies}, would(allowed, failure.RateLimited, 0)},
		"would deny, of two":   {[]limit.Charge{enforced, tried}, []limit.Result{admits, denies}, would(allowed, failure.RateLimited, 1)},
		"the other one denies": {[]limit.Charge{tried, enforced}, []limit.Result{denies, denies}, failure.Decision{Reason: failure.RateLimited, RetryAfter: time.Minute, Governing: 1}},
		"would be a 503":       {[]limit.Charge{tried}, nil, would(away, failure.FailClosed, 0)},
		"is a 503": {
			[]limit.Charge{tried, enforced}, nil, failure.Decision{Reason: failure.FailClosed, Cause: failure.CauseDial, Governing: 1},
		},
		"would cost too much": {[]limit.Charge{tooDear}, []limit.Result{{RetryAfter: limit.Never}}, would(allowed, failure.RateLimited, 0)},
	} {
		t.Run(name, func(t *testing.T) {
			g, _ := newGuard(t, storeFunc(func(call *failure.Call) {
				if c.results == nil {
					call.Fail(failure.CauseDial)
					return
				}
				copy(call.Results, c.results)
				if call.Charges[0].Cost > 10 && call.Charges[0].Limits[0] != limit.None {
					t.Errorf("the store may charge %+v, which is above max_cost", call.Charges[0])
				}
				call.Finish()
			}), nil, 0, failure.GuardConfig{})
			if got := decideUpTo(t.Context(), g, 10, c.charges); got != c.want {
				t.Errorf("decision = %+v, want %+v", got, c.want)
			}
		})
	}
}

// A policy that admits everything needs neither the store nor a token.
func TestGuard_Exempt(t *testing.T) {
	g, _ := newGuard(t, storeFunc(func(*failure.Call) { t.Error("the store was asked") }), nil, 0, failure.GuardConfig{})
	var p failure.Plan
	p.Add(limit.Charge{Op: limit.Spend, Endpoint: closed}).Fixed = failure.CauseExempt
	got := g.Execute(t.Context(), &p)
	if want := (failure.Decision{Reason: failure.Allowed, Cause: failure.CauseExempt, Allowed: true}); got != want {
		t.Errorf("decision = %+v, want %+v", got, want)
	}
}

// A request that was decided without the store must not count as running there, and the end of one that does must be told.
func TestGuard_EndsRunningRequestsLater(t *testing.T) {
	for name, c := range map[string]struct {
		cost   int64
		answer func(*failure.Call) // to the first call
		want   int
	}{
		"admitted too late":      {1, func(c *failure.Call) { c.Results[0].Allowed = true; c.Finish() }, 1},
		"no answer":              {1, func(c *failure.Call) { c.Fail(failure.CauseReset) }, 1},
		"the master was left":    {1, func(c *failure.Call) { c.Fail(failure.CauseClosed) }, 1},
		"refused":                {1, func(c *failure.Call) { c.Fail(failure.CauseReadOnly) }, 0},
		"the end was told":       {-1, (*failure.Call).Finish, 0},
		"the end was not told":   {-1, func(c *failure.Call) { c.Fail(failure.CauseReadOnly) }, 1},
		"the end may be unknown": {-1, func(c *failure.Call) { c.Fail(failure.CauseIOTimeout) }, 1},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				calls, ended := 0, 0
				guard, _ := newGuard(t, storeFunc(func(call *failure.Call) {
					if calls++; calls == 1 {
						time.AfterFunc(time.Second, func() { c.answer(call) })
						return
					}
					if got := call.Charges[0]; got.Cost == -1 && got.Request == 7 {
						ended++
					}
					call.Finish()
				}), nil, 0, failure.GuardConfig{})
				ctx, stop := context.WithCancel(t.Context())
				done := make(chan struct{})
				go func() { guard.Run(ctx); close(done) }()
				request := charges(closed)
				request[0].Limits = []limit.Limit{{Algorithm: limit.Running, Capacity: 3, Period: 60 * limit.Micro}}
				if request[0] = request[0].Bucket().Acquire(7); c.cost < 0 {
					request[0] = request[0].Inverse()
				}
				decide(t.Context(), guard, request)
				time.Sleep(2 * time.Minute)
				stop()
				<-done
				if ended != c.want {
					t.Errorf("the end was told %d times, want %d", ended, c.want)
				}
			})
		})
	}
}

// The end of a request makes room for one other where the store is not asked, whether or not the store is there.
func TestGuard_EndsRunningRequestsInTheEmergencyLimiter(t *testing.T) {
	for name, c := range map[string]struct {
		endpoint *limit.Endpoint
		answer   func(*failure.Call)
		want     int64
	}{
		"with the store":    {open, (*failure.Call).Finish, 1},
		"without the store": {open, func(c *failure.Call) { c.Fail(failure.CauseReadOnly) }, 1},
		"fail_closed":       {closed, (*failure.Call).Finish, 0},
	} {
		t.Run(name, func(t *testing.T) {
			guard, meter := newGuard(t, storeFunc(c.answer), nil, 1, failure.GuardConfig{})
			request := charges(c.endpoint)
			request[0].Limits = []limit.Limit{{Algorithm: limit.Running, Capacity: 3, Period: 60 * limit.Micro}}
			request[0] = request[0].Bucket().Release(7)
			decide(t.Context(), guard, request)
			if got := meter.asked.Load(); got != c.want {
				t.Errorf("the end was told %d times, want %d", got, c.want)
			}
		})
	}
}
