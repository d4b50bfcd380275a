package generate_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/honestlimit/ratelimit/internal/tools/generate"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

const hourly = "fixed_window: {limit: 10, window: 1h}, fail_mode: fail_open, "

// fragmentFor generates for policies with these fields, which are called p0, p1 and so on.
func fragmentFor(t *testing.T, envoy int, policies ...string) (string, error) {
	t.Helper()
	text := "domain: d\npolicies:\n"
	for i, fields := range policies {
		text += fmt.Sprintf("- {endpoint_id: p%d, %s}\n", i, fields)
	}
	set, err := policy.Parse("p.yaml", []byte(text))
	if err != nil {
		t.Fatal(err)
	}
	g, err := generate.New(set.Domain("d"), generate.Config{Host: "ratelimit", Port: 8081, Envoy: envoy})
	if err != nil {
		return "", err
	}
	return g.Envoy(), nil
}

func TestAMissingFeatureNamesItsVersion(t *testing.T) {
	for _, c := range []struct {
		fields string
		since  int
	}{
		{"cost: {header: a}", 36},
		{`cost: {response_metadata: "a:b"}`, 36},
		{"match: {}, running: {limit: 1, for_at_most: 1s}", 38},
		{"cost: {response_header: a}", 40},
		{"cost: {refund_header: a}, max_cost: 5", 40},
	} {
		if _, err := fragmentFor(t, c.since, hourly+c.fields); err != nil {
			t.Errorf("%s: %v", c.fields, err)
		}
		want := fmt.Sprintf("needs Envoy 1.%d (Istio 1.%d)", c.since, c.since-8)
		if _, err := fragmentFor(t, c.since-1, hourly+c.fields); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", c.fields, err, want)
		}
	}
}

func TestPoliciesThatEnvoyCannotEnforceAreRejected(t *testing.T) {
	for want, policies := range map[string][]string{
		"has match or per": {hourly + "descriptor: [{key: a}]"},
		"set max_cost":     {hourly + "cost: {refund_header: a}"},
		"path is too long": {hourly + "match: {path: /@" + strings.Repeat("a", 100) + "}"},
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
