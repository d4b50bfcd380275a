package main

import (
	"cmp"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/test/lib/kit"
)

const (
	extensionType = `"@type": type.googleapis.com/envoy.extensions.`
	fivePerHour   = "sliding_window: {limit: 5, window: 1h}, fail_mode: fail_closed"

	byAddress = "per: {c: client_address}, "
	byLength  = "match: {path_prefix: /upload}, cost: {header: content-length}, "
	byClaim   = "match: {path_prefix: /api}, per: {u: {jwt_claim: sub}}, "
	onLogin   = "match: {path: /auth/login}, "
)

// edge is a bootstrap with one listener. Each field is YAML in flow style, and ends with a comma.
type edge struct{ manager, filters, routes string }

func (e edge) file(t *testing.T) string {
	t.Helper()
	return kit.TempFile(t, "envoy.yaml", `static_resources: {clusters: [{name: app}], listeners: [{name: edge,
  address: {socket_address: {address: 127.0.0.1, port_value: 80}}, filter_chains: [{filters: [{name: http, typed_config: {
  `+extensionType+`filters.network.http_connection_manager.v3.HttpConnectionManager, use_remote_address: true,
  `+e.manager+` http_filters: [`+e.filters+httpFilter("router", "router.v3.Router", "")+`],
  route_config: {virtual_hosts: [{name: all, domains: ["*"], routes: [`+e.routes+routeTo("prefix: /", "", "")+`]}]}}}]}]}]}`)
}

func httpFilter(name, kind, fields string) string {
	return "{name: " + name + ", typed_config: {" + extensionType + "filters.http." + kind + ", " + fields + "}},"
}

func routeTo(match, action, fields string) string {
	return "{match: {" + match + "}, route: {cluster: app, " + action + "}, " + fields + "},"
}

func switched(filter, setting string) string {
	return "typed_per_filter_config: {" + filter + `: {"@type": type.googleapis.com/envoy.config.route.v3.FilterConfig, ` + setting + "}}"
}

func offByDefault(filter string) string { return strings.Replace(filter, ",", ", disabled: true,", 1) }

func jwtFilter(rules string) string {
	return httpFilter("envoy.filters.http.jwt_authn", "jwt_authn.v3.JwtAuthentication", "providers: {a: {issuer: a}}, rules: ["+rules+"]")
}

// limitWith returns a file with the policy a, which has these fields, and with other policies.
func limitWith(fields string, others ...string) string {
	return "{domain: shop, policies: [{endpoint_id: a, " + fields + fivePerHour + "}, " + strings.Join(others, ", ") + "]}"
}

var mistakeLine = regexp.MustCompile(`(?m)^mistake: .*`)

// wantRefusal runs a command line of generate. If want is "", it must succeed. Otherwise it must print a mistake with
// that text and write nothing, unless it has the flag. It returns the file with the output.
func wantRefusal(t *testing.T, want string, args ...string) string {
	t.Helper()
	output := kit.TempFile(t, "out.yaml", "old")
	args = append([]string{"generate"}, append(args, "--output", output)...)
	got := ratelimit(t, args...)
	mistakes := strings.Join(mistakeLine.FindAllString(got.errOut, -1), "\n")
	if want == "" {
		if got.code != 0 || mistakes != "" {
			t.Fatalf("want no mistake, got %+v", got)
		}
		return output
	}
	if got.code != exitFault || !strings.Contains(mistakes, want) || textOfFile(t, output) != "old" {
		t.Fatalf("want a refusal with %q, got %+v", want, got)
	}
	got = ratelimit(t, append(args, "--despite-mistakes")...)
	if got.code != 0 || !strings.Contains(got.errOut, want) || textOfFile(t, output) == "old" {
		t.Fatalf("with the flag: %+v", got)
	}
	return output
}

func intoArgs(policies, file string, flags ...string) []string {
	return append([]string{"envoy", "--service", "127.0.0.1:8081", "--policies", policies, "--into", file}, flags...)
}

