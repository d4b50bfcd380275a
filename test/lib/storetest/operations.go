package storetest

import (
	"slices"
	"strings"
	"time"

	"github.com/honestlimit/ratelimit/pkg/limit"
)

// bucket returns the test's only bucket with these limits, whose names are divided by spaces.
func (s *suite) bucket(names string, limits ...limit.Limit) limit.Bucket {
	return limit.Bucket{Key: s.prefix, Limits: limits, Endpoint: &limit.Endpoint{LimitNames: strings.Fields(names)}}
}

// wantLeft reads each limit of a bucket.
func (s *suite) wantLeft(b limit.Bucket, want ...int64) {
	s.Helper()
	var got []int64
	for i := range b.Limits {
		got = append(got, s.take(b.Read(i))[0].Remaining)
	}
	if !slices.Equal(got, want) {
		s.Errorf("%v have %v left, want %v", b.Endpoint.LimitNames, got, want)
	}
}

func (s *suite) namedLimits() {
	daily, weekly := limit.NewSlidingWindow(10, day), limit.NewSlidingWindow(100, 7*day)
	s.take(s.bucket("only", weekly).Spend(1, 4, limit.IfAdmitted))
	both := s.bucket("daily weekly", daily, weekly)
	s.take(both.Spend(1, 1, limit.IfAdmitted))
	s.wantLeft(both, 9, 95)
	s.wantLeft(s.bucket("weekly", daily), 5)
	s.wantLeft(s.bucket("rate weekly daily", tokens(3, day), weekly, daily), 3, 95, 9)
	s.wantLeft(s.bucket("renamed daily", limit.NewSlidingWindow(50, 2*day), daily), 45, 9)
}

func (s *suite) requestsBesideCost() {
	rate := tokens(2, day)
	rate.CountsRequests = true
	b := s.bucket("budget rate", limit.NewSlidingWindow(1000, day), rate)
	s.take(b.Spend(1, 0, limit.AfterResponse))
	s.take(b.Report(500))
	s.take(b.Refund(100))
	s.wantLeft(b, 600, 1)
	second := b.Spend(1, 50, limit.IfAdmitted)
	s.take(second)
	s.want(s.take(b.Spend(1, 0, limit.AfterResponse)), limit.Result{Limit: 1, RetryAfter: day, ResetAfter: day})
	s.wantLeft(b, 550, 0)
	s.take(second.Inverse())
	s.wantLeft(b, 600, 1)
}

func timedRefund(b limit.Bucket, tokens, chargedAt int64) limit.Charge {
	c := b.Refund(tokens)
	c.ChargedAt = chargedAt
	return c
}

func (s *suite) timedRefund() {
	const year = 366 * day
	rate := limit.NewFixedWindow(5, year)
	rate.CountsRequests = true
	sliding, fixed := limit.NewSlidingWindow(100, day), limit.NewFixedWindow(100, year)
	b := s.bucket("tokens sliding fixed rate", tokens(100, day), sliding, fixed, rate)
	chargedAt := s.take(b.Spend(1, 50, limit.IfAdmitted))[0].ChargedAt
	windowStart, _ := rate.Around(chargedAt)

	s.take(timedRefund(b, 10, chargedAt))
	s.wantLeft(b, 60, 60, 60, 4)
	s.take(timedRefund(b, 5, min(windowStart-1, chargedAt-day.Microseconds()))) // before both windows
	s.wantLeft(b, 65, 60, 60, 4)
	s.take(b.Refund(5))
	s.wantLeft(b, 70, 65, 65, 4)
	s.take(timedRefund(b, 1000, chargedAt))
	s.wantLeft(b, 100, 100, 100, 4)
}

// timedRefundSparesLaterUsage looks at when the window has more again: with the oldest admission that it still has.
func (s *suite) timedRefundSparesLaterUsage() {
	b := s.bucket("window", limit.NewSlidingWindow(100, day))
	first := s.take(b.Spend(1, 10, limit.IfAdmitted))[0].ChargedAt
	s.polls("the clock of the store moves on", func() bool { return s.take(b.Read(0))[0].ChargedAt > first })
	second := s.take(b.Spend(1, 20, limit.IfAdmitted))[0].ChargedAt

	s.take(timedRefund(b, 10, first-(2*time.Hour).Microseconds())) // Nothing was charged then.
	s.wantLeft(b, 70)
	r := s.take(timedRefund(b, 10, first))[0]
	if oldest := r.ChargedAt + (r.ResetAfter - day).Microseconds(); r.Remaining != 80 || oldest != second {
		s.Errorf("after the refund of the first of two charges, at %d and %d: %+v", first, second, r)
	}
}

func (s *suite) reset() {
	b := s.bucket("a b", tokens(5, day), limit.NewSlidingWindow(7, day))
	s.take(b.Report(20))
	s.wantLeft(b, -15, -13)
	s.take(b.Reset())
	s.wantLeft(b, 5, 7)

	slots := s.bucket("running", limit.Limit{Algorithm: limit.Running, Capacity: 2, Period: day.Microseconds()})
	s.take(slots.Acquire(limit.MaxSlot))
	s.wantLeft(slots, 1)
	s.take(slots.Reset())
	s.wantLeft(slots, 2)
}

func (s *suite) largestLimits() {
	const most = 4_294_967_295
	b := s.bucket("a b c", tokens(most, day), limit.NewSlidingWindow(most, day), limit.NewFixedWindow(most, 366*day))
	s.take(b.Spend(1, most-1, limit.IfAdmitted))
	s.wantLeft(b, 1, 1, 1)
	s.take(b.Report(most))
	s.wantLeft(b, -limit.MaxTokens, -limit.MaxTokens, -limit.MaxTokens)
}

func (s *suite) endUnderSmallerLimit() {
	plan := func(n int64) limit.Bucket {
		return s.bucket("a b c", tokens(n, day), limit.NewSlidingWindow(n, day), limit.NewFixedWindow(n, 366*day))
	}
	small, large := plan(100), plan(100_000)
	s.take(large.Report(99_000))
	s.take(small.Report(20))
	s.take(small.Refund(5))
	s.take(small.Report(30))
	s.wantLeft(large, 955, 955, 955)
}

func (s *suite) forgivenDebt() {
	// The small limit regains its largest debt in 10 µs. The large one regains nothing during the test.
	small, large := s.bucket("a", tokens(1, time.Microsecond)), s.bucket("a", tokens(1000, day))
	s.take(large.Report(1000))
	s.polls("the small limit has room", func() bool { return s.take(small.Read())[0].Allowed })
	s.take(small.Spend(1, 2, limit.IfAdmitted))
	s.wantLeft(large, 0)
	s.take(small.Spend(1, 0, limit.AfterResponse))
	s.wantLeft(large, 1000)
}

func (s *suite) skippedLimits() {
	b := s.bucket("a b c", tokens(100, day), limit.NewSlidingWindow(100, day), limit.NewFixedWindow(100, 366*day))
	s.take(b.Report(10))
	s.take(b.Report(20).Skipping(0).Skipping(2))
	s.wantLeft(b, 90, 70, 90)
	s.take(b.Report(100).Skipping(1))
	s.wantLeft(b, -10, 70, -10)
	s.take(b.Report(5).Skipping(0).Skipping(2)) // The skipped limits have no room.
	s.wantLeft(b, -10, 65, -10)
}
