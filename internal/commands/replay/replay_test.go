package replay

import (
	"fmt"
	"io"
	"math/rand/v2"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/honestlimit/ratelimit/internal/commands/accesslog"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

var monday = time.Date(2020, 6, 29, 0, 0, 0, 0, time.UTC)

// line is a request of a log. Its attributes are by name, and the log lacks those that no line has.
type line struct {
	at, takes  time.Duration
	client     string
	status     int
	result     accesslog.Result
	attributes map[string]string
}

type log []*accesslog.Request

func (l *log) Next() (*accesslog.Request, error) {
	if len(*l) == 0 {
		return nil, io.EOF
	}
	next := (*l)[0]
	*l = (*l)[1:]
	return next, nil
}

func parse(t *testing.T, text string) *policy.Set {
	t.Helper()
	set, err := policy.Parse("p.yaml", []byte("{domain: d, "+text+"}"))
	if err != nil {
		t.Fatal(err)
	}
	return set
}

func byClient(fields string) string {
	return "policies: [{endpoint_id: p, per: {ip: client_address}, fail_mode: fail_open, " + fields + "}]"
}

func run(t *testing.T, cfg Config, lines ...line) (*Report, error) {
	cfg.Domain = "d"
	names := Attributes(cfg)
	format := &accesslog.Format{Lacks: slices.DeleteFunc(slices.Clone(names), func(name string) bool {
		return slices.ContainsFunc(lines, func(l line) bool { return l.attributes[name] != "" })
	})}
	var requests log
	for _, l := range lines {
		r := &accesslog.Request{
			Start: monday.Add(l.at).UnixMicro(), Duration: l.takes, Method: "POST", Path: "/", Client: "10.0.0.1", Status: max(l.status, 200),
			Result: max(l.result, accesslog.Served), Format: format,
		}
		if l.client != "" {
			r.Client = l.client
		}
		for _, name := range names {
			r.Values = append(r.Values, l.attributes[name])
		}
		requests = append(requests, r)
	}
	return Run(t.Context(), cfg, &requests)
}

func mustRun(t *testing.T, policies string, lines ...line) *Report {
	t.Helper()
	report, err := run(t, Config{Set: parse(t, policies)}, lines...)
	if err != nil {
		t.Fatal(err)
	}
	return report
}

func TestRun_DecidesOnTheClockOfTheLog(t *testing.T) {
	const (
		s, ms  = time.Second, time.Millisecond
		hourly = "sliding_window: {limit: 1, window: 1h}"
		login  = "cost: {response_status: [401], estimate: 1}, sliding_window: {limit: 1, window: 1min}, block_for: 1h"
	)
	used := func(n string) map[string]string { return map[string]string{Usage: n} }
	for name, c := range map[string]struct {
		policies string
		lines    []line
		denied   int
	}{
		"a window":         {byClient(hourly), []line{{}, {at: s}, {at: time.Hour}}, 1},
		"a billing period": {byClient("fixed_window: {limit: 1, window: 1mo}"), []line{{}, {at: 47 * time.Hour}, {at: 48 * time.Hour}}, 1},
		"until": {
			byClient(hourly) + ", overrides: [{when: {ip: 10.0.0.1}, always: admit, until: 2020-06-29T00:01:00Z}]",
			[]line{{}, {at: s}, {at: 2 * s}, {at: 60 * s}, {at: 61 * s}},
			1,
		},
		"running":                   {byClient("running: {limit: 1, for_at_most: 1h}"), []line{{takes: 2 * s}, {at: s}, {at: 2 * s}}, 1},
		"a retry meets the release": {byClient("running: {limit: 1, for_at_most: 1h}"), []line{{takes: 7 * ms}, {takes: 30 * ms}, {at: 10 * ms}}, 1},
		"a block":                   {byClient(login), []line{{status: 401}, {at: s}, {at: 600 * s}}, 2},
		"a reservation":             {byClient(login), []line{{takes: 2 * s}, {at: s}, {at: 3 * s}}, 1},
		"usage": {
			byClient("cost: {response_header: x}, sliding_window: {limit: 100, window: 1h}"),
			[]line{{attributes: used("60")}, {at: s, attributes: used("60")}, {at: 2 * s}},
			1,
		},
		"a claim in a list": {
			byClient("match: {claims: {roles: free}}, " + hourly),
			[]line{{attributes: map[string]string{"jwt_claim.roles": "free"}}, {attributes: map[string]string{"jwt_claim.roles": `["a","free"]`}}, {}},
			1,
		},
		"after authentication":  {byClient(hourly), []line{{result: accesslog.Rejected}, {result: accesslog.Unrouted}, {}}, 0},
		"before authentication": {byClient("before_auth: true, " + hourly), []line{{result: accesslog.Rejected}, {result: accesslog.Unrouted}, {}}, 1},
	} {
		if r := mustRun(t, c.policies, c.lines...); r.Denied != c.denied || r.Policies[0].Denied != c.denied || len(r.Policies[0].Missing) > 0 {
			t.Errorf("%s: got %+v, want %d denied", name, r, c.denied)
		}
	}
}

func TestRun_ThePeakIsTheSmallestNumberThatDeniesNobody(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	var lines []line
	for i := range 3000 {
		lines = append(lines, line{
			at: time.Duration(i) * 50 * time.Millisecond, takes: time.Duration(random.IntN(100))*50*time.Millisecond + 25*time.Millisecond,
			client: fmt.Sprint("10.0.0.", random.IntN(1+random.IntN(250))), status: 200 + 201*random.IntN(2),
			attributes: map[string]string{Usage: fmt.Sprint(random.IntN(40))},
		})
	}
	for _, fields := range []string{
		"sliding_window: {limit: %d, window: 20s}", "fixed_window: {limit: %d, window: 1min}", "token_bucket: {rate: 10/min, burst: %d}",
		"running: {limit: %d, for_at_most: 1h}", "cost: {response_header: x}, fixed_window: {limit: %d, window: 1min}",
		"cost: {response_status: [401], estimate: 1}, sliding_window: {limit: %d, window: 1min}",
	} {
		with := func(number int64) Policy {
			return mustRun(t, byClient(fmt.Sprintf(fields, number)), lines...).Policies[0]
		}
		p := with(1)
		l := p.Limits[0]
		if len(l.Peaks) != p.Keys || with(l.Highest).Denied != 0 || with(l.Highest-1).Denied == 0 {
			t.Errorf("%s: %d is not the smallest number that denies none of %d keys", fields, l.Highest, p.Keys)
		}
		if with(l.P99).DeniedKeys > p.Keys/100 || with(l.P99-1).DeniedKeys <= p.Keys/100 {
			t.Errorf("%s: %d is not the smallest number that denies at most 1 %% of %d keys", fields, l.P99, p.Keys)
		}
	}
}

func TestRun_JudgesNoPolicyByAGuess(t *testing.T) {
	const limited = "sliding_window: {limit: 1, window: 1h}, fail_mode: fail_closed"
	r := mustRun(t, "policies: [{endpoint_id: a, match: {}, "+limited+"}, {endpoint_id: b, match: {}, shadow: true, "+limited+"}, "+
		"{endpoint_id: c, per: {t: {header: x-tenant}, s: {cookie: sid}}, replaces: [a], "+limited+"}, "+
		"{endpoint_id: d, cost: {response_header: x}, "+limited+"}, {endpoint_id: e, descriptor: [{key: k}], "+limited+"}]", line{}, line{})
	var got []string
	for _, p := range r.Policies {
		got = append(got, fmt.Sprint(p.EndpointID, p.Missing, p.Denied))
	}
	const want = "a[header.cookie header.x-tenant] 0, b[] 1, c[header.cookie header.x-tenant] 0, d[usage] 0, e[descriptor] 0"
	if strings.Join(got, ", ") != want || r.Denied != 0 {
		t.Errorf("got %q and %d denied", got, r.Denied)
	}
}

func TestRun_NamesWhoIsNewlyDeniedAndAllowed(t *testing.T) {
	cfg := Config{
		Old: parse(t, byClient("sliding_window: {limit: 2, window: 1h}")),
		Set: parse(t, byClient("sliding_window: {limit: 1, window: 1h}")+", overrides: [{policy: p, when: {ip: 10.0.0.2}, limits: {p: 9}}]"),
	}
	lines := []line{{}, {}, {}, {client: "10.0.0.2"}, {client: "10.0.0.2"}, {client: "10.0.0.2", at: 500 * time.Second}}
	r, _ := run(t, cfg, lines...)
	got := fmt.Sprint(r.Denied, r.NewlyDenied, r.NewlyAllowed, r.NewlyDeniedKeys, r.NewlyAllowedKeys, r.Policies[0].Limits[0].Peaks, r.Timeline[0], r.StepLength)
	if want := "2 1 1 [{p map[ip:10.0.0.1] 3 1}] [{p map[ip:10.0.0.2] 3 1}] [3] {5 2} 8s"; got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
	cfg.MaxKeys = 1
	if _, err := run(t, cfg, lines...); err == nil || !strings.Contains(err.Error(), "--max-keys") {
		t.Errorf("got %v, want a refusal", err)
	}
}

func TestRun_JudgesTheRequestsForWhichTheLogIsEnough(t *testing.T) {
	for path, want := range map[string]string{"/admin": "[] 1", "/": "[header.authorization] 0"} {
		r := mustRun(t, byClient("match: [{path: "+path+", headers: {authorization: x}}, {methods: [POST]}], "+
			"sliding_window: {limit: 1, window: 1h}"), line{}, line{})
		if got := fmt.Sprint(r.Policies[0].Missing, r.Denied); got != want {
			t.Errorf("with the condition for %s: got %s, want %s", path, got, want)
		}
	}
}

func TestRun_ThePeakLeavesOutWhatNoLimitWouldAllow(t *testing.T) {
	const hourly = "sliding_window: {limit: 9, window: 1h}"
	stopped := line{attributes: map[string]string{"header.x": "5"}}
	for other, want := range map[string]int64{
		"always: deny":                    1,
		"always: deny, before_auth: true": 1,
		"always: deny, shadow: true":      3,
		"fail_mode: fail_open, sliding_window: {limit: 0, window: 1h}":    1,
		"fail_mode: fail_open, cost: {header: x}, max_cost: 4, " + hourly: 1,
	} {
		r := mustRun(t, "policies: [{endpoint_id: a, match: {}, fail_mode: fail_open, "+hourly+"}, "+
			"{endpoint_id: b, match: {headers: {x: '5'}}, "+other+"}]", line{}, stopped, stopped)
		if got := r.Policies[0].Limits[0].Highest; got != want {
			t.Errorf("beside %s: got a peak of %d, want %d", other, got, want)
		}
	}
}

func TestRun_StopsBeforeTheMemoryLimit(t *testing.T) {
	runtime.GC() // The size of the live heap is known only after a collection.
	for limit, fails := range map[int64]bool{0: false, 1 << 10: true, 1 << 40: false} {
		cfg := Config{Set: parse(t, byClient("sliding_window: {limit: 1, window: 1h}")), MemoryLimit: limit}
		if _, err := run(t, cfg, make([]line, 300)...); strings.Contains(fmt.Sprint(err), "memory limit") != fails {
			t.Errorf("with %d bytes: got %v", limit, err)
		}
	}
}

func TestRun_ReportsTheDelays(t *testing.T) {
	for _, mode := range []string{"", ", shadow: true"} {
		got := mustRun(t, byClient("token_bucket: {rate: 50/s, burst: 1}, max_delay: 5s"+mode), make([]line, 400)...).Policies[0]
		if want := (Delays{Requests: 250, Median: 2500, P99: 4960, Longest: 5000}); *got.Delays != want || got.Denied != 149 {
			t.Errorf("%q: %d denied and %+v, want 149 and %+v", mode, got.Denied, *got.Delays, want)
		}
	}
}

func TestRun_ARequestHoldsItsSlotWhileItWaits(t *testing.T) {
	const policies = `policies: [{endpoint_id: p, match: {}, token_bucket: {rate: 1/s}, max_delay: 5s, fail_mode: fail_open},
	  {endpoint_id: q, match: {}, running: {limit: 1, for_at_most: 1h}, fail_mode: fail_open}]`
	if got := mustRun(t, policies, line{}, line{at: 100 * time.Millisecond}, line{at: 500 * time.Millisecond}); got.Denied != 1 {
		t.Errorf("%d denied, want the third request", got.Denied)
	}
}

func TestRun_AnEarlierDenialIsNoResponseOfTheBackend(t *testing.T) {
	policies := byClient("cost: {response_status: [429, 2xx]}, sliding_window: {limit: 1, window: 1h}")
	for result, want := range map[accesslog.Result]int{accesslog.Served: 1, accesslog.Limited: 0} {
		if got := mustRun(t, policies, line{status: 429, result: result}, line{at: time.Second}); got.Denied != want {
			t.Errorf("%d denied after a 429 with the result %v, want %d", got.Denied, result, want)
		}
	}
}

func TestRun_ABanCountsADenialByItsRealStatus(t *testing.T) {
	const ban = "policies: [{endpoint_id: ban, before_auth: true, per: {ip: client_address}, cost: {response_status: [401, 429]}, " +
		"sliding_window: {limit: 2, window: 1h}, fail_mode: fail_open}, "
	for p, want := range map[string]int{
		"always: deny":                          3,
		"always: deny, response: {status: 402}": 0,
		"always: deny, response: {status: 401}": 0,
	} {
		if got := mustRun(t, ban+"{endpoint_id: p, match: {}, "+p+"}]", make([]line, 5)...).Policies[0].Denied; got != want {
			t.Errorf("beside %s, the ban denies %d, want %d", p, got, want)
		}
	}
}

func TestRun_ClaimsAreUnknownBeforeAuthentication(t *testing.T) {
	mallory := line{attributes: map[string]string{"jwt_claim.sub": "mallory"}}
	r := mustRun(t, "policies: [{endpoint_id: ban, before_auth: true, per: {ip: client_address}, cost: {response_status: [429]}, "+
		"sliding_window: {limit: 1, window: 1h}, fail_mode: fail_open}, {endpoint_id: p, per: {user: {jwt_claim: sub}}, "+
		"token_bucket: {rate: 9/s}, fail_mode: fail_open}], overrides: [{when: {user: mallory}, always: deny}]",
		mallory, line{at: time.Second, attributes: map[string]string{"jwt_claim.sub": "ann"}})
	if r.Denied != 2 {
		t.Errorf("%d denied, want 2: the denylist denies after authentication, so the ban counts that", r.Denied)
	}
}

func TestRun_GivesNoPeakForAPolicyThatCountsDenials(t *testing.T) {
	const window = "per: {ip: client_address}, sliding_window: {limit: 2, window: 1h}, fail_mode: fail_open"
	r := mustRun(t, "policies: [{endpoint_id: ban, before_auth: true, cost: {response_status: [429]}, "+window+"}, "+
		"{endpoint_id: p, "+window+"}]", make([]line, 9)...)
	for i, want := range []bool{false, true} {
		if got := slices.ContainsFunc(r.Policies[i].Limits, func(l Limit) bool { return l.Peaks != nil }); got != want {
			t.Errorf("policy %d has peaks: %v", i, got)
		}
	}
}

func TestRun_TellsAPolicyBehindADenialFromOneThatMatchesNothing(t *testing.T) {
	const once = "sliding_window: {limit: 1, window: 1h}, fail_mode: fail_open"
	r := mustRun(t, "policies: [{endpoint_id: a, before_auth: true, match: {}, "+once+"}, "+
		"{endpoint_id: b, match: {client_address: 192.0.2.2}, "+once+"}, {endpoint_id: c, match: {path: /other}, "+once+"}]",
		line{client: "192.0.2.1"}, line{client: "192.0.2.2"})
	if b, c := r.Policies[1], r.Policies[2]; !b.IsUnreached || c.IsUnreached {
		t.Errorf("got %+v and %+v", b, c)
	}
}