// mistakeCase is what generate --into and lint must both refuse with a text, or both accept.
type mistakeCase struct {
	policies string
	edge     edge
	want     string
}

func runMistakeCases(t *testing.T, cases map[string]mistakeCase) {
	t.Helper()
	for name, c := range cases {
		t.Run(name, func(t *testing.T) {
			policies := policyFile(t, c.policies)
			output := wantRefusal(t, c.want, intoArgs(policies, c.edge.file(t))...)
			got := ratelimit(t, "lint", "--policies", policies, output)
			if (got.code != 0) != (c.want != "") || !strings.Contains(got.out, c.want) {
				t.Errorf("lint: %+v", got)
			}
			if got = ratelimit(t, "lint", "--despite-mistakes", "--policies", policies, output); got.code != 0 {
				t.Errorf("lint with the flag: %+v", got)
			}
		})
	}
}

func TestGenerateAndLint_RefuseALimitByAddressThatMissesWrongPasswords(t *testing.T) {
	const want = "a does not count requests that the filter auth rejects"
	basic := httpFilter("auth", "basic_auth.v3.BasicAuth", "forward_username_header: x-user")
	authz := func(fields string) edge { return edge{filters: httpFilter("auth", "ext_authz.v3.ExtAuthz", fields)} }
	public := edge{filters: basic, routes: routeTo("prefix: /public/", "", switched("auth", "disabled: true"))}
	admin := edge{filters: offByDefault(basic), routes: routeTo("path: /admin/login", "", switched("auth", "config: {}"))}
	const health = "{endpoint_id: h, match: {path: /health}, always: admit, replaces: [a]}"
	inner := func(fields string) string {
		return "{endpoint_id: i, " + fields + "replaces: [h], " + fivePerHour + "}"
	}
	early := strings.Replace(health, "always", "before_auth: true, always", 1)
	runMistakeCases(t, map[string]mistakeCase{
		"with exemptions":         {limitWith(byAddress, health, inner("match: {path: /health, methods: [PUT]}, ")), authz(""), "in a and in what replaces it (h, i)"},
		"with an early exemption": {limitWith(byAddress+"before_auth: true, ", early), authz(""), ""},
		"replaced by metadata":    {limitWith(byAddress, health, inner("per: {u: {metadata: 'envoy.filters.http.ext_authz:u', if_missing: skip}}, ")), authz(""), ""},
		"basic_auth":              {limitWith(byAddress), edge{filters: basic}, want},
		"api_key_auth":            {limitWith(byAddress), edge{filters: httpFilter("auth", "api_key_auth.v3.ApiKeyAuth", "")}, want},
		"ext_authz":               {limitWith(byAddress), authz(""), want},
		"with a condition":        {limitWith(byAddress + "match: {headers: {x-app: web}}, "), authz(""), want},
		"on one route":            {limitWith(byAddress + "match: {path_prefix: /admin}, "), admin, want},
		"corrected":               {limitWith(byAddress + "before_auth: true, "), authz(""), ""},
		"confirmed":               {limitWith(byAddress + "before_auth: false, "), authz(""), ""},
		"on another route":        {limitWith(byAddress + "match: {path_prefix: /shop}, "), admin, ""},
		"on an excepted path":     {limitWith(byAddress + "except: {path_prefix: /admin}, "), admin, ""},
		"off below the path":      {limitWith(byAddress + "match: {path_prefix: /public}, "), public, ""},
		"on for some":             {limitWith(byAddress), authz("filter_enabled: {default_value: {numerator: 0}}"), ""},
		"a JWT":                   {limitWith(byAddress), edge{filters: jwtFilter("")}, ""},
		"in shadow mode":          {limitWith(byAddress + "shadow: true, "), authz(""), ""},
		"also by its result":      {limitWith("per: {c: client_address, u: {header: x-user}}, "), edge{filters: basic}, ""},
	})
}

