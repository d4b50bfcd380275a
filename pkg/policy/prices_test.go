package policy_test

import (
	"fmt"
	"reflect"
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/pkg/policy"
)

func parsePrices(cost string) (*policy.Set, error) {
	return policy.Parse("p.yaml", []byte("domain: d\npolicies:\n- {endpoint_id: e, fixed_window: {limit: 100, window: 1h}, "+
		"fail_mode: fail_closed, per: {m: {header: m, shared: true, if_missing: share}, u: {header: u}}, cost: {"+cost+"}}"))
}

func TestPrices_MistakesGetAnErrorWithTheRemedy(t *testing.T) {
	const sum = "response_header: {a: 1, b: 2, c: 0}, "
	for cost, want := range map[string]string{
		"response_status: 401, prices: []":                                             "needs the numbers of",
		"header: a, included: {a: b}":                                                  "needs the numbers of",
		sum + `final: "a:b"`:                                                           "no use with response_header",
		`response_metadata: "a:b", final: done`:                                        "namespace:key",
		sum + "included: {a: d}":                                                       `included names "d"`,
		sum + "included: {a: a}":                                                       "both a part and a whole",
		sum + "included: {a: b, b: a}":                                                 "both a part and a whole",
		sum + "included: {a: b, b: c}":                                                 "both a part and a whole",
		sum + "included: {b: c, c: a}":                                                 "both a part and a whole",
		sum + "included: {a: b, A: c}":                                                 "twice",
		sum + "included: {a: [b]}":                                                     "included",
		sum + "prices: [{estimate: 1}]":                                                "when",
		sum + "prices: [{when: {m: a}}]":                                               "or use estimate",
		sum + "prices: [{when: {n: a}, estimate: 1}]":                                  "no key of per",
		sum + "prices: [{when: {m: a}, estimate: 101}]":                                "entry 1 of prices, a request would cost 101",
		sum + "prices: [{when: {m: a}, response_header: {d: 1}}]":                      `names "d"`,
		sum + "prices: [{when: {m: a}, response_header: {a: 1, A: 1}}]":                "twice",
		sum + "prices: [{when: {m: a}, response_header: {a: -1}}]":                     "from 0 to",
		sum + "prices: [{when: {m: a}, response_header: a}]":                           `{"a": 0.5}`,
		sum + `prices: [{when: {m: a}, response_metadata: {"a:b": 1}}]`:                "write response_header",
		sum + "prices: [" + strings.Repeat("{when: {m: a}, estimate: 1},", 1001) + "]": "1000",
	} {
		if _, err := parsePrices(cost); err == nil || !strings.Contains(err.Error(), want) || !strings.Contains(err.Error(), "p.yaml:3") {
			t.Errorf("%.100s: got %v, want an error in line 3 with %q", cost, err, want)
		}
	}
}

func TestPrices_EntriesThatMayNotMeanWhatTheySayGetANote(t *testing.T) {
	for whens, want := range map[string]string{
		"{m: a}; {m: [a, b]}":               "",
		"{m: [a, b]}; {m: c}; {m: b}":       "never applies, because the one on line 4",
		"{m: 10.0.0.0/8}; {m: 10.1.0.0/16}": "never applies",
		"{m: 10.1.0.0/16}; {m: 10.0.0.0/8}": "",
		"{m: a}; {m: a, u: b}":              "never applies",
		"{u: a}":                            "add shared: true",
		`{m: "(missing)"}`:                  "fits no entry",
		`{m: "gpt-*"}`:                      "compared as text",
		"{m: null}":                         "the entry matches nothing",
	} {
		set, err := parsePrices("response_header: a, prices: [\n  {estimate: 1, when: " +
			strings.ReplaceAll(whens, ";", "},\n  {estimate: 1, when:") + "}]")
		if err != nil {
			t.Fatal(err)
		}
		if notes := set.Domain("d").Notes(); (notes == nil) != (want == "") || !strings.Contains(fmt.Sprint(notes), want) {
			t.Errorf("%s: the notes are %v, want %q", whens, notes, want)
		}
	}
}

