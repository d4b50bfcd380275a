package match_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/internal/policy/match"
)

// numbered repeats a text, with the number of each repetition in place of %d.
func numbered(format string, count int) string {
	var text strings.Builder
	for i := range count {
		fmt.Fprintf(&text, format, i)
	}
	return text.String()
}

func TestAConditionThatCostsTooMuch_PossiblyHolds(t *testing.T) {
	wantMatches(t, "match: {query: {a: b}}", map[string]string{
		"/?" + numbered("a=%d&", 3000): "never", "/?" + numbered("x%d=&", 3000) + "%61=b": "surely",
		"/?" + numbered("x%d=&", 5000): "possibly",
	})
	wantMatches(t, "match: {headers: {a: ["+numbered("v%d, ", 20)+"]}}", map[string]string{
		"/\na: " + numbered("%d,", 100): "never", "/\na: " + numbered("%d,", 1000): "possibly",
		"/\na: " + strings.Repeat("x", 50_000): "never",
	})
}

func TestManyPolicies_DoNotUseUpTheBudgetOfAnOrdinaryRequest(t *testing.T) {
	x := indexOf(t, slices.Repeat([]string{"match: {headers: {a: {wildcard: '*bot*'}}}"}, 500)...)
	if matches, _ := x.Match(request("/\na: " + strings.Repeat("x", 1000))); len(matches) > 0 {
		t.Errorf("%d policies match an ordinary header", len(matches))
	}
	if matches, _ := x.Match(request("/\na: " + strings.Repeat("x", 50_000))); len(matches) < 490 {
		t.Errorf("%d policies have searched a header of 50 kB", 500-len(matches))
	}
}

func TestShadowPolicies_DoNotUseUpTheBudgetOfEnforcedOnes(t *testing.T) {
	const fields = "match: {headers: {a: {wildcard: '*bot*'}}}"
	x := indexOf(t, append(slices.Repeat([]string{fields + ", shadow: true"}, 20), fields)...)
	matches, _ := x.Match(request("/\na: " + strings.Repeat("x", 50_000)))
	if len(matches) == 0 || slices.ContainsFunc(matches, func(m match.Match) bool { return m.ID == "p20" }) {
		t.Errorf("got %d matches, want some shadow policies and not the enforced one", len(matches))
	}
}

func TestKeysThatCostTooMuch_AreAnError(t *testing.T) {
	x := indexOf(t, "match: {path: '/{id}'}, per: {id: {path_param: id}, a: {header: a}, q: {query: q}, c: {cookie: c}}")
	for text, isError := range map[string]bool{
		"/1\na: " + strings.Repeat("x", 50_000):                             false,
		"/1?q=1&q=2\na: " + strings.Repeat("x", 8000):                       false,
		"/1?" + numbered("q=%d&", 16) + "\na: " + strings.Repeat("x", 8000): true,
		"/1?" + strings.Repeat("q=1&", 3000):                                false,
		"/1?" + strings.Repeat("q=1&q=2&", 400):                             false,
		"/1?" + strings.Repeat("q=1&q=2&", 1000):                            true,
		"/1?q=1" + strings.Repeat("&", 5000):                                true,
		"/1\ncookie: c=1" + strings.Repeat(";", 5000):                       true,
		"/1\na: 1\na: " + strings.Repeat(",", 5000):                         true,
		"/1?q=" + strings.Repeat("%ff", 1000):                               false,
		"/1?q=" + strings.Repeat("%ff", 10_000):                             true,
		"/" + strings.Repeat("X", 20_000):                                   false,
		"/" + strings.Repeat("\u00c4", 1000):                                false,
		"/" + strings.Repeat("\u00c4", 10_000):                              true,
	} {
		if _, err := keysOf(x, text); (err != nil) != isError {
			t.Errorf("%.30q of %d bytes: got %v", text, len(text), err)
		}
	}
}

func TestSpacesInAHeaderList_UseUpTheBudget(t *testing.T) {
	x := indexOf(t, slices.Repeat([]string{"match: {headers: {a: export}}"}, 20)...)
	if matches, _ := x.Match(request("/\na: x," + strings.Repeat(" ", 50_000) + "y")); len(matches) < 18 {
		t.Errorf("%d policies have skipped 50,000 spaces", 20-len(matches))
	}
}