func TestGenerateAndLint_RefuseACostThatAChunkedUploadAvoids(t *testing.T) {
	const want = "a charges 1 for an upload without content-length"
	const demand = `{endpoint_id: b, match: {methods: [POST]}, except: {headers: {content-length: {wildcard: "*"}}}, ` +
		"always: deny, response: {status: 411}}"
	buffer := httpFilter("buffer", "buffer.v3.Buffer", "max_request_bytes: 100")
	bufferOn := func(match string) edge {
		return edge{filters: offByDefault(buffer), routes: routeTo(match, "", switched("buffer", "config: {}"))}
	}
	runMistakeCases(t, map[string]mistakeCase{
		"no buffer":           {limitWith(byLength), edge{}, want},
		"a buffer for a part": {limitWith(byLength), bufferOn("prefix: /upload/big"), want},
		"a buffer":            {limitWith(byLength), edge{filters: buffer}, ""},
		"on the route":        {limitWith(byLength), bufferOn("prefix: /upload/"), ""},
		"on a route for POST": {limitWith(byLength), bufferOn(`prefix: /, headers: [{name: ":method", string_match: {exact: POST}}]`), ""},
		"a policy demands it": {limitWith(byLength, demand), edge{}, ""},
		"behind a proxy":      {limitWith(byLength), edge{manager: "xff_num_trusted_hops: 1,"}, ""},
	})
	wantRefusal(t, want, "contour", "--policies", policyFile(t, limitWith(byLength)))
	if got := generateEnvoy(t, limitWith(byLength)); got.code != 0 || !strings.Contains(got.errOut, want) {
		t.Errorf("with unknown filters, want a warning: %+v", got)
	}
}

func TestGenerate_MapsTheStatus411OnlyForAPolicyThatHasIt(t *testing.T) {
	for fields, want := range map[string]bool{"response: {status: 411}, ": true, "response: {status: 402}, ": false} {
		if got := generateEnvoy(t, limitWith(onLogin+fields)); strings.Contains(got.out, "status_code: 411") != want {
			t.Errorf("%s: %+v", fields, got)
		}
	}
	override := strings.TrimSuffix(limitWith(byAddress), "}") +
		", overrides: [{when: {c: 192.0.2.1}, always: deny, response: {status: 411}}]}"
	if got := generateEnvoy(t, override); got.code != exitFault || !strings.Contains(got.errOut, "only a policy can choose") {
		t.Errorf("an override: %+v", got)
	}
}

func TestGenerateAndLint_RefuseARouteThatSuppliesASlash(t *testing.T) {
	const want = "rewrites /authlogin as if it were /auth/login"
	strips := func(matches ...string) (e edge) {
		for _, match := range matches {
			e.routes += routeTo(match, "prefix_rewrite: /", "")
		}
		return e
	}
	rewrites := func(match, regex string) edge {
		return edge{routes: routeTo(match, `regex_rewrite: {pattern: {regex: '`+regex+`'}, substitution: '/\1'}`, "")}
	}
	runMistakeCases(t, map[string]mistakeCase{
		"two routes":          {limitWith(onLogin), strips("prefix: /auth/", "prefix: /auth"), want},
		"one route":           {limitWith(onLogin), strips("prefix: /auth"), want},
		"a policy's prefix":   {limitWith("match: {path_prefix: /auth}, "), strips("prefix: /auth"), "rewrites /authx as"},
		"regex_rewrite":       {limitWith(onLogin), rewrites("prefix: /auth", "^/auth/?(.*)"), want},
		"on a wider route":    {limitWith(onLogin), rewrites("prefix: /", "^/auth/?(.*)"), want},
		"corrected":           {limitWith(onLogin), strips("prefix: /auth/", "path: /auth"), ""},
		"a slash in a regex":  {limitWith(onLogin), rewrites("prefix: /auth", "^/auth/(.*)"), ""},
		"both are covered":    {limitWith("match: [{path: /auth/login}, {path: /authlogin}], "), strips("prefix: /auth"), ""},
		"another path":        {limitWith("match: {path: /shop/login}, "), strips("prefix: /auth"), ""},
		"a prefix is swapped": {limitWith(onLogin), edge{routes: routeTo("prefix: /auth", "prefix_rewrite: /v1", "")}, ""},
	})
}

