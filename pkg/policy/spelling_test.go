package policy_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/pkg/policy"
)

func TestParse_EquivalentSpellings(t *testing.T) {
	for file, pairs := range map[string]map[string]string{
		onePolicy("token_bucket: {rate: %s}"): {"100 per minute": "100/min", "5 / 10 Seconds": "5/10s", "9 PER 1h30m": "6/h"},
		onePolicy("fixed_window: {limit: 1, window: %s}"): {
			"1h30m": "90m", "1.5H": "90m", "1 hour 30 mins": "90m", "010s": "10s", "day": "1d", "5MS": "5000us",
			"1month": "1mo", "3 Months": "3mo", "month": "1mo", "1w, starts: Sunday": "7d, starts: sunday",
		},
		onePolicy("fail_mode: %s"):                     {"FAIL_OPEN": "fail_open", "Fail-Closed": "fail_closed"},
		onePolicy("shadow: %s"):                        {"True": "true", "FALSE": "false", "'true'": "true"},
		onePolicy("max_cost: %s"):                      {"'10'": "10"},
		onePolicy("descriptor: [{key: k, value: %s}]"): {"007": "'007'", "1.10": "'1.10'", "True": "'True'", "2026-11-30": "'2026-11-30'"},
		onePolicy("%s"): {
			"<<: [{min_cost: 2, fail_mode: fail_open}, {min_cost: 3, max_cost: 4}]": "min_cost: 2\n    max_cost: 4",
		},
		"domain: 404\npolicies: [&a {endpoint_id: a, per: &p {ip: client_address}, always: deny}, {endpoint_id: b, %s}]": {
			"<<: *a": "per: *p, always: deny", "<<: *a, per: {x: MTLS_IDENTITY}": "per: {x: mtls_identity}, always: deny",
		},
		plans + "overrides: [&o {when: {tenant: &t [a, 7]}, always: deny}, {policy: api, %s}]": {
			"<<: *o, always: ADMIT": "when: {tenant: [a, '7']}, always: admit",
			"when: {plan: *t}, limits: {rate: 5 per second, monthly: '9'}": "when: {plan: [a, 7]}, limits: {rate: 5/s, monthly: 9}",
		},
	} {
		for typed, canonical := range pairs {
			if parse(t, fmt.Sprintf(file, typed)).Version() != parse(t, fmt.Sprintf(file, canonical)).Version() {
				t.Errorf("%s differs from %s", typed, canonical)
			}
		}
	}
}

func TestParse_BoundsAliasExpansion(t *testing.T) {
	var doubling, keys strings.Builder
	for i := range 1000 {
		fmt.Fprintf(&doubling, ", &a%d [*a%d, *a%[2]d]", i+1, i)
		fmt.Fprintf(&keys, "k%d: 1, ", i)
	}
	for name, content := range map[string]string{
		"nodes":                  "[&a0 []" + doubling.String() + "]",
		"bytes across documents": strings.Repeat("---\n[&a "+strings.Repeat("x", 5000)+strings.Repeat(", *a", 1000)+"]\n", 2),
		"nested merges":          strings.Repeat("{<<: ", 600) + "{" + keys.String() + strings.Repeat("}", 601),
	} {
		if _, err := policy.Parse("f.yaml", []byte(content)); !strings.Contains(fmt.Sprint(err), "expand to more than") {
			t.Errorf("%s: got %.200v, want an error about the expansion", name, err)
		}
	}
}

func TestRate_IsPrintedAsWritten(t *testing.T) {
	for _, want := range []string{"100/w", "1000000/w", "1/2w", "5/7s", "100/7min", "10/3d", "1/11h", "50/s", "1/y"} {
		if got := first(t, onePolicy("token_bucket: {rate: "+want+"}")).Limits[0].String(); got != want {
			t.Errorf("%s is printed as %s", want, got)
		}
	}
}
