// Package storetest is the conformance suite that every failure.Store passes: what the numbers mean, what is atomic,
// what is never written. It knows no particular store.
package storetest

import (
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

// testTimeout is how long the suite waits for what a store does in microseconds; only a broken store reaches it.
const testTimeout = 20 * time.Second

// slack is how far a time may have moved between the decision and the look at it, on a very slow machine.
const slack = 30 * time.Second

const day = 24 * time.Hour

// Run runs the suite. newStore is called once a test; the store it returns is ready, and may share its buckets with
// the others, since every test uses keys of its own.
func Run(t *testing.T, newStore func(t *testing.T) failure.Store) {
	labtest.AvoidMidnight(t, time.UTC)
	for _, c := range []struct {
		name string
		test func(*suite)
	}{
		{"numbers of a token bucket", (*suite).tokenBucketNumbers},
		{"numbers of a sliding window", (*suite).slidingWindowNumbers},
		{"numbers of a fixed window", (*suite).fixedWindowNumbers},
		{"several limits of one bucket", (*suite).severalLimits},
		{"costs that are charged always", (*suite).always},
		{"costs that are charged where they are denied", (*suite).whereDenied},
		{"costs that are reported after the response", (*suite).afterResponse},
		{"running requests", (*suite).running},
		{"a bucket in shadow mode denies nothing", (*suite).shadow},
		{"several buckets are charged together or not at all", (*suite).severalBuckets},
		{"cost 0 asks without charging", (*suite).costZero},
		{"a negative cost is given back", (*suite).negativeCost},
		{"each limit decides whether it takes a timed refund", (*suite).timedRefund},
		{"a timed refund spares later usage", (*suite).timedRefundSparesLaterUsage},
		{"cost above the capacity is never admitted", (*suite).costAboveCapacity},
		{"a denied charge changes nothing", (*suite).deniedChangesNothing},
		{"distinct keys are independent", (*suite).distinctKeys},
		{"a token bucket refills", (*suite).refills},
		{"a sliding window slides", (*suite).slides},
		{"a changed limit keeps its bucket", (*suite).changedLimit},
		{"no wait is longer than the bucket lives", (*suite).waitEndsWithTheBucket},
		{"an end under a smaller limit erases no usage", (*suite).endUnderSmallerLimit},
		{"only a request that has room forgives debt for good", (*suite).forgivenDebt},
		{"a report leaves the limits that it skips as they are", (*suite).skippedLimits},
		{"usage follows the name of a limit", (*suite).namedLimits},
		{"a limit counts requests beside one that counts cost", (*suite).requestsBesideCost},
		{"a reset forgets usage, debt and slots", (*suite).reset},
		{"the largest limits", (*suite).largestLimits},
		{"another algorithm starts anew", (*suite).changedAlgorithm},
		{"large numbers", (*suite).largeNumbers},
		{"many buckets in one request", (*suite).manyBuckets},
		{"concurrent requests never exceed the capacity", (*suite).concurrency},
		{"concurrent requests over crossed buckets", (*suite).crossedBuckets},
		{"a call without time left is completed", (*suite).noTimeLeft},
	} {
		t.Run(c.name, func(t *testing.T) {
			c.test(&suite{T: t, store: newStore(t), prefix: fmt.Sprintf("rl:test:%d:", serial.Add(1))})
		})
	}
}

// serial makes the keys of each test its own.
var serial atomic.Int64

type suite struct {
	*testing.T
	store  failure.Store
	prefix string
}

// endpoint is what every charge of the suite is made for.
var endpoint = &limit.Endpoint{Domain: "test", ID: "suite", FailMode: limit.FailClosed}

// SpendOrRefund returns the operation for a cost in a test, which is negative for a refund.
func SpendOrRefund(cost int64) limit.Operation {
	if cost < 0 {
		return limit.Refund
	}
	return limit.Spend
}

func (s *suite) charge(key string, l limit.Limit, cost int64) limit.Charge {
	return limit.Charge{
		Op: SpendOrRefund(cost), Key: s.prefix + key, Limits: []limit.Limit{l}, Cost: cost, Endpoint: endpoint,
	}
}

// take decides charges and returns their results. It checks that each has the time of its decision.
func (s *suite) take(charges ...limit.Charge) []limit.Result {
	s.Helper()
	c := failure.NewCall(charges, time.Now().Add(testTimeout))
	s.store.Submit(c)
	s.await(c)
	if c.Cause() != failure.CauseNone {
		s.Fatalf("the store failed: %v", c.Cause())
	}
	for _, r := range c.Results {
		if r.Skipped && !failure.Vetoed(c.Charges, c.Results) {
			s.Errorf("a bucket is skipped, although none denies the request: %+v", c.Results)
		}
		if !r.Unread && time.Since(time.UnixMicro(r.ChargedAt)).Abs() > slack {
			s.Errorf("ChargedAt is not the time of the decision: %+v", r)
		}
	}
	return c.Results
}

func (s *suite) await(c *failure.Call) {
	s.Helper()
	timeout := time.NewTimer(testTimeout)
	defer timeout.Stop()
	select {
	case <-c.Done():
	case <-timeout.C:
		s.Fatalf("no answer after %v", testTimeout)
	}
	select {
	case <-c.Done():
		s.Error("the call was completed twice")
	default:
	}
}

// want compares results up to the time that has passed since. A bucket with room can be unread. Take has checked
// ChargedAt and Skipped.
func (s *suite) want(got []limit.Result, want ...limit.Result) {
	s.Helper()
	for i := range min(len(got), len(want)) {
		if got[i].Unread && want[i].Allowed {
			want[i] = limit.Result{Allowed: true, Unread: true}
		}
	}
	near := cmp.Comparer(func(a, b time.Duration) bool { return a == b || a > 0 && b > 0 && (a-b).Abs() <= slack })
	if diff := cmp.Diff(want, got, near, cmpopts.IgnoreFields(limit.Result{}, "ChargedAt", "Skipped")); diff != "" {
		s.Errorf("results differ (-want +got):\n%s", diff)
	}
}

func tokens(capacity int64, each time.Duration) limit.Limit {
	return limit.NewTokenBucket(capacity*limit.Micro, limit.Rate{Micro: limit.Micro, Period: each.Microseconds()})
}

func (s *suite) tokenBucketNumbers() {
	l := tokens(10, day)
	s.want(s.take(s.charge("k", l, 3)), limit.Result{Allowed: true, Remaining: 7, ResetAfter: day})
	s.want(s.take(s.charge("k", l, 7)), limit.Result{Allowed: true, ResetAfter: day})
	s.want(s.take(s.charge("k", l, 1)), denied(0, day))
	s.want(s.take(s.charge("k", l, 4)), denied(0, 4*day))
}

func (s *suite) slidingWindowNumbers() {
	l := limit.NewSlidingWindow(10, day)
	s.want(s.take(s.charge("k", l, 3)), limit.Result{Allowed: true, Remaining: 7, ResetAfter: day})
	s.want(s.take(s.charge("k", l, 7)), limit.Result{Allowed: true, ResetAfter: day})
	s.want(s.take(s.charge("k", l, 1)), denied(0, day))
	s.want(s.take(s.charge("k", l, 10)), denied(0, day))
}

// fixedWindowNumbers uses a window so long that it does not end during the test.
func (s *suite) fixedWindowNumbers() {
	const window = 366 * day
	l := limit.NewFixedWindow(10, window)
	rest := window - time.Duration(time.Now().UnixNano())%window
	s.want(s.take(s.charge("k", l, 3)), limit.Result{Allowed: true, Remaining: 7, ResetAfter: rest})
	s.want(s.take(s.charge("k", l, 8)), denied(7, rest))
	s.want(s.take(s.charge("k", l, 7)), limit.Result{Allowed: true, ResetAfter: rest})
	s.want(s.take(s.charge("k", l, 0)), denied(0, rest))
}

// severalLimits: all must admit, none is charged unless all do, and the answer is that of the one that is nearest to
// denying.
func (s *suite) severalLimits() {
	c := s.charge("k", tokens(5, time.Hour), 2)
	c.Limits = append(c.Limits, limit.NewSlidingWindow(7, day), tokens(9, 2*day))
	s.want(s.take(c), limit.Result{Allowed: true, Remaining: 3, ResetAfter: time.Hour})
	s.want(s.take(c), limit.Result{Allowed: true, Remaining: 1, ResetAfter: time.Hour})
	s.want(s.take(c), denied(1, time.Hour))
	c.Cost = 4
	r := denied(3, day)
	r.Limit = 1
	s.want(s.take(c), r) // the bucket needs three hours, the window a day
	c.Cost = 1
	s.want(s.take(c), limit.Result{Allowed: true, Remaining: 0, ResetAfter: time.Hour})
	c = c.Bucket().Refund(5)
	s.want(s.take(c), limit.Result{Allowed: true, Remaining: 5})
	c.Limits = c.Limits[1:2] // the others are gone, and this one is told apart by its place
	s.want(s.take(c), limit.Result{Allowed: true, Remaining: 7})
}

func (s *suite) always() {
	c := s.charge("k", tokens(10, day), 8)
	c.Charging = limit.Always
	s.want(s.take(c), limit.Result{Allowed: true, Remaining: 2, ResetAfter: day})
	s.want(s.take(c), denied(-6, 14*day)) // it needs 8
	other := s.charge("other", tokens(10, day), 1)
	s.want(s.take(c, other), denied(-14, 22*day), limit.Result{Allowed: true, Remaining: 10})

	// The second limit denies, but then the first one has nothing left either, and needs longer.
	both := s.charge("both", tokens(10, day), 2)
	both.Limits, both.Charging = append(both.Limits, tokens(2, time.Hour)), limit.Always
	for range 4 {
		s.take(both)
	}
	s.want(s.take(both), denied(0, 2*day))
}

// whereDenied spares the buckets that have room when another one denies.
func (s *suite) whereDenied() {
	c, other := s.charge("k", limit.NewFixedWindow(10, 366*day), 8), s.charge("other", tokens(10, day), 1)
	c.Charging, other.Charging = limit.WhereDenied, limit.WhereDenied
	for i, want := range []struct {
		allowed   bool
		remaining int64
	}{{true, 9}, {false, 9}, {false, 9}} {
		if r := s.take(c, other); r[0].Allowed != want.allowed || r[1].Remaining != want.remaining {
			s.Errorf("request %d: %+v, want %+v", i+1, r, want)
		}
	}
	c.Cost = 0
	if r := s.take(c)[0]; r.Allowed {
		s.Errorf("more than the limit was charged, and a request that costs nothing is admitted: %+v", r)
	}
}

// afterResponse is Envoy's order: a request asks for nothing, and its cost is reported later.
func (s *suite) afterResponse() {
	for _, l := range []limit.Limit{tokens(21, day), limit.NewSlidingWindow(21, day), limit.NewFixedWindow(21, 366*day)} {
		ask := s.charge(l.Algorithm.String(), l, 0)
		ask.Charging = limit.AfterResponse
		report := ask.Bucket().Report(10)
		for i := range 3 {
			if r := s.take(ask)[0]; !r.Allowed || r.Remaining != int64(21-10*i) {
				s.Errorf("%v: request %d: %+v", l.Algorithm, i+1, r)
			}
			s.take(report)
		}
		if r := s.take(ask)[0]; r.Allowed {
			s.Errorf("%v: 30 of 21 tokens are used, and one more request is admitted: %+v", l.Algorithm, r)
		}
		s.take(ask.Bucket().Refund(9))
		if r := s.take(ask)[0]; r.Allowed || r.Remaining != 0 {
			s.Errorf("%v: 21 of 21 tokens are used: %+v", l.Algorithm, r)
		}
	}
}

func (s *suite) shadow() {
	tried, enforced := s.charge("tried", tokens(1, day), 1), s.charge("enforced", tokens(3, day), 1)
	tried.Shadow = true
	for i := range int64(3) {
		want := limit.Result{Allowed: true, ResetAfter: day}
		if i > 0 {
			want = denied(0, day)
		}
		s.want(s.take(tried, enforced), want, limit.Result{Allowed: true, Remaining: 2 - i, ResetAfter: day})
	}
	tried.Key += "another"
	s.want(s.take(tried, enforced), limit.Result{Allowed: true, Remaining: 1}, denied(0, day)) // not charged either
}

func denied(remaining int64, wait time.Duration) limit.Result {
	return limit.Result{Remaining: remaining, RetryAfter: wait, ResetAfter: wait}
}

func (s *suite) severalBuckets() {
	wide, narrow := tokens(10, day), limit.NewSlidingWindow(2, day)
	for range 2 {
		s.take(s.charge("wide", wide, 1), s.charge("narrow", narrow, 1))
	}
	denies := denied(0, day)
	admits := limit.Result{Allowed: true, Remaining: 8, ResetAfter: day}
	fresh := limit.Result{Allowed: true, Remaining: 10}
	s.want(s.take(s.charge("wide", wide, 1), s.charge("narrow", narrow, 1)), admits, denies)
	s.want(s.take(s.charge("narrow", narrow, 1), s.charge("wide", wide, 1)), denies, admits)
	s.want(s.take(s.charge("new", wide, 1), s.charge("narrow", narrow, 1)), fresh, denies)
	s.want(s.take(s.charge("wide", wide, 8), s.charge("new", wide, 10)),
		limit.Result{Allowed: true, ResetAfter: day}, limit.Result{Allowed: true, ResetAfter: day})
}

func (s *suite) costZero() {
	for _, l := range []limit.Limit{tokens(2, day), limit.NewSlidingWindow(2, day)} {
		key := l.Algorithm.String()
		for range 3 {
			s.want(s.take(s.charge(key, l, 0)), limit.Result{Allowed: true, Remaining: 2})
		}
		s.take(s.charge(key, l, 2))
		s.want(s.take(s.charge(key, l, 0)), denied(0, day))
	}
	l := tokens(2, day)
	s.want(s.take(s.charge("asked", l, 0), s.charge("charged", l, 1)),
		limit.Result{Allowed: true, Remaining: 2}, limit.Result{Allowed: true, Remaining: 1, ResetAfter: day})
}

// running: a request that ends makes room for one other, however often that is told, and one that never ends counts for
// the time of the limit.
func (s *suite) running() {
	const most = time.Minute
	l := limit.Limit{Algorithm: limit.Running, Capacity: 2, Period: most.Microseconds()}
	asks := func(request, cost int64) bool {
		c := limit.Bucket{Key: s.prefix + "k", Limits: []limit.Limit{l}, Endpoint: endpoint}.Acquire(request)
		if cost < 0 {
			c = c.Inverse()
		}
		return s.take(c)[0].Allowed
	}
	for i, step := range []struct {
		request, cost int64
		want          bool
	}{
		{7, 1, true},
		{8, 1, true},
		{9, 1, false},
		{9, -1, true},
		{9, 1, false}, // It never ran.
		{7, -1, true},
		{7, -1, true},
		{9, 1, true},
		{10, 1, false},
	} {
		if got := asks(step.request, step.cost); got != step.want {
			s.Errorf("step %d, %+v: admitted %v", i, step, got)
		}
	}
	l.Period = 1
	if !asks(10, 1) {
		s.Error("requests count for longer than the limit says")
	}
}

// negativeCost gives back what was charged, and never fills a bucket beyond its capacity.
func (s *suite) negativeCost() {
	for _, l := range []limit.Limit{tokens(10, day), limit.NewSlidingWindow(10, day)} {
		key := l.Algorithm.String()
		s.take(s.charge(key, l, 3))
		s.take(s.charge(key, l, 6))
		s.want(s.take(s.charge(key, l, -4)), limit.Result{Allowed: true, Remaining: 5, ResetAfter: day})
		s.want(s.take(s.charge(key, l, -6)), limit.Result{Allowed: true, Remaining: 10})
		s.want(s.take(s.charge(key+" new", l, -1)), limit.Result{Allowed: true, Remaining: 10})
		s.want(s.take(s.charge(key, l, 10)), limit.Result{Allowed: true, ResetAfter: day})
	}
}

func (s *suite) costAboveCapacity() {
	for _, l := range []limit.Limit{tokens(5, day), limit.NewSlidingWindow(5, day)} {
		key := l.Algorithm.String()
		never := limit.Result{Remaining: 5, RetryAfter: limit.Never}
		s.want(s.take(s.charge(key, l, 6)), never)
		s.want(s.take(s.charge(key, l, limit.MaxTokens)), never)
		if got := s.take(s.charge(key, l, 5)); !got[0].Allowed {
			s.Errorf("%v: after a cost that is too high, the whole capacity is denied", l.Algorithm)
		}
	}
}

func (s *suite) deniedChangesNothing() {
	for _, l := range []limit.Limit{tokens(10, day), limit.NewSlidingWindow(10, day)} {
		key := l.Algorithm.String()
		s.take(s.charge(key, l, 7))
		for range 5 {
			if got := s.take(s.charge(key, l, 4))[0]; got.Allowed || got.Remaining != 3 {
				s.Errorf("%v: cost 4 with 3 left: %+v", l.Algorithm, got)
			}
		}
		if got := s.take(s.charge(key, l, 3))[0]; !got.Allowed || got.Remaining != 0 {
			s.Errorf("%v: cost 3 with 3 left after denials: %+v", l.Algorithm, got)
		}
	}
}

func (s *suite) distinctKeys() {
	l := tokens(1, day)
	for i := range 20 {
		if got := s.take(s.charge(fmt.Sprint(i), l, 1))[0]; !got.Allowed {
			s.Errorf("key %d was charged for another", i)
		}
		if got := s.take(s.charge(fmt.Sprint(i), l, 1))[0]; got.Allowed {
			s.Errorf("key %d was not charged", i)
		}
	}
}

// refills polls: the bucket must deny before it admits again, and must say when that is.
func (s *suite) refills() {
	l := tokens(1, 100*time.Millisecond)
	start := time.Now()
	s.take(s.charge("k", l, 1))
	s.polls("a token is back", func() bool {
		got := s.take(s.charge("k", l, 1))[0]
		if !got.Allowed && (got.RetryAfter <= 0 || got.RetryAfter > 100*time.Millisecond) {
			s.Errorf("denied with retry after %v, want at most 100ms", got.RetryAfter)
		}
		return got.Allowed
	})
	// 1 ms: the clocks of two processes need not agree to the microsecond on how long this took.
	if took := time.Since(start); took < 99*time.Millisecond {
		s.Errorf("a bucket of 1 per 100ms admitted the second after %v", took)
	}
}

func (s *suite) slides() {
	l := limit.NewSlidingWindow(4, 100*time.Millisecond)
	start := time.Now()
	s.take(s.charge("k", l, 4))
	s.polls("a token is back", func() bool { return s.take(s.charge("k", l, 1))[0].Allowed })
	if took := time.Since(start); took < 99*time.Millisecond {
		s.Errorf("a full window of 100ms admitted one more after %v", took)
	}
	s.polls("the window is empty", func() bool { return s.take(s.charge("k", l, 0))[0].Remaining == 4 })
}

// polls asks until the answer is yes.
func (s *suite) polls(what string, yes func() bool) {
	s.Helper()
	timeout := time.NewTimer(testTimeout)
	defer timeout.Stop()
	again := time.NewTicker(time.Millisecond)
	defer again.Stop()
	for !yes() {
		select {
		case <-again.C:
		case <-timeout.C:
			s.Fatalf("not within %v: %s", testTimeout, what)
		}
	}
}

func (s *suite) changedLimit() {
	s.take(s.charge("tokens", tokens(10, day), 4))
	s.want(s.take(s.charge("tokens", tokens(20, day), 1)),
		limit.Result{Allowed: true, Remaining: 15, ResetAfter: day})
	s.want(s.take(s.charge("tokens", tokens(3, day), 1)), denied(-2, 3*day))
	s.want(s.take(s.charge("tokens", tokens(7, 10*day), 0)),
		limit.Result{Allowed: true, Remaining: 2, ResetAfter: 10 * day})
	s.take(s.charge("tokens", tokens(20, day), 15))
	s.want(s.take(s.charge("tokens", tokens(1, day), 1)), denied(-10, 11*day))
	s.take(s.charge("tokens", tokens(1, day), -2)) // A refund under a lower limit cancels no other debt.
	s.want(s.take(s.charge("tokens", tokens(20, day), 0)), limit.Result{Allowed: true, Remaining: 2, ResetAfter: day})

	s.take(s.charge("window", limit.NewSlidingWindow(10, day), 4))
	s.want(s.take(s.charge("window", limit.NewSlidingWindow(20, day), 1)),
		limit.Result{Allowed: true, Remaining: 15, ResetAfter: day})
	s.want(s.take(s.charge("window", limit.NewSlidingWindow(3, 2*day), 0)), denied(-2, day))
}

// The usage of a large plan would take long to regain at the rate of a small one, but its bucket expires before that.
func (s *suite) waitEndsWithTheBucket() {
	s.take(s.charge("k", tokens(200, time.Hour), 48))
	s.want(s.take(s.charge("k", tokens(10, day), 1)), denied(-38, 2*day))
}

func (s *suite) changedAlgorithm() {
	s.take(s.charge("k", tokens(5, day), 5))
	s.want(s.take(s.charge("k", limit.NewSlidingWindow(5, day), 2)),
		limit.Result{Allowed: true, Remaining: 3, ResetAfter: day})
	s.want(s.take(s.charge("k", tokens(5, day), 1)), limit.Result{Allowed: true, Remaining: 4, ResetAfter: day})
}

func (s *suite) largeNumbers() {
	year := time.Duration(limit.MaxPeriod) * time.Microsecond
	slowest := tokens(limit.MaxTokens, year)
	s.want(s.take(s.charge("slowest", slowest, 1)),
		limit.Result{Allowed: true, Remaining: limit.MaxTokens - 1, ResetAfter: year})
	s.want(s.take(s.charge("slowest", slowest, limit.MaxTokens-1)), limit.Result{Allowed: true, ResetAfter: year})
	s.want(s.take(s.charge("slowest", slowest, 2)), denied(0, 2*year))
	s.want(s.take(s.charge("slowest", slowest, limit.MaxTokens)), denied(0, limit.Forever))

	window := limit.NewSlidingWindow(limit.MaxTokens, year)
	s.want(s.take(s.charge("window", window, limit.MaxTokens-1)),
		limit.Result{Allowed: true, Remaining: 1, ResetAfter: year})

	million := limit.Rate{Micro: limit.MaxRate * limit.Micro, Period: limit.Micro}
	fastest := limit.NewTokenBucket(limit.MaxTokens*limit.Micro, million)
	got := s.take(s.charge("fastest", fastest, limit.MaxTokens))[0]
	if !got.Allowed || got.ResetAfter != time.Microsecond {
		s.Errorf("a billion tokens at a million a second: %+v, want allowed, and one more after a microsecond", got)
	}
}

func (s *suite) manyBuckets() {
	const n = 64
	l := tokens(2, day)
	var charges []limit.Charge
	var left, empty []limit.Result
	for i := range n {
		charges = append(charges, s.charge(fmt.Sprint(i), l, 1))
		left = append(left, limit.Result{Allowed: true, Remaining: 1, ResetAfter: day})
		empty = append(empty, limit.Result{Allowed: true, ResetAfter: day})
	}
	s.want(s.take(charges...), left...)
	s.want(s.take(charges...), empty...)
	s.want(s.take(charges[n-1]), denied(0, day))
}

// concurrency lets many requests race for each key: exactly the capacity is admitted.
func (s *suite) concurrency() {
	const keys, capacity, workers, each = 4, 50, 16, 40
	for _, l := range []limit.Limit{tokens(capacity, day), limit.NewSlidingWindow(capacity, day)} {
		var admitted [keys]atomic.Int64
		var racing sync.WaitGroup
		for range workers {
			racing.Go(func() {
				for range each {
					for k := range keys {
						c := s.charge(fmt.Sprint(l.Algorithm, k), l, 1)
						if s.decided(c) {
							admitted[k].Add(1)
						}
					}
				}
			})
		}
		racing.Wait()
		for k := range admitted {
			if got := admitted[k].Load(); got != capacity {
				s.Errorf("%v: %d of %d concurrent requests admitted, want %d", l.Algorithm, got, workers*each, capacity)
			}
		}
	}
}

// crossedBuckets lets requests name the same buckets in opposite orders: no deadlock, and no bucket is charged for
// a request that another denied.
func (s *suite) crossedBuckets() {
	const workers, each, buckets = 16, 30, 5
	narrow, wide := tokens(100, day), tokens(1000, day)
	var admitted atomic.Int64
	var racing sync.WaitGroup
	for w := range workers {
		racing.Go(func() {
			var charges []limit.Charge
			for b := range buckets {
				l := wide
				if b == 2 {
					l = narrow
				}
				charges = append(charges, s.charge(fmt.Sprint(b), l, 1))
			}
			if w%2 == 0 {
				slices.Reverse(charges)
			}
			for range each {
				if s.decided(charges...) {
					admitted.Add(1)
				}
			}
		})
	}
	racing.Wait()
	if got := admitted.Load(); got != 100 {
		s.Errorf("%d admitted, want the 100 of the narrowest bucket", got)
	}
	// A store can charge tokens in advance, and give them back soon.
	s.polls("a wide bucket has 900 tokens left: no denied request was charged", func() bool {
		return s.take(s.charge("0", wide, 0))[0].Remaining == 900
	})
}

// decided is take for goroutines other than the test's own: it must not call Fatal.
func (s *suite) decided(charges ...limit.Charge) (admitted bool) {
	c := failure.NewCall(charges, time.Now().Add(testTimeout))
	s.store.Submit(c)
	<-c.Done()
	if c.Cause() != failure.CauseNone {
		s.Errorf("the store failed: %v", c.Cause())
		return false
	}
	return !slices.ContainsFunc(c.Results, func(r limit.Result) bool { return !r.Allowed })
}

// noTimeLeft allows both answers to a call that nobody waits for any more, but not silence, and no lie.
func (s *suite) noTimeLeft() {
	l := tokens(1, day)
	c := failure.NewCall([]limit.Charge{s.charge("k", l, 1)}, time.Now().Add(-time.Second))
	s.store.Submit(c)
	s.await(c)
	charged := c.Cause() == failure.CauseNone
	if got := s.take(s.charge("k", l, 1))[0].Allowed; got == charged {
		s.Errorf("the expired call reported %v, then the bucket admitted: %v", c.Cause(), got)
	}
}

// ClockInArgument is put before scripts.Decide. It makes the script believe that it is the time in its last argument,
// and keeps lifetimes as values instead of letting them run out: the script under test is otherwise the real one.
const ClockInArgument = `
local real, clock = redis, table.remove(ARGV)
local redis = {pcall = real.pcall, call = function(command, key, value, px, ttl)
  if command == 'TIME' then
    local us = tonumber(clock)
    return {tostring(math.floor(us / 1000000)), tostring(us % 1000000)}
  elseif command == 'SET' then
    local ms = (clock - clock % 1000) / 1000
    if px == 'KEEPTTL' then
      ttl = ('%d'):format(real.call('GET', key .. ':pxat') - ms)
    else
      assert(px == 'PX')
      real.call('SET', key .. ':pxat', ('%d'):format(ms + ttl))
    end
    real.call('SET', key .. ':px', ttl)
    return real.call('SET', key, value)
  end
  return real.call(command, key)
end}
`