func TestGenerateAndLint_RefuseALimitByClaimThatClosesTheLogin(t *testing.T) {
	const guarded = "{match: {prefix: /api/}, requires: {provider_name: a}},"
	var open, except string
	for _, name := range strings.Fields("login register reset verify refresh terms status") {
		open, except = open+"{match: {path: /api/"+name+"}},", except+", {path: /api/"+name+"}"
	}
	except = "except: [" + except[2:] + "]"
	login, key := edge{filters: jwtFilter(open + guarded)}, "match: {path_prefix: /api}, per: {u: {jwt_claim: sub, if_missing: "
	preflight := `{match: {prefix: /api, headers: [{name: ":method", string_match: {exact: OPTIONS}}]}},`
	const user, skip = "per: {u: {jwt_claim: sub}}, ", "write if_missing: skip in the key u"
	api := edge{filters: jwtFilter(guarded)}
	only := func(match string) edge {
		return edge{filters: jwtFilter("{match: {" + match + "}, requires: {provider_name: a}}")}
	}
	optional := func(match string) edge {
		return edge{filters: jwtFilter("{match: {" + match + "}, requires: {allow_missing: {}}}," + guarded)}
	}
	runMistakeCases(t, map[string]mistakeCase{
		"no rule":                {limitWith(user), api, skip},
		"no rule, skipped":       {limitWith("per: {u: {jwt_claim: sub, if_missing: skip}}, "), api, ""},
		"no rule, confirmed":     {limitWith("per: {u: {jwt_claim: sub, if_missing: deny}}, "), api, ""},
		"no rule for the match":  {limitWith(user + "match: {path_prefix: /login}, "), api, skip},
		"open rules and no rule": {limitWith(user), login, skip},
		"an optional token":      {limitWith(byClaim), optional("path: /api/login"), "except: [{path: /api/login}]"},
		"optional everywhere":    {limitWith(user), optional("prefix: /"), ""},
		"a rule for one path":    {limitWith(byClaim), only("path: /api"), ""},
		"a rule in upper case":   {limitWith(user + "match: {path_prefix: /Api}, "), only("prefix: /Api"), ""},
		"a rule for real values": {limitWith(user + "match: {path: '/{version}/a'}, "), only("prefix: /v1"), ""},
		"open rules":             {limitWith(byClaim), login, except},
		"excepted":               {limitWith(byClaim + except + ", "), login, ""},
		"skipped":                {limitWith(key + "skip}}, "), login, ""},
		"confirmed":              {limitWith(key + "deny}}, "), login, ""},
		"only /api is open":      {limitWith(byClaim), edge{filters: jwtFilter(guarded + "{match: {prefix: /}}")}, ""},
		"only preflights":        {limitWith(byClaim), edge{filters: jwtFilter(preflight + guarded)}, ""},
	})
	if got := generateEnvoy(t, limitWith(key+"deny}}, "), "--into", login.file(t)); strings.Contains(got.errOut, "/api/login") {
		t.Errorf("the confirmed finding stays: %s", got.errOut)
	}
}

