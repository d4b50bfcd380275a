package lint_test

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/honestlimit/ratelimit/internal/commands/generate"
	"github.com/honestlimit/ratelimit/internal/commands/report"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

const (
	bothModes = `domain: mesh
policies:
- {endpoint_id: ocr, match: {path_prefix: /ocr, methods: [POST]}, per: {tenant: {header: x-tenant}}, cost: {header: x-pages},
   sliding_window: {limit: 9, window: 1h}, running: {limit: 3, for_at_most: 1min}, fail_mode: fail_closed}
- {endpoint_id: search, match: {path: /search, hosts: [a.example, "*.b.example"]}, per: {org: {jwt_claim: org_id}},
   token_bucket: {rate: 5/s}, fail_mode: fail_open}
- {endpoint_id: all, per: {client: client_address}, token_bucket: {rate: 50/s}, fail_mode: fail_open}
`
	allFeatures = bothModes + `- {endpoint_id: probe, match: {path: /healthz}, always: admit, replaces: [all, chat]}
- {endpoint_id: blocked, match: {path_prefix: "/v1/admin:all"}, always: deny}
- {endpoint_id: banned, descriptor: [{key: endpoint_id, value: search}, {key: org, value: bad}], always: deny}
- {endpoint_id: trial, match: {headers: {x-plan: free}}, token_bucket: {rate: 1/s}, fail_mode: fail_closed, shadow: true}
- {endpoint_id: peers, per: {peer: mtls_identity}, token_bucket: {rate: 9/s}, fail_mode: fail_open, fallback_rate_per_process: 1/s}
- {endpoint_id: chat, match: {path: /LONG, hosts: [LONG.example, "*.LONG.test"]}, per: {user: {jwt_claim: "it's", if_missing: share}},
   cost: {response_header: x-used}, fixed_window: {limit: 99, window: 1h}, running: {limit: 3, for_at_most: 1min}, fail_mode: fail_closed}
- {endpoint_id: print, match: {path: /}, cost: {header: x-pages, refund_header: x-unused}, max_cost: 5,
   fixed_window: {limit: 99, window: 1h}, fail_mode: fail_open}
`
	twoStages = bothModes + `- {endpoint_id: login, match: {path: /login}, before_auth: true, per: {client: client_address},
   token_bucket: {rate: 1/s}, fail_mode: fail_open}
- {endpoint_id: chat, match: {path: /chat}, per: {user: {header: x-user, if_missing: skip}}, cost: {response_header: x-used},
   fixed_window: {limit: 99, window: 1h}, fail_mode: fail_closed}
`
	language = bothModes + `- {endpoint_id: exports, match: [{path: "/users/{id}/export", cost: 5}, {path_prefix: "/users/{id}/files", query: {format: pdf}}],
   except: [{claims: {realm.roles: admin}}, {client_address: 10.0.0.0/8}], per: {user: {path_param: id}},
   sliding_window: {limit: 100, window: 1h}, fail_mode: fail_open}
- {endpoint_id: login, match: {path: /login, headers: {user-agent: {wildcard: "*bot*"}}}, before_auth: true, per: {client: client_address},
   cost: {response_status: [4xx], reset_status: 200, estimate: 1}, sliding_window: {limit: 5, window: 1h}, block_for: 1h, fail_mode: fail_closed}
- {endpoint_id: keys, per: {a: {query: key}, b: {cookie: sid}, c: host, d: {metadata: "auth:user"}, e: {jwt_claim: org.id}},
   cost: {response_metadata: "llm:tokens", times: 100, estimate: 20}, fixed_window: {limit: 99, window: 1h}, fail_mode: fail_open}
- {endpoint_id: api, match: {claims: {plan: {wildcard: "*"}}}, except: {headers: {user-agent: {wildcard: "kube-probe/*"}}},
   token_bucket: {rate: 5/s}, fail_mode: fail_closed}
`
)

// generated returns all kinds of output. The user's file has what hand-written limits get wrong.
func generated(t *testing.T, set *policy.Set) map[string]string {
	t.Helper()
	files := generatedFor(t, set, 36)
	for kind, file := range generatedFor(t, set, 40) {
		files[kind+" with composite"] = file
	}
	return files
}

