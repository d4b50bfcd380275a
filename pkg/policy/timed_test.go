//go:build timed

package policy_test

import (
	"testing"
	"time"

	"github.com/honestlimit/ratelimit/pkg/policy"
)

// In a domain of 2,000 policies Match allocates nothing, and costs at most 30 times as much as in one of 10. A linear
// search would cost 200 times as much. The tree costs up to 3 times as much, so a busy machine does not break this.
func TestDomain_Match_inManyPolicies(t *testing.T) {
	for _, f := range forms {
		t.Run(f.name, func(t *testing.T) {
			d, asked := crowd(t, f.form, 2000)
			if d.Match(asked) == nil {
				t.Fatalf("Match(%q) = nil", asked)
			}
			if allocs := testing.AllocsPerRun(100, func() { d.Match(asked) }); allocs != 0 {
				t.Errorf("Match allocates %v times, want 0", allocs)
			}
			few, many := fastest(crowd(t, f.form, 10)), fastest(d, asked)
			if many > 30*few {
				t.Errorf("Match takes %v in 10 policies and %v in 2,000", few, many)
			}
		})
	}
}

// fastest is the best of many short runs, which is what the machine can do when nobody disturbs it.
func fastest(d *policy.Domain, asked []policy.Entry) time.Duration {
	best := time.Hour
	for range 50 {
		start := time.Now()
		for range 200 {
			d.Match(asked)
		}
		best = min(best, time.Since(start))
	}
	return best
}
