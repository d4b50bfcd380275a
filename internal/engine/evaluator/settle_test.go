package evaluator

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/pkg/memstore"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

func parse(t *testing.T, fields string) *policy.Set {
	t.Helper()
	set, err := policy.Parse("p.yaml", []byte("{domain: shop, policies: [{endpoint_id: p, fail_mode: fail_open, "+fields+"}]}"))
	if err != nil {
		t.Fatal(err)
	}
	return set
}

const (
	described = "ratelimit.request=late client_address=192.0.2.1 header.x-pages=8 at_end=response_header.x"
	hourly    = "fixed_window: {limit: 100, window: 1h}"
)

func mustEvaluate(t *testing.T, ev *Evaluator, set *policy.Set, c call) *Evaluation {
	t.Helper()
	e := new(Evaluation)
	if err := ev.EvaluateHits(t.Context(), set, "shop", c, e); err != nil {
		t.Fatal(err)
	}
	return e
}

func TestEnds_GiveTheseOperations(t *testing.T) {
	const (
		estimated = "cost: {response_header: x, estimate: 20}, " + hourly
		refunded  = "cost: {header: x-pages, refund_header: x}, " + hourly
	)
	for _, c := range []struct{ before, after, store, end, want string }{
		{estimated, "", "up", "response_header.x=50", "report 30 p of 100"},
		{estimated, "", "up", "response_header.x=5", "refund 15 p of 100"},
		{estimated, "", "up", "response_header.x=20", "refund 0 p of 100"}, // It ends the reservation.
		{estimated, "", "up", "", "refund 0 p of 100"},
		{estimated + ", max_cost: 30", "", "up", "response_header.x=50", "report 10 p of 100"},
		{estimated, "", "down", "response_header.x=5", "report 5 p of 100"},
		{estimated, "", "down", "", "report 20 p of 100"},
		{refunded, "", "up", "response_header.x=2.9", "refund 2 p of 100"},
		{refunded, "", "up", "response_header.x=50", "refund 8 p of 100"},
		{estimated, "match: {}, fixed_window: {limit: 7, window: 1h}", "up", "response_header.x=50", "report 30 p of 7"},
		{estimated, "match: {}, always: admit", "up", "response_header.x=50", "report 30 p of 100"},
	} {
		memory, _ := memstore.New(memstore.Config{})
		store := map[string]failure.Store{"up": memory, "down": answering(t, "down")}[c.store]
		set := parse(t, c.before)
		receipt := mustEvaluate(t, newEvaluator(t, store), set, described).Receipt
		if strings.Contains(c.after, "always") {
			set, _ = policy.Parse("p.yaml", []byte("{domain: shop, policies: [{endpoint_id: p, "+c.after+"}]}"))
		} else if c.after != "" {
			set = parse(t, c.after)
		}
		e := mustEvaluate(t, &Evaluator{Executor: planOnly{}}, set, call("ratelimit.receipt="+receipt+" status=200 "+c.end))
		if got := e.plan.describe(); got != c.want {
			t.Errorf("%+v: got %q", c, got)
		}
	}
}

func TestEnds_RefundARetriedRequestOnlyIfEnvoyHasSentNothing(t *testing.T) {
	const (
		refused = " details=upstream_reset_before_response_started{remote_connection_failure}"
		reset   = " details=upstream_reset_before_response_started{connection_termination}"
		free    = "refund 20 p of 100"
		charged = "refund 0 p of 100"
	)
	set := parse(t, "cost: {response_header: x, estimate: 20}, "+hourly)
	for end, want := range map[string]string{ // A number is the hits_addend.
		"reached=retried 0" + refused:          free,
		"reached=retried 202" + refused:        charged,
		"reached=retried 4000000000" + refused: charged,
		"reached=retried" + refused:            charged,
		"reached=retried 0" + reset:            charged,
		"reached=true 0" + refused:             charged,
		"0" + refused:                          charged,
	} {
		store, _ := memstore.New(memstore.Config{})
		receipt := mustEvaluate(t, newEvaluator(t, store), set, described).Receipt
		e := mustEvaluate(t, &Evaluator{Executor: planOnly{}}, set, call("ratelimit.receipt="+receipt+" status=503 "+end))
		if got := e.plan.describe(); got != want {
			t.Errorf("%s: got %q, want %q", end, got, want)
		}
	}
}