func generatedFor(t *testing.T, set *policy.Set, envoy int) map[string]string {
	t.Helper()
	g, err := generate.New(set.Domain("mesh"), generate.Config{Host: "ratelimit.limits.svc.cluster.local", Port: 8081, Envoy: envoy})
	if err != nil {
		t.Fatal(err)
	}
	const jwt = "{name: jwt, typed_config: {" + httpType + "jwt_authn.v3.JwtAuthentication, providers: {a: {issuer: a}}, rules: [{requires: {allow_missing: {}}}]}}"
	const writer = "{name: writer, typed_config: {" + httpType + "set_metadata.v3.Config, " +
		"metadata: [{metadata_namespace: auth, value: {user: a}}, {metadata_namespace: llm, value: {tokens: 1}}]}}"
	own := edited(t, sound, "{name: limits, "+limiter+"}", jwt+", "+writer, "0.0.0.0", `"::"`,
		"route_config:", "upgrade_configs: [{upgrade_type: websocket, filters: ["+jwt+", "+writer+", {name: router}]}], route_config:",
		"routes: [", "request_headers_to_remove: [x-tenant], routes: [{match: {path: /ocr/old}, redirect: {path_redirect: /}}, ",
		"cluster: app", "cluster: app, prefix_rewrite: /v2/, host_rewrite_literal: app")
	edge, edgeErr := g.Into([]byte(own), nil)
	inner, innerErr := g.Into([]byte(edited(t, own, "use_remote_address: true,", "")), nil)
	everywhere := &generate.Workloads{Namespace: "istio-system"}
	mesh, err := g.Istio(generate.Mesh{
		Name: "limits", Gateways: everywhere, Sidecars: everywhere, GatewayAccounts: []string{"gateway"}, TrustDomain: "td", ServiceMTLS: true,
	})
	if err := errors.Join(edgeErr, innerErr, err); err != nil {
		t.Fatal(err)
	}
	return map[string]string{"fragment": g.Envoy(), "edge": edge, "inner proxy": inner, "istio": mesh}
}

func TestRun_AcceptsGeneratedFiles(t *testing.T) {
	for name, policies := range map[string]string{
		"both modes":   bothModes,
		"fail closed":  edited(t, bothModes, "fail_open", "fail_closed"),
		"fail open":    edited(t, bothModes, "fail_closed", "fail_open"),
		"shadow mode":  edited(t, bothModes, "fail_mode", "shadow: true, fail_mode"),
		"only headers": edited(t, bothModes, "client_address", "{header: x-client}"),
		"all features": edited(t, allFeatures, "LONG", strings.Repeat("long", 25)),
		"two stages":   twoStages,
		"language":     language,
		"both closed":  edited(t, twoStages, "fail_open", "fail_closed"),
	} {
		set := load(t, policies)
		for kind, file := range generated(t, set) {
			for _, known := range []*policy.Set{set, nil} {
				got, err := run(t, known, file)
				if err != nil || got.Routes == 0 || got.Results.Count(report.Warn)+got.Results.Count(report.Fail) > 0 {
					t.Errorf("%s, %s, with policies %t: %v %+v", name, kind, known != nil, err, got)
				}
			}
		}
	}
}

func TestRun_FindsSettingsOfARouteThatACompositeFilterHides(t *testing.T) {
	set := load(t, bothModes)
	file := edited(t, generatedFor(t, set, 40)["edge"], "request_headers_to_remove:", "typed_per_filter_config: {ratelimit.generated.fail_open: "+
		`{"@type": type.googleapis.com/envoy.config.route.v3.FilterConfig, disabled: true}}, request_headers_to_remove:`)
	finds(t, "the composite form", set, file, "filter-name")
	g, err := generate.New(set.Domain("mesh"), generate.Config{Host: "ratelimit", Port: 8081, Envoy: 40})
	if err == nil {
		file, err = g.Into([]byte(file), nil)
	}
	if err != nil {
		t.Fatal(err)
	}
	finds(t, "generated again, so that the setting holds", set, file, "no-fallback")
}

func TestRun_FindsACompositeFilterThatSkipsTheOutageRules(t *testing.T) {
	set := load(t, bothModes)
	files := generatedFor(t, set, 40)
	finds(t, "another mark", set, edited(t, files["edge"], "prefix: decided", "prefix: refused"), "generated")
	finds(t, "another note", set, edited(t, files["istio"], "late:(refused)?", "late:refused"), "generated")
}

