package limit_test

import (
	"slices"
	"testing"
	"time"

	"github.com/honestlimit/ratelimit/pkg/limit"
)

func TestReserve_LastsWhileARefundCanMakeRoomInAnyLimit(t *testing.T) {
	const lifetime = 10 * time.Minute
	second, minute := limit.NewSlidingWindow(5, time.Second), limit.NewFixedWindow(50, time.Minute)
	hour := limit.NewSlidingWindow(100, time.Hour)
	bucket := limit.NewTokenBucket(5, limit.Rate{Micro: limit.Micro, Period: time.Second.Microseconds()})
	requests := hour
	requests.CountsRequests = true
	for name, c := range map[string]struct {
		limits []limit.Limit
		want   time.Duration
	}{
		"the longest window":            {[]limit.Limit{second, minute}, time.Minute},
		"at most the lifetime":          {[]limit.Limit{second, hour}, lifetime},
		"a token bucket has no end":     {[]limit.Limit{second, bucket}, lifetime},
		"requests are never given back": {[]limit.Limit{second, requests}, time.Second},
	} {
		for range 2 {
			slices.Reverse(c.limits)
			reservation := limit.Bucket{Key: "k", Limits: c.limits}.Reserve(1, lifetime)
			if got := reservation.Limits[0].Window(); got != c.want {
				t.Errorf("%s: a reservation in %+v lasts %v, want %v", name, c.limits, got, c.want)
			}
		}
	}
}
