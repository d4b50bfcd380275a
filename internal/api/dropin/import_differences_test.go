package dropin

import (
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/internal/engine/evaluator"
	"github.com/honestlimit/ratelimit/pkg/emergency"
	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/pkg/memstore"
	"github.com/honestlimit/ratelimit/pkg/policy"
	"github.com/honestlimit/ratelimit/test/lib/kit"
)

// ruleDrawer draws rules of envoyproxy/ratelimit. Each has a limit of its own, so an answer tells which one has applied.
type ruleDrawer struct {
	*rand.Rand
	rules int
}

var (
	ruleValues = []string{"", "", "", "x", "/api/app.js", "/api/*", "/api/v1/*", "*.js", "/*/v1/*", "*app*", "*x*", "/api/*.js", "*/*"}
	sentValues = []string{"", "x", "y", "/api/", "/api/*", "/api/y", "/api/app.js", "/api/app", "/api/v1/y", "/api/v1/app.js", "/y/v1/x.js", "y.js", "/api/x"}
	ruleKeys   = []string{"a", "b", "c"} // one for each level
)

func (d *ruleDrawer) level(depth int) string {
	var rules, values []string
	for range 1 + d.IntN(4-depth) {
		value := ruleValues[d.IntN(len(ruleValues))]
		if slices.Contains(values, value) {
			continue
		}
		values = append(values, value)
		rule := fmt.Sprintf("key: %s, value: %q", ruleKeys[depth], value)
		d.rules++
		switch kind := d.IntN(8); {
		case kind == 0:
			rule += ", rate_limit: {unlimited: true}"
		case kind < 6:
			rule += fmt.Sprintf(", shadow_mode: %t, rate_limit: {unit: year, requests_per_unit: %d, name: r%[2]d, replaces: [{name: r%d}]}",
				d.IntN(6) == 0, 1000+d.rules, 1000+d.rules+1+d.IntN(20))
		}
		if depth+1 < len(ruleKeys) && d.IntN(2+depth) == 0 {
			rule += ", descriptors: " + d.level(depth+1)
		}
		rules = append(rules, "{"+rule+"}")
	}
	return "[" + strings.Join(rules, ", ") + "]"
}

func (d *ruleDrawer) request() (items []evaluator.Item) {
	for range 1 + d.IntN(5)/4 {
		item := evaluator.Item{Intent: evaluator.Request(1)}
		for _, key := range ruleKeys[:1+d.IntN(len(ruleKeys))] {
			item.Entries = append(item.Entries, policy.Entry{Key: key, Value: sentValues[d.IntN(len(sentValues))]})
		}
		items = append(items, item)
	}
	return items
}

// enforced returns the limits that a request is held to, and the ids of all policies that it meets.
func enforced(t *testing.T, ev *evaluator.Evaluator, set *policy.Set, items []evaluator.Item) (limits []int64, met []string) {
	var e evaluator.Evaluation
	kit.Check(t, ev.Evaluate(t.Context(), set, "mesh", items, &e))
	for _, status := range e.Statuses {
		if status.Usage.Limit != nil && !status.Shadow {
			limits = append(limits, status.Usage.Limit.Tokens())
		}
	}
	for _, item := range items {
		met = append(met, idOf(set.Domain("mesh").Match(item.Entries)))
	}
	return limits, met
}

var commentedPolicy = regexp.MustCompile(`(?m)^  # .*\n  - endpoint_id: (\S+)`)

func TestImport_CommentsOnEveryRequestThatIsDecidedDifferently(t *testing.T) {
	store, err := memstore.New(memstore.Config{})
	kit.Check(t, err)
	guard, err := failure.NewGuard(store, nil, emergency.New(), failure.GuardConfig{Budget: kit.RedisTimeout})
	kit.Check(t, err)
	ev := &evaluator.Evaluator{Executor: guard, Unmatched: func(string, bool, []policy.Entry) {}}
	differing := 0
	for seed := range uint64(300) {
		d := &ruleDrawer{Rand: rand.New(rand.NewPCG(seed, 0))}
		rules := "{domain: mesh, descriptors: " + d.level(0) + "}"
		theirs, err := policy.Load(Files{}, write(t, "mesh.yaml", rules))
		kit.Check(t, err)
		text, err := Import(theirs)
		kit.Check(t, err)
		ours, err := policy.Parse("imported.yaml", []byte(text))
		kit.Check(t, err)
		commented := map[string]bool{}
		for _, found := range commentedPolicy.FindAllStringSubmatch(text, -1) {
			commented[found[1]] = true
		}
		for range 200 {
			request := d.request()
			before, metBefore := enforced(t, ev, theirs, request)
			now, metNow := enforced(t, ev, ours, request)
			if slices.Equal(before, now) {
				continue
			}
			differing++
			if !slices.ContainsFunc(append(metBefore, metNow...), func(id string) bool { return commented[id] }) {
				t.Fatalf("seed %d: %v had the limits %v and now has %v, without a comment:\n%s\n%s", seed, request, before, now, rules, text)
			}
		}
	}
	if differing < 1000 {
		t.Errorf("only %d requests differ", differing)
	}
}

// nestedRules has n tenants with a nested rule, and n rules for all other tenants.
func nestedRules(t testing.TB, n int) *policy.Set {
	var rules strings.Builder
	rules.WriteString("domain: mesh\ndescriptors:\n- key: tenant\n  descriptors:\n")
	const limit = "rate_limit: {unit: day, requests_per_unit: 1}"
	for i := range n {
		fmt.Fprintf(&rules, "  - {key: path, value: /p%d, %s}\n", i, limit)
	}
	for i := range n {
		fmt.Fprintf(&rules, "- {key: tenant, value: t%d, descriptors: [{key: path, %s}]}\n", i, limit)
	}
	set, err := policy.Load(Files{}, kit.TempFile(t, "mesh.yaml", rules.String()))
	kit.Check(t, err)
	return set
}

func TestImport_AllocatesNothingForEachPairOfRules(t *testing.T) {
	allocations := func(n int) float64 {
		set := nestedRules(t, n)
		return testing.AllocsPerRun(1, func() {
			_, err := Import(set)
			kit.Check(t, err)
		})
	}
	if few, many := allocations(40), allocations(160); many > 5*few {
		t.Errorf("four times the rules take %.1f times the allocations", many/few)
	}
}

func BenchmarkImport(b *testing.B) {
	set := nestedRules(b, 700)
	for b.Loop() {
		_, err := Import(set)
		kit.Check(b, err)
	}
}

func BenchmarkImport_Wildcards(b *testing.B) {
	for _, n := range []int{100, 1000} {
		var rules strings.Builder
		rules.WriteString("domain: mesh\ndescriptors:\n")
		for i := range n {
			fmt.Fprintf(&rules, "- {key: path, value: /api/r%d/*, rate_limit: {unit: day, requests_per_unit: 1}}\n", i)
		}
		set, err := policy.Load(Files{}, kit.TempFile(b, "mesh.yaml", rules.String()))
		kit.Check(b, err)
		b.Run(fmt.Sprint(n, " rules"), func(b *testing.B) {
			for b.Loop() {
				_, err := Import(set)
				kit.Check(b, err)
			}
		})
	}
}
