package lint_test

import (
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/internal/commands/generate"
	"github.com/honestlimit/ratelimit/internal/commands/report"
)

func userFilter(name, kind, fields string) string {
	return "{name: " + name + ", typed_config: {" + httpType + kind + ", " + fields + "}}, "
}

func mutation(name, mutations string) string {
	return userFilter(name, "header_mutation.v3.HeaderMutation", "mutations: {request_mutations: ["+mutations+"]}")
}

const (
	tenantOption = "{header: {key: X-Tenant, value: acme}, append_action: OVERWRITE_IF_EXISTS_OR_ADD}"
	addsTenant   = "request_headers_to_add: [" + tenantOption + "], "
)

// test/generate shows with a real Envoy that the warnings are true, and applies their remedies.
func TestRun_FollowsAHeaderThroughTheChainAsGenerateDoes(t *testing.T) {
	lua := func(code string) string {
		return userFilter("lua", "lua.v3.Lua", `default_source_code: {inline_string: "`+code+`"}`)
	}
	onRequest := func(code string) string { return lua("function envoy_on_request(h) " + code + " end") }
	authz := func(fields string) string { return userFilter("authz", "ext_authz.v3.ExtAuthz", fields) }
	passing := func(pattern string) string {
		return authz("http_service: {authorization_response: {allowed_upstream_headers: {patterns: [" + pattern + "]}}}")
	}
	const (
		key      = "per: {a: {header: x-tenant}}"
		early    = key + ", before_auth: true"
		usage    = "cost: {response_header: x-used}"
		onAdmin  = "routes: [{match: {prefix: /admin}, " + addsTenant + "route: {cluster: app}}, "
		onHost   = addsTenant + "routes: ["
		remove   = "h:headers():remove('x-tenant')"
		helper   = "function set(h) h:headers():add('x-tenant', 'a') end"
		mutates  = `{"@type": type.googleapis.com/envoy.extensions.filters.http.header_mutation.v3.HeaderMutationPerRoute, `
		onArrive = `early_header_mutation_extensions: [{typed_config: {"@type": a.B, mutations: [{remove: x-tenant}]}}], route_config:`
	)
	aDefault := strings.Replace(onHost, "OVERWRITE_IF_EXISTS_OR_ADD", "ADD_IF_ABSENT", 1)
	jwt := userFilter("jwt", "jwt_authn.v3.JwtAuthentication",
		"providers: {a: {claim_to_headers: [{header_name: x-tenant}]}}, rules: [{requires: {provider_name: a}}]")
	strip, set, grpc := mutation("strip", "{remove: x-tenant}"), mutation("set", "{append: "+tenantOption+"}"), authz("grpc_service: {}")
	copies := mutation("copy", `{append: {header: {key: x-tenant, value: "%REQ(x-org)%"}}}`)
	verifies := userFilter("jwt", "jwt_authn.v3.JwtAuthentication", "providers: {a: {payload_in_metadata: payload}}")
	claim := mutation("claim", `{append: {header: {key: x-tenant, value: "%DYNAMIC_METADATA(envoy.filters.http.jwt_authn:payload:org)%"}}}`)
	for name, c := range map[string]struct{ policy, filters, old, new, want string }{
		"a virtual host":            {key, "", "routes: [", onHost, "fail set by request_headers_to_add of virtual host all"},
		"a route":                   {key, "", "routes: [", onAdmin, "fail of route /admin"},
		"a route configuration":     {key, "", "virtual_hosts:", addsTenant + "virtual_hosts:", "fail of the route configuration"},
		"a weighted cluster":        {key, "", "{cluster: app}", "{weighted_clusters: {clusters: [{name: a}, {" + addsTenant + "name: b}]}}", "fail weighted cluster b"},
		"a condition":               {"match: {headers: {x-tenant: acme}}", "", "routes: [", onHost, "fail policy a"},
		"an exception":              {"match: {}, except: {headers: {x-tenant: acme}}", "", "routes: [", onHost, "fail policy a"},
		"a cost":                    {"cost: {header: x-tenant}", "", "routes: [", onHost, "fail policy a"},
		"another route":             {key + ", match: {path_prefix: /api}", "", "routes: [", onAdmin, ""},
		"an excepted route":         {key + ", except: {path_prefix: /admin}", "", "routes: [", onAdmin, ""},
		"a regular expression":      {key + ", match: {path: /v2/a}", "", "routes: [", strings.Replace(onAdmin, "prefix: /admin", `safe_regex: {regex: "/v[0-9]/.*"}`, 1), "fail of route"},
		"a redirect":                {key, "", "routes: [", strings.Replace(onAdmin, "route: {cluster: app}", "redirect: {}", 1), ""},
		"its own value":             {key, "", "routes: [", strings.Replace(onHost, "acme", `"%REQ(X-Tenant)%"`, 1), ""},
		"a backend's credential":    {"per: {a: {header: x-api-key}}", "", "routes: [", strings.Replace(onHost, "X-Tenant", "x-api-key", 1), "pass change nothing"},
		"Google's API key":          {"per: {a: {header: x-goog-api-key}}", "", "routes: [", strings.Replace(onHost, "X-Tenant", "x-goog-api-key", 1), "pass change nothing"},
		"another usual key":         {"per: {a: {header: apikey}}", "", "routes: [", strings.Replace(onHost, "X-Tenant", "apikey", 1), "pass change nothing"},
		"a key of any other name":   {"per: {a: {header: x-limit-key}}", "", "routes: [", strings.Replace(onHost, "X-Tenant", "x-limit-key", 1), "fail pass --despite-mistakes if the client's value"},
		"a verified credential":     {key, userFilter("keys", "api_key_auth.v3.ApiKeyAuth", "key_sources: [{header: x-tenant}]"), "routes: [", onHost, ""},
		"set ahead too":             {key, jwt, "routes: [", onHost, ""},
		"perhaps set ahead":         {key, grpc, "routes: [", onHost, "pass may be set"},
		"not passed on":             {key, passing("{exact: x-user}"), "routes: [", onHost, "fail is set"},
		"stripped and set late":     {key, strip, "routes: [", onHost, "fail is set"},
		"an upstream filter":        {key, "", "{name: router}", userFilter("router", "router.v3.Router", "upstream_http_filters: ["+set+"]"), "fail upstream filter set"},
		"before authentication":     {early, jwt, "", "", "fail remove before_auth"},
		"before ext_authz":          {early, passing("{exact: X-Tenant}"), "", "", "fail the filter authz"},
		"before a prefix":           {early, passing("{prefix: x-}"), "", "", "pass the filter authz"},
		"before unknown code":       {early, grpc, "", "", ""},
		"Lua sets a response's":     {early, lua("function envoy_on_response(h) h:headers():add('x-tenant', 'a') end"), "", "", ""},
		"set, then removed":         {key, jwt + strip, "", "", "fail removed by the filter strip"},
		"removed, then set":         {key, strip + jwt, "", "", ""},
		"only removed":              {key, strip, "", "", ""},
		"unknown code, removed":     {key, grpc + strip, "", "", "fail is removed"},
		"removed, unknown code":     {key, strip + grpc, "", "", ""},
		"a condition, unknown":      {"match: {headers: {x-tenant: a}}", grpc + strip, "", "", "pass may be removed"},
		"in one filter":             {key, mutation("both", "{append: "+tenantOption+"}, {remove: x-tenant}"), "", "", "fail the filter both"},
		"by a prefix":               {key, jwt + mutation("strip", "{remove_on_match: {key_matcher: {prefix: x-t}}}"), "", "", "fail is removed"},
		"by another prefix":         {key, jwt + mutation("strip", "{remove_on_match: {key_matcher: {prefix: x-u}}}"), "", "", ""},
		"by header_to_metadata":     {key, jwt + userFilter("meta", "header_to_metadata.v3.Config", "request_rules: [{header: x-tenant, remove: true}]"), "", "", "fail the filter meta"},
		"by a route's filter":       {key, jwt + mutation("m", ""), "routes: [", "typed_per_filter_config: {m: " + mutates + "mutations: {request_mutations: [{remove: x-tenant}]}}}, routes: [", "fail the filter m"},
		"by Lua":                    {key, jwt + onRequest(remove), "", "", "fail the filter lua"},
		"by Lua, sometimes":         {key, jwt + onRequest("if a then "+remove+" end"), "", "", "pass the filter lua"},
		"Lua sets or removes":       {key, onRequest("if a then h:headers():replace('x-tenant', a) else " + remove + " end"), "", "", ""},
		"a helper sets it again":    {key, jwt + lua(helper+" function envoy_on_request(h) "+remove+" set(h) end"), "", "", ""},
		"a helper at the end":       {key, jwt + onRequest(remove+" set(h) end function envoy_on_response(h) end "+helper+" do"), "", "", ""},
		"a helper removes it":       {key, lua("function strip(h) " + remove + " end function envoy_on_request(h) strip(h) h:headers():add('x-tenant', a) end"), "", "", ""},
		"Lua normalizes it":         {early, grpc + onRequest("h:headers():replace('x-tenant', h:headers():get('x-tenant'):lower())"), "", "", "pass may be set"},
		"Lua sets it late":          {early, grpc + onRequest("h:headers():replace('x-tenant', h:headers():get('x-org'))"), "", "", "fail is set"},
		"a default":                 {key, "", "routes: [", aDefault, "pass may be set"},
		"a default after a removal": {key, strip, "routes: [", aDefault, "fail is set"},
		"redacted for the backend":  {key, "", "routes: [", strings.Replace(onHost, "_OR_ADD", "", 1), "pass may be set"},
		"by the router":             {key, jwt, "routes: [", "request_headers_to_remove: [x-tenant], routes: [", ""},
		"on arrival":                {key, "", "route_config:", onArrive, "fail early_header_mutation_extensions"},
		"on arrival, then set":      {key, jwt, "route_config:", onArrive, ""},
		"from external clients":     {key, "", "virtual_hosts:", "internal_only_headers: [x-tenant], virtual_hosts:", "pass internal_only_headers"},
		"its setter is off":         {key, strip + jwt, "routes: [", `routes: [{match: {path: /open}, route: {cluster: app}, typed_per_filter_config: {jwt: {"@type": x.PerRouteConfig, disabled: true}}}, `, ""},
		"a copy":                    {key, copies, "", "", ""},
		"a copy of a late header":   {key, copies, "routes: [", strings.Replace(onHost, "X-Tenant", "x-org", 1), "fail x-org, which the filter copy copies to x-tenant,"},
		"a copy of a removed one":   {key, mutation("strip", "{remove: x-org}") + copies, "", "", "fail x-org, which"},
		"a client's key, ext_authz": {key, passing("{exact: x-user}") + strip, "", "", "fail is removed"},
		"a script in a file":        {key, jwt + userFilter("lua", "lua.v3.Lua", "default_source_code: {filename: a}"), "", "", "pass whose code is not in the file"},
		"a claim that comes later":  {key, claim + verifies, "", "", "fail move the filter claim behind jwt"},
		"a claim that is there":     {key, verifies + claim, "", "", ""},
		"settings without a filter": {key, "", "routes: [", "typed_per_filter_config: {m: " + mutates + "mutations: {request_mutations: [{append: " + tenantOption + "}]}}}, routes: [", "fail no filter has that name"},
		"through metadata":          {"per: {a: {metadata: 'own:tenant'}}", userFilter("meta", "header_to_metadata.v3.Config", "request_rules: [{header: x-tenant, on_header_present: {metadata_namespace: own, key: tenant}}]"), "routes: [", onHost, "fail x-tenant is set"},
		"a removed exemption":       {"match: {}, except: {headers: {x-tenant: a}}", strip, "", "", "pass exempts no request"},
		"for another listener":      {"match: {headers: {x-tenant: a}}", "", "route_config:", onArrive, "pass is removed"},
		"a usage from the route":    {usage, "", "routes: [", "response_headers_to_add: [{header: {key: x-used, value: '1'}}], routes: [", ""},
		"a usage that Lua computes": {usage, lua("function envoy_on_response(h) h:headers():add('x-used', n) end"), "", "", "fail response_metadata"},
	} {
		policies := load(t, "{domain: mesh, policies: [{endpoint_id: a, token_bucket: {rate: 1/s}, fail_mode: fail_closed, "+c.policy+"}]}")
		g, err := generate.New(policies.Domain("mesh"), generate.Config{Host: "ratelimit", Port: 8081})
		if err != nil {
			t.Fatal(err)
		}
		file, err := g.Into([]byte(strings.Replace(edited(t, sound, "{name: limits, "+limiter+"}, ", c.filters), c.old, c.new, 1)), nil)
		if err != nil {
			t.Fatal(name, err)
		}
		found, err := run(t, policies, file)
		got := ""
		for _, r := range found.Results {
			said := map[report.Status][]string{report.Fail: g.Mistakes, report.Warn: g.Warnings, report.Pass: g.Notes}[r.Status]
			if r.Check != "header" {
				continue
			}
			if got += r.Status.String() + " " + r.Reason + r.Remedy; !strings.Contains(strings.Join(said, "\n"), r.Reason) {
				t.Errorf("%s: generate does not say that %s", name, r.Reason)
			}
		}
		status, text, _ := strings.Cut(c.want, " ")
		if err != nil || !strings.HasPrefix(got, status) || !strings.Contains(got, text) || c.want == "" && got != "" {
			t.Errorf("%s: got %q, want %q: %v", name, got, c.want, err)
		}
	}
}

