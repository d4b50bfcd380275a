package policy_test

import (
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// parse compiles a file that must have no fault.
func parse(tb testing.TB, content string) *policy.Set {
	tb.Helper()
	set, err := policy.Parse("mesh.yaml", []byte(content))
	if err != nil {
		tb.Fatalf("Parse: %v\n%s", err, content)
	}
	return set
}

// mesh returns the domain of a file with one policy for each descriptor, p0 to pN.
func mesh(tb testing.TB, descriptors ...string) *policy.Domain {
	tb.Helper()
	return parse(tb, meshFile(descriptors...)).Domain("mesh")
}

func meshFile(descriptors ...string) string {
	var b strings.Builder
	b.WriteString("domain: mesh\npolicies:\n")
	for i, d := range descriptors {
		fmt.Fprintf(&b, "  - {endpoint_id: p%d, descriptor: %s, ", i, d)
		b.WriteString("token_bucket: {rate: 10/s}, fail_mode: fail_closed}\n")
	}
	return b.String()
}

// descriptor makes entries from pairs of key and value.
func descriptor(pairs ...string) []policy.Entry {
	var entries []policy.Entry
	for i := 0; i < len(pairs); i += 2 {
		entries = append(entries, policy.Entry{Key: pairs[i], Value: pairs[i+1]})
	}
	return entries
}

func first(tb testing.TB, content string) *policy.Policy {
	tb.Helper()
	return parse(tb, content).Domain("mesh").Policies()[0]
}

func TestParse_limits(t *testing.T) {
	rate := func(micro, period int64) limit.Rate { return limit.Rate{Micro: micro, Period: period} }
	const second = 1_000_000
	for _, tt := range []struct {
		field string
		want  limit.Limit
	}{
		{"token_bucket: {rate: 10/s, burst: 20}", limit.NewTokenBucket(20_000_000, rate(10_000_000, second))},
		{"token_bucket: {rate: 10/s}", limit.NewTokenBucket(10_000_000, rate(10_000_000, second))},
		{"token_bucket: {rate: 3/min}", limit.NewTokenBucket(1_000_000, rate(3_000_000, 60*second))},
		{"token_bucket: {rate: 1.5/s}", limit.NewTokenBucket(2_000_000, rate(1_500_000, second))},
		{"token_bucket: {rate: 0.5/sec}", limit.NewTokenBucket(1_000_000, rate(500_000, second))},
		{"token_bucket: {rate: 1/second}", limit.NewTokenBucket(1_000_000, rate(1_000_000, second))},
		{"token_bucket: {rate: 6000/m}", limit.NewTokenBucket(100_000_000, rate(6_000_000_000, 60*second))},
		{"token_bucket: {rate: 1/hour}", limit.NewTokenBucket(1_000_000, rate(1_000_000, 3600*second))},
		{"token_bucket: {rate: 1/d}", limit.NewTokenBucket(1_000_000, rate(1_000_000, 86400*second))},
		{"token_bucket: {rate: 1/week}", limit.NewTokenBucket(1_000_000, rate(1_000_000, 7*86400*second))},
		{"token_bucket: {rate: 1/year}", limit.NewTokenBucket(1_000_000, rate(1_000_000, 365*86400*second))},
		{"token_bucket: {rate: 1000000/s}", limit.NewTokenBucket(1_000_000_000_000, rate(1_000_000_000_000, second))},
		{"token_bucket: {rate: 100/10s}", limit.NewTokenBucket(10_000_000, rate(100_000_000, 10*second))},
		{"token_bucket: {rate: 1/ms}", limit.NewTokenBucket(1_000_000_000, rate(1_000_000, 1000))},
		{
			"token_bucket: {refill_rate_micro_per_sec: 1_500_000, capacity_micro: 2500000}",
			limit.NewTokenBucket(2_500_000, rate(1_500_000, second)),
		},
		{"token_bucket: {refill_rate_micro_per_sec: 1, burst: 0x10}", limit.NewTokenBucket(16_000_000, rate(1, second))},
		{"sliding_window: {limit: 1000, window: 60s}", limit.NewSlidingWindow(1000, time.Minute)},
		{"sliding_window: {limit: 1, window: 250ms}", limit.NewSlidingWindow(1, 250*time.Millisecond)},
		{"sliding_window: {limit: 1, window: 1us}", limit.NewSlidingWindow(1, time.Microsecond)},
		{"sliding_window: {limit: 1, window: 7d}", limit.NewSlidingWindow(1, 7*24*time.Hour)},
		{"sliding_window: {limit: 1_000_000_000, window: 366d}", limit.NewSlidingWindow(1_000_000_000, 366*24*time.Hour)},
		{"sliding_window: {limit: 5, window_size_micro: 1500000}", limit.NewSlidingWindow(5, 1500*time.Millisecond)},
		{"fixed_window: {limit: 10000, window: 1d}", limit.NewFixedWindow(10000, 24*time.Hour)},
		{"fixed_window: {limit: 0, window: 1d}", limit.NewFixedWindow(0, 24*time.Hour)},
		{"token_bucket: {rate: 0/s}", limit.None},
	} {
		t.Run(tt.field, func(t *testing.T) {
			p := first(t, onePolicy(tt.field))
			if !slices.Equal(p.Limits, []limit.Limit{tt.want}) {
				t.Fatalf("Limits = %+v, want %+v", p.Limits, tt.want)
			}
			if p.MinCost != 1 || p.MaxCost != 0 {
				t.Errorf("costs from %d to %d, want from 1 to what the limit admits", p.MinCost, p.MaxCost)
			}
			if err := p.Limits[0].Validate(); err != nil {
				t.Error(err)
			}
		})
	}
}

func TestParse_whatPeopleAskFor(t *testing.T) {
	perSecond := limit.NewTokenBucket(100_000_000, limit.Rate{Micro: 50_000_000, Period: 1_000_000})
	perDay := limit.NewFixedWindow(10_000, 24*time.Hour)
	threeRun := limit.Limit{Algorithm: limit.Running, Capacity: 3, Period: 600_000_000}
	head := "domain: mesh\npolicies:\n  - endpoint_id: y\n    descriptor: [{key: y}]\n    always: deny\n" +
		"  - endpoint_id: x\n    descriptor: [{key: k}]\n"
	for _, tt := range []struct {
		name, fields string
		want         policy.Policy
	}{
		{
			"several limits", "limits: [{token_bucket: {rate: 50/s, burst: 100}}, {fixed_window: {limit: 10000, window: 1d}, name: daily}]" +
				"\n    fail_mode: fail_closed",
			policy.Policy{
				Limits: []limit.Limit{perSecond, perDay}, Endpoint: limit.Endpoint{LimitNames: []string{"50/s", "daily"}}, MinCost: 1,
			},
		},
		{
			"usage that is reported later", "fixed_window: {limit: 10000, window: 1d}\n    charge: after_response\n    fail_mode: fail_closed",
			policy.Policy{
				Limits: []limit.Limit{perDay}, Charging: limit.AfterResponse, Endpoint: limit.Endpoint{LimitNames: []string{"x"}},
			},
		},
		{
			"three at once", "running: {limit: 3, for_at_most: 10min}\n    fail_mode: fail_closed",
			policy.Policy{
				Limits: []limit.Limit{threeRun}, Endpoint: limit.Endpoint{LimitNames: []string{"x"}}, MinCost: 1, MaxCost: 1,
			},
		},
		{
			"three at once, and so many a day",
			"running: {limit: 3, for_at_most: 10min}\n    fixed_window: {limit: 10000, window: 1d}\n    fail_mode: fail_closed",
			policy.Policy{
				Limits: []limit.Limit{perDay}, Endpoint: limit.Endpoint{LimitNames: []string{"x"}}, MinCost: 1,
				Running: &policy.Policy{
					Limits: []limit.Limit{threeRun}, MinCost: 1, MaxCost: 1, Version: 1, File: "mesh.yaml", Line: 6,
					Endpoint: limit.Endpoint{
						Domain: "mesh", ID: "x", FailMode: limit.FailClosed, LimitNames: []string{"running"},
					},
				},
			},
		},
		{"an exception", "always: admit\n    replaces: [y]", policy.Policy{Replaces: []string{"y"}}},
		{
			"a trial of a block", "always: deny\n    shadow: true",
			policy.Policy{
				Limits: []limit.Limit{limit.None}, Shadow: true, Endpoint: limit.Endpoint{LimitNames: []string{"x"}}, MinCost: 1,
			},
		},
	} {
		t.Run(tt.name, func(t *testing.T) {
			got := parse(t, head+"    "+tt.fields+"\n").Domain("mesh").Policies()[0]
			tt.want.Version, tt.want.File, tt.want.Line = 1, "mesh.yaml", 6
			tt.want.Endpoint.Domain, tt.want.Endpoint.ID, tt.want.Endpoint.FailMode = "mesh", "x", limit.FailClosed
			opts := cmp.Options{cmpopts.IgnoreFields(policy.Policy{}, "Pattern"), cmpopts.IgnoreUnexported(policy.Policy{})}
			if diff := cmp.Diff(&tt.want, got, opts); diff != "" {
				t.Errorf("Policy (-want +got):\n%s", diff)
			}
		})
	}
}

func TestParse_defaults(t *testing.T) {
	p := first(t, onePolicy())
	if p.Version != 1 {
		t.Errorf("Version = %d, want 1", p.Version)
	}
	if p.Endpoint.FailMode != limit.FailClosed || p.Endpoint.Fallback != (limit.Rate{}) {
		t.Errorf("Endpoint = %+v, want fail_closed without fallback", p.Endpoint)
	}
}

func TestParse_fallback(t *testing.T) {
	want := limit.Rate{Micro: 5_000_000, Period: 1_000_000}
	for _, field := range []string{"fallback_rate_per_process: 5/s", "fallback_rate_per_process_micro: 5000000"} {
		p := first(t, onePolicy("fail_mode: fail_open", field))
		if p.Endpoint.FailMode != limit.FailOpen || p.Endpoint.Fallback != want {
			t.Errorf("%s: Endpoint = %+v, want fail_open with %+v", field, p.Endpoint, want)
		}
	}
}

func TestSet_spreadDomain(t *testing.T) {
	set := parse(t, onePolicy()+"---\n"+strings.Replace(onePolicy(), "mesh", "edge", 1)+"---\n"+
		onePolicy("endpoint_id: a", "descriptor: [{key: other}]")+"---\n")
	if diff := cmp.Diff([]string{"edge", "mesh"}, set.Domains()); diff != "" {
		t.Errorf("Domains (-want +got):\n%s", diff)
	}
	var ids []string
	for _, p := range set.Domain("mesh").Policies() {
		ids = append(ids, p.Endpoint.ID)
	}
	if diff := cmp.Diff([]string{"a", "x"}, ids); diff != "" {
		t.Errorf("Policies (-want +got):\n%s", diff)
	}
	if set.Domain("absent") != nil {
		t.Error("Domain(absent) is not nil")
	}
}

func TestSet_Version(t *testing.T) {
	two := func(a, b string) string { return a + "---\n" + b }
	other := func(fields ...string) string {
		return onePolicy(append([]string{"endpoint_id: y", "descriptor: [{key: l}]"}, fields...)...)
	}
	a, b := onePolicy(), other()
	base := parse(t, two(a, b)).Version()
	for name, content := range map[string]string{
		"another order":    two(b, a),
		"another spelling": two("# comment\n"+a, other("token_bucket: {refill_rate_micro_per_sec: 10000000, burst: 20}")),
	} {
		if got := parse(t, content).Version(); got != base {
			t.Errorf("%s: Version = %s, want %s", name, got, base)
		}
	}
	versions := map[string]string{base: "the base"}
	for name, content := range map[string]string{
		"another rate":       two(a, other("token_bucket: {rate: 11/s, burst: 20}")),
		"another version":    two(a, other("policy_version: 2")),
		"another cost":       two(a, other("min_cost: 2")),
		"another fail mode":  two(a, other("fail_mode: fail_open", "fallback_rate_per_process: 1/s")),
		"another fallback":   two(a, other("fail_mode: fail_open", "fallback_rate_per_process: 2/s")),
		"another descriptor": two(a, other("descriptor: [{key: l, value: x}]")),
		"a shared bucket":    two(a, other("descriptor: [{key: l, shared: true}]")),
		"another id":         two(a, other("endpoint_id: z")),
		"a policy less":      a,
		"so many at once":    two(a, other("running: {limit: 3, for_at_most: 10min}")),
		"more at once":       two(a, other("running: {limit: 4, for_at_most: 10min}")),
		"another domain":     strings.ReplaceAll(two(a, b), "mesh", "edge"),
	} {
		got := parse(t, content).Version()
		if other, found := versions[got]; found {
			t.Errorf("%s has the version of %s", name, other)
		}
		versions[got] = name
	}
}

var update = flag.Bool("update", false, "write the golden files")

// One file with many different mistakes: all are found at once, in order, with their positions.
func TestParse_findsAllFaultsAtOnce(t *testing.T) {
	content, err := os.ReadFile("testdata/faulty.yaml")
	must(t, err)
	_, err = policy.Parse("faulty.yaml", content)
	compareGolden(t, "testdata/faulty.golden", err.Error()+"\n")
}

func compareGolden(t *testing.T, name, got string) {
	t.Helper()
	if *update {
		must(t, os.WriteFile(name, []byte(got), 0o644))
	}
	want, err := os.ReadFile(name)
	must(t, err)
	if diff := cmp.Diff(string(want), got); diff != "" {
		t.Errorf("%s (-want +got):\n%s", name, diff)
	}
}

// onePolicy is a file whose policy has the given fields in place of those of the same name.
func onePolicy(fields ...string) string {
	all := []string{
		"endpoint_id: x", "descriptor: [{key: k}]", "token_bucket: {rate: 10/s, burst: 20}", "fail_mode: fail_closed",
	}
	for _, f := range fields {
		name, _, _ := strings.Cut(f, ":")
		at := -1
		for i := range all {
			isLimit := slices.Contains([]string{"sliding_window", "fixed_window", "limits", "always"}, name)
			if strings.HasPrefix(all[i], name+":") || isLimit && strings.HasPrefix(all[i], "token_bucket:") {
				at = i
			}
		}
		if at < 0 {
			all = append(all, f)
			continue
		}
		all[at] = f
	}
	return "domain: mesh\npolicies:\n  - " + strings.Join(all, "\n    ") + "\n"
}

// onlyRunning is the same without the token bucket.
func onlyRunning(fields ...string) string {
	return strings.Replace(onePolicy(fields...), "    token_bucket: {rate: 10/s, burst: 20}\n", "", 1)
}

// keysFrom are entries whose keys are letters.
func keysFrom(from, to rune) string {
	var entries []string
	for letter := from; letter <= to; letter++ {
		entries = append(entries, fmt.Sprintf("{key: '%c'}", letter))
	}
	return strings.Join(entries, ", ")
}

// Each fault alone, with its position; testdata/faults.golden has what is said of it.
func TestParse_faults(t *testing.T) {
	var got strings.Builder
	for _, tt := range []struct{ name, content string }{
		{"an empty file", ""},
		{"comments only", "# nothing\n"},
		{"empty documents only", "---\n---\n"},
		{"a list", "- a\n"},
		{"not UTF-8", "domain: me\xffsh\n"},
		{"UTF-16 without a byte order mark", "d\x00"},
		{"a control character", "domain: é\x01\n"},
		{"a tab", "domain: mesh\npolicies:\n\t- x\n"},
		{"an open bracket", "domain: [mesh\n"},
		{"an open quote", "domain: x\npolicies: 'abc\n"},
		{"a crooked list", "domain: mesh\npolicies:\n  - a: b\n    c: d\n   - e\n"},
		{"a crooked mapping", "domain: mesh\npolicies:\n  - a: b\n   c: d\n"},
		{"an undefined alias", "domain: *mesh\n"},
		{"too deep", "domain: " + strings.Repeat("[", 20_000)},
		{"too large", strings.Repeat("#", 8<<20) + "\n"},
		{"no domain", strings.TrimPrefix(onePolicy(), "domain: mesh\n")},
		{"an empty domain", strings.Replace(onePolicy(), "mesh", `""`, 1)},
		{"no policies", "domain: mesh\n"},
		{"null policies", "domain: mesh\npolicies:\n"},
		{"shard_by is text", strings.Replace(onePolicy(), "policies:", "shard_by: k\npolicies:", 1)},
		{"an empty shard_by", shardedFile("[]", "[{key: k}]")},
		{"an empty key in shard_by", shardedFile("[k, '']", "[{key: k}]")},
		{"a number in shard_by", shardedFile("[k, 5]", "[{key: k}]")},
		{"a list in shard_by", shardedFile("[k, [l]]", "[{key: k}]")},
		{"a key twice in shard_by", shardedFile("[k, l, k]", "[{key: k}, {key: l}]")},
		{"too many keys in shard_by", shardedFile("["+strings.Repeat("k, ", 256)+"k]", "[{key: k}]")},
		{"a misspelt key in shard_by", shardedFile("[k, tenent]", "[{key: k}]", "[{key: k}, {key: tenant}]")},
		{"a key of nothing in shard_by", shardedFile("[colour]", "[{key: k}]", "[{key: k}, {key: tenant}]")},
		{
			"a key of nothing among many",
			shardedFile("[colour]", "["+keysFrom('a', 'p')+"]", "["+keysFrom('q', 'y')+"]"),
		},
		{"a key beside a faulty descriptor", shardedFile("[tenant]", "[{key: k}]", "[{kay: tenant}]")},
		{
			"shard_by that disagrees",
			shardedFile("[k]", "[{key: k}]") + "---\n" +
				strings.Replace(shardedFile("[l, k]", "[{key: k}, {key: l}]"), "p0", "p1", 1),
		},
		{"an alias", "domain: &a mesh\npolicies: *a\n"},
		{"a merge key without a mapping", onePolicy("<<: 1")},
		{"two merge keys", onePolicy("<<: {min_cost: 1}\n    <<: {max_cost: 1}")},
		{"a duplicate key in a merged mapping", onePolicy("<<: {min_cost: 1, min_cost: 2}")},
		{"a recursive merge", onePolicy("metadata: &a {<<: *a}")},
		{"an error in an anchored value", meshFile("&a [{key: ''}]", "*a", "*a")},
		{"a wildcard without quotes", onePolicy("descriptor: [{key: k, value: *.example.com}]")},
		{"yes as a boolean", onePolicy("shadow: yes")},
		{"a number as a keyword", onePolicy("fail_mode: 1")},
		{"a rate per month", onePolicy("token_bucket: {rate: 5 per month}")},
		{"minutes or months", onePolicy("fixed_window: {limit: 1, window: 1M}")},
		{"a fraction of a microsecond", onePolicy("fixed_window: {limit: 1, window: 1.5us}")},
		{"a compound window too long", onePolicy("fixed_window: {limit: 1, window: 366d1s}")},
		{"a mapping as key", onePolicy("? {a: b}\n    : c")},
		{"a tagged text", onePolicy("endpoint_id: !id x")},
		{"a long endpoint_id", onePolicy("endpoint_id: " + strings.Repeat("x", 129))},
		{"a misspelt key", onePolicy("descripter: []")},
		{"a key like no other", onePolicy("colour: red")},
		{"a duplicate key", onePolicy() + "    endpoint_id: y\n"},
		{"an entry that is text", onePolicy("descriptor: [k]")},
		{"an empty key", onePolicy("descriptor: [{key: ''}]")},
		{"a value left empty", onePolicy("descriptor: [{key: k, value: }]")},
		{"a long value", onePolicy("descriptor: [{key: k, value: " + strings.Repeat("v", 4097) + "}]")},
		{"a lone backslash", onePolicy(`descriptor: [{key: k, value: 'a\'}]`)},
		{"shared is no boolean", onePolicy("descriptor: [{key: k, shared: 1}]")},
		{"a shared literal", onePolicy("descriptor: [{key: k, value: v, shared: true}]")},
		{"too many entries", onePolicy("descriptor: [" + strings.Repeat("{key: k}, ", 256) + "{key: k}]")},
		{"no algorithm", strings.Replace(onePolicy(), "    token_bucket: {rate: 10/s, burst: 20}\n", "", 1)},
		{"an algorithm that is text", onePolicy("token_bucket: 10/s")},
		{"an empty token bucket", onePolicy("token_bucket: {}")},
		{"a rate without a time", onePolicy("token_bucket: {rate: 10}")},
		{"two limits at once", onePolicy("token_bucket: {rate: 1/s}\n    fixed_window: {limit: 1, window: 1d}")},
		{"limits that are none", onePolicy("limits: []")},
		{"limits of the same name", onePolicy("limits: [{token_bucket: {rate: 1/s}}, {token_bucket: {rate: 1/s, burst: 5}}]")},
		{"a limit without a limit", onePolicy("limits: [{name: x}]")},
		{"a limit with a fail mode", onePolicy("limits: [{token_bucket: {rate: 1/s}, fail_mode: fail_open}]")},
		{"an answer that is none", onePolicy("always: allow")},
		{"an answer and a fail mode", onePolicy("always: deny", "max_cost: 5")},
		{"an answer and a limit", onePolicy("always: deny\n    token_bucket: {rate: 1/s}")},
		{"an unknown way to charge", onePolicy("charge: afterwards")},
		{"a price for asking", onePolicy("charge: after_response", "min_cost: 1")},
		{"a fallback of nothing", onePolicy("fail_mode: fail_open", "fallback_rate_per_process: 0/s")},
		{"a quota by nothing", onePolicy("quota_by: [x]")},
		{"a quota by an unknown key", onePolicy("quota: true", "quota_by: [nokey]")},
		{"a replaced policy that is not there", onePolicy("replaces: [y]")},
		{"a policy that replaces itself", onePolicy("replaces: [x]")},
		{"running as a number", onePolicy("running: 3")},
		{"running without a time", onePolicy("running: {limit: 3}")},
		{"running without a limit", onlyRunning("running: {for_at_most: 10min}")},
		{"running with a window", onlyRunning("running: {limit: 3, window: 10min}")},
		{"none may run", onlyRunning("running: {limit: 0, for_at_most: 10min}")},
		{"too many may run", onlyRunning("running: {limit: 1001, for_at_most: 10min}")},
		{"running for a number", onlyRunning("running: {limit: 3, for_at_most: 600}")},
		{"running beside an answer", onePolicy("always: admit", "running: {limit: 3, for_at_most: 10min}")},
		{"running in a list", onePolicy("limits: [{running: {limit: 3, for_at_most: 10min}}]")},
		{"running and a cost", onlyRunning("running: {limit: 3, for_at_most: 10min}", "min_cost: 1", "max_cost: 2", "charge: always")},
		{
			"running and a rate without Redis",
			onlyRunning("running: {limit: 3, for_at_most: 10min}", "fail_mode: fail_open", "fallback_rate_per_process: 5/s"),
		},
		{"running without a fail mode", strings.Replace(onlyRunning("running: {limit: 3, for_at_most: 10min}"), "    fail_mode: fail_closed\n", "", 1)},
		{"a negative rate", onePolicy("token_bucket: {rate: -1/s}")},
		{"a rate too slow", onePolicy("token_bucket: {rate: 0.5/y}")},
		{"a rate too fast", onePolicy("token_bucket: {rate: 1000001/s}")},
		{"a rate too fine", onePolicy("token_bucket: {rate: 0.0000001/s}")},
		{"a rate with too many digits", onePolicy("token_bucket: {rate: 1234567890123/y}")},
		{"an unknown unit", onePolicy("token_bucket: {rate: 1/fortnight}")},
		{"both rates", onePolicy("token_bucket: {rate: 1/s, refill_rate_micro_per_sec: 1000000}")},
		{"both capacities", onePolicy("token_bucket: {rate: 1/s, capacity_micro: 1000000, burst: 1}")},
		{"a fractional burst", onePolicy("token_bucket: {rate: 1/s, burst: 1.5}")},
		{"a burst too large for any integer", onePolicy("token_bucket: {rate: 1/s, burst: 99999999999999999999}")},
		{"an octal number", onePolicy("token_bucket: {rate: 1/s, burst: 010}")},
		{"a negative burst", onePolicy("token_bucket: {rate: 1/s, burst: -5}")},
		{"a capacity below a token", onePolicy("token_bucket: {rate: 1/s, capacity_micro: 999999}")},
		{"no limit", onePolicy("sliding_window: {window: 1s}")},
		{"no window", onePolicy("sliding_window: {limit: 1}")},
		{"both windows", onePolicy("sliding_window: {limit: 1, window: 1s, window_size_micro: 1000000}")},
		{"a window without a unit", onePolicy("sliding_window: {limit: 1, window: 60}")},
		{"a window of nothing", onePolicy("sliding_window: {limit: 1, window: 0s}")},
		{"units out of order", onePolicy("sliding_window: {limit: 1, window: 1m30d}")},
		{"a window too long", onePolicy("sliding_window: {limit: 1, window_size_micro: 31622400000001}")},
		{"no fail_mode", strings.Replace(onePolicy(), "    fail_mode: fail_closed\n", "", 1)},
		{"an empty fail_mode", onePolicy("fail_mode: ''")},
		{"fail_mode cut short", onePolicy("fail_mode: open")},
		{"fail_mode nowhere near", onePolicy("fail_mode: maybe")},
		{"fail_closed with fallback", onePolicy("fallback_rate_per_process_micro: 1")},
		{
			"both fallbacks",
			onePolicy("fail_mode: fail_open", "fallback_rate_per_process_micro: 1", "fallback_rate_per_process: 1/s"),
		},
		{"min_cost above max_cost", onePolicy("min_cost: 6", "max_cost: 5")},
		{"min_cost above the capacity", onePolicy("min_cost: 21")},
		{"max_cost above the capacity", onePolicy("max_cost: 21")},
		{"max_cost of nothing", onePolicy("max_cost: 0")},
		{"policy_version of nothing", onePolicy("policy_version: 0")},
		{"policy_version too large", onePolicy("policy_version: 4294967296")},
		{"text where a number is wanted", onePolicy("min_cost: 'one'")},
		{"metadata that is text", onePolicy("metadata: one")},
		{"metadata that Envoy does not know", onePolicy("metadata: {since: 2026-12-17}")},
		{
			"the same descriptor in other words",
			meshFile("[{key: a, value: 'x**y'}]", "[{key: a, value: 'x*y', shared: true}]"),
		},
		{
			"an id twice, in two documents",
			onePolicy() + "---\n" + onePolicy("descriptor: [{key: l}]"),
		},
		{
			"faults on both sides of a syntax error",
			onePolicy("min_cost: -1") + "---\n[\n---\n" + onePolicy("min_cost: -1"),
		},
		{
			"a fault in the second document",
			onePolicy() + "---\n" + strings.Replace(onePolicy("min_cost: -1"), "mesh", "other", 1),
		},
	} {
		set, err := policy.Parse("f.yaml", []byte(tt.content))
		if err == nil || set != nil {
			t.Errorf("%s: Parse = %v, %v, want a fault", tt.name, set, err)
			continue
		}
		fmt.Fprintf(&got, "# %s\n%v\n", tt.name, err)
	}
	compareGolden(t, "testdata/faults.golden", got.String())
}

func TestParse_boundsTheNumberOfFaults(t *testing.T) {
	_, err := policy.Parse("f.yaml", []byte("domain: mesh\npolicies: ["+strings.Repeat("x, ", 500)+"]\n"))
	var faults policy.Faults
	if !errors.As(err, &faults) || len(faults) != 101 {
		t.Fatalf("Parse = %d faults, want 101", len(faults))
	}
	if got, want := faults[100].Text, "and 400 more errors"; got != want {
		t.Errorf("last fault = %q, want %q", got, want)
	}
}

// A short text can stand for a large value: what is parsed, not only what is read, must be bounded.
func TestParse_boundsTheNumberOfValues(t *testing.T) {
	content := "domain: &a mesh\npolicies: [" + strings.Repeat("*a,", 900_000) + "]\n"
	_, err := policy.Parse("f.yaml", []byte(content))
	want := "f.yaml: the file has more than 500000 lines and commas: split it, a domain can be spread over files"
	if err == nil || err.Error() != want {
		t.Errorf("Parse = %.200v, want %s", err, want)
	}
	content = "domain: &a mesh\npolicies: [" + strings.Repeat("*a,", 400_000) + "]\n"
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	if _, err := policy.Parse("f.yaml", []byte(content)); !strings.Contains(err.Error(), `a policy is "mesh"`) {
		t.Errorf("Parse = %.200v, want an error about the expanded value", err)
	}
	runtime.ReadMemStats(&after)
	if took := (after.TotalAlloc - before.TotalAlloc) >> 20; took > 250 {
		t.Errorf("a file of %d KiB takes %d MiB", len(content)>>10, took)
	}
}

func TestFaults_Unwrap(t *testing.T) {
	_, err := policy.Load(policy.Own, "testdata/absent.yaml")
	if !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("Load = %v, want fs.ErrNotExist within", err)
	}
	var fault policy.Fault
	if !errors.As(err, &fault) || fault.File != "testdata/absent.yaml" || fault.Line != 0 {
		t.Errorf("Load = %+v, want a fault of the file without a line", fault)
	}
	if got, want := err.Error(), "testdata/absent.yaml: cannot be read: no such file or directory"; got != want {
		t.Errorf("Error = %q, want %q", got, want)
	}
}