func TestGenerateAndLint_RefuseAHarmThatTheFileShows(t *testing.T) {
	throttle := httpFilter("throttle", "bandwidth_limit.v3.BandwidthLimit", "stat_prefix: a, enable_mode: REQUEST")
	cors := httpFilter("cors", "cors.v3.Cors", "")
	holds := edge{filters: httpFilter("auth", "ext_authz.v3.ExtAuthz", "with_request_body: {max_request_bytes: 100}")}
	log := edge{manager: "access_log: [{name: all, typed_config: {" + extensionType + "access_loggers.grpc.v3.HttpGrpcAccessLogConfig}}],"}
	sets := edge{routes: routeTo("prefix: /a", "", "request_headers_to_add: [{header: {key: x-tenant, value: acme}}]")}
	runMistakeCases(t, map[string]mistakeCase{
		"a cut body":             {limitWith(onLogin), edge{filters: throttle + cors}, "move throttle"},
		"the other order":        {limitWith(onLogin), edge{filters: cors + throttle}, ""},
		"a lifted size limit":    {limitWith(byAddress + "before_auth: true, "), holds, "a larger body can pass"},
		"code that may read":     {limitWith(onLogin), edge{filters: httpFilter("code", "wasm.v3.Wasm", "")}, ""},
		"a cookie in a log":      {limitWith("per: {s: {cookie: session}}, "), log, "now has the cookie session"},
		"a header set too late":  {limitWith("per: {t: {header: x-tenant}}, "), sets, "x-tenant is set by request_headers_to_add"},
		"that, in shadow mode":   {limitWith("shadow: true, per: {t: {header: x-tenant}}, "), sets, ""},
		"that, on another route": {limitWith(onLogin + "per: {t: {header: x-tenant}}, "), edge{routes: strings.Replace(sets.routes, "/a", "/b", 1)}, ""},
	})
}

func TestLint_FailsAMadeUpKeyThatReplacesALimit(t *testing.T) {
	policies := policyFile(t, limitWith(byAddress, "{endpoint_id: b, per: {k: {header: x-key, if_missing: skip}}, replaces: [a], "+fivePerHour+"}"))
	output := wantRefusal(t, "", intoArgs(policies, edge{}.file(t))...)
	for flag, want := range map[string]int{"--json": exitFault, "--despite-mistakes": 0} {
		if got := ratelimit(t, "lint", flag, "--policies", policies, output); got.code != want || !strings.Contains(got.out, "can make up") {
			t.Errorf("%s: %+v", flag, got)
		}
	}
}

func gatewayFile(t *testing.T, others string) string {
	t.Helper()
	return kit.TempFile(t, "gateway.yaml", "{apiVersion: gateway.networking.k8s.io/v1, kind: Gateway, "+
		"metadata: {name: eg, namespace: shop}, "+
		"spec: {gatewayClassName: eg, listeners: [{name: http, protocol: HTTP, port: 80}]}}\n---\n"+others)
}

func TestGenerate_EachTargetRefusesAMistakeOfThePolicies(t *testing.T) {
	policies := policyFile(t, "{domain: shop, policies: [{endpoint_id: a, match: {}, token_bucket: {rate: 1000/d}, fail_mode: fail_closed}]}")
	for _, target := range [][]string{{"envoy", "--service", "a:1"}, {"istio"}, {"contour"}, {"envoy-gateway", gatewayFile(t, "")}} {
		wantRefusal(t, "burst", append(target, "--policies", policies)...)
	}
	wantRefusal(t, "", "istio", "--only-clusters", "--policies", policies)
}

func TestGenerate_PrintsAllMistakesAtOnce(t *testing.T) {
	policies := limitWith(byAddress+byLength, "{endpoint_id: b, "+onLogin+"token_bucket: {rate: 1000/d}, fail_mode: fail_closed}")
	file := edge{filters: httpFilter("auth", "basic_auth.v3.BasicAuth", ""), routes: routeTo("prefix: /auth", "prefix_rewrite: /", "")}.file(t)
	if got := generateEnvoy(t, policies, "--into", file); got.out != "" || len(mistakeLine.FindAllString(got.errOut, -1)) != 4 {
		t.Errorf("want 4 mistakes and no output, got %+v", got)
	}
}