func TestRun_FollowsTheHeaderOfAHandWrittenDescriptor(t *testing.T) {
	jwt := userFilter("jwt", "jwt_authn.v3.JwtAuthentication", "providers: {a: {claim_to_headers: [{header_name: x-tenant}]}}")
	const limits = "rate_limits: [{actions: [{request_headers: {header_name: x-tenant, descriptor_key: a, skip_if_absent: true}}]}]"
	own := userFilter("limits", "ratelimit.v3.RateLimit", "domain: mesh, failure_mode_deny: true, "+limits)
	for name, c := range map[string]struct{ filters, host, want string }{
		"set by the route":  {own, addsTenant, "is set by request_headers_to_add"},
		"set behind":        {own + jwt, "", "is set by the filter jwt"},
		"set and removed":   {jwt + mutation("strip", "{remove: x-tenant}") + own, "", "is removed by the filter strip"},
		"removed behind it": {jwt + own + mutation("strip", "{remove: x-tenant}"), "", ""},
	} {
		found, err := run(t, nil, edited(t, sound, "{name: limits, "+limiter+"}, ", c.filters, "routes: [", c.host+"routes: ["))
		got := ""
		for _, r := range found.Results {
			if r.Check == "header" && r.Status == report.Warn {
				got += r.Reason
			}
		}
		if err != nil || !strings.Contains(got, c.want) || c.want == "" && got != "" {
			t.Errorf("%s: got %q, want %q: %v", name, got, c.want, err)
		}
	}
}

