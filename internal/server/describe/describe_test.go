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
		"100/s, burst 200":     limit.NewTokenBucket(200*limit.Micro, limit.Rate{Micro: 100 * limit.Micro, Period: second}),
		"3/min, burst 1.5":     limit.NewTokenBucket(1_500_000, limit.Rate{Micro: 3 * limit.Micro, Period: 60 * second}),
		"1/y, burst 1":         limit.NewTokenBucket(limit.Micro, limit.Rate{Micro: limit.Micro, Period: 365 * day}),
		"0.000001/7s, burst 1": limit.NewTokenBucket(limit.Micro, limit.Rate{Micro: 1, Period: 7 * second}),
		"1000000/s, burst 1":   limit.NewTokenBucket(limit.Micro, limit.Rate{Micro: 1e6 * limit.Micro, Period: second}),
		"2400000/s, burst 1":   limit.NewTokenBucket(limit.Micro, limit.Rate{Micro: 2_400_000_000_000_000_000, Period: 1_000_000_000_000}),
		"1000 in any 1min":     limit.NewSlidingWindow(1000, time.Minute),
		"1 in any 7d":          limit.NewSlidingWindow(1, 7*24*time.Hour),
		"5 in any 90s":         limit.NewSlidingWindow(5, 90*time.Second),
		"5 in any 250ms":       limit.NewSlidingWindow(5, 250*time.Millisecond),
	} {
		p := &policy.Policy{Limits: []limit.Limit{l}, Endpoint: limit.Endpoint{LimitNames: []string{"e"}}}
		if got := describeLimits(p); got != want {
			t.Errorf("describeLimits(%+v) = %q, want %q", l, got, want)
		}
	}
}
