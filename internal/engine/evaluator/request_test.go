package evaluator

import (
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/internal/policy/match"
)

func TestAnAllowlistedAddress_IsExemptHoweverItSpellsThePath(t *testing.T) {
	for _, path := range []string{"/a", "//a"} {
		got := played(t, `load policies: [
			{endpoint_id: tried, match: {path: /a}, per: {ip: client_address}, shadow: true, fail_mode: fail_open, `+hourly+`},
			{endpoint_id: all, match: {}, fixed_window: {limit: 1, window: 1h}, fail_mode: fail_open}],
			overrides: [{when: {ip: 192.0.2.1}, always: admit}]`, "get path="+path, "get path="+path)
		if !strings.HasPrefix(got[1], "true") {
			t.Errorf("%s: got %q, want both allowed", path, got)
		}
	}
}

func TestOnlyEnforcedPolicies_DenyARequestForItsForm(t *testing.T) {
	ev := &Evaluator{Executor: planOnly{}}
	for _, entries := range []string{
		"path=/a query.q=!",
		"path=/a query.q=?q=" + strings.Join(strings.Split("abcdefghijklmnopq", ""), "&q="),
		"path=/%" + strings.Repeat("25", 600) + "41 query.q=?q=a",
	} {
		for shadow, isDenied := range map[string]bool{"false": true, "true": false} {
			set := parse(t, "match: {path_prefix: /a}, per: {key: {query: q}}, shadow: "+shadow+", "+hourly)
			err := ev.EvaluateHits(t.Context(), set, "shop", call(described+" "+entries), new(Evaluation))
			if (err != nil) != isDenied {
				t.Errorf("%.30s with shadow: %s: got %v", entries, shadow, err)
			}
		}
	}
}

func TestADenylistedValue_CannotHideAmongTooManyOthers(t *testing.T) {
	ev := &Evaluator{Executor: planOnly{}}
	for others, isError := range map[int]bool{100: false, 5000: true} {
		var e Evaluation
		e.Request.Describe(&match.Description{URL: "/other?" + strings.Repeat("x=1&", others) + "user=abuser"})
		err := ev.EvaluateRequest(t.Context(), costlyPolicies(t), "shop", &e)
		if (err != nil) != isError || err == nil && !slices.ContainsFunc(e.transactions.all, (*transaction).isDenylisted) {
			t.Errorf("among %d parameters: got %v and %s", others, err, e.plan.describe())
		}
	}
}

func TestTheTargetOfAnInternalRedirect_HoldsASlotAndIsNeverDenied(t *testing.T) {
	const load = "load policies: [{endpoint_id: p, match: {}, running: {limit: 1, for_at_most: 1h}, fail_mode: fail_closed}]"
	const target = "get redirects=1"
	for name, c := range map[string]struct {
		steps []string
		want  string
	}{
		"after the release":           {[]string{"get", "end 1", target, "get", "end 2", "get"}, "true true false true"},
		"before the release":          {[]string{"get", target, "end 1", "get", "end 2", "get"}, "true true false true"},
		"after another took its slot": {[]string{"get", "end 1", "get", target, "end 2", "get", "end 3", "get"}, "true true true false true"},
	} {
		got := strings.Join(played(t, append([]string{load}, c.steps...)...), " ")
		if got = regexp.MustCompile(` \d+`).ReplaceAllString(got, ""); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
