package match_test

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/internal/policy/match"
)

// An index of one policy looks up no value, so it is the reference.
func TestIndex_FindsByValueWhatEachPolicyAloneCovers(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	pick := func(texts ...string) string { return texts[random.IntN(len(texts))] }
	value := func() string { return pick("a", "b", "c", "[a, d]", `"a,b"`, "7", `"7.5"`, `{wildcard: "a*"}`) }
	found := 0
	for range 20 {
		var policies []string
		var alone []*match.Index
		for range 40 {
			policies = append(policies, fmt.Sprintf("match: {%s%s}", pick("", "", "path_prefix: /p, "), pick(
				"headers: {h: "+value()+"}", "headers: {h: "+value()+", i: "+value()+"}", "query: {q: "+value()+"}",
				"claims: {c: "+value()+"}", `headers: {authorization: "Bearer a"}`)))
			alone = append(alone, indexOf(t, policies[len(policies)-1]))
		}
		together := indexOf(t, policies...)
		for range 100 {
			text := pick("/", "/p", "/p?q=a", "/?q=%62&q=d", "/?q=a,b") +
				pick("", "\nh: a", "\nh: c ,\td", "\nh: x\nh: b", "\nh: a,b", "\nsent.h=c", "\nh: "+strings.Repeat("x,", 20)+"b") +
				pick("", "\ni: b", "\ni: 7", "\nauthorization: BEARER  a") + pick("", "\njwt_claim.c=7", "\njwt_claim.c=a")
			isComplete := random.IntN(3) > 0
			covering := func(x *match.Index) (all []match.Match) {
				r := request(text)
				r.IsComplete = isComplete
				all, _ = x.Match(r)
				return all
			}
			got := map[string]bool{}
			for _, m := range covering(together) {
				got[m.ID] = m.IsSure
			}
			for i, x := range alone {
				want := covering(x)
				found += len(want)
				if isSure, isFound := got[fmt.Sprint("p", i)]; isFound != (want != nil) || isFound && isSure != want[0].IsSure {
					t.Fatalf("%s for %q: found %t, sure %t; want %+v", policies[i], text, isFound, isSure, want)
				}
			}
		}
	}
	if found < 5000 {
		t.Errorf("only %d matches", found)
	}
}

// The time must not grow with the number of policies.
func BenchmarkMatch_APolicyForEachTenant(b *testing.B) {
	for _, n := range []int{100, 1000} {
		var policies []string
		for i := range n {
			policies = append(policies, fmt.Sprintf("match: {headers: {x-env: prod, x-tenant: t%d}}", i))
		}
		x, r := indexOf(b, policies...), request("api.test/items\nx-env: prod\nx-tenant: t7")
		b.Run(fmt.Sprint(n, " policies"), func(b *testing.B) {
			for b.Loop() {
				if matches, _ := x.Match(r); len(matches) != 1 {
					b.Fatal(matches)
				}
			}
		})
	}
}
