package generate_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/honestlimit/ratelimit/internal/commands/generate"
	"github.com/honestlimit/ratelimit/internal/commands/lint"
	"github.com/honestlimit/ratelimit/internal/commands/report"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

const hourly = "fixed_window: {limit: 10, window: 1h}, fail_mode: fail_open, "

// domainOf returns policies with these fields, which are called p0, p1 and so on. They begin in line 3 of p.yaml.
func domainOf(t *testing.T, policies ...string) *policy.Domain {
	t.Helper()
	return setOf(t, policies...).Domain("d")
}

func setOf(t *testing.T, policies ...string) *policy.Set {
	t.Helper()
	text := "domain: d\npolicies:\n"
	for i, fields := range policies {
		text += fmt.Sprintf("- {endpoint_id: p%d, %s}\n", i, fields)
	}
	set, err := policy.Parse("p.yaml", []byte(text))
	if err != nil {
		t.Fatal(err)
	}
	return set
}

// mustPassLint fails the test if lint finds a fault in the generated filters. The other parts of a test's file are often
// too short for Envoy, so their faults do not count.
func mustPassLint(t *testing.T, set *policy.Set, generated string) {
	t.Helper()
	file := filepath.Join(t.TempDir(), "generated.yaml")
	if err := os.WriteFile(file, []byte(generated), 0o600); err != nil {
		t.Fatal(err)
	}
	found, _ := lint.Run(lint.Config{Policies: set, Files: []string{file}})
	for _, r := range found.Results {
		if r.Status == report.Fail && r.Check == "generated" {
			t.Errorf("lint fails fresh output: %s", r.Reason)
		}
	}
}

func fragmentFor(t *testing.T, envoy int, policies ...string) (string, error) {
	t.Helper()
	set := setOf(t, policies...)
	g, err := generate.New(set.Domain("d"), generate.Config{Host: "ratelimit", Port: 8081, Envoy: envoy})
	if err != nil {
		return "", err
	}
	mustPassLint(t, set, g.Envoy())
	return g.Envoy(), nil
}

func TestEveryFeatureWorksWithTheOldestEnvoy(t *testing.T) {
	for _, fields := range []string{
		"cost: {header: a}", `cost: {response_metadata: "a:b"}`, "match: {}, running: {limit: 1, for_at_most: 1s}",
		"cost: {response_header: a}", "cost: {refund_header: a}",
	} {
		if _, err := fragmentFor(t, 36, hourly+fields); err != nil {
			t.Errorf("%s: %v", fields, err)
		}
		const want = "needs Envoy 1.36 (Istio 1.28)"
		if _, err := fragmentFor(t, 35, hourly+fields); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", fields, err, want)
		}
	}
}

func TestALimitOnUsageBecomesARateOfRequestsInAnOutage(t *testing.T) {
	const small, large = ", sliding_window: {limit: 1000, window: 1h}", ", sliding_window: {limit: 1000000, window: 1h}"
	const estimate = "cost: {response_header: a, estimate: 500}"
	for fields, want := range map[string]string{
		"cost: {response_status: [404]}, sliding_window: {limit: 5, window: 1h}": "100 in 1s",
		"cost: {response_header: a}" + large:                                     "1000000 in 3600s",
		"cost: {header: a, refund_header: b}" + small:                            "1000 in 10s",
		estimate + ", fallback_rate_per_process: 5/s" + small:                    "5 in 1s",
		estimate + small: "100 in 1s",
		estimate + large: "2000 in 20s",
	} {
		text, err := fragmentFor(t, 0, fields+", fail_mode: fail_open")
		if err != nil {
			t.Fatal(err)
		}
		tokens, interval, _ := strings.Cut(want, " in ")
		bucket := fmt.Sprintf("{max_tokens: %s, tokens_per_fill: %[1]s, fill_interval: %s}", tokens, interval)
		_, limiter, _ := strings.Cut(text, "stat_prefix: ratelimit_fallback\n")
		if !strings.Contains(limiter, bucket) || strings.Contains(limiter, "hits_addend") {
			t.Errorf("%s: want %s with a cost of 1, got:\n%s", fields, want, limiter)
		}
	}
}

func TestDurationsHaveNoRoundingError(t *testing.T) {
	for limit, want := range map[string]string{
		"rate: 85/s, burst: 160": "1.882s", "rate: 20/s, burst: 21": "1.05s", "rate: 1/s, burst: 100": "100s",
	} {
		text, err := fragmentFor(t, 0, "per: {}, token_bucket: {"+limit+"}, fail_mode: fail_open")
		if err != nil || !strings.Contains(text, "fill_interval: "+want+"}") {
			t.Errorf("%s: want an interval of %s, got %v:\n%s", limit, want, err, text)
		}
	}
}

