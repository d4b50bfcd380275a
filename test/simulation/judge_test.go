package simulation

import (
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/honestlimit/ratelimit/test/simulation/world"
)

// allowed returns the record of a request that is allowed at some second, and runs for some.
func allowed(at, runs time.Duration, status int) world.Record {
	q := world.Request{At: at * time.Second, Path: "/a", Runs: runs * time.Second, Status: status}
	return world.Record{Request: q, Answer: world.Allowed, Answered: q.At + ms, Ended: q.At + q.Runs + ms, Settled: q.At + q.Runs + 2*ms}
}

func denied(at, retryAfter time.Duration) world.Record {
	q := world.Request{At: at * time.Second, Path: "/a"}
	return world.Record{Request: q, Answer: world.Denied, Policy: "first", Answered: q.At + ms, RetryAfter: retryAfter}
}

func delayed(r world.Record, seconds time.Duration) world.Record {
	r.Delay = seconds * time.Second
	return r
}

func degraded(r world.Record) world.Record {
	r.Degraded, r.EndDegraded = true, r.Answer == world.Allowed
	return r
}

// shownWith adds the three headers for a limit of two in an hour.
func shownWith(r world.Record, remaining, reset string) world.Record {
	r.Headers = map[string]string{
		"x-ratelimit-limit": `2, 2;w=3600;name="first"`, "x-ratelimit-remaining": remaining, "x-ratelimit-reset": reset,
	}
	return r
}

func TestJudge(t *testing.T) {
	two := policy{ID: "first", Cost: plain, Tokens: 1, FailsOpen: true}
	two.rateLimit = rateLimit{Algorithm: slidingWindow, Limit: 2, Window: time.Hour}
	logins, blocking, export, refilling, closed := two, two, two, two, two
	logins.Cost, logins.BlockFor = login, 2*time.Hour
	blocking.Window, blocking.BlockFor = 2*time.Second, time.Hour
	export.Running, export.ForAtMost = 1, time.Hour
	refilling.Algorithm, refilling.Window = tokenBucket, 8*time.Second
	closed.FailsOpen = false
	paid := two
	paid.Status = 402
	paced := refilling
	paced.Window, paced.MaxDelay = 2*time.Second, 2*time.Second
	paged, punishing := two, two
	paged.ByPages, punishing.Charge = true, always
	outage := []world.Fault{{Kind: world.Restart, For: 9 * time.Second}}
	first, second, third := allowed(1, 0, 200), allowed(2, 0, 200), allowed(3, 0, 200)
	slow := first
	slow.Answered += time.Second
	bare, huge := first, first
	bare.Headers, huge.Pages = map[string]string{}, tooManyPages
	last, timedOut := shownWith(second, "0", "3599"), degraded(third)
	timedOut.Cause = "deadline"
	freeze := []world.Fault{{Kind: world.Freeze, At: third.At, For: time.Second}}
	resetting, stale := logins, degraded(denied(9, time.Second))
	resetting.BlockFor, resetting.Resets, stale.Cause = 0, true, "deadline"
	laterFreeze := []world.Fault{{Kind: world.Freeze, At: stale.At, For: time.Second}}
	type records = []world.Record

	for name, c := range map[string]struct {
		policy  policy
		faults  []world.Fault
		records records
		doubts  []world.Doubt
		stored  world.Usage
		used    int64
		want    string
	}{
		"a used up limit denies":        {policy: two, records: records{first, second, denied(3, time.Hour-time.Second)}, used: 2},
		"one too many":                  {policy: two, records: records{first, second, third}, used: 3, want: "over-limit"},
		"one too many in a burst":       {policy: two, records: records{first, first, first}, used: 3, want: "over-limit"},
		"as fast as the refill":         {policy: refilling, records: records{first, second, allowed(5, 0, 200)}},
		"faster than the refill":        {policy: refilling, records: records{first, second, allowed(4, 0, 200)}, want: "over-limit"},
		"a burst that waits its turns":  {policy: paced, records: records{first, first, delayed(first, 1), delayed(first, 2), denied(1, time.Second)}},
		"two in one turn":               {policy: paced, records: records{first, first, delayed(first, 1), delayed(first, 1)}, want: "too-fast"},
		"a needless wait":               {policy: paced, records: records{first, delayed(first, 1)}, want: "long-delay"},
		"a needless wait without Redis": {policy: paced, faults: outage, records: records{degraded(delayed(first, 1))}, want: "long-delay-in-outage"},
		"no queue without Redis":        {policy: paced, faults: outage, records: records{degraded(first), degraded(first), degraded(denied(1, time.Second))}, want: "denied-within-limit-in-outage"},
		"a wait that is too short":      {policy: two, records: records{first, second, denied(3, time.Minute)}, used: 2, want: "short-wait"},
		"a denial without its block":    {policy: logins, records: records{allowed(1, 0, 401), allowed(2, 0, 401), denied(3, time.Hour)}, used: 2, want: "no-block"},
		"a denial beside a free turn":   {policy: paced, records: records{first, first, denied(1, time.Second)}, want: "denied-within-limit"},
		"one too many in an outage":     {policy: two, faults: outage, records: records{degraded(first), degraded(second), degraded(third)}, want: "over-limit-in-outage"},
		"too many guesses in it":        {policy: logins, faults: outage, records: slices.Repeat(records{degraded(allowed(1, 1, 400))}, 3), want: "too-many-estimates-in-outage"},
		"a denial with another status":  {policy: paid, records: records{first, second, denied(3, time.Hour)}, used: 2, want: "wrong-status"},
		"a denial beside room":          {policy: two, records: records{first, denied(2, time.Second)}, used: 1, want: "denied-within-limit"},
		"a wait beyond the window":      {policy: two, records: records{first, second, denied(3, 2*time.Hour)}, used: 2, want: "long-wait"},
		"a brief wait for estimates":    {policy: logins, records: records{allowed(1, 5, 200), allowed(2, 5, 200), denied(3, time.Second)}},
		"a long wait for estimates":     {policy: logins, records: records{allowed(1, 5, 200), allowed(2, 5, 200), denied(3, time.Hour)}, want: "long-wait"},
		"a block without a denial":      {policy: logins, records: records{first}, stored: world.Usage{Blocked: true}, want: "blocked-within-limit"},
		"a request during a block":      {policy: blocking, records: records{first, first, denied(2, time.Hour), allowed(9, 0, 200)}, stored: world.Usage{Blocked: true}, want: "passed-block"},
		"two in one slot":               {policy: export, records: records{allowed(1, 5, 200), second}, used: 2, want: "too-many-running"},
		"a slot that stays taken":       {policy: export, records: records{first}, used: 1, stored: world.Usage{Running: 1}, want: "slot-leaked"},
		"a failure that is not stored":  {policy: logins, records: records{allowed(1, 0, 401)}, want: "counted-too-little"},
		"a login that is stored":        {policy: logins, records: records{first}, used: 1, want: "counted-too-much"},
		"a refund in doubt":             {policy: logins, records: records{first}, doubts: []world.Doubt{{At: first.Ended, Policy: "first"}}, used: 1},
		"two refunds for one doubt":     {policy: logins, records: records{first, first}, doubts: []world.Doubt{{At: first.Ended, Policy: "first"}}, used: 2, want: "counted-too-much"},
		"no Redis without a fault":      {policy: two, records: records{degraded(first)}, want: "needless-outage"},
		"failing open, not closed":      {policy: closed, faults: outage, records: records{degraded(first)}, want: "wrong-fail-mode"},
		"the right headers":             {policy: two, records: records{shownWith(first, "1", "3600")}, used: 1},
		"too many remaining":            {policy: two, records: records{shownWith(first, "2", "3600")}, used: 1, want: "wrong-headers"},
		"too few remaining":             {policy: two, records: records{shownWith(first, "0", "3600")}, used: 1, want: "wrong-headers"},
		"an early reset":                {policy: two, records: records{shownWith(first, "1", "3599")}, used: 1, want: "wrong-headers"},
		"headers without Redis":         {policy: two, faults: outage, records: records{degraded(shownWith(first, "1", "3600"))}, want: "wrong-headers-in-outage"},
		"no headers":                    {policy: two, records: records{bare}, used: 1, want: "no-headers"},
		"a cost above the limit":        {policy: paged, records: records{huge}, want: "not-refused"},
		"a denial that is not charged":  {policy: punishing, records: records{first, second, denied(3, time.Hour)}, used: 2, want: "counted-too-little"},
		"a timeout refills the bucket":  {policy: two, faults: freeze, records: records{first, last, timedOut}, used: 2, want: "forgot-empty-in-outage"},
		"a timeout forgets a reset":     {policy: resetting, faults: laterFreeze, records: records{allowed(1, 0, 401), allowed(2, 1, 200), stale}, want: "denied-within-limit-in-outage"},
		"an answer after a second":      {policy: two, records: records{slow}, used: 1, want: "slow-answer"},
	} {
		t.Run(name, func(t *testing.T) {
			c.stored.Policy, c.stored.Used = "first", []int64{c.used}
			result := world.Result{Records: c.records, Doubts: c.doubts, ReadAt: time.Minute, Usage: []world.Usage{c.stored}}
			found := judge(scenario{Replicas: 1, Policies: []policy{c.policy}, Faults: c.faults}, result, "").findings
			if isRight := len(found) == 0 && c.want == "" || len(found) == 1 && found[0].rule == c.want; !isRight {
				t.Errorf("found %v, want %q", found, c.want)
			}
		})
	}
}