// The examples that people copy from must be right.
func TestDocumentation_examples(t *testing.T) {
	pages, _ := filepath.Glob("../../docs/*/*.md")
	top, _ := filepath.Glob("../../docs/*.md")
	found, teams := 0, newTeamsDir(t)
	for _, page := range slices.Concat(pages, top, []string{"../../README.md"}) {
		content, err := os.ReadFile(page)
		must(t, err)
		for _, example := range strings.Split(string(content), "```yaml\ndomain: ")[1:] {
			example, _, _ = strings.Cut(example, "```")
			_, err := policy.Parse(filepath.Join(teams.dir, "f.yaml"), []byte("domain: "+example))
			must(t, err)
			found++
		}
	}
	if found < 4 {
		t.Errorf("the docs have %d examples, want at least 4", found)
	}
}

// The keys that the page shows are those that its example gives.
func TestDocumentation_keysOfTheShardedExample(t *testing.T) {
	content, err := os.ReadFile("../../docs/operate/redis.md")
	must(t, err)
	_, example, _ := strings.Cut(string(content), "```yaml\ndomain: api\n")
	example, _, _ = strings.Cut(example, "```")
	d := parse(t, "domain: api\n"+example).Domain("api")
	for _, asked := range [][]policy.Entry{
		descriptor("endpoint_id", "total", "tenant", "acme"), descriptor("endpoint_id", "user", "tenant", "acme", "user", "ann"),
	} {
		if key := "`" + d.Match(asked).BucketKey(asked) + "`"; !strings.Contains(string(content), key) {
			t.Errorf("docs/operate/redis.md does not have the key %s", key)
		}
	}
}

