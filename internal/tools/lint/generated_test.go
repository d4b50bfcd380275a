package lint_test

import (
	"errors"
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/internal/tools/generate"
	"github.com/honestlimit/ratelimit/internal/tools/report"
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
)

// generated returns all kinds of output. The user's file has what hand-written limits get wrong.
func generated(t *testing.T, set *policy.Set) map[string]string {
	t.Helper()
	g, err := generate.New(set.Domain("mesh"), generate.Config{Host: "ratelimit.limits.svc.cluster.local", Port: 8081})
	if err != nil {
		t.Fatal(err)
	}
	const jwt = "{name: jwt, typed_config: {" + httpType + "jwt_authn.v3.JwtAuthentication, providers: {a: {issuer: a}}, rules: [{requires: {allow_missing: {}}}]}}"
	own := edited(t, sound, "{name: limits, "+limiter+"}", jwt, "0.0.0.0", `"::"`,
		"route_config:", "upgrade_configs: [{upgrade_type: websocket, filters: ["+jwt+", {name: router}]}], route_config:",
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

func TestRun_FindsDamageToGeneratedFiles(t *testing.T) {
	set := load(t, bothModes)
	files := generated(t, set)
	for kind, file := range files {
		finds(t, kind+", renamed", set, edited(t, file, generate.Name, "mine"), "")
		finds(t, kind+", no rbac", set, edited(t, file, "rbac.v3.RBAC", "other.Filter"), "fail-mode")
		finds(t, kind+", rbac only logs", set, edited(t, file, "DENY", "LOG"), "fail-mode")
		finds(t, kind+", no fallback", set, edited(t, file, "local_ratelimit.v3.", "other."), "no-fallback")
		finds(t, kind+", no fallback or policies", nil, edited(t, file, "local_ratelimit.v3.", "other."), "fail-mode")
		finds(t, kind+", no fallback bucket", set, edited(t, file, "{key: decision, value", "{key: other, value"), "no-fallback")
		finds(t, kind+", no release", set, edited(t, file, "metadata:running", "metadata:other"), "refund-ignored running")
		finds(t, kind+", a new policy", load(t, bothModes+"- {endpoint_id: new, match: {path: /new}, always: deny}"), file, "unused-policy")
		finds(t, kind+", changed policies", load(t, edited(t, bothModes, "5/s}, fail_mode: fail_open", "5/s}, fail_mode: fail_closed")), file, "fail-mode")
	}
	root := load(t, edited(t, bothModes, "path_prefix: /ocr, methods: [POST]", "path: /", "5/s}, fail_mode: fail_open", "5/s}, fail_mode: fail_closed"))
	finds(t, "a guard for / covers no other path", root, edited(t, generated(t, root)["edge"], "local_ratelimit.v3.", "other."), "no-fallback")
	finds(t, "no normalization", set, edited(t, files["edge"], "merge_slashes: true", "merge_slashes: false"), "spelling")
	finds(t, "no test for a cluster", set, edited(t, files["edge"], "xds.cluster_name", "xds.node"), "redirect")
	finds(t, "no payload", set, edited(t, files["edge"], "payload_in_metadata: payload", "forward: true"), "metadata")
}
