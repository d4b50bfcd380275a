package server

import (
	"testing"

	"github.com/honestlimit/ratelimit/internal/observe/summary"
	"github.com/honestlimit/ratelimit/pkg/failure"
)

func TestFindings_TellAFlappingRedisFromOneOutage(t *testing.T) {
	for name, c := range map[string]struct {
		failedOf1000 []int64 // in each step
		want         bool
	}{
		"stalls":          {[]int64{200, 0, 150, 300, 0, 0}, true},
		"one outage":      {[]int64{0, 400, 1000, 1000, 600, 0}, false},
		"single requests": {[]int64{10, 10, 10, 10, 10, 10}, false},
	} {
		var f findings
		f.addFlapping(func(steps int) (int64, int64, failure.Cause) {
			return 1000 * int64(steps), summary.Sum(c.failedOf1000, steps), failure.CauseIOTimeout
		})
		if got := len(f.problems) == 1; got != c.want {
			t.Errorf("%s: got %v", name, f.problems)
		}
	}
}
