package preview

import (
	"fmt"
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/internal/commands/generate"
)

func TestAgainst_ShowsAnEditOfPricesBriefly(t *testing.T) {
	t.Parallel()
	var entries strings.Builder
	for i := range 500 {
		fmt.Fprintf(&entries, "{when: {model: m%d}, response_metadata: {'llm:in': 1}},\n", i)
	}
	const first, second = "{when: {model: m0}, response_metadata: {'llm:in': 1}},\n", "{when: {model: m1}, response_metadata: {'llm:in': 1}},\n"
	old := `{domain: shop, policies: [{endpoint_id: chat, fail_mode: fail_closed, ` + hourly + `,
		per: {user: {header: x-user}, model: {metadata: "llm:model", shared: true, if_missing: share}},
		cost: {response_metadata: {"llm:in": 3, "llm:cached": 2}, estimate: 50, prices: [` + entries.String() + `]}}]}`
	const numbers = "llm:cached times 2, llm:in times 1, estimate 50"
	for _, c := range []struct{ from, to, want string }{
		{"m77}, response_metadata: {'llm:in': 1}", "m77}, estimate: 9", "prices model=m77: " + numbers + " -> llm:cached times 2, llm:in times 3, estimate 9"},
		{"'llm:in': 1", "'llm:in': 0", "and 495 more, which --json lists"},
		{"m77}", "new}", "prices added model=new: " + numbers + " removed model=m77: " + numbers},
		{first + second, second + first, "prices the entries have another order"},
		{`"llm:in": 3`, `"llm:in": 4`, "llm:in times 4"},
		{"estimate: 50", `estimate: 50, included: {"llm:cached": "llm:in"}`, "included not set -> llm:cached is counted within llm:in"},
	} {
		r := against(t, strings.ReplaceAll(old, c.from, c.to), generate.SendAll, write(t, old))
		check(t, r, c.want)
		if text := r.String(); strings.Count(text, "\n") > 20 || strings.Contains(text, "compiled") || len(r.Notes) > 0 || r.Policies[0].ResetsUsage {
			t.Errorf("%s: want a short report of an edit that needs only a reload, got\n%s", c.to, text)
		}
	}
	r := against(t, strings.Replace(old, "estimate: 50", `estimate: 50, final: "llm:done"`, 1), generate.SendAll, write(t, old))
	check(t, r, "final not set -> llm:done", "llm:done")
}
