package policy_test

import (
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/pkg/policy"
)

func TestAdvice_NotesAValidRuleThatCannotMatch(t *testing.T) {
	agent := func(value string) string { return "match: {headers: {user-agent: " + value + "}}" }
	for _, c := range [][2]string{
		{agent("{wildcard: '.*bot.*'}"), `write {wildcard: "*bot*"}`},
		{agent("{wildcard: '*(bot|spider)*'}"), `write [{wildcard: "*bot*"}, {wildcard: "*spider*"}]`},
		{agent("'(?i)^curl/.+'"), `write {wildcard: "curl/*", ignore_case: true}`},
		{agent("'^(a|b)(c|d)$'"), "write a list of wildcards"},
		{agent("curl, ignore_case: true"), "{wildcard: VALUE, ignore_case: true}"},
		{agent("[{wildcard: 'curl/8.*'}, {wildcard: '*.example.*'}, 'auth0|7', 'a (b; +c)']"), ""},
		{"match: {path_prefix: '/v1/.+'}", `write path_prefix: "/v1/{name...}"`},
		{"match: {path_prefix: '/login$'}", `write path: "/login"`},
		{"match: {path: '/odata/$batch/c++'}", ""},
		{"match: {metadata: {'a.mcp:params.name': x}}", `write "a.mcp:params:name"`},
		{"cost: {response_metadata: 'a.llm:usage.total'}", `write "a.llm:usage:total"`},
		{"match: {metadata: {'a.mcp:params:name': x}}", ""},
	} {
		set, err := parseOne(c[0]+", token_bucket: {rate: 1/s, burst: 60}", "")
		must(t, err)
		notes, want := set.Domain("d").Notes(), c[1]
		if want == "" && notes != nil || want != "" && (len(notes) != 1 || !strings.Contains(notes[0].Text, want)) {
			t.Errorf("%s: got %v, want %q", c[0], notes, want)
		}
		if warnings := set.Domain("d").Warnings(); warnings != nil {
			t.Errorf("%s: check --strict would fail: %v", c[0], warnings)
		}
	}
}

func TestAdvice_AnErrorShowsWhatToWrite(t *testing.T) {
	for _, c := range [][2]string{
		{"path: '/api/**'", `write path_prefix: "/api"`},
		{"path: '/api(/|$)(.*)'", `write path_prefix: "/api"`},
		{"path: '/v2/**/manifests/*/x'", `write path: "/v2/{name...}/manifests/{part1}/x"`},
		{"path: '/v2/**/manifests/*'", `write path_prefix: "/v2/{name...}/manifests"`},
		{"path: '/**/*.css'", `write path: "/{name...}.css"`},
		{"path: '/api.*'", `[{path_prefix: "/api"}, {path_prefix: "/api{rest}"}]`},
		{"headers: {a: {regex: bot}}", `write {wildcard: "*bot*"}`},
		{"headers: {a: {wildcard: [a, b]}}", "For several, write"},
		{"path: /{a...}.css", "in quotes"},
		{"path: '*.css'", `write path: "/{name...}.css"`},
		{`path: '\.(css|js)$'`, `[{path: "/{name...}.css"}, {path: "/{name...}.js"}]`},
		{`path_regex: '^/users/\d+$'`, `write path: "/users/{part1}"`},
		{"path: '/.*bot.*'", "without wildcards, regular expressions"},
		{"path_suffix: .css", `there is no path_suffix: write path: "/{name...}.css"`},
		{"path_suffix: [.css, /raw]", `[{path: "/{name...}.css"}, {path: "/{name...}/raw"}]`},
		{"path: '/{a...}/x/{b...}'", "more than one {name...}"},
		{`headers: {a: {wildcard: '^v\d+\.x$'}}`, `write {wildcard: "v*.x"}`},
	} {
		_, err := parseOne("match: {"+c[0]+"}, token_bucket: {rate: 1/s}", "")
		if err == nil || !strings.Contains(err.Error(), c[1]) || strings.Count(err.Error(), "p.yaml") != 1 {
			t.Errorf("%s: got %v, want one error with %s", c[0], err, c[1])
		}
	}
}

func TestAdvice_OnBansAndNetworks(t *testing.T) {
	const limit = "per: {k: {client_address: true, ipv4_prefix: 24}}, sliding_window: {limit: 3, window: 1h}, fail_mode: fail_open"
	for _, c := range []struct{ isBanEarly, isLimitEarly, addresses, want string }{
		{"true", "false", "10.0.0.0/24", ""},
		{"false", "false", "10.0.0.0/8", ""},
		{"true", "true", "10.0.0.0/8", "the 429s of a do not count"},
		{"true", "false", "10.0.0.1", "name the whole network"},
	} {
		set, err := policy.Parse("p.yaml", []byte("{domain: d, policies: [{endpoint_id: a, before_auth: "+c.isLimitEarly+", "+limit+"}, "+
			"{endpoint_id: ban, cost: {response_status: [429]}, before_auth: "+c.isBanEarly+", "+limit+"}], "+
			"overrides: [{policy: a, when: {k: "+c.addresses+"}, limits: {a: 9}}]}"))
		must(t, err)
		got := append(set.Domain("d").Notes(), set.Warnings()...)
		if c.want == "" && got != nil || c.want != "" && (len(got) != 1 || !strings.Contains(got[0].Text, c.want)) {
			t.Errorf("%+v: got %v", c, got)
		}
	}
}
