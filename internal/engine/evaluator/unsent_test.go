package evaluator

import (
	"strings"
	"testing"
	"testing/synctest"

	"github.com/honestlimit/ratelimit/pkg/emergency"
	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/pkg/memstore"
)

func TestUnsent_DeniesNoBystanderAndIsReported(t *testing.T) {
	const (
		closed   = ", sliding_window: {limit: 9, window: 1h}, fail_mode: fail_closed"
		bot      = "{headers: {x-new: a}}"
		plan     = "per: {plan: {header: x-new, shared: true}}"
		replaces = ", replaces: [q]"
		q        = "- {endpoint_id: q, match: {}" + nineAnHour + "}\n"
		one      = "spend 1 p of 9"
		onlyQ    = "spend 1 q of 9"
	)
	for _, c := range []struct{ fields, more, plan string }{
		{"match: " + bot + closed, "", ""},
		{"match: {query: {new: a}}" + closed, "", ""},
		{"match: {claims: {new: a}}" + closed, "", ""},
		{"match: " + bot + ", always: deny", "", ""},
		{"match: " + bot + closed + replaces, q, onlyQ},
		{"match: [{headers: {x-new: a}, cost: 5}, {}]" + closed + replaces, q, one},

		{"except: " + bot + closed, "", one},
		{"except: " + bot + ", always: deny", "", "blocked p"},
		{"except: " + bot + ", shadow: true" + closed, "", one + " (shadow)"},
		{"except: " + bot + closed + replaces, q, one + ", " + onlyQ},
		{"except: " + bot + ", always: admit" + replaces, q, onlyQ},

		{plan + closed + replaces, q, one},
		{plan + closed, "overrides: [{policy: p, when: {plan: a}, always: admit}, {when: {plan: a}, always: deny}]", one},
		{"per: {plan: {header: x-new, shared: true, if_missing: share}}" + closed, `overrides: [{policy: p, when: {plan: "(missing)"}, limits: {p: 1}}]`, one},
		{"per: {plan: {header: x-new, shared: true, if_missing: skip}}" + closed + replaces, q, one + ", " + onlyQ},
		{"per: {plan: {header: x-new, shared: true, if_missing: skip}}, always: deny", "", ""},

		{"cost: {header: x-new}" + closed + replaces, q, one},
		{"cost: {header: x-new, refund_header: x-old}" + closed, "", one},
		{"cost: {header: x-old, refund_header: x-new}" + closed, "", "spend 3 p of 9"},
		{"cost: {response_header: x-new}" + closed, "", one},
		{"cost: {response_header: {x-old: 1, x-new: 2}, estimate: 4}" + closed, "", "spend 4 p of 9"},
		{"cost: {response_metadata: 'a:b', estimate: 4}" + closed, "", "spend 4 p of 9"},
		{"cost: {response_status: [401]}" + closed, "", one},

		{"per: {k: {header: x-new}}" + closed + replaces, q, "invalid_request p, " + onlyQ},
		{"per: {k: {header: x-new}}, shadow: true" + closed, "", ""},
	} {
		e, err := evaluateWith(t, c.fields, c.more, call(described+" header.x-old=3 at_end=response_header.x-old"))
		if err != nil || e.plan.describe() != c.plan || len(e.Unsent) != 1 || e.Unsent[0].Policy.Endpoint.ID != "p" {
			t.Errorf("%s: got %q and unsent %v, %v; want %q", c.fields, e.plan.describe(), e.Unsent, err, c.plan)
		}
		for _, op := range e.plan.Operations {
			if op.IsEstimate || e.Receipt != "" {
				t.Errorf("%s: the request waits for a call at its end", c.fields)
			}
		}
	}
}

func TestUnsent_UsageCostsOneInTheStore(t *testing.T) {
	got := played(t, "load policies: [{endpoint_id: p, cost: {response_header: new}, fail_mode: fail_closed, "+
		"fixed_window: {limit: 2, window: 1h}}]", "get", "wait 20m", "get", "get")
	if want := "true 1, true 0, false 0"; strings.Join(got, ", ") != want {
		t.Errorf("got %q, want %s", got, want)
	}
}

func TestUnsent_KeyThatFailsOpenIsCountedByClient(t *testing.T) {
	set := parse(t, "per: {k: {header: x-new}}, sliding_window: {limit: 1, window: 1h}, fallback_rate_per_process: 1/min")
	limiter := emergency.New()
	limiter.Configure([]*limit.Endpoint{&set.Domain("shop").Policies()[0].Endpoint})
	store, _ := memstore.New(memstore.Config{})
	guard, err := failure.NewGuard(store, nil, limiter, failure.GuardConfig{})
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		client    string
		isAllowed bool
	}{
		{"192.0.2.1", true},
		{"192.0.2.1", false},
		{"192.0.2.2", true},
		{"2001:db8::1", true},
		{"2001:db8::2", false},
		{"", true},
		{"", true},
	} {
		e := mustEvaluate(t, &Evaluator{Executor: guard}, set, call("ratelimit.request=late client_address="+c.client))
		if e.Decision.Allowed != c.isAllowed {
			t.Errorf("%q: got %+v, want allowed: %v", c.client, e.Decision, c.isAllowed)
		}
	}
}

func TestUnsent_EndFreesTheSlotThatTheReplicaHoldsForAClient(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newReplica(t, nil, "match: {}, per: {k: {header: x-new}}, running: {limit: 1, for_at_most: 1h}")
		for range 3 {
			running := r.start(1)
			r.denies(0)
			r.end("status=200", running...)
		}
	})
}