// played returns whether each request is allowed, and what it leaves. "end N ..." is the call with the receipt of the Nth request.
func played(t *testing.T, steps ...string) (answers []string) {
	synctest.Test(t, func(t *testing.T) {
		store, _ := memstore.New(memstore.Config{})
		ev := newEvaluator(t, store)
		var set *policy.Set
		var receipts []string
		for _, step := range steps {
			switch verb, rest, _ := strings.Cut(step, " "); verb {
			case "load":
				var err error
				if set, err = policy.Parse("p.yaml", []byte("{domain: shop, "+rest+"}")); err != nil {
					t.Fatal(err)
				}
			case "wait":
				pause, _ := time.ParseDuration(rest)
				time.Sleep(pause)
			case "end":
				if receipt := receipts[rest[0]-'1']; receipt != "" {
					mustEvaluate(t, ev, set, call("ratelimit.receipt="+receipt+rest[1:]))
				}
			default:
				e := mustEvaluate(t, ev, set, call(described+" "+rest))
				receipts, answers = append(receipts, e.Receipt), append(answers, fmt.Sprint(e.Decision.Allowed, e.Usage.Remaining))
			}
		}
	})
	return answers
}

func TestDescribedRequests_AreChargedWhatTheyUse(t *testing.T) {
	load := func(policies ...string) string {
		for i := range policies {
			if !strings.Contains(policies[i], "always") {
				policies[i] += ", fail_mode: fail_open"
			}
			policies[i] = fmt.Sprintf("{endpoint_id: p%d, %s}", i, policies[i])
		}
		return "load policies: [" + strings.Join(policies, ", ") + "]"
	}
	const (
		keyed     = "per: {ip: client_address}, "
		budget    = keyed + "cost: {response_header: x}, "
		estimated = keyed + "cost: {response_header: x, estimate: 60}, "
		minutely  = "sliding_window: {limit: 100, window: 1min}"
		specific  = "descriptor: [{key: endpoint_id, value: p0}, {key: ip, value: 192.0.2.1}], "
		raised    = ", overrides: [{policy: p0, when: {ip: 192.0.2.1}, limits: {p0: 200}}]"
		denied    = ", overrides: [{policy: p0, when: {ip: 192.0.2.1}, always: deny}]"
	)
	for name, c := range map[string]struct {
		steps []string
		want  string // of the last request
	}{
		"once for all values of a shared key": {[]string{
			load("per: {plan: {query: q, shared: true}}, " + hourly), "get query.q=?q=a&q=b",
		}, "true 99"},
		"not in a quota that was exhausted": {[]string{
			load(budget+"quota: true, "+minutely, budget+"quota: true, fixed_window: {limit: 150, window: 1h}"),
			"get", "end 1 response_header.x=100", "wait 30s", "get", "end 2 response_header.x=100", "wait 30s", "get",
		}, "true 100"},
		"in a more specific policy without charge": {[]string{
			load(budget+hourly, specific+hourly), "get", "end 1 response_header.x=30", "get",
		}, "true 70"},
		"in a more specific policy with after_response": {[]string{
			load(keyed+"cost: {header: x-pages, refund_header: x}, "+hourly, specific+"charge: after_response, "+hourly),
			"get", "end 1 response_header.x=5", "get",
		}, "true 89"},
		"in a shadow policy that is blocked": {[]string{
			load(estimated + "shadow: true, block_for: 1h, " + minutely), "get", "get", "wait 1m", "get", "end 3 response_header.x=10",
			load(estimated + minutely), "get",
		}, "true 30"},
		"not in a shadow policy that has it on a denylist": {[]string{
			load(budget+"shadow: true, "+hourly) + denied, "get", "end 1 response_header.x=10", load(budget + hourly), "get",
		}, "true 100"},
		"in a shadow policy beside an exemption": {[]string{
			load(estimated+"shadow: true, "+hourly, "match: {}, always: admit"), "get", "end 1 response_header.x=10",
			load(estimated + hourly), "get",
		}, "true 30"},
		"under an override and a longer window": {[]string{
			load(budget+minutely) + raised, "get", load(budget+"sliding_window: {limit: 100, window: 1h}") + raised,
			"get", "end 2 response_header.x=50", "wait 2m", "end 1 response_header.x=20", "get",
		}, "true 130"},
		"a slot under a longer for_at_most": {[]string{
			load(keyed + "running: {limit: 5, for_at_most: 1s}"), "get", load(keyed + "running: {limit: 5, for_at_most: 1h}"),
			"get", "wait 1m", "end 1", "get",
		}, "true 3"},
	} {
		if got := played(t, c.steps...); got[len(got)-1] != c.want {
			t.Errorf("%s: got %q, want %q last", name, got, c.want)
		}
	}
}