func TestGenerate_OnlyWarnsOfTheMistakesOfATeam(t *testing.T) {
	dir := withTeams(t, "{endpoint_id: a.x, "+byAddress+"cost: {header: content-length}, "+fivePerHour+"}",
		"{endpoint_id: b.x, match: {}, token_bucket: {rate: 1000/d}, fail_mode: fail_closed}")
	file := edge{filters: httpFilter("auth", "basic_auth.v3.BasicAuth", "")}.file(t)
	got := ratelimit(t, append([]string{"generate"}, intoArgs(dir, file)...)...)
	for _, want := range []string{"before_auth", "content-length", "burst"} {
		if got.code != 0 || !regexp.MustCompile("(?m)^warning: .*"+want).MatchString(got.errOut) {
			t.Errorf("want a warning with %s, got %d: %s", want, got.code, got.errOut)
		}
	}
	if got = ratelimit(t, "lint", "--policies", dir, kit.TempFile(t, "out.yaml", got.out)); got.code != 0 {
		t.Errorf("lint: %+v", got)
	}
}

func TestGenerate_RefusesToDropWhatAnEarlierRunHasInserted(t *testing.T) {
	policies := policyFile(t, limitWith(byAddress))
	earlier := wantRefusal(t, "", intoArgs(policies, edge{}.file(t), "--deny-before-auth")...)
	wantRefusal(t, "add --deny-before-auth", intoArgs(policies, earlier)...)
	wantRefusal(t, "", intoArgs(policies, earlier, "--deny-before-auth")...)
	other := policyFile(t, strings.Replace(limitWith(byAddress), "shop", "blog", 1))
	wantRefusal(t, `the filters of the domain "shop"`, intoArgs(other, earlier, "--deny-before-auth")...)

	// A stage that only a policy has needed can go with it.
	for _, mode := range []string{"fail_open", "fail_closed"} {
		for _, version := range []string{"1.36", "1.38"} {
			early := policyFile(t, strings.Replace(limitWith(byAddress+"before_auth: true, "), "fail_closed", mode, 1))
			earlier = wantRefusal(t, "", intoArgs(early, edge{}.file(t), "--envoy-version", version)...)
			wantRefusal(t, "", intoArgs(policies, earlier)...)
		}
	}
}

func TestGenerate_RefusesWhatAControlPlaneCannotEnforce(t *testing.T) {
	for fields, want := range map[string]string{byClaim: "a is not enforced", byClaim + "shadow: true, ": "", byAddress: ""} {
		wantRefusal(t, want, "contour", "--policies", policyFile(t, limitWith(fields)))
	}
	const kind = "{apiVersion: gateway.envoyproxy.io/v1alpha1, kind: "
	const streams = kind + "EnvoyExtensionPolicy, metadata: {name: x}, spec: {extProc: [{processingMode: {request: {body: Streamed}}}]}}"
	for _, c := range []struct{ objects, flag, want string }{
		{objects: kind + "EnvoyGateway}", want: "enableEnvoyPatchPolicy"},
		{objects: kind + "EnvoyGateway, extensionApis: {enableEnvoyPatchPolicy: true}}"},
		{objects: streams, want: "parts of it can get lost"},
		{objects: streams, flag: "--gateway=shop/eg"},
	} {
		wantRefusal(t, c.want, "envoy-gateway", gatewayFile(t, c.objects), cmp.Or(c.flag, "--name-scheme=v1"),
			"--policies", policyFile(t, limitWith(byAddress)))
	}
}

