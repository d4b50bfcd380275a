//go:build !race

package failure_test

import (
	"testing"

	"github.com/honestlimit/ratelimit/pkg/failure"
)

// The race detector makes sync.Pool forget on purpose, so allocations are counted without it.
func TestGuard_HotPathsAllocateNothing(t *testing.T) {
	answering := storeFunc(func(c *failure.Call) { c.Results[0].Allowed = true; c.Finish() })
	b := breakerIn(t, failure.Closed)
	ch, p := charges(closed)[0], new(failure.Plan)
	g, _ := newGuard(t, answering, b, 0, failure.GuardConfig{})
	check := func(what string) {
		t.Helper()
		if n := testing.AllocsPerRun(2000, func() { decideAgain(g, p, ch) }); n != 0 {
			t.Errorf("%s: %v allocations, want 0", what, n)
		}
	}
	check("store answers at once")
	for b.State() != failure.Open {
		b.Failed(failure.CauseDial)
	}
	check("breaker open")
}