func TestPolicy_fields(t *testing.T) {
	p := parse(t, `domain: mesh
policies:
  - endpoint_id: resumint.tailor
    descriptor: [{key: endpoint_id, value: resumint.tailor}, {key: path, value: /api/*, shared: true}, {key: tenant}]
    token_bucket: {rate: 100/s, burst: 200}
    fail_mode: fail_open
    fallback_rate_per_process: 5/s
    policy_version: 3
    min_cost: 2
    max_cost: 150
`).Domain("mesh").Policies()[0]
	want := &policy.Policy{
		Endpoint: limit.Endpoint{
			Domain: "mesh", ID: "resumint.tailor", FailMode: limit.FailOpen,
			Fallback: limit.Rate{Micro: 5_000_000, Period: 1_000_000}, LimitNames: []string{"resumint.tailor"},
		},
		Limits: []limit.Limit{
			limit.NewTokenBucket(200_000_000, limit.Rate{Micro: 100_000_000, Period: 1_000_000}),
		},
		Version: 3, MinCost: 2, MaxCost: 150, File: "mesh.yaml", Line: 3,
	}
	opts := cmp.Options{cmpopts.IgnoreFields(policy.Policy{}, "Pattern"), cmpopts.IgnoreUnexported(policy.Policy{})}
	if diff := cmp.Diff(want, p, opts); diff != "" {
		t.Errorf("Policy (-want +got):\n%s", diff)
	}
	if got, want := p.Pattern.String(), "endpoint_id=resumint.tailor, path=/api/* (shared), tenant=*"; got != want {
		t.Errorf("Pattern = %q, want %q", got, want)
	}
}

func TestParse_NamesANonBreakingSpace(t *testing.T) {
	const file = "domain: shop\npolicies:\n  - endpoint_id: a\n    match: {}\n    token_bucket: {rate: 1/s, burst: 5}\n    fail_mode: fail_open\n"
	for _, place := range []string{"    match", "- endpoint_id", "policies:\n  ", ", burst", "burst: 5", "match: "} {
		_, err := policy.Parse("p.yaml", []byte(strings.Replace(file, place, strings.ReplaceAll(place, " ", "\u00a0"), 1)))
		if err == nil || !strings.Contains(err.Error(), "non-breaking space") {
			t.Errorf("in %q: got %v", place, err)
		}
	}
}
