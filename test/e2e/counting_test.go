//go:build timed

package e2e_test

import (
	"fmt"
	"net/http"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

// countingCase is a combination of policy features and of rate limits in Envoy, and how it counts.
type countingCase struct {
	name string
	// policies has the fields of the policies a and b, and sends has the rate limits of Envoy's filter.
	policies, sends []string
	// finding is the one check of ratelimit lint that warns of the case, if any. The next case has the remedy.
	finding string
	run     func(t *testing.T, e *running)
}

// onRequest and onDone are rate limits with the descriptor of a policy, and with these fields in hits_addend.
func onRequest(policy, hits string) string {
	text := "actions: [{generic_key: {descriptor_value: " + policy + "}}]"
	if hits != "" {
		text += ", hits_addend: {" + hits + "}"
	}
	return text
}

func onDone(policy, hits string) string {
	return onRequest(policy, hits) + ", apply_on_stream_done: true"
}

func countingCases() []countingCase {
	const (
		slotID      = `format: "%DYNAMIC_METADATA(envoy.filters.http.ratelimit:metadata:running)%", is_negative_hits: true`
		twoPerHour  = "sliding_window: {limit: 2, window: 1h}"
		perHour     = "sliding_window: {limit: 1, window: 1h}"
		perDay      = "sliding_window: {limit: 1, window: 1d}"
		oneSlot     = "running: {limit: 1, for_at_most: 1h}"
		budget      = "charge: after_response, sliding_window: {limit: 1000, window: 1d}"
		twoLimits   = "charge: after_response, limits: [{sliding_window: {limit: 1000, window: 1d}}, {" + twoPerHour
		withRate    = twoLimits + ", counts: requests}]"
		exempt      = "token_bucket: {rate: 100/s}, replaces: [a]"
		shortWindow = "fixed_window: {limit: 1, window: 2s}"
	)
	type list = []string
	a, b, free := onRequest("a", ""), onRequest("b", ""), onRequest("a", "number: 0")
	report, refund := onDone("a", `format: "%RESP(x-n)%"`), onDone("a", `format: "%RESP(x-n)%", is_negative_hits: true`)
	endA, endB := onDone("a", slotID), onDone("b", slotID)
	vip := "actions: [{header_value_match: {descriptor_key: generic_key, descriptor_value: b, headers: [{name: x-tenant}]}}]"
	vipDone := vip + ", apply_on_stream_done: true, hits_addend: {number: 0, is_negative_hits: true}"
	vipUsesAll := ask{key: "vip", headers: "x-n: 1000", want: 200}
	return []countingCase{
		{"a slot ID is no refund", list{twoPerHour, oneSlot}, list{a, b, endA, endB}, "", each(0, 200, 200, 429)},
		{"a report of 0 releases the slot", list{budget + ", " + oneSlot}, list{free, report, endA}, "", each(0, 200, 200, 200)},
		{
			"the default cost takes a slot",
			list{budget + ", " + oneSlot},
			list{a, report, endA},
			"",
			inTurn(ask{stays: true, want: 200}, ask{want: 429}, ask{want: 429}, ask{ended: true, want: 200}),
		},
		{"a quota beside running", list{twoPerHour + ", quota: true, " + oneSlot}, list{a, endA}, "", each(0, 200, 200, 429)},
		{"a refund of 0", list{twoPerHour}, list{a, refund}, "", each(0, 200, 200, 429)},
		{"the reset of two limits", list{"limits: [{" + perHour + "}, {" + perDay + "}]"}, list{a}, "", resetsInADay},
		{"the reset of two descriptors", list{perHour, perDay}, list{a, b}, "", resetsInADay},
		{"an internal redirect", list{oneSlot}, list{a, endA}, "", followsRedirects},
		{"a shadow policy replaces nothing", list{twoPerHour, exempt + ", shadow: true"}, list{a, b, refund}, "", each(0, 200, 200, 429)},

		{"a delayed refund", list{shortWindow}, list{a, refund}, "refund-window", acrossWindows("x-n: 1", "x-n: 0", 200)},
		{"a delayed report", list{shortWindow + ", charge: after_response"}, list{free, report}, "", acrossWindows("x-n: 0", "x-n: 1", 429)},

		{"a refund beside running", list{perHour + ", " + oneSlot}, list{a, refund, endA}, "refund-ignored", each(1, 200, 429)},
		{"a refund apart from running", list{perHour, oneSlot}, list{a, b, refund, endB}, "", each(1, 200, 200)},

		{"a rate that counts cost", list{twoLimits + "}]"}, list{free, report, endA}, "counts", each(100, 200, 429)},
		{"a rate that counts requests", list{withRate}, list{free, report, endA}, "", each(100, 200, 200, 429)},

		{"an estimate", list{withRate}, list{onRequest("a", "number: 2"), report, endA}, "early-cost", each(100, 200, 200, 200)},
		{"no estimate", list{withRate}, list{a, report, endA}, "", each(100, 200, 200, 429)},

		{"a report without the slot ID", list{withRate}, list{free, report}, "unmarked-report", each(0, 200, 429)},
		{"a report with the slot ID", list{withRate}, list{free, report, endA}, "", each(0, 200, 200, 429)},

		{"a report to a replaced policy", list{budget, exempt}, list{free, vip, report}, "replaces", inTurn(vipUsesAll, ask{want: 429})},
		{"a replaced report", list{budget, exempt}, list{free, vip, report, vipDone}, "", inTurn(vipUsesAll, ask{want: 200})},

		{"a refund to a replaced policy", list{perHour, exempt}, list{a, vip, refund}, "replaces", inTurn(ask{want: 200}, vipUsesAll, ask{want: 200})},
		{"a replaced refund", list{perHour, exempt}, list{a, vip, refund, vipDone}, "", inTurn(ask{want: 200}, vipUsesAll, ask{want: 429})},
	}
}

// Combinations of features count as docs/reference/policy.md says, and ratelimit lint warns of exactly those that miscount. One
// Envoy has a listener for each case.
func TestCounting(t *testing.T) {
	cases := countingCases()
	addrs := kit.Addresses(t, 2+len(cases))
	admin, grpc, edges := addrs[0], addrs[1], addrs[2:]
	trial := &lintTrial{policies: t.TempDir(), backend: kit.Backend(t, http.HandlerFunc(echo)), services: map[string]string{"": grpc}}
	for i, c := range cases {
		trial.text = c.text(t)
		found := trial.add(t, mistake{name: c.name}, []edit{
			{"timeout: 0.25s", "timeout: " + kit.EnvoyTimeout.String() + "\n              enable_x_ratelimit_headers: DRAFT_VERSION_03"},
			{"route: {cluster: pdftalk}", "route: {cluster: pdftalk, internal_redirect_policy: {}}"},
		}, edges[i])
		var checks []string
		for _, r := range found {
			if r.Check != "version" { // A file does not show the version of Envoy.
				checks = append(checks, r.Check)
			}
			if r.Remedy == "" || len(r.Where) != 1 {
				t.Errorf("%s: lint finds %+v, want one place and a remedy", c.name, r)
			}
		}
		if strings.Join(checks, " ") != c.finding {
			t.Errorf("%s: lint finds %+v, want %q", c.name, found, c.finding)
		}
	}
	service := labtest.NewService(t, lab.ServiceConfig{GRPC: grpc, Flags: []string{
		"--policies", trial.policies, "--redis", kit.Redis(t).URL(), kit.Budget(kit.RedisTimeout),
	}})
	file := filepath.Join(t.TempDir(), "envoy.yaml")
	trial.write(t, file, admin)
	labtest.NewEnvoy(t, labtest.EnvoyConfig{Config: file, Admin: admin})
	e := &running{service: service, tellsEnd: true, tellsDenied: true}
	for i, c := range cases {
		e.url = "http://" + edges[i]
		t.Run(c.name, func(t *testing.T) { c.run(t, e) })
	}
}

// text returns the policies and Envoy's configuration. An exempt descriptor makes Envoy call the service at the end of
// every request, so that the test knows how many calls to wait for.
func (c countingCase) text(t *testing.T) string {
	t.Helper()
	var b strings.Builder
	b.WriteString("domain: mesh\npolicies:\n- {endpoint_id: end, descriptor: [{key: generic_key, value: end}], always: admit}\n")
	for i, fields := range c.policies {
		fmt.Fprintf(&b, "- {endpoint_id: %[1]c, descriptor: [{key: generic_key, value: %[1]c}], fail_mode: fail_closed, %[2]s}\n", 'a'+i, fields)
	}
	head, rest, _ := strings.Cut(readExample(t, "minimal-envoy"), "rate_limits:")
	_, tail, _ := strings.Cut(rest, lastLine)
	fmt.Fprintf(&b, "%srate_limits: [{%s}, {%s}]\n%s", head, strings.Join(c.sends, "}, {"), onDone("end", ""), tail)
	return b.String()
}

func inTurn(asks ...ask) func(*testing.T, *running) {
	return func(t *testing.T, e *running) {
		for i, a := range asks {
			if got := e.get(t, a); got != a.want {
				t.Errorf("request %d is answered %d, want %d", i+1, got, a.want)
			}
		}
	}
}

// each makes one request for each status, whose response reports or refunds n.
func each(n int, statuses ...int) func(*testing.T, *running) {
	asks := make([]ask, len(statuses))
	for i, want := range statuses {
		asks[i] = ask{headers: fmt.Sprint("x-n: ", n), want: want}
	}
	return inTurn(asks...)
}

func resetsInADay(t *testing.T, e *running) {
	for _, want := range []int{200, 429} {
		got := e.get(t, ask{})
		if reset, _ := strconv.Atoi(e.header.Get("x-ratelimit-reset")); got != want || reset < 23*3600 || reset > 26*3600 {
			t.Errorf("the answer is %d with x-ratelimit-reset %d, want %d and a day", got, reset, want)
		}
	}
}

// followsRedirects waits for a series of allowed requests, because a busy machine can delay a release for longer than
// the service retries. Without the retries, nearly every request is denied.
func followsRedirects(t *testing.T, e *running) {
	const series = 10
	allowed := 0
	labtest.Eventually(t, fmt.Sprintf("%d redirected requests in a row to be allowed", series), func() bool {
		e.calls += 2 // The request passes the filter twice.
		if allowed++; e.get(t, ask{path: "/moved"}) != http.StatusOK {
			allowed = 0
		}
		return allowed == series
	})
}

// acrossWindows ends a request that used nothing after another one has used up the next window, and checks the status
// of a third. It begins again if the machine was too slow to do that within the window.
func acrossWindows(usedNothing, usedAll string, want int) func(*testing.T, *running) {
	window := func() int64 { return time.Now().UnixMilli() / 2000 }
	return func(t *testing.T, e *running) {
		nextWindow := func() int64 {
			now := window()
			labtest.Eventually(t, "the next window", func() bool { return window() > now })
			return window()
		}
		var got [3]int
		labtest.Eventually(t, "two requests in one window", func() bool {
			got[0] = e.get(t, ask{headers: usedNothing, stays: true})
			began := nextWindow()
			got[1] = e.get(t, ask{headers: usedAll})
			got[2] = e.get(t, ask{headers: usedAll, ended: true})
			if window() == began {
				return true
			}
			nextWindow()
			return false
		})
		if got != [3]int{200, 200, want} {
			t.Errorf("the answers are %v, want 200, 200 and %d", got, want)
		}
	}
}
