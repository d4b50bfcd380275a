package evaluator

import (
	"testing"
	"time"

	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/pkg/limit"
)

func TestVerdict_AnUnreadBucketHasNoNumbersAndDeniesNothing(t *testing.T) {
	ev := newEvaluator(t, storeFunc(func(c *failure.Call) {
		for i := range c.Results {
			c.Results[i] = limit.Result{Allowed: true, Skipped: true, Unread: true}
		}
		c.Results[0] = limit.Result{RetryAfter: time.Minute, ResetAfter: time.Minute}
		c.Finish()
	}))
	e, err := evaluate(t, ev, "rate=a, open=a, chat=a, own=a model=m")
	if err != nil || e.Policy.Endpoint.ID != "rate" || len(e.Statuses) != 4 || !e.Statuses[0].Denied {
		t.Fatalf("got %+v, %v", e.Verdict, err)
	}
	for i, s := range e.Statuses[1:] {
		if s.Denied || s.Exempt || s.Usage.Public || s.Usage.Limit != nil {
			t.Errorf("descriptor %d has the status %+v", 1+i, s)
		}
	}
	if len(e.OpenGroups) > 0 {
		t.Errorf("the quotas %v are said to have room", e.OpenGroups)
	}
}
