package rlqs_test

import (
	"testing"
	"time"

	"github.com/honestlimit/ratelimit/internal/api/rlqs"
	"github.com/honestlimit/ratelimit/pkg/limit"
)

func TestPaceOf_IsAsDocumented(t *testing.T) {
	bucket := func(burst, perMinute int64) limit.Limit {
		return limit.NewTokenBucket(burst*limit.Micro, limit.Rate{Micro: perMinute * limit.Micro, Period: 60 * limit.Micro})
	}
	leased := rlqs.Pace{}
	for l, want := range map[limit.Limit]rlqs.Pace{
		bucket(10, 300):   {Rate: 5, Burst: 10},
		bucket(3000, 600): {Rate: 10, Burst: 3000},
		bucket(10, 10):    leased,
		limit.NewSlidingWindow(20, 10*time.Second):      {Rate: 2, Burst: 10},
		limit.NewSlidingWindow(6000, time.Minute):       {Rate: 100, Burst: 100},
		limit.NewSlidingWindow(500, time.Minute):        leased,
		limit.NewFixedWindow(100_000_000, 24*time.Hour): leased,
	} {
		if got, paced := rlqs.PaceOf([]limit.Limit{l}); paced != (want != leased) || paced && got != want {
			t.Errorf("%v: %+v, paced: %t, want %+v", l, got, paced, want)
		}
	}
}
