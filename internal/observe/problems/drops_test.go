package problems

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/honestlimit/ratelimit/internal/observe/summary"
)

func TestDrops_AreDenialsInPlaceOfAllowedRequests(t *testing.T) {
	calm, halved := []period{{100, 5}}, []period{{50, 55}}
	for name, c := range map[string]struct {
		periods []period
		want    bool
	}{
		"clients share a key":              {slices.Concat(calm, halved), true},
		"after a quiet time":               {slices.Concat(make([]period, 9), calm, halved), true},
		"that lasts ten minutes":           {slices.Concat(calm, slices.Repeat(halved, 20)), true},
		"that lasts twenty":                {slices.Concat(calm, slices.Repeat(halved, 40)), false},
		"that is repaired":                 {slices.Concat(calm, halved, calm), false},
		"a flood":                          {slices.Concat(calm, []period{{100, 5000}}), false},
		"clients leave":                    {slices.Concat(calm, []period{{20, 5}}), false},
		"a window is used up every minute": {slices.Repeat(slices.Concat(calm, halved), 10), false},
		"a few requests":                   {[]period{{2, 0}, {0, 2}}, false},
		"a replica that has just started":  {halved, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			var d Drops
			var trend summary.Trend
			var got bool
			for _, p := range c.periods {
				time.Sleep(time.Duration(recentSteps) * summary.Step)
				trend.Requests = append(trend.Requests, slices.Repeat([]int64{p.allowed + p.denied}, recentSteps)...)
				trend.Denied = append(trend.Denied, slices.Repeat([]int64{p.denied}, recentSteps)...)
				got = d.allowsFewer(summary.Query{}, trend, min(len(trend.Requests), summary.TrendSteps), time.Now())
			}
			if got != c.want {
				t.Errorf("%s: got %t", name, got)
			}
		})
	}
}

func TestDrops_TheEndOfAnOutageIsNone(t *testing.T) {
	steps := func(during, after int64) []int64 {
		return slices.Concat(slices.Repeat([]int64{during}, recentSteps), slices.Repeat([]int64{after}, recentSteps))
	}
	trend := summary.Trend{Requests: steps(100, 100), Denied: steps(100, 50), Failed: steps(100, 0)}
	if new(Drops).allowsFewer(summary.Query{}, trend, 2*recentSteps, time.Now()) {
		t.Error("requests that failed closed count as allowed")
	}
}
