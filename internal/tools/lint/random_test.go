package lint_test

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/internal/tools/report"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// randomPolicies returns a policy file, which may be invalid.
func randomPolicies(random *rand.Rand) string {
	pick := func(texts ...string) string { return texts[random.IntN(len(texts))] }
	value := func() string {
		return pick("a", "[a, 7]", `{wildcard: "a*"}`, `{wildcard: "*b*", ignore_case: true}`)
	}
	mapping := func() string {
		return "{" + pick("", "path: /a, ", "path_prefix: /b, ", `path: "/c/{id}", `, `path: "/{id...}.css", `) + pick(
			"methods: [POST]", "hosts: ['*.example']", "client_address: 10.0.0.0/8", "query: {q: "+value()+"}",
			"headers: {x-a: "+value()+"}", "headers: {user-agent: "+value()+"}", "headers: {authorization: "+value()+"}",
			"claims: {c: "+value()+"}", "metadata: {'envoy.filters.http.jwt_authn:m': "+value()+"}") + "}"
	}
	text := "domain: mesh\npolicies:\n"
	for i := range 1 + random.IntN(4) {
		source := pick("header: x-a", "header: authorization", "query: q", "cookie: s", "jwt_claim: sub", "path_param: id")
		key := pick("client_address", "host", "mtls_identity", "{"+source+"}", "{"+source+", if_missing: skip}")
		counts := "per: {k: " + key + "}, fail_mode: " + pick("fail_open", "fail_closed") + ", " + pick(
			"token_bucket: {rate: 5/s}", "token_bucket: {rate: 5/s}, max_delay: 1s", "running: {limit: 3, for_at_most: 1min}",
			"sliding_window: {limit: 9, window: 1h}"+pick("", ", cost: {header: x-n}", ", cost: {response_header: x-n}"))
		fields := []string{
			fmt.Sprint("endpoint_id: p", i), "match: " + pick(mapping(), "["+mapping()+", "+mapping()+"]"),
			pick(counts, counts, counts, "always: deny", "always: admit") + pick("", ", except: "+mapping()) +
				pick("", "", "", ", before_auth: true", ", shadow: true", ", replaces: [p0]"),
		}
		text += "- {" + strings.Join(fields, ", ") + "}\n"
	}
	return text
}

func TestRun_AcceptsWhatIsGeneratedForRandomPolicies(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 1))
	for valid := 0; valid < 12; {
		text := randomPolicies(random)
		if set, err := policy.Parse("p.yaml", []byte(text)); err == nil {
			valid++
			for kind, file := range generatedFor(t, set, []int{36, 40}[valid%2]) {
				if got, err := run(t, set, file); err != nil || got.Worst == report.Fail {
					t.Errorf("%s for\n%s%v %+v", kind, text, err, got)
				}
			}
		}
	}
}