func TestPrices_PricesAboveThePolicysOwnGetOneNote(t *testing.T) {
	for prices, want := range map[string]int{"a: 1, b: 2": 0, "a: 0, b: 1.5": 0, "b: 2.000001": 1, "a: 2, b: 3": 1} {
		entries := "{when: {m: first}, estimate: 1}"
		for i := range 3 {
			entries += fmt.Sprintf(",\n  {when: {m: m%d}, response_header: {%s}}", i, prices)
		}
		set, err := parsePrices("response_header: {a: 1, b: 2}, prices: [" + entries + "]")
		if err != nil {
			t.Fatal(err)
		}
		notes := fmt.Sprint(set.Domain("d").Notes())
		if strings.Count(notes, "own prices the highest") != want || strings.Count(notes, "p.yaml:4") != want {
			t.Errorf("%s: the notes are %s, want %d in line 4", prices, notes, want)
		}
	}
}

func TestPrices_OtherNotationsOfANumberGetAHint(t *testing.T) {
	for price, want := range map[string]string{
		"1e-6": "without an exponent", "2.5E3": "without an exponent", "free": "six decimals, like", "0,075": "decimal point",
	} {
		_, err := parsePrices(`response_metadata: {"a:a": 1}, prices: [{when: {m: a}, response_metadata: {"a:a": ` + price + "}}]")
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want an error with %q", price, err, want)
		}
	}
}

func TestPrices_EachEditChangesTheVersion(t *testing.T) {
	seen := map[string]string{}
	for _, fields := range []string{
		"", `included: {"a:a": "a:b"}`, `included: {"a:b": "a:a"}`, `final: "a:c"`,
		"prices: [{when: {m: a}, estimate: 1}]", "prices: [{when: {m: b}, estimate: 1}]", "prices: [{when: {u: a}, estimate: 1}]",
		"prices: [{when: {m: a}, estimate: 2}]", `prices: [{when: {m: a}, response_metadata: {"a:a": 0}}]`,
		`prices: [{when: {m: a}, response_metadata: {"a:a": 1}}]`,
	} {
		set, err := parsePrices(`response_metadata: {"a:a": 1, "a:b": 2}, ` + fields)
		if err != nil {
			t.Fatal(err)
		}
		version := set.Domain("d").Version()
		if other, isTaken := seen[version]; isTaken {
			t.Errorf("%q has the version of %q", fields, other)
		}
		seen[version] = fields
	}
}

func TestPrices_OverrideBelowTheEstimateOfAnEntryGetsAWarning(t *testing.T) {
	set, err := policy.Parse("p.yaml", []byte(`{domain: d, overrides: [{policy: e, when: {m: a}, limits: {day: 5}}], policies: [
  {endpoint_id: e, limits: [{name: day, fixed_window: {limit: 100, window: 1d}}], fail_mode: fail_closed, per: {m: host},
   cost: {response_header: a, estimate: 1, prices: [{when: {m: a}, estimate: 6}]}}]}`))
	if err != nil {
		t.Fatal(err)
	}
	if got := fmt.Sprint(set.Warnings()); !strings.Contains(got, "the estimate of 6") {
		t.Errorf("the warnings are %s", got)
	}
}

func TestPrices_CountTowardsTheMemoryOfATeam(t *testing.T) {
	set, err := parsePrices("response_header: a, prices: [" + strings.Repeat("{when: {m: a}, estimate: 1},", 1000) + "]")
	if err != nil {
		t.Fatal(err)
	}
	s := set.Domain("d").Policy("e").Spec
	if got, least := s.ExtraMemory(), 1000*int64(reflect.TypeOf(s.Cost).Size()); got < least {
		t.Errorf("1000 entries count as %d bytes, want at least %d", got, least)
	}
}