func TestRun_SeesTheLimitForRequestsWithoutAHeader(t *testing.T) {
	const byHeader = "{actions: [{request_headers: {header_name: x-visitor, descriptor_key: visitor}}]}"
	other := func(fields, more string) string {
		return ", {actions: [{header_value_match: {descriptor_value: direct, " + fields + "}}" + more + "]}"
	}
	const present, absent = "headers: [{name: X-Visitor, present_match: true}]", "headers: [{name: x-visitor, present_match: false}]"
	for name, c := range map[string]struct{ other, want string }{
		"no other descriptor":   {"", "fail"},
		"expect_match":          {other("expect_match: false, "+present, ""), "warn"},
		"for each address":      {other("expect_match: false, "+present, ", "+byAddress), ""},
		"present_match":         {other(absent, ""), "warn"},
		"invert_match":          {other("headers: [{name: x-visitor, invert_match: true}]", ""), "warn"},
		"not a value":           {other("expect_match: false, headers: [{name: x-visitor, string_match: {prefix: a}}, {name: b}]", ""), "warn"},
		"with the header":       {other(present, ""), "fail"},
		"twice negated":         {other("expect_match: false, "+absent, ""), "fail"},
		"an inverted value":     {other("headers: [{name: x-visitor, string_match: {exact: a}, invert_match: true}]", ""), "fail"},
		"another header":        {other("expect_match: false, headers: [{name: x-other}]", ""), "fail"},
		"and with another":      {other("headers: [{name: x-visitor, present_match: false}, {name: x-other}]", ""), "fail"},
		"and another condition": {other(absent, ", {query_parameter_value_match: {descriptor_value: a, query_parameters: [{name: a}]}}"), "fail"},
	} {
		found, err := run(t, nil, edited(t, sound, "{actions: ["+byAddress+"]}", byHeader+c.other))
		got := ""
		for _, r := range found.Results {
			if r.Check == "dropped" {
				got += r.Status.String()
			}
		}
		if err != nil || got != c.want {
			t.Errorf("%s: got %q, want %q: %v", name, got, c.want, err)
		}
	}
}

