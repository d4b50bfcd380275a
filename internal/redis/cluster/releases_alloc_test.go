//go:build !race

package cluster

import (
	"testing"
	"time"

	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/pkg/limit"
)

func TestRepeater_AllocatesNothingWithoutARelease(t *testing.T) {
	r := newRepeater(func(*failure.Call) {})
	for _, charge := range []limit.Charge{{Op: limit.Spend, Key: "tokens", Cost: 1}, threeSlots.Acquire(1)} {
		call := failure.NewCall([]limit.Charge{charge}, time.Time{})
		if n := testing.AllocsPerRun(100, func() { r.Submit(call) }); n != 0 {
			t.Errorf("%v: %v allocations, want 0", charge.Op, n)
		}
	}
}
