package evaluator

import (
	"fmt"
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/internal/policy/match"
	"github.com/honestlimit/ratelimit/pkg/memstore"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

const (
	pricedCost = `fixed_window: {limit: 1000000, window: 1h}, cost: {
  response_metadata: {"l:in": 3, "l:cached": 0.3, "l:audio": 4, "l:out": 15}, final: "l:done", estimate: 5000,
  included: {"l:cached": "l:in", "l:audio": "l:in"}, prices: [
    {when: {model: small, tier: fast}, estimate: 3000},
    {when: {model: [small, tiny]}, response_metadata: {"l:in": 1, "l:cached": 0.1}, estimate: 1000},
    {when: {model: free}, response_metadata: {"l:in": 0, "l:cached": 0, "l:audio": 0, "l:out": 0}},
    {when: {tier: 10.0.0.0/8}, estimate: 10}]}`
	pricedKeys = "per: {model: {header: m, shared: true, if_missing: share}, tier: {query: t, shared: true, if_missing: share}}, "
)

// beginPriced begins a request with these entries. Unlike a call, they can have commas.
func beginPriced(t *testing.T, set *policy.Set, entries string) *Evaluation {
	t.Helper()
	memory, _ := memstore.New(memstore.Config{})
	e := new(Evaluation)
	e.Request.Set(match.KeyRequest, "late")
	e.Request.Set(match.KeyAtEnd, "response_metadata.l:in response_metadata.l:cached response_metadata.l:audio response_metadata.l:out")
	for entry := range strings.FieldsSeq(entries) {
		key, value, _ := strings.Cut(entry, "=")
		e.Request.Set(key, value)
	}
	if err := newEvaluator(t, memory).EvaluateRequest(t.Context(), set, "shop", e); err != nil {
		t.Fatal(err)
	}
	return e
}

func TestPrices_FirstEntryThatSurelyFitsApplies(t *testing.T) {
	byHeader := parse(t, pricedKeys+pricedCost)
	anyCase := parse(t, strings.Replace(pricedKeys, "header: m", "header: m, ignore_case: true", 1)+strings.Replace(pricedCost, "tiny", "Tiny", 1))
	byPath := parse(t, `match: {path: "/m/{m}"}, `+strings.Replace(pricedKeys, "header: m", "path_param: m", 1)+pricedCost)
	for _, c := range []struct {
		set     *policy.Set
		entries string
		want    int
	}{
		{byHeader, "query.t= header.m=small", 1000},
		{byHeader, "query.t= header.m=tiny", 1000},
		{byHeader, "query.t=?t=fast header.m=small", 3000},
		{byHeader, "query.t=?t=10.1.2.3 header.m=large", 10},
		{byHeader, "query.t= header.m=small,small first.m=small", 1000},
		{byHeader, "query.t= header.m=Small", 5000},
		{byHeader, "query.t= header.m=", 5000},
		{byHeader, "query.t= header.m=small,tiny first.m=small", 5000},
		{byHeader, "query.t= header.m=,small first.m=", 5000},
		{byHeader, "query.t= header.m= sent.m=small", 5000},
		{byHeader, "query.t=?t=10.1.2.3 header.m=small,large", 5000},
		{byHeader, "query.t=?t=slow&t=fast header.m=small", 5000},
		{byHeader, "header.m=small", 5000}, // The proxy does not send the tier.
		{anyCase, "query.t= header.m=tINY", 1000},
		{byPath, "query.t= path=/m/small", 1000},
		{byPath, "query.t= path=/x/../m/small", 5000},
	} {
		if got, want := beginPriced(t, c.set, c.entries).plan.describe(), fmt.Sprintf("spend %d p of 1000000", c.want); got != want {
			t.Errorf("%s: got %q, want %q", c.entries, got, want)
		}
	}
}

func TestPrices_EndIsChargedAtThePricesOfTheStart(t *testing.T) {
	const cutOff = " details=downstream_remote_disconnect"
	before, after := parse(t, pricedKeys+pricedCost), parse(t, pricedKeys+`cost: {response_metadata: "l:in"}, `+hourly)
	for _, c := range []struct {
		model, end string
		want       int64
	}{
		{"large", "l:in=1000 l:cached=800 l:out=10", 600 + 240 + 150},
		{"small", "l:in=1000 l:cached=800 l:out=10", 200 + 80 + 150},
		{"large", "l:in=1000 l:cached=800 l:audio=100", 300 + 240 + 400},
		{"large", "l:in=100 l:cached=90 l:audio=50", 27 + 200},
		{"large", "l:cached=100", 30},
		{"small", "l:in=1.5 l:cached=1", 1},
		{"large", "l:in=0", 0},
		{"free", "l:in=1000 l:audio=7", 0},
		{"small", "", 1000},
		{"small", "present.l:done=true", 1000},
		{"small", "l:in=10 details=via_upstream", 10},
		{"small", "l:in=10" + cutOff, 1000},
		{"small", "l:in=2000" + cutOff, 2000},
		{"small", "l:in=10 present.l:done=true" + cutOff, 10},
		{"small", "l:in=10 billionths.l:done=0" + cutOff, 10},
	} {
		receipt := beginPriced(t, before, "query.t= header.m="+c.model).Receipt
		end := strings.ReplaceAll(" "+c.end, " l:", " response_metadata.l:")
		e := mustEvaluate(t, &Evaluator{Executor: planOnly{}}, after, call("ratelimit.receipt="+receipt+" status=200"+end))
		estimate := map[string]int64{"large": 5000, "small": 1000, "free": 5000}[c.model]
		if got := estimate + e.plan.Operations[0].Cost; got != c.want {
			t.Errorf("%s, %s: it costs %d, want %d", c.model, c.end, got, c.want)
		}
	}
}

func BenchmarkPrices(b *testing.B) {
	for _, count := range []int{0, 1, 500} {
		var entries []string
		for i := range count {
			entries = append(entries, fmt.Sprintf("{when: {model: m%d}, response_header: {x: 2}}", count-1-i))
		}
		set, err := policy.Parse("p.yaml", fmt.Appendf(nil, "{domain: shop, policies: [{endpoint_id: p, fail_mode: fail_open, "+
			"per: {model: {header: m, shared: true}}, %s, cost: {response_header: x, prices: [%s]}}]}", hourly, strings.Join(entries, ", ")))
		if err != nil {
			b.Fatal(err)
		}
		b.Run(fmt.Sprint(count, " entries"), func(b *testing.B) {
			ev, e := &Evaluator{Executor: planOnly{}}, new(Evaluation)
			for b.Loop() {
				e.Reset()
				if err := ev.EvaluateHits(b.Context(), set, "shop", call(described+" header.m=m0"), e); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}
