package lint_test

import (
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/internal/commands/report"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

const (
	httpType  = `"@type": type.googleapis.com/envoy.extensions.filters.http.`
	byAddress = "{remote_address: {}}"
	byPlan    = "{request_headers: {header_name: x-plan, descriptor_key: plan}}"
	limiter   = `typed_config: {` + httpType + `ratelimit.v3.RateLimit, domain: mesh, timeout: 1s, failure_mode_deny: true, ` +
		`rate_limit_service: {grpc_service: {envoy_grpc: {cluster_name: rls}}}, rate_limits: [{actions: [` + byAddress + `]}]}`
	setsPlan = `{name: plan, typed_config: {` + httpType + `lua.v3.Lua, inline_code: "h:replace('x-plan', 'a')"}}`
	breakers = "circuit_breakers: {thresholds: [{max_requests: 9, max_pending_requests: 9}]}"
	// sound is a bootstrap without findings.
	sound = `static_resources:
  clusters: [{name: rls, http2_protocol_options: {}, ` + breakers + `}]
  listeners:
  - address: {socket_address: {address: 0.0.0.0, port_value: 80}}
    filter_chains:
    - filters:
      - typed_config: {
          "@type": type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager,
          use_remote_address: true, http_filters: [{name: limits, ` + limiter + `}, {name: router}],
          route_config: {virtual_hosts: [{name: all, domains: ["*"], routes: [{match: {prefix: /}, route: {cluster: app}}]}]}}
`
)

// edited replaces the first text of each pair with the second, in turn.
func edited(t *testing.T, text string, pairs ...string) string {
	t.Helper()
	for pair := range slices.Chunk(pairs, 2) {
		if !strings.Contains(text, pair[0]) {
			t.Fatalf("there is no %q in\n%s", pair[0], text)
		}
		text = strings.ReplaceAll(text, pair[0], pair[1])
	}
	return text
}

// finds compares the sorted names of the checks that report something.
func finds(t *testing.T, name string, policies *policy.Set, file, want string) {
	t.Helper()
	got, err := run(t, policies, file)
	if checks := strings.Join(slices.Sorted(maps.Keys(found(got))), " "); err != nil || checks != want {
		t.Errorf("%s: found %q, want %q: %v %+v", name, checks, want, err, got.Results)
	}
}

// notes is finds for findings that change no exit code.
func notes(t *testing.T, name string, policies *policy.Set, file, want string) {
	t.Helper()
	finds(t, name, policies, file, want)
	if got, err := run(t, policies, file); err != nil || got.Worst != report.Pass {
		t.Errorf("%s: want only notes: %v %+v", name, err, got.Results)
	}
}

func load(t *testing.T, text string) *policy.Set {
	t.Helper()
	file := filepath.Join(t.TempDir(), "policies.yaml")
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	set, err := policy.Load(policy.Own, file)
	if err != nil {
		t.Fatal(err)
	}
	return set
}

func TestRun_ReadsWhatEnvoyReads(t *testing.T) {
	const discovery = "config_discovery: {type_urls: [type.googleapis.com/envoy.extensions.filters.http.ratelimit.v3.RateLimit]}"
	const extension = `--- {"@type": type.googleapis.com/envoy.config.core.v3.TypedExtensionConfig, name: limits, ` + limiter + "}"
	configMap := "kind: ConfigMap\ndata:\n  other: 'a: ['\n  envoy.yaml: |" + strings.ReplaceAll("\n"+sound, "\n", "\n    ")
	for name, c := range map[string]struct{ file, want string }{
		"one element for a list":  {edited(t, sound, `["*"]`, `"*"`, "["+byAddress+"]", byAddress), ""},
		"seconds":                 {edited(t, sound, "1s", "{seconds: 1}"), ""},
		"nanoseconds":             {edited(t, sound, "1s", "{nanos: 5000000}"), "timeout"},
		"yes":                     {edited(t, sound, "true", "yes"), ""},
		"a quoted false":          {edited(t, sound, "deny: true", `deny: "false"`), "no-fallback"},
		"an enum in lower case":   {edited(t, sound, "{name: rls,", "{name: rls, type: original_dst,"), "cluster"},
		"a repeated key":          {edited(t, sound, "timeout: 1s", "timeout: 0.01s, timeout: 1s"), ""},
		"ignored anchors":         {"!ignore anchors: [&t 1s]\n" + edited(t, sound, "1s", "*t "), ""},
		"ECDS":                    {edited(t, sound, limiter, discovery) + edited(t, extension, "1s", "0.01s"), "timeout"},
		"ECDS from elsewhere":     {edited(t, sound, limiter, discovery), "routes"},
		"a ConfigMap":             {configMap, ""},
		"an error in a ConfigMap": {edited(t, configMap, "timeout", "timeuot"), "timeout unknown-field"},
	} {
		finds(t, name, nil, c.file, c.want)
	}
	if _, err := run(t, nil, edited(t, sound, "1s", "200ms")); err == nil {
		t.Error("200ms is accepted outside an EnvoyFilter")
	}
}

func patched(operation, anchor, value string) string {
	return "--- {kind: EnvoyFilter, spec: {configPatches: [{applyTo: HTTP_FILTER, patch: {operation: " + operation + ", value: " + value +
		"}, match: {context: GATEWAY, listener: {filterChain: {filter: {subFilter: {name: " + anchor + "}}}}}}]}}\n"
}

func claim(payload, name, more string) string {
	return "{metadata: {descriptor_key: user, metadata_key: {key: envoy.filters.http.jwt_authn, path: [{key: " + payload + "}, {key: " + name + "}]}" + more + "}}"
}

func TestRun_AppliesPatchesAsIstioDoes(t *testing.T) {
	const router = "envoy.filters.http.router"
	base := patched("INSERT_BEFORE", router, "{name: limits, "+limiter+"}")
	plan, lua := edited(t, base, byAddress, byPlan), patched("INSERT_BEFORE", "limits", setsPlan)
	with := func(text, after, field string) string { return edited(t, text, after+": {", after+": {"+field+", ") }
	for name, c := range map[string]struct{ file, want string }{
		"milliseconds":             {edited(t, base, "1s", "200ms"), ""},
		"too few of them":          {edited(t, base, "1s", "10ms"), "timeout"},
		"before":                   {plan + lua, ""},
		"before its anchor exists": {lua + plan, "dropped"},
		"priority":                 {with(lua, "spec", "priority: 1") + plan, ""},
		"after":                    {plan + patched("INSERT_AFTER", "limits", setsPlan), "dropped"},
		"first":                    {plan + patched("INSERT_FIRST", router, setsPlan), ""},
		"removed":                  {plan + lua + patched("REMOVE", "plan", "{}"), "dropped"},
		"replaced":                 {plan + patched("REPLACE", "limits", "{name: limits, "+limiter+"}"), ""},
		"merged":                   {patched("MERGE", "limits", "{typed_config: {"+httpType+"ratelimit.v3.RateLimit, timeout: 5ms}}") + base, "timeout"},
		"two server names":         {with(base, "filterChain", "sni: a") + with(base, "filterChain", "sni: b"), ""},
		"two ports":                {with(base, "listener", "portNumber: 80") + with(base, "listener", "portNumber: 81"), ""},
		"two workloads":            {with(base, "spec", "workloadSelector: {labels: {app: a}}") + with(base, "spec", "workloadSelector: {labels: {app: b}}"), ""},
		"one chain and all":        {base + with(base, "filterChain", "sni: b"), "two-filters"},
		"an address in a sidecar":  {edited(t, base, "GATEWAY", "SIDECAR_INBOUND"), "forgeable"},
		"no authority":             {edited(t, base, "rls", "outbound|1||rls"), "cluster"},
		"an authority":             {edited(t, base, "rls", "outbound|1||rls, authority: rls"), ""},
		"Istio's payload":          {edited(t, base, byAddress, claim("payload", "sub", "")), ""},
		"another payload":          {edited(t, base, byAddress, claim("jwt_payload", "sub", "")), "metadata"},
	} {
		finds(t, name, nil, c.file, c.want)
	}
	bare := edited(t, base, ", rate_limits: [{actions: ["+byAddress+"]}]", "")
	other := edited(t, bare, "mesh", "other")
	host := edited(t, virtualHostPatch, "request_headers: {header_name: x-tenant, descriptor_key: tenant}", "generic_key: {descriptor_key: user, descriptor_value: a}")
	finds(t, "a policy in one of two domains", perUser(t), bare+other+host, "")
	finds(t, "a policy in no domain", perUser(t), other+host, "no-policy")
	finds(t, "the host of another chain", perUser(t), with(bare, "filterChain", "sni: shop.example")+with(other, "filterChain", "sni: b")+host, "no-limit")
}

func TestRun_FindsBypasses(t *testing.T) {
	type edits = []string
	add := func(after, text string) edits { return edits{after, after + text + ", "} }
	manager := func(fields string) edits { return add("use_remote_address: true, ", fields) }
	matching := func(header, m string) edits {
		return add("actions: [", `{header_value_match: {descriptor_value: a, headers: [{name: "`+header+`", string_match: {`+m+`}}]}}`)
	}
	normalized := manager("normalize_path: true, merge_slashes: true, path_with_escaped_slashes_action: REJECT_REQUEST")
	jwt := add("http_filters: [", "{name: jwt, typed_config: {"+httpType+"jwt_authn.v3.JwtAuthentication, "+
		"providers: {a: {payload_in_metadata: p, claim_to_headers: [{header_name: x-plan, claim_name: plan}]}}}}")
	const strict = "{match: {prefix: /ocr}, route: {cluster: app}, typed_per_filter_config: {limits: {" + httpType +
		"ratelimit.v3.RateLimitPerRoute, rate_limits: [{actions: [{generic_key: {descriptor_value: ocr}}]}]}}}"
	host, atEnd := add("virtual_hosts: [", "{name: a, domains: [a.example], routes: ["+strict+"]}"), add("rate_limits: [", "{apply_on_stream_done: true, actions: ["+byPlan+"]}")
	outage := append(add("routes: [", "{match: {path: /old}, redirect: {path_redirect: /}}"), "{name: router}", "{name: outage, typed_config: {"+httpType+
		"rbac.v3.RBAC, rules: {policies: {a: {permissions: [{any: true}], principals: [{metadata: {filter: envoy.filters.http.ratelimit}}]}}}}}")
	for name, c := range map[string]struct {
		want  string
		edits []edits
	}{
		"IPv6":                    {"ipv6", []edits{{"0.0.0.0", `"::"`}}},
		"IPv6 by prefix":          {"", []edits{{"0.0.0.0", `"::"`, byAddress, "{masked_remote_address: {v6_prefix_mask_len: 64}}"}}},
		"a claim":                 {"", []edits{jwt, {byAddress, claim("p", "sub", "")}}},
		"a claim never written":   {"metadata", []edits{jwt, {byAddress, claim("q", "sub", "")}}},
		"a claim with a default":  {"metadata", []edits{jwt, {byAddress, claim("p", "sub", ", default_value: x")}}},
		"a numeric claim":         {"metadata", []edits{jwt, {byAddress, claim("p", "org_id", "")}}},
		"an optional JWT":         {"dropped", []edits{jwt, {byAddress, byPlan}, add("JwtAuthentication, ", "rules: [{requires: {allow_missing: {}}}]")}},
		"a cost on a route":       {"route-cost", []edits{{", rate_limits: [{actions: [" + byAddress + "]}]", ""}, add("route: {", "rate_limits: [{actions: ["+byAddress+"], hits_addend: {number: 2}}]")}},
		"a kept header":           {"", []edits{atEnd}},
		"a removed header":        {"stream-done", []edits{atEnd, add("name: all, ", "request_headers_to_remove: [X-Plan]")}},
		"a rewritten host":        {"stream-done", []edits{atEnd, {"x-plan", `":authority"`}, add("route: {", "host_rewrite_literal: b")}},
		"a rewritten path":        {"stream-done", []edits{atEnd, {"x-plan", `":path"`}, add("route: {", "prefix_rewrite: /b")}},
		"an exact path":           {"spelling", []edits{normalized, matching(":path", "exact: /login")}},
		"a regex without a query": {"spelling", []edits{normalized, matching(":path", `safe_regex: {regex: '/a\C*/[0-9]+/b'}`)}},
		"a regex with a query":    {"", []edits{normalized, matching(":path", `safe_regex: {regex: '/login([?]\C*)?'}`)}},
		"a prefix":                {"spelling", []edits{matching(":path", "prefix: /login")}},
		"an exact host":           {"spelling", []edits{matching(":authority", "exact: a.example, ignore_case: true")}},
		"a catch-all route":       {"spelling", []edits{add("routes: [", strict)}},
		"that with normalization": {"", []edits{add("routes: [", strict), normalized}},
		"a catch-all host":        {"spelling", []edits{host}},
		"that without ports":      {"spelling", []edits{host, manager("strip_any_host_port: true")}},
		"that without final dots": {"spelling", []edits{host, manager("strip_trailing_host_dot: true")}},
		"that without both":       {"", []edits{host, manager("strip_any_host_port: true, strip_trailing_host_dot: true")}},
		"a redirect":              {"redirect", []edits{outage}},
		"an allowed redirect":     {"", []edits{outage, add("policies: {", "b: {permissions: [{url_path: {path: {exact: /old}}}], principals: [{any: true}]}")}},
		"WebSockets":              {"", []edits{manager("upgrade_configs: {upgrade_type: websocket}")}},
		"their own filters":       {"upgrade", []edits{manager("upgrade_configs: [{upgrade_type: websocket, filters: [{name: router}]}]")}},
		"those disabled":          {"", []edits{manager("upgrade_configs: [{upgrade_type: websocket, enabled: false, filters: [{name: router}]}]")}},
	} {
		finds(t, name, nil, edited(t, sound, slices.Concat(c.edits...)...), c.want)
	}
}

func TestRun_TakesOnlyALimitForEachClientForOne(t *testing.T) {
	header := func(name string) string { return `{request_headers: {header_name: "` + name + `", descriptor_key: k}}` }
	for action, want := range map[string]string{
		byAddress: "", header("x-envoy-external-address"): "",
		header(":authority"): "dropped forgeable", header("host"): "dropped forgeable", header(":method"): "dropped forgeable",
		header("x-request-id"): "dropped forgeable", header("x-forwarded-proto"): "dropped forgeable", "{source_cluster: {}}": "dropped forgeable",
		"{metadata: {descriptor_key: k, source: ROUTE_ENTRY, default_value: a, metadata_key: {key: a}}}": "dropped forgeable",
	} {
		finds(t, action, nil, edited(t, sound, byAddress, action+"]}, {actions: ["+byPlan), want)
	}
}

func TestRun_AcceptsRefundsThatMaxCostBounds(t *testing.T) {
	file := edited(t, sound, "rate_limits: [", "rate_limits: [{actions: ["+byAddress+"], apply_on_stream_done: true, hits_addend: {number: 1, is_negative_hits: true}}, ")
	for more, want := range map[string]string{"": "refund-window", ", max_cost: 2": ""} {
		finds(t, more, load(t, "{domain: mesh, policies: [{endpoint_id: a, descriptor: [{key: remote_address}], "+
			"fixed_window: {limit: 9, window: 1h}, fail_mode: fail_closed"+more+"}]}"), file, want)
	}
}
