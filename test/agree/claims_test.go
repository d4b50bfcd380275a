package agree_test

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/honestlimit/ratelimit/internal/commands/generate"
	"github.com/honestlimit/ratelimit/test/lib/draw"
	"github.com/honestlimit/ratelimit/test/lib/kit"
)

// The JSON of a claim, by the row of the table in outages.md. The last one stands for a request without the claim.
var (
	textClaims     = []string{`"noisy"`, `"quiet"`, `"true"`, `"7.5"`, `"[\"noisy\"]"`, `"-"`}
	integerClaims  = []string{`7`, `"7"`, `-7`, `8`}
	fractionClaims = []string{`7.5`, `8.5`}
	unsentClaims   = []string{`["noisy"]`, `["quiet", 7]`, `[]`, `true`, `false`, `{"a": "noisy"}`, `1e16`, `""`, ``}

	claimConditions = []string{`noisy`, `"7"`, `"-7"`, `"7.5"`, `"true"`, `"-"`, `[noisy, "8"]`, `{wildcard: "no*"}`, `{wildcard: "*"}`}
)

// Each role denies all requests of its path, or all but those that a condition exempts.
var claimRoles = map[string]string{
	"match":  `{endpoint_id: NAME, match: {path: /NAME, claims: {org: VALUE}}, always: deny},`,
	"except": `{endpoint_id: NAME, match: {path: /NAME}, except: {claims: {org: VALUE}}, always: deny},`,
	"replaces": `{endpoint_id: NAME, match: {path: /NAME}, always: deny},
		{endpoint_id: NAME.b, match: {path: /NAME, claims: {org: VALUE}}, always: admit, replaces: [NAME]},`,
	"unless": `{endpoint_id: NAME, match: {path: /NAME}, always: deny},
		{endpoint_id: NAME.b, match: {path: /NAME}, except: {claims: {org: VALUE}}, always: admit, replaces: [NAME]},`,
}

// A proxy that was generated after the edit says what is right.
func TestClaims_ANewConditionReadsTheTextOfAKey(t *testing.T) {
	if testing.Short() {
		t.Skip("needs Envoy and Redis")
	}
	const key = `{endpoint_id: key, match: {path: /key}, per: {org: {jwt_claim: org}}, token_bucket: {rate: 1/s}, fail_mode: fail_open},`
	var (
		before, after draw.Case
		// claims and conditions have those of each request.
		claims, conditions []string
	)
	policies := key
	for role, text := range claimRoles {
		for i, condition := range claimConditions {
			name := fmt.Sprint(role, "-", i)
			policies += strings.NewReplacer("NAME", name, "VALUE", condition).Replace(text)
			for _, claim := range slices.Concat(textClaims, integerClaims, fractionClaims, unsentClaims) {
				r := draw.Request{Path: "/" + name, Claims: map[string]string{"org": claim}}
				if claim == "" {
					r.Claims = map[string]string{"sub": `"a"`}
				}
				after.Requests, claims = append(after.Requests, r), append(claims, claim)
				conditions = append(conditions, condition)
			}
		}
	}
	kit.Check(t, yaml.Unmarshal([]byte("["+key+"]"), &before.Policies))
	kit.Check(t, yaml.Unmarshal([]byte("["+policies+"]"), &after.Policies))
	s := newStack(t, tally{})
	current, stale := s.prepare(t, &after, "shop", "shop", generate.SendAll), s.prepare(t, &before, "stale", "shop", generate.SendAll)
	if current == nil || stale == nil {
		t.Fatal("the policies are rejected")
	}
	s.start(t, []*trial{stale, current})
	escapes := 0
	for i, x := range current.exchanges {
		isDue, isDenied := current.send(t, x).StatusCode != http.StatusOK, stale.send(t, x).StatusCode != http.StatusOK
		claim, isMatch := claims[i], strings.HasPrefix(x.Path, "/match")
		isExact := slices.Contains(textClaims, claim)
		switch {
		case isDue == isDenied:
		case isExact:
			t.Errorf("%s with the text %s: denied %t, want %t", x.Path, claim, isDenied, isDue)
		case isDue && isMatch && slices.Contains(unsentClaims, claim):
			escapes++
		case isDue:
			t.Errorf("%s with %s passes, so the claim exempts it, or it escapes a limit", x.Path, claim)
		case isMatch && !slices.Contains(fractionClaims, claim) && (conditions[i] != `"7.5"` || strings.Trim(claim, `"`) != "7"):
			t.Errorf("%s with %s is denied for a value that it does not have", x.Path, claim)
		}
	}
	if escapes == 0 {
		t.Error("no list or boolean escapes any more: correct outages.md, and the reason that the tools give")
	}
}
