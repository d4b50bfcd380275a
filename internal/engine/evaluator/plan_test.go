package evaluator

import (
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/pkg/policy"
)

func TestCalls_GiveTheseOperations(t *testing.T) {
	for _, c := range []struct {
		name string
		call call
		want string
	}{
		{"a request", "rate=a", "spend 1 rate of 10"},
		{"no policy", "unknown=a", ""},
		{"two buckets", "rate=a, rate=b 2", "spend 1 rate of 10, spend 2 rate of 10"},
		{"costs for one bucket add up", "all=a 2, all=b 3", "spend 5 all of 10"},
		{"one bucket has the smaller limit", "all=a, all=small", "spend 2 all of 2"},

		{"min_cost", "pages=a 0", "spend 2 pages of 100"},
		{"max_cost", "pages=a 21", "cost_above_max pages"},
		{"a cost above the limit", "rate=a 11", "cost_above_max rate"},
		{"a refund is capped", "pages=a -50", "refund 20 pages of 100"},
		{"a refund beside a cost", "pages=a 10, pages=a -4", "spend 6 pages of 100"},
		{"a refund while the limit is 0", "rate=zero -3", "refund 0 rate of 0"},

		{"the check of a budget", "budget=a 0", "spend 0 budget of 1000"},
		{"a report is capped", "budget=a 9999", "report 500 budget of 1000"},
		{"a report makes the call no request", "chat=a 1, chat=a 5", "report 6 chat of 1000"},

		{"a slot", "ocr=a", "acquire ocr of 3"},
		{"a slot and tokens", "chat=a 0", "acquire chat of 3, spend 0 chat of 1000"},
		{"the end of that request", "chat=a 0, chat=a -900000002", "release 900000002 chat of 3, report 0 chat of 1000"},
		{"the end of a request without a slot", "chat=a 40, chat=a -900000000", "report 40 chat of 1000"},
		{"a number that is no slot ID", "ocr=a -77", ""},
		{"a policy without slots ignores a release", "rate=a -900000002", ""},
		{"two windows share their slots", "chat=a 0, chat=a 0 9/min", "acquire chat of 3, spend 0 chat of 1000, spend 0 chat of 9"},

		{"always: admit", "probe=a", "exempt probe"},
		{"always: deny", "banned=a", "blocked banned"},
		{"replaces", "rate=a, open=a, probe=a", "spend 1 open of 10"},
		{"a replaced policy still releases", "ocr=a -900000002, probe=a", "release 900000002 ocr of 3"},
		{"an allowlist", "rate=vip, open=a", "spend 1 open of 10"},
		{"an allowlist for the call", "rate=a, ocr=a, open=office", "exempt open"},
		{"an allowlist exempts from no limit of 0", "banned=a, open=office", "blocked banned"},
		{"an allowlist exempts no other value in its bucket", "all=vip, all=a", "spend 2 all of 10"},
		{"a denylist", "rate=abuser", "blocked rate"},
		{"replaces removes no denylist", "rate=abuser, probe=a", "blocked rate"},
		{"a denylist is no quota", "own=abuser model=m, pool=a model=m", "blocked own, spend 1 pool of 50 (quota)"},
		{"a denylisted request still settles", "chat=abuser 40, chat=abuser -900000002", "blocked chat, release 900000002 chat of 3, report 40 chat of 1000"},

		{"a shadow policy replaces no enforced one", "rate=a, tried=a", "spend 1 rate of 10, spend 1 tried of 5 (shadow)"},
		{"the slot ID of a shadow policy replaces nothing", "rate=a -3, probe=a -900000003", "refund 3 rate of 10"},
		{"an enforced policy releases that ID", "ocr=a -900000003", "release 900000003 ocr of 3 (unverified)"},
	} {
		e, err := evaluate(t, &Evaluator{Executor: planOnly{}, Unmatched: func(string, bool, []policy.Entry) {}}, c.call)
		if got := e.plan.describe(); got != c.want || err != nil {
			t.Errorf("%s: %s\n got %q, %v\nwant %q", c.name, c.call, got, err, c.want)
		}
	}
}

func TestStatedIntents_AreNotDecoded(t *testing.T) {
	for _, c := range []struct {
		descriptor call
		intent     Intent
		want       string
	}{
		{"chat=a", Report(0), "report 0 chat of 1000"},
		{"chat=a", Report(1), "report 1 chat of 1000"},
		{"budget=a", Request(20), "spend 20 budget of 1000"},
		{"rate=a", Report(5), ""},
		{"rate=a", Refund(900_000_002), "refund 900000002 rate of 10"},
	} {
		hits, _ := c.descriptor.At(0)
		var e Evaluation
		err := (&Evaluator{Executor: planOnly{}}).Evaluate(t.Context(), load(t), "shop", []Item{{hits.Descriptor, c.intent}}, &e)
		if got := e.plan.describe(); got != c.want || err != nil {
			t.Errorf("%s, %+v: %q, %v, want %q", c.descriptor, c.intent, got, err, c.want)
		}
	}
}

func TestAMissingKey_MakesTheCallInvalidUnlessItIsAllowlisted(t *testing.T) {
	ev := &Evaluator{Executor: planOnly{}}
	if e, err := evaluate(t, ev, "endpoint_id=keyed tenant=, rate=a"); err == nil || !strings.Contains(err.Error(), "header x-tenant") || len(e.plan.Operations) > 0 {
		t.Errorf("%v with the operations %q, want an error that names the header", err, e.plan.describe())
	}
	if _, err := evaluate(t, ev, "endpoint_id=keyed tenant=, open=office"); err != nil {
		t.Error(err)
	}
}