// rearranged returns a file in which change has edited each list of filters, or of patches that add them. It gets the
// position of the filter whose name ends with a suffix.
func rearranged(t *testing.T, file, suffix string, change func(list []any, i int) []any) (changed string) {
	t.Helper()
	isNamed := func(v any) bool {
		m, _ := v.(map[string]any)
		if patch, ok := m["patch"].(map[string]any); ok {
			m, _ = patch["value"].(map[string]any)
		}
		return m["name"] == generate.Name+suffix && m["typed_config"] != nil
	}
	isFound := false
	var walk func(v any) any
	walk = func(v any) any {
		switch v := v.(type) {
		case map[string]any:
			for key := range v {
				v[key] = walk(v[key])
			}
		case []any:
			for i := range v {
				v[i] = walk(v[i])
			}
			if i := slices.IndexFunc(v, isNamed); i >= 0 {
				isFound = true
				return change(v, i)
			}
		}
		return v
	}
	for document := range strings.SplitSeq(file, "\n---\n") {
		var v any
		if err := yaml.Unmarshal([]byte(document), &v); err != nil {
			t.Fatal(err)
		}
		text, err := yaml.Marshal(walk(v))
		if err != nil {
			t.Fatal(err)
		}
		changed += "---\n" + string(text)
	}
	if !isFound {
		t.Fatalf("there is no filter %s%s", generate.Name, suffix)
	}
	return changed
}

func remove(list []any, i int) []any { return slices.Delete(list, i, i+1) }

// moveBy moves a filter towards the router, or away from it.
func moveBy(steps int) func(list []any, i int) []any {
	return func(list []any, i int) []any {
		moved := list[i]
		return slices.Insert(remove(list, i), i+steps, moved)
	}
}

func TestRun_FindsSlotsThatAnInternalRedirectLoses(t *testing.T) {
	for key, want := range map[string]string{"client_address": "redirect", "{header: x-user}": ""} {
		set := load(t, "{domain: mesh, policies: [{endpoint_id: a, per: {k: "+key+"}, running: {limit: 1, for_at_most: 1h}, fail_mode: fail_closed}]}")
		direct := generated(t, set)["edge"]
		redirecting := edited(t, direct, "cluster: app,", "cluster: app, internal_redirect_policy: {},")
		const edge, behindProxy = "use_remote_address: true", "xff_num_trusted_hops: 1, use_remote_address: true"
		finds(t, key+" at the edge", set, redirecting, "")
		finds(t, key+" behind a proxy", set, edited(t, direct, edge, behindProxy), "")
		notes(t, key+" redirected behind a proxy", set, edited(t, redirecting, edge, behindProxy), want)
	}
}

func TestRun_FindsDamageToGeneratedFiles(t *testing.T) {
	set := load(t, bothModes)
	files := generated(t, set)
	for kind, file := range files {
		finds(t, kind+", renamed", set, edited(t, file, generate.Name, "mine"), "")
		for _, field := range []string{"filter_enforced", "filter_enabled"} {
			finds(t, kind+", "+field, set, edited(t, file, field+": {default_value: {numerator: 100}}",
				field+": {default_value: {numerator: 99}}"), "generated")
		}
		finds(t, kind+", rbac only logs", set, edited(t, file, "DENY", "LOG"), "fail-mode")
		finds(t, kind+", no fallback or policies", nil, edited(t, file, "local_ratelimit.v3.", "other."), "fail-mode")
		finds(t, kind+", no fallback bucket", set, edited(t, file, "{key: bucket, value", "{key: other, value"), "no-fallback")
		finds(t, kind+", one bucket less", set, edited(t, file, `endpoint_id, value: "search"`, "endpoint_id, value: a"), "no-fallback")
		finds(t, kind+", a note less", set, edited(t, file, "object_key: ratelimit.host", "object_key: other"), "generated")
		finds(t, kind+", no test for a refusal", set, edited(t, file, "exact: refused", "exact: other"), "fail-mode")
		finds(t, kind+", a short timeout", set, edited(t, file, "timeout: 0.25s", "timeout: 0.02s"), "timeout")
		finds(t, kind+", no manifest", set, edited(t, file, "x-ratelimit-generated", "x-other"), "manifest")
		finds(t, kind+", an attribute less", set, edited(t, file, "header.x-tenant", "header.x-other"), "manifest stale")
	}
	edge := files["edge"]
	finds(t, "no test for a cluster", set, edited(t, edge, "field: cluster_name", "field: node"), "redirect")
	finds(t, "no payload", set, edited(t, edge, "payload_in_metadata: payload", "forward: true"), "metadata")
	finds(t, "no receipt", set, edited(t, edge, "ratelimit.receipt", "other"), "generated no-fallback no-policy")
	const off = `typed_per_filter_config: {ratelimit.generated: {"@type": type.googleapis.com/envoy.config.route.v3.FilterConfig, disabled: true}}, `
	finds(t, "outage filters without their filter on a route", set, edited(t, edge, "{match: {prefix: /}", "{"+off+"match: {prefix: /}"), "generated")
	finds(t, "routes from RDS", load(t, edited(t, bothModes, "x-tenant", "x-org")), "rds: {route_config_name: a}\n"+files["fragment"], "routes stale")
}

