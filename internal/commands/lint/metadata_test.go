package lint_test

import (
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/internal/commands/generate"
	"github.com/honestlimit/ratelimit/internal/commands/report"
)

func TestRun_FindsMetadataThatNoEnabledFilterWrites(t *testing.T) {
	const (
		limited = ", sliding_window: {limit: 9, window: 1h}, fail_mode: fail_closed"
		method  = "match: {metadata: {'envoy.filters.http.mcp:method': a}}" + limited
		short   = "match: {metadata: {'mcp:method': a}}" + limited
		model   = "per: {model: {metadata: 'llm:model'}}" + limited
		usage   = "cost: {response_metadata: 'llm:model'}" + limited
		final   = "cost: {response_metadata: 'llm:model', final: 'llm:done', estimate: 1}" + limited

		mcp      = "typed_config: {" + httpType + "mcp.v3.Mcp}"
		off      = "disabled: true, "
		enable   = `typed_per_filter_config: {own: {"@type": type.googleapis.com/envoy.config.route.v3.FilterConfig, config: {}}}`
		rule     = "{rules: [{selectors: [{key: a}], on_present: {metadata_namespace: llm, key: model}}]}"
		request  = "typed_config: {" + httpType + "json_to_metadata.v3.JsonToMetadata, request_rules: " + rule + "}"
		response = "typed_config: {" + httpType + "json_to_metadata.v3.JsonToMetadata, response_rules: " + rule + "}"
		wasm     = "typed_config: {" + httpType + "wasm.v3.Wasm}"
	)
	lua := func(source string) string {
		return "typed_config: {" + httpType + "lua.v3.Lua, default_source_code: {" + source + "}}"
	}
	stores := func(mode string) string { return edited(t, mcp, "Mcp", "Mcp, request_storage_mode: "+mode) }
	upgrades := []string{"route_config:", "upgrade_configs: [{upgrade_type: websocket, filters: [{name: router}]}], route_config:"}
	byRDS := []string{"route_config:", "rds: {route_config_name: elsewhere, config_source: {ads: {}}}, !ignore routes:"}
	for name, c := range map[string]struct {
		policy, filter string
		before, edits  []string // of the file, before and after generate
		isFound        bool
		isWarning      bool // and not only a note
	}{
		"an enabled filter":    {policy: method, filter: mcp},
		"another filter":       {policy: method, filter: "typed_config: {" + httpType + "cors.v3.Cors}", isFound: true, isWarning: true},
		"a disabled filter":    {policy: method, filter: off + mcp, isFound: true},
		"enabled by a host":    {policy: method, filter: off + mcp, edits: []string{"routes: [", enable + ", routes: ["}},
		"enabled by one route": {policy: method, filter: off + mcp, edits: []string{"routes: [", "routes: [{match: {path: /mcp}, route: {cluster: app}, " + enable + "}, "}},
		"enabled by a weighted cluster": {
			policy: method, filter: off + mcp,
			edits: []string{"cluster: app", "weighted_clusters: {clusters: [{name: app, weight: 1, " + enable + "}]}"},
		},
		"routes from RDS":            {policy: method, filter: off + mcp, edits: byRDS},
		"a wrong namespace, and RDS": {policy: short, filter: off + mcp, edits: byRDS, isFound: true},
		"a wrong namespace":          {policy: short, filter: mcp, isFound: true},
		"filter state":               {policy: method, filter: stores("FILTER_STATE"), isFound: true},
		"filter state and metadata":  {policy: method, filter: stores("DYNAMIC_METADATA_AND_FILTER_STATE")},

		"a key from the request":          {policy: model, filter: request},
		"a key from the response":         {policy: model, filter: response, isFound: true},
		"usage":                           {policy: usage, filter: response},
		"usage of a disabled filter":      {policy: usage, filter: off + response, isFound: true},
		"usage in a longer namespace":     {policy: usage, filter: edited(t, response, "llm", "llms"), isFound: true},
		"usage under another key":         {policy: usage, filter: edited(t, response, "model", "models"), isFound: true},
		"usage beside a chain without it": {policy: usage, filter: response, before: upgrades},
		"a key beside a chain without it": {policy: model, filter: request, before: upgrades, isFound: true},
		"final":                           {policy: final, filter: edited(t, response, "{rules: [", "{rules: [{selectors: [{key: b}], on_present: {metadata_namespace: llm, key: done}}, ")},
		"final that no rule writes":       {policy: final, filter: response, isFound: true},
		"usage from an upstream filter": {
			policy: usage, filter: mcp,
			edits: []string{"{name: router}", "{name: router, typed_config: {" + httpType + "router.v3.Router, upstream_http_filters: [{name: a, " + wasm + "}]}}"},
		},

		"Lua":                      {policy: usage, filter: lua(`inline_string: 'm:set("llm", "model", 1)'`)},
		"Lua with a table of keys": {policy: usage, filter: lua(`inline_string: 'for k, v in pairs {model = 1} do m:set("llm", k, v) end'`)},
		"Lua without the usage":    {policy: usage, filter: lua(`inline_string: 'm:set("llm", key, 1)'`), isFound: true},
		"Lua without the key":      {policy: model, filter: lua(`inline_string: "m:set('llm', 'modle', 1)"`), isFound: true},
		"Lua with longer keys":     {policy: usage, filter: lua(`inline_string: 'm:set("llm", "models", a_model)'`), isFound: true},
		"Lua with a module":        {policy: usage, filter: lua(`inline_string: 'm:set("llm", require("a").key, 1)'`)},
		"Lua with a variable":      {policy: usage, filter: lua(`inline_string: 'm:set(namespace, key, 1)'`)},
		"Lua in a file":            {policy: model, filter: lua("filename: a.lua")},
		"Lua of another namespace": {policy: usage, filter: lua(`inline_string: 'm:set("auth", key, 1)'`), isFound: true},
		"Wasm":                     {policy: model, filter: wasm},
		"disabled Wasm":            {policy: model, filter: off + wasm, isFound: true},
		"ext_proc":                 {policy: usage, filter: "typed_config: {" + httpType + "ext_proc.v3.ExternalProcessor}"},
		"ext_authz":                {policy: model, filter: "typed_config: {" + httpType + "ext_authz.v3.ExtAuthz}"},
		"an unknown filter":        {policy: model, filter: `typed_config: {"@type": type.googleapis.com/acme.Filter}`},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			set := load(t, "domain: mesh\npolicies:\n- {endpoint_id: a, "+c.policy+"}")
			g, err := generate.New(set.Domain("mesh"), generate.Config{Host: "ratelimit", Port: 8081, Envoy: 40})
			if err != nil {
				t.Fatal(err)
			}
			own := edited(t, sound, "{name: limits, "+limiter+"}", "{name: own, "+c.filter+"}")
			file, err := g.Into([]byte(edited(t, own, c.before...)), nil)
			if err != nil {
				t.Fatal(err)
			}
			got, err := run(t, set, edited(t, file, c.edits...))
			isFound := slices.ContainsFunc(got.Results, func(r report.Result) bool {
				return r.Check == "metadata" && strings.Contains(r.Reason, "no enabled filter")
			})
			isWarning := slices.ContainsFunc(got.Results, func(r report.Result) bool {
				return r.Check == "metadata" && r.Status >= report.Warn
			})
			if isWarning != c.isWarning {
				t.Errorf("a warning: %t, want %t: %+v", isWarning, c.isWarning, got.Results)
			}
			if err != nil || isFound != c.isFound {
				t.Errorf("found it: %t, want %t: %v %+v", isFound, c.isFound, err, got.Results)
			}
		})
	}
}