func TestScenario_IsReadAsItWasWritten(t *testing.T) {
	path := filepath.Join(t.TempDir(), "history.yaml")
	for seed := range uint64(30) {
		s := draw(seed)
		text, err := s.encode()
		if err == nil {
			err = os.WriteFile(path, []byte(text), 0o644)
		}
		if err != nil {
			t.Fatal(err)
		}
		read, err := readScenario(path)
		if diff := cmp.Diff(s.history(), read.history(), cmpopts.EquateEmpty()); err != nil || diff != "" {
			t.Fatalf("seed %d: %v\n%s", seed, err, diff)
		}
	}
}

func TestShrink_KeepsOnlyWhatTheFindingNeeds(t *testing.T) {
	s := draw(1)
	// It needs something to remove, and the shrinker keeps an edit that replaces a policy.
	for seed := uint64(2); len(s.Faults) == 0 || len(s.Policies) < 2 || s.Policies[0].Until > 0; seed++ {
		s = draw(seed)
	}
	needed := s.Requests[len(s.Requests)/2]
	got := shrink(s, needed.User, func(s scenario) bool {
		return slices.ContainsFunc(s.Requests, func(q world.Request) bool { return q.At == needed.At })
	})
	if len(got.Requests) != 1 || len(got.Policies) != 1 || len(got.Faults)+len(got.Edits) != 0 || got.Replicas != 1 {
		t.Errorf("shrunk to %+v", got)
	}
}
