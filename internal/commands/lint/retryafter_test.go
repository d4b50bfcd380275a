package lint_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/internal/commands/generate"
	"github.com/honestlimit/ratelimit/internal/commands/report"
)

func TestSecondRetryAfter_IsNotedByLintAndGenerate(t *testing.T) {
	const (
		header = `{header: {key: Retry-After, value: "9"}}`
		list   = "response_headers_to_add: [" + header + "], "
		is429  = "{status_code_filter: {comparison: {op: EQ, value: {default_value: 429}}}}"
		isRLSE = "{response_flag_filter: {flags: [RLSE]}}"
	)
	before := func(place, text string) string { return edited(t, sound, place, text+place) }
	mapper := func(filter, fields string) string {
		return before("http_filters:", "local_reply_config: {mappers: [{filter: "+filter+", headers_to_add: [{"+fields+header[1:]+"]}]}, ")
	}
	set := load(t, "{domain: mesh, policies: [{endpoint_id: a, match: {}, token_bucket: {rate: 1/s}, fail_mode: fail_closed}]}")
	for name, c := range map[string]struct {
		file string
		want bool
	}{
		"a mapper for 429":     {mapper(is429, ""), true},
		"for the flag":         {mapper("{response_flag_filter: {flags: [RL]}}", ""), true},
		"for either":           {mapper("{or_filter: {filters: ["+isRLSE+", "+is429+"]}}", ""), true},
		"for both":             {mapper("{and_filter: {filters: ["+isRLSE+", "+is429+"]}}", ""), false},
		"for the 503":          {mapper(isRLSE, ""), false},
		"if absent":            {mapper(is429, "append_action: ADD_IF_ABSENT, "), false},
		"the deprecated field": {mapper(is429, "append: false, "), false},
		"the filter":           {before("domain: mesh", list), true},
		"all hosts":            {before("virtual_hosts:", list), true},
		"a host":               {before("domains:", list), true},
		"a route":              {before("route: {cluster", list), true},
		"a route, if absent":   {edited(t, before("route: {cluster", list), "{header:", "{append_action: ADD_IF_ABSENT, header:"), true},
		"a weighted cluster":   {edited(t, sound, "cluster: app", "weighted_clusters: {clusters: [{"+list+"name: app, weight: 1}]}"), true},
		"a maintenance page":   {before("{match: {prefix: /}", "{"+list+"match: {path: /old}, direct_response: {status: 503}}, "), false},
		"header_mutation": {before("{name: limits", "{name: m, typed_config: {"+httpType+
			"header_mutation.v3.HeaderMutation, mutations: {response_mutations: [{append: "+header+"}]}}}, "), true},
	} {
		g, err := generate.New(set.Domain("mesh"), generate.Config{Host: "ratelimit", Port: 8081})
		if err != nil {
			t.Fatal(err)
		}
		out, err := g.Into([]byte(edited(t, c.file, "domain: mesh", "domain: other")), nil)
		if got := strings.Contains(strings.Join(g.Notes, " "), "second retry-after"); err != nil || got != c.want {
			t.Fatalf("%s: generate notes %q: %v", name, g.Notes, err)
		}
		for _, file := range []string{c.file, out} {
			got, err := run(t, set, file)
			isNoted := slices.ContainsFunc(got.Results, func(r report.Result) bool { return r.Check == "retry-after" && r.Status == report.Pass })
			if err != nil || isNoted != c.want {
				t.Errorf("%s: lint finds %+v: %v", name, got.Results, err)
			}
		}
	}
}
