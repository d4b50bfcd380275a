package failure_test

import (
	"slices"
	"testing"

	"github.com/honestlimit/ratelimit/pkg/failure"
)

func TestCause_IsOverloadOnlyIfThisProcessIsToBlame(t *testing.T) {
	got := slices.DeleteFunc(failure.Causes(), func(c failure.Cause) bool { return !c.IsOverload() })
	want := []failure.Cause{failure.CauseQueueFull, failure.CauseDropped, failure.CauseOverload, failure.CauseStalled}
	if !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
