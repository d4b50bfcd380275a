package preview

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/internal/commands/generate"
)

func TestAgainst_ShowsTheNumbersOfOverrides(t *testing.T) {
	// The fields of several overrides are separated by "|".
	file := func(overrides string) string {
		text := edit(hourly, "limits: [{name: a, "+hourly+"}, {name: b, token_bucket: {rate: 5/s}}], "+
			"running: {limit: 3, for_at_most: 1min}") + "overrides:\n"
		for fields := range strings.FieldsFuncSeq(overrides, func(c rune) bool { return c == '|' }) {
			text += "- {policy: api, when: {tenant: secret}, " + fields + "}\n"
		}
		return text
	}
	const plan, window = "limits: {a: 200}", " per hour, sliding window"
	for _, c := range []struct{ old, next, heading, rows string }{
		{plan, "limits: {a: 2}", "tightened override", "limits.a 200" + window + " -> 2" + window + " (tightened)"},
		{"limits: {b: 0/s}", "limits: {b: 9/s}", "loosened override", "denies all requests -> 9 per second, burst 9"},
		{"limits: {running: 9}", "limits: {running: 8}", "tightened override", "limits.running concurrency limit of 9,"},
		{"limits: {a: 2, b: 9/s}", "limits: {a: 3, b: 8/s}", "changed override", "(loosened) limits.b 9 per second"},
		{plan, "limits: {a: 200, b: 1/s}", "changed override", ":5) limits.b not set -> 1 per second"},
		{"", "limits: {a: 100}", "added override", "limits.a 100" + window},
		{plan, "", "removed override", "limits.a 200" + window},
		{"limits: {a: 1}|" + plan, "limits: {a: 2}", "tightened override", "200" + window + " -> 2 "},
		{"limits: {a: 1}|" + plan, plan + "|limits: {a: 1}", "changed override", "have another order"},
		{plan, "limits: {a: 300}, until: 2100-01-01", "changed override", "until not set -> 2100-01-01T00:00:00Z"},
		{
			"always: deny, response: {body: secret1}", "always: deny, response: {status: 403, body: secret2, add_headers: {a: secret}}",
			"changed denylist", "response a body -> status 403; another body; add_headers",
		},
	} {
		r := against(t, file(c.next), generate.SendAll, write(t, file(c.old)))
		check(t, r, c.heading+" of policy api")
		check(t, r, c.rows)
		if text, err := json.Marshal(r); err != nil || strings.Contains(string(text)+r.String(), "secret") {
			t.Errorf("got %s, %v", text, err)
		}
	}
}

func TestAgainst_ShowsOneCutAmongManyOverrides(t *testing.T) {
	const alike, distinct = 500, 2 * maxGroups
	var old, next strings.Builder
	for i := range alike + distinct + 1 {
		size := max(i+1, alike)
		if i == alike+distinct {
			size = 2
		}
		const line = "- {policy: api, when: {tenant: t%d}, limits: {api: %d}}\n"
		fmt.Fprintf(&old, line, i, 200)
		fmt.Fprintf(&next, line, i, size)
	}
	r := against(t, shop+"overrides:\n"+next.String(), generate.SendAll, write(t, shop+"overrides:\n"+old.String()))
	check(t, r, "2501 changed, 0 removed (1 tightened, 2500 loosened) tightened override of policy api")
	check(t, r, ":5), and 499 more like it")
	check(t, r, "and 1992 more, which --json lists")
	d := r.Domains[0]
	if len(d.OverrideGroups) != maxGroups || len(d.OverridePlaces) != 2501 {
		t.Errorf("got %d groups and %d places", len(d.OverrideGroups), len(d.OverridePlaces))
	}
	const want = `"line":2505,"effect":"tightened","count":1,"kind":"limits","endpoint_id":"api","fields":[{"field":"limits.api",` +
		`"old":["200 per hour, sliding window"],"new":["2 per hour, sliding window"],"effect":"tightened"}]}`
	if got, err := json.Marshal(d.OverrideGroups[0]); err != nil || !strings.HasSuffix(string(got), want) {
		t.Errorf("got %s, %v", got, err)
	}
}