func TestAShadowPolicyThatCanNeverAllow_GetsNoReceipt(t *testing.T) {
	const file = "{domain: shop, policies: [{endpoint_id: p, per: {ip: client_address}, shadow: true, " +
		"cost: {response_header: x, estimate: 20}, fail_mode: fail_open, " + hourly + "}, " +
		"{endpoint_id: q, match: {}, fail_mode: fail_open, " + hourly + "}], " +
		"overrides: [{policy: p, when: {ip: 192.0.2.1}, %s}]}"
	for _, override := range []string{"always: deny", "limits: {p: 0}", "limits: {p: 19}"} {
		set, err := policy.Parse("p.yaml", fmt.Appendf(nil, file, override))
		if err != nil {
			t.Fatal(err)
		}
		memory, _ := memstore.New(memstore.Config{})
		for state, store := range map[string]failure.Store{"up": memory, "down": answering(t, "down")} {
			if e := mustEvaluate(t, newEvaluator(t, store), set, described); !e.Decision.Allowed || e.Receipt != "" {
				t.Errorf("%s, store %s: got %+v and the receipt %q", override, state, e.Decision, e.Receipt)
			}
		}
	}
}

func TestARefund_NeverLandsInTheNextWindow(t *testing.T) {
	for pause, want := range map[time.Duration]int64{59 * time.Minute: 84, 61 * time.Minute: 76} {
		synctest.Test(t, func(t *testing.T) {
			store, _ := memstore.New(memstore.Config{})
			ev, set := newEvaluator(t, store), parse(t, "cost: {header: x-pages, refund_header: x}, "+hourly)
			receipt := mustEvaluate(t, ev, set, described).Receipt
			time.Sleep(pause)
			if pause > time.Hour {
				mustEvaluate(t, ev, set, described)
			}
			mustEvaluate(t, ev, set, described)
			mustEvaluate(t, ev, set, call(fmt.Sprintf("ratelimit.receipt=%s response_header.x=8", receipt)))
			if left := mustEvaluate(t, ev, set, described).Usage.Remaining; left != want {
				t.Errorf("after %v: %d left, want %d", pause, left, want)
			}
		})
	}
}

func TestATeamWithoutAValidVersion_Gets503(t *testing.T) {
	file := filepath.Join(t.TempDir(), "teams.yaml")
	if err := os.WriteFile(file, []byte("{domain: shop, teams: [{directory: ocr, match: {path: /ocr}, if_invalid: deny}]}"), 0o600); err != nil {
		t.Fatal(err)
	}
	source, _ := policy.NewSource(file, nil)
	if err := source.Load(); err != nil {
		t.Fatal(err)
	}
	for path, want := range map[string]failure.Answer{"/ocr": failure.Unavailable, "/other": failure.OK} {
		e := mustEvaluate(t, newEvaluator(t, answering(t, "")), source.Current(), described+call(" path="+path))
		if e.Decision.Answer() != want || len(e.Unsent) > 0 {
			t.Errorf("%s: got %+v and %v, want %v", path, e.Decision, e.Unsent, want)
		}
	}
}
