package evaluator

import (
	"fmt"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/pkg/limit"
)

// answering returns a store that gives each charge a result: a number of tokens left, or the wait of a denial. "down"
// fails every call.
func answering(t *testing.T, results string) failure.Store {
	return storeFunc(func(c *failure.Call) {
		words := strings.Fields(results)
		if results == "down" {
			c.Fail(failure.CauseDial)
			return
		}
		if len(words) < len(c.Charges) {
			t.Errorf("the store was asked about %d buckets, want %d", len(c.Charges), len(words))
		}
		for i, word := range words[:min(len(words), len(c.Charges))] {
			if left, err := strconv.ParseInt(word, 10, 64); err == nil {
				c.Results[i] = limit.Result{Allowed: true, Remaining: left}
			} else {
				wait, _ := time.ParseDuration(word)
				c.Results[i] = limit.Result{RetryAfter: wait, ResetAfter: wait}
			}
		}
		c.Finish()
	})
}

// describe writes a verdict like "RATE_LIMITED by rate, retry in 5s [denied]".
func (v *Verdict) describe() string {
	d := v.Decision
	text := d.Reason.String()
	if d.Cause != failure.CauseNone {
		text += " (" + d.Cause.String() + ")"
	}
	if v.Policy != nil {
		text += " by " + v.Policy.Endpoint.ID
	}
	if d.RetryAfter > 0 {
		text += fmt.Sprint(", retry in ", d.RetryAfter)
	}
	if v.ShadowPolicy != nil {
		text += fmt.Sprintf(", %v by %s in shadow mode", d.ShadowReason, v.ShadowPolicy.Endpoint.ID)
	}
	var statuses []string
	for _, s := range v.Statuses {
		switch {
		case s.Denied:
			statuses = append(statuses, "denied")
		case s.Exempt:
			statuses = append(statuses, "exempt")
		case s.Usage.Public:
			statuses = append(statuses, fmt.Sprint(s.Usage.Remaining))
		default:
			statuses = append(statuses, "ok")
		}
	}
	return fmt.Sprint(text, " ", statuses)
}

func TestResults_GiveTheseVerdicts(t *testing.T) {
	for _, c := range []struct {
		name          string
		call          call
		results, want string
	}{
		{"no policy", "unknown=a", "", "ALLOWED (unmatched) [ok]"},
		{"the least left governs", "rate=a, open=a", "9 4", "ALLOWED by open [9 4]"},
		{"one denial denies", "rate=a, open=a", "5s 4", "RATE_LIMITED by rate, retry in 5s [denied 4]"},
		{"the longest wait governs", "rate=a, open=a", "5s 9s", "RATE_LIMITED by open, retry in 9s [denied denied]"},
		{"a slot has no retry-after", "ocr=a", "1h", "RATE_LIMITED by ocr [denied]"},
		{"an exemption needs no store", "probe=a", "", "ALLOWED (exempt) by probe [exempt]"},
		{"nor does a block", "rate=a, banned=a", "", "RATE_LIMITED (blocked) by banned [ok denied]"},

		{"one quota is enough", "own=a model=m, own=a model=n", "1h 3", "ALLOWED by own [denied 3]"},
		{"the first quota with room counts", "own=a model=m, own=a model=n", "2h 1h", "RATE_LIMITED by own, retry in 1h0m0s [denied denied]"},
		{"a group needs all of its quotas", "own=a model=m, pool=a model=m", "1h 3", "RATE_LIMITED by own, retry in 1h0m0s [denied 3]"},
		{"a quota does not replace a limit", "rate=a, own=a model=m", "5s 3", "RATE_LIMITED by rate, retry in 5s [denied 3]"},
		{"a quota that can never fit is not asked", "own=a model=m 6, pool=a model=n 6", "44", "ALLOWED by pool [denied 44]"},

		{"a shadow policy only notes its denial", "open=a, tried=a", "4 5s", "ALLOWED by open, RATE_LIMITED by tried in shadow mode [4 ok]"},
		{"also of a cost that can never fit", "tried=a 6", "", "ALLOWED by tried, RATE_LIMITED by tried in shadow mode [ok]"},
		{"an exemption hides it", "probe=a, tried=a", "3", "ALLOWED (exempt) by probe [exempt ok]"},

		{"fail_closed wins", "open=a, rate=a", "down", "FAIL_CLOSED (dial) by rate [ok denied]"},
		{"fail_open", "open=a", "down", "REDIS_CONNECTION_ERROR (dial) by open [ok]"},
		{"the fallback limiter denies", "all=a, open=a 7", "down", "EMERGENCY_LOCAL_LIMIT (dial) by open, retry in 1s [ok denied]"},
		{"a shadow policy does not fail closed", "tried=a, open=a", "down", "REDIS_CONNECTION_ERROR (dial) by open, FAIL_CLOSED by tried in shadow mode [ok ok]"},
		{"a hopeless group stays denied", "own=a model=m 6, pool=a model=m 6", "down", "RATE_LIMITED (cost_above_max) by own [denied ok]"},
		{"another group may still allow", "own=a model=m 7, pool=a model=n 6", "down", "REDIS_CONNECTION_ERROR (dial) by pool [ok ok]"},
	} {
		synctest.Test(t, func(t *testing.T) {
			e, err := evaluate(t, newEvaluator(t, answering(t, c.results)), c.call)
			if got := e.describe(); got != c.want || err != nil {
				t.Errorf("%s: %s with the results %q\n got %q, %v\nwant %q", c.name, c.call, c.results, got, err, c.want)
			}
		})
	}
}
