package evaluator

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
)

func TestAnAmbiguousRequest_FindsNoOtherQuotaAndKeepsItsOwn(t *testing.T) {
	quota := func(id, size, fields string) string {
		return "{endpoint_id: " + id + ", quota: true, fail_mode: fail_open, fixed_window: {limit: " + size + ", window: 1h}, " + fields + "}"
	}
	const keyed, onA = "per: {key: {query: q}}", "match: {path_prefix: /a}"
	const grouped, stale = keyed + ", quota_by: [key]", "except: {headers: {x-new: a}}"
	for name, c := range map[string]struct{ small, large, request, want string }{
		"a made-up value":          {keyed, keyed, "query.q=?q=m&q=N", "+++--"},
		"a made-up group":          {grouped, grouped, "query.q=?q=m&q=N", "+----"},
		"both cover one reading":   {onA, onA, "path=//a", "+++--"},
		"the quota of another way": {onA, "match: {path_prefix: /b}", "path=/b/../a", "+----"},
		"a replaced quota":         {keyed + ", replaces: [large]", keyed, "query.q=?q=m&q=N", "+----"},
		"a stale proxy":            {stale, onA, "path=/a", "+++--"},
	} {
		var requests []string
		for _, n := range strings.Split("abxyz", "") {
			requests = append(requests, strings.ReplaceAll(c.request, "N", n))
		}
		if got := decisions(t, "policies: ["+quota("small", "1", c.small)+", "+quota("large", "3", c.large)+"]", requests...); got != c.want {
			t.Errorf("%s: got %s, want %s", name, got, c.want)
		}
	}
}

// The backend takes one reading of a request. So if that reading alone is denied, the ambiguous request must be too.
func TestAnAmbiguousRequest_IsDeniedIfOneOfItsReadingsIs(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	pick := func(from ...string) string { return from[random.IntN(len(from))] }
	denied := 0
	for range 2000 {
		var policies []string
		for i := range 2 + random.IntN(2) {
			policies = append(policies, fmt.Sprintf("{endpoint_id: p%d, per: {key: {query: q}}, quota: true, %s%s%s"+
				"fixed_window: {limit: %d, window: 1h}, fail_mode: fail_open}", i,
				pick("", "match: {path_prefix: /a}, ", "match: {path_prefix: /a}, ", "match: {path_prefix: /b}, ", "except: {path: /a}, "),
				pick("", "", "", "quota_by: [key], "), pick("", "", "", strings.Repeat("replaces: [p0], ", min(i, 1))), 1+random.IntN(3)))
		}
		file := "policies: [" + strings.Join(policies, ", ") + "]" +
			pick("", "", ", overrides: [{policy: p1, when: {key: m}, always: admit}]", ", overrides: [{policy: p0, when: {key: n}, always: admit}]")
		var history []string
		for range 3 + random.IntN(6) {
			history = append(history, "path="+pick("/a", "/a", "/b")+" query.q=?q="+pick("m", "m", "n"))
		}
		ambiguous := "path=" + pick("/a", "//a", "/b/../a") + " query.q=" + pick("?q=m", "?q=m&q=n", "?q=new&q=m")
		switch got := decisions(t, file, append(history, "path=/a query.q=?q=m", ambiguous)...); got[len(history):] {
		case "-+":
			t.Fatalf("%s passes after %q, with %s", ambiguous, history, file)
		case "--":
			denied++
		}
	}
	if denied < 600 {
		t.Errorf("only %d histories have spent their quotas", denied)
	}
}