func TestGenerate_RefusesALimitByAddressBehindASecurityPolicy(t *testing.T) {
	const want, gateway = "a does not count requests that the filter", "kind: Gateway, name: eg"
	security := func(name, target, fields string) string {
		return "{apiVersion: gateway.envoyproxy.io/v1alpha1, kind: SecurityPolicy, metadata: {namespace: shop, name: " + name +
			"}, spec: {targetRefs: [{" + target + "}], " + fields + "}}\n---\n"
	}
	basic := security("s", gateway, "basicAuth: {forwardUsernameHeader: x-user}")
	const second = "{apiVersion: gateway.networking.k8s.io/v1, kind: Gateway, metadata: {name: open, namespace: shop}, " +
		"spec: {gatewayClassName: eg, listeners: [{name: http, protocol: HTTP, port: 80}]}}"
	for name, c := range map[string]struct{ fields, objects, want string }{
		"basicAuth":                {byAddress + onLogin, basic, want},
		"apiKeyAuth":               {byAddress, security("s", gateway, "apiKeyAuth: {}"), want},
		"extAuth":                  {byAddress, security("s", gateway+", sectionName: http", "extAuth: {}"), want},
		"one of two Gateways":      {byAddress, basic + second, want},
		"a path of either":         {byAddress + onLogin, basic + second, ""},
		"corrected":                {byAddress + "before_auth: true, ", basic, ""},
		"confirmed":                {byAddress + "before_auth: false, ", basic, ""},
		"also by its result":       {"per: {c: client_address, u: {header: x-user}}, ", basic, ""},
		"a JWT":                    {byAddress, security("s", gateway, "jwt: {}"), ""},
		"on an unknown route":      {byAddress, security("s", "kind: HTTPRoute, name: r", "basicAuth: {}"), ""},
		"replaced on a route":      {byAddress, basic + security("t", "kind: HTTPRoute, name: r", "cors: {}"), ""},
		"replaced on the listener": {byAddress, basic + security("t", gateway+", sectionName: http", "cors: {}"), ""},
	} {
		t.Run(name, func(t *testing.T) {
			wantRefusal(t, c.want, "envoy-gateway", gatewayFile(t, c.objects), "--policies", policyFile(t, limitWith(c.fields)))
		})
	}
}

func TestGenerate_ANewOutputIsAsPrivateAsItsInput(t *testing.T) {
	policies, input := policyFile(t, limitWith(onLogin)), edge{}.file(t)
	for _, mode := range []os.FileMode{0o600, 0o640} {
		kit.Check(t, os.Chmod(input, mode))
		kit.Check(t, os.Chmod(policies, mode))
		for _, args := range [][]string{intoArgs(policies, input), {"envoy", "--remove", "--into", input}, {"istio", "--policies", policies}} {
			output := filepath.Join(t.TempDir(), "out.yaml")
			got := ratelimit(t, append([]string{"generate"}, append(args, "--output", output)...)...)
			if info, err := os.Stat(output); err != nil || info.Mode() != mode {
				t.Errorf("%v: want the mode %v, got %v, %v, %+v", args, mode, info, err, got)
			}
		}
	}
	publicInput := edge{}.file(t)
	kit.Check(t, os.Chmod(publicInput, 0o644))
	for fields, want := range map[string]os.FileMode{onLogin: 0o004, onLogin + "except: {headers: {x-monitor: s3cret}}, ": 0} {
		private, output := policyFile(t, limitWith(fields)), filepath.Join(t.TempDir(), "out.yaml")
		kit.Check(t, os.Chmod(private, 0o600))
		got := ratelimit(t, append([]string{"generate"}, append(intoArgs(private, publicInput), "--output", output)...)...)
		if info, err := os.Stat(output); err != nil || info.Mode()&0o004 != want {
			t.Errorf("private policies with %s: got %v, %v, %+v", fields, info, err, got)
		}
	}
	public := kit.TempFile(t, "out.yaml", "old")
	kit.Check(t, os.Chmod(public, 0o644))
	if got := generateEnvoy(t, shopPolicy, "--into", input, "--output", public); !strings.Contains(got.errOut, "keeps its permissions") {
		t.Errorf("an existing file: %+v", got)
	}
}