func TestRun_ComparesGeneratedFilesWithThePolicies(t *testing.T) {
	files := generated(t, load(t, bothModes))
	for name, c := range map[string]struct {
		from, to string
		want     report.Status
		reason   string
	}{
		"a limit that fails closed": {"limit: 9", "limit: 5", report.Pass, ""},
		"a refinement":              {"policies:", "policies:\n- {endpoint_id: bad, descriptor: [{key: endpoint_id, value: search}, {key: org, value: a}], always: deny}", report.Pass, ""},
		"a path":                    {"/ocr", "/v2/ocr", report.Warn, "follows older policies"},
		"a fail mode":               {"fail_closed", "fail_open", report.Warn, "follows older policies"},
		"a header":                  {"x-tenant", "x-org", report.Fail, "policy ocr is not enforced: the proxy does not send header x-org"},
		"before_auth":               {"endpoint_id: all,", "endpoint_id: all, before_auth: true,", report.Fail, "has no filter before authentication"},
		"the domain":                {"domain: mesh", "domain: other", report.Fail, "no policies of domain mesh"},
	} {
		for kind, file := range files {
			got, err := run(t, load(t, edited(t, bothModes, c.from, c.to)), file)
			if err != nil || got.Worst != c.want || c.reason != "" && !strings.Contains(got.Results[0].Reason, c.reason) {
				t.Errorf("%s, %s: %v %+v", name, kind, err, got.Results)
			}
		}
	}
	finds(t, "a descriptor that nothing sends", load(t, bothModes+"- {endpoint_id: b, descriptor: [{key: b}], always: deny}"), files["edge"], "unused-policy")
}

func TestRun_FindsAStageWithoutItsSelection(t *testing.T) {
	set := load(t, "{domain: mesh, policies: [{endpoint_id: ocr, match: {path: /ocr}, always: deny}]}")
	g, err := generate.New(set.Domain("mesh"), generate.Config{Host: "ratelimit", Port: 8081, Send: generate.SendMatching})
	if err != nil {
		t.Fatal(err)
	}
	finds(t, "as generated", set, g.Envoy(), "")
	finds(t, "removed", set, rearranged(t, g.Envoy(), ".select", remove), "generated manifest")
	finds(t, "ahead of the note", set, rearranged(t, g.Envoy(), ".select", moveBy(-2)), "generated")
}

func TestRun_DoesNotCreditGeneratedOutageFiltersToAnotherFilter(t *testing.T) {
	set := load(t, bothModes)
	own := "- {name: limits, " + edited(t, limiter, "deny: true", "deny: false") + "}\n#"
	finds(t, "a filter that fails open", nil, edited(t, generated(t, set)["fragment"], "# Your own filters", own), "no-fallback side-effect")
}

// Gateways ask about all requests, and sidecars only about those of the policies. Their clusters have the same name.
func TestRun_JudgesEachProxyOfAMeshByItsOwnManifest(t *testing.T) {
	const ocr = "{domain: mesh, policies: [{endpoint_id: ocr, match: {path: /ocr}, always: deny}]}"
	file := generated(t, load(t, ocr))["istio"]
	got, err := run(t, load(t, edited(t, ocr, "/ocr", "/v2/ocr")), file)
	if r := got.Results; err != nil || len(r) != 2 || r[0].Status != report.Fail || !slices.Equal(r[0].Where, []string{"SIDECAR_INBOUND"}) ||
		r[1].Status != report.Warn || !slices.Equal(r[1].Where, []string{"GATEWAY"}) {
		t.Errorf("%v %+v", err, r)
	}
}

func TestRun_FindsFiltersAndAClusterOfDifferentRuns(t *testing.T) {
	old, now := load(t, bothModes), load(t, edited(t, bothModes, "x-tenant", "x-org"))
	filters, _, _ := strings.Cut(generated(t, old)["fragment"], "\nclusters:")
	_, cluster, _ := strings.Cut(generated(t, now)["fragment"], "\nclusters:")
	file := filters + "\nclusters:" + cluster
	finds(t, "without policies", nil, file, "manifest")
	finds(t, "with those of the filters", old, file, "manifest")
	if got, err := run(t, now, file); err != nil || got.Worst != report.Fail {
		t.Errorf("with the policies of the cluster: %v %+v", err, got.Results)
	}
}
