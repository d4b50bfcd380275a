package intake

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestIsOverloaded_HoldsForAWhileAfterAMissedDeadlineAndWithManyCalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		in := New(Config{})
		call := func(isExpired bool) {
			in.backlog.begin(t.Context())
			in.backlog.end(time.Now(), false, isExpired)
		}
		for _, step := range []struct {
			what string
			do   func()
			want bool
		}{
			{"a call in time", func() { call(false) }, false},
			{"an expired call", func() { call(true) }, true},
			{"a pause", func() { time.Sleep(overloadedFor / 2) }, true},
			{"a longer pause", func() { time.Sleep(overloadedFor) }, false},
			{"many calls in flight", func() { in.backlog.running.Add(minCalls + 1) }, true},
		} {
			step.do()
			time.Sleep(time.Second)
			if got := in.IsOverloaded(); got != step.want {
				t.Errorf("after %s: got %t", step.what, got)
			}
		}
	})
}
