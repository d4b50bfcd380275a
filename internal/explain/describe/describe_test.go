package describe

import (
	"testing"
	"time"

	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

func TestDescribeLimits_IsExact(t *testing.T) {
	const second, day = int64(limit.Micro), 24 * 3600 * int64(limit.Micro)
	for want, l := range map[string]limit.Limit{
		"100 per second, burst 200":        limit.NewTokenBucket(200*limit.Micro, limit.Rate{Micro: 100 * limit.Micro, Period: second}),
		"3 per minute, burst 1.5":          limit.NewTokenBucket(1_500_000, limit.Rate{Micro: 3 * limit.Micro, Period: 60 * second}),
		"1 per year, burst 1":              limit.NewTokenBucket(limit.Micro, limit.Rate{Micro: limit.Micro, Period: 365 * day}),
		"0.000001 per 7 seconds, burst 1":  limit.NewTokenBucket(limit.Micro, limit.Rate{Micro: 1, Period: 7 * second}),
		"1000000 per second, burst 1":      limit.NewTokenBucket(limit.Micro, limit.Rate{Micro: 1e6 * limit.Micro, Period: second}),
		"2400000 per second, burst 1":      limit.NewTokenBucket(limit.Micro, limit.Rate{Micro: 2_400_000_000_000_000_000, Period: 1_000_000_000_000}),
		"1000 per minute, sliding window":  limit.NewSlidingWindow(1000, time.Minute),
		"1 per 7 days, sliding window":     limit.NewSlidingWindow(1, 7*24*time.Hour),
		"5 per 90 seconds, sliding window": limit.NewSlidingWindow(5, 90*time.Second),
		"5 per 250ms, sliding window":      limit.NewSlidingWindow(5, 250*time.Millisecond),
		"100 per week, burst 1":            limit.NewTokenBucket(limit.Micro, limit.Rate{Micro: 100 * limit.Micro, Period: 7 * day}),
		"9 per 3 months, fixed window from May, starting on day 2 in Asia/Tokyo, counting requests": {
			Algorithm: limit.FixedWindow, Capacity: 9, Period: 90 * day, CountsRequests: true,
			Calendar: limit.Calendar{Months: 3, Shift: 4, DayShift: 1, Zone: "Asia/Tokyo"},
		},
	} {
		p := &policy.Policy{Limits: []limit.Limit{l}, Endpoint: limit.Endpoint{LimitNames: []string{"e"}}}
		if got := describeLimits(p); got != want {
			t.Errorf("describeLimits(%+v) = %q, want %q", l, got, want)
		}
	}
}