func TestReport_ShowsANoteAsSuchAndInFull(t *testing.T) {
	policies := load(t, "{domain: mesh, policies: [{endpoint_id: a, per: {a: {header: x-api-key}}, token_bucket: {rate: 1/s}, fail_mode: fail_closed}]}")
	hosts := "virtual_hosts: ["
	for _, letter := range []string{"a", "b", "c"} {
		hosts += "{name: " + strings.Repeat(letter, 253) + ", domains: [" + letter + "], " +
			strings.Replace(addsTenant, "X-Tenant", "x-api-key", 1) + "routes: [{match: {prefix: /}, route: {cluster: app}}]}, "
	}
	g, _ := generate.New(policies.Domain("mesh"), generate.Config{Host: "ratelimit", Port: 8081})
	file, _ := g.Into([]byte(edited(t, sound, "{name: limits, "+limiter+"}, ", "", "virtual_hosts: [", hosts)), nil)
	found, err := run(t, policies, file)
	var text strings.Builder
	if err != nil || found.WriteText(&text) != nil || found.Worst.String() != "pass" {
		t.Fatalf("%v: %+v", err, found)
	}
	if !strings.HasPrefix(text.String(), "note  header") || !strings.Contains(text.String(), "policy a gets the value that the client has sent, or none\n") {
		t.Error(text.String())
	}
}