func TestRun_FailsAHandWrittenDescriptorOnlyIfNoFilterNamesItsMetadata(t *testing.T) {
	const action = "{metadata: {descriptor_key: k, metadata_key: {key: mcp, path: [{key: method}]}}}"
	behind := func(filter string) string {
		return edited(t, sound, byAddress, byAddress+", "+action,
			"http_filters: [", "http_filters: [{name: own, typed_config: {"+httpType+filter+"}}, ")
	}
	notes(t, "the kind of a filter as the namespace", nil, behind("mcp.v3.Mcp"), "metadata")
	if got, err := run(t, nil, behind("cors.v3.Cors")); err != nil || got.Worst != report.Fail {
		t.Errorf("no filter names it: %v %+v", err, got.Results)
	}
}

func TestRun_FindsATypoInThePoliciesOfTheLLMGuide(t *testing.T) {
	t.Parallel()
	read := func(name string) string {
		text, err := os.ReadFile("../../../docs/guides/llm-budgets/" + name)
		if err != nil {
			t.Fatal(err)
		}
		return string(text)
	}
	for typo, right := range map[string]string{"llm:input": "llm:input", "llm:outcome": "llm:output", "llm:variant": "llm:model"} {
		set := load(t, strings.ReplaceAll(read("policies.yaml"), right, typo))
		g, err := generate.New(set.Domain("shop"), generate.Config{Host: "ratelimit", Port: 8081, Envoy: 40})
		if err != nil {
			t.Fatal(err)
		}
		file, err := g.Into([]byte(read("envoy.yaml")), nil)
		if err != nil {
			t.Fatal(err)
		}
		got, err := run(t, set, file)
		isFound := slices.ContainsFunc(got.Results, func(r report.Result) bool {
			return strings.Contains(r.Reason, typo) && strings.Contains(r.Reason, "unless a script computes")
		})
		if err != nil || typo == right && len(got.Results) > 0 || typo != right && !isFound {
			t.Errorf("%s: %v %+v", typo, err, got.Results)
		}
	}
}