func TestAThousandPoliciesTakeLessThan100kB(t *testing.T) {
	var policies []string
	for i := range 1000 {
		policies = append(policies, fmt.Sprintf("match: {path_prefix: /api%d/service%d, methods: [GET, POST]}, per: {tenant: {header: x-tenant}}, "+
			"token_bucket: {rate: %d/s}, fail_mode: %s", i%40, i, 10+i, []string{"fail_open", "fail_closed"}[i%2]))
	}
	if text, err := fragmentFor(t, 0, policies...); err != nil || len(text) > 100_000 {
		t.Errorf("%d bytes, %v", len(text), err)
	}
}

func TestAThousandPoliciesWithTheirOwnHostAndPathFitKubectlApply(t *testing.T) {
	var policies []string
	for i := range 1000 {
		policies = append(policies, fmt.Sprintf("match: {hosts: [t%d.example.com], path_prefix: /api/s%[1]d}, per: {client: client_address}, "+
			"token_bucket: {rate: %d/s}, fail_mode: %s", i, 10+i, []string{"fail_open", "fail_closed"}[i%2]))
	}
	if text, err := fragmentFor(t, 0, policies...); err != nil || len(text) > 200_000 {
		t.Errorf("%d bytes, %v", len(text), err)
	}
}

func TestPoliciesThatEnvoyCannotEnforceAreRejected(t *testing.T) {
	for want, policies := range map[string][]string{
		"has match or per": {hourly + "descriptor: [{key: a}]"},
		"the same fail_mode": {
			hourly + "per: {a: client_address}",
			"descriptor: [{key: endpoint_id, value: p0}, {key: a, value: b}], token_bucket: {rate: 1/s}, fail_mode: fail_closed",
		},
	} {
		if _, err := fragmentFor(t, 0, policies...); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func TestOutputDependsNeitherOnTheRunNorOnTheOrderOfFields(t *testing.T) {
	const second = hourly + "match: {path: /a}, replaces: [p0]"
	want, err := fragmentFor(t, 0, hourly+"match: {hosts: [a, b], methods: [GET, PUT], headers: {a: a, b: b}}, "+
		"per: {a: client_address, b: mtls_identity}", second)
	if err != nil {
		t.Fatal(err)
	}
	for range 20 {
		got, err := fragmentFor(t, 0, hourly+"per: {b: mtls_identity, a: client_address}, "+
			"match: {headers: {b: b, a: a}, methods: [PUT, GET], hosts: [b, a]}", second)
		if diff := cmp.Diff(want, got); err != nil || diff != "" {
			t.Fatalf("%v (-want +got):\n%s", err, diff)
		}
	}
}

func TestNotAllPairsOfPoliciesAreCompared(t *testing.T) {
	allocations := func(count int) float64 {
		var policies []string
		for i := range count {
			policies = append(policies, fmt.Sprintf(hourly+"match: {path: /%04d/a/long/path/of/which/few/fit/together}", i))
		}
		domain := domainOf(t, policies...)
		return testing.AllocsPerRun(1, func() {
			g, err := generate.New(domain, generate.Config{Host: "ratelimit", Port: 8081})
			if err != nil {
				t.Fatal(err)
			}
			g.Envoy()
		})
	}
	// With fewer policies, the paths of a bucket are not packed into regular expressions, which is much less work.
	// The factor is about 4, and above 6 if all pairs of policies are compared.
	if few, many := allocations(440), allocations(1320); many > 5*few {
		t.Errorf("%.0f allocations for 440 policies, and %.0f for three times as many", few, many)
	}
}

func TestEnvoy_NotesDenylistsOnlyIfThereIsOne(t *testing.T) {
	for overrides, want := range map[string]bool{
		"": false,
		"{when: {client_address: 192.0.2.1}, always: admit}": false,
		"{when: {client_address: 192.0.2.1}, always: deny}":  true,
	} {
		set, err := policy.Parse("p.yaml", []byte("{domain: d, overrides: ["+overrides+"], policies: [{"+hourly+
			"endpoint_id: a, per: {user: {jwt_claim: sub}}}]}"))
		if err != nil {
			t.Fatal(err)
		}
		g, err := generate.New(set.Domain("d"), generate.Config{Host: "ratelimit", Port: 8081})
		if err != nil {
			t.Fatal(err)
		}
		g.Envoy()
		if got := strings.Contains(fmt.Sprint(g.Notes), "denylist"); got != want {
			t.Errorf("with the overrides [%s], the notes are %q", overrides, g.Notes)
		}
	}
}
