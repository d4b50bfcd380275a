package lint_test

import (
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/honestlimit/ratelimit/internal/commands/lint"
	"github.com/honestlimit/ratelimit/internal/commands/report"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// What the findings mean is tested with a real Envoy, in test/e2e/lint_test.go.

const envoyFilter = `apiVersion: networking.istio.io/v1alpha3
kind: EnvoyFilter
metadata: {name: ratelimit, namespace: istio-system}
spec:
  configPatches:
  - applyTo: HTTP_FILTER
    match: {context: GATEWAY}
    patch:
      operation: INSERT_BEFORE
      value:
        name: envoy.filters.http.ratelimit
        typed_config:
          "@type": type.googleapis.com/envoy.extensions.filters.http.ratelimit.v3.RateLimit
          domain: mesh
          failure_mode_deny: true
          rate_limit_service:
            grpc_service: {timeout: 10s, envoy_grpc: {cluster_name: outbound|8081||ratelimit.limits.svc.cluster.local}}
`

const olderEnvoyFilter = `kind: EnvoyFilter
spec:
  configPatches:
  - applyTo: HTTP_FILTER
    patch:
      value:
        name: envoy.filters.http.ratelimit
        typed_config:
          "@type": type.googleapis.com/udpa.type.v1.TypedStruct
          type_url: type.googleapis.com/envoy.extensions.filters.http.ratelimit.v3.RateLimit
          value: {domain: mesh, failure_mode_deny: true}
`

const virtualHostPatch = `---
kind: EnvoyFilter
spec:
  configPatches:
  - applyTo: VIRTUAL_HOST
    match: {context: GATEWAY, routeConfiguration: {vhost: {name: "shop.example:80"}}}
    patch:
      operation: MERGE
      value: {rate_limits: [{actions: [{request_headers: {header_name: x-tenant, descriptor_key: tenant}}]}]}
`

const gatewayDump = `envoy-gateway-system:
  envoy-default-eg-1:
    configs:
    - '@type': type.googleapis.com/envoy.admin.v3.BootstrapConfigDump
      bootstrap: {dynamicResources: {}}
    - '@type': type.googleapis.com/envoy.admin.v3.ListenersConfigDump
      dynamicListeners:
      - name: default/eg/http
        activeState:
          listener:
            '@type': type.googleapis.com/envoy.config.listener.v3.Listener
            name: default/eg/http
            defaultFilterChain:
              filters:
              - name: envoy.filters.network.http_connection_manager
                typedConfig:
                  '@type': type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager
                  useRemoteAddress: true
                  rds: {routeConfigName: default/eg/http}
                  httpFilters:
                  - name: envoy.filters.http.ratelimit
                    typedConfig:
                      '@type': type.googleapis.com/envoy.extensions.filters.http.ratelimit.v3.RateLimit
                      domain: default/eg/http
                      timeout: 0.050s
                      rateLimitService: {grpcService: {envoyGrpc: {clusterName: ratelimit_cluster}}}
    - '@type': type.googleapis.com/envoy.admin.v3.RoutesConfigDump
      dynamicRouteConfigs:
      - routeConfig:
          '@type': type.googleapis.com/envoy.config.route.v3.RouteConfiguration
          name: default/eg/http
          virtualHosts:
          - name: all
            routes:
            - {name: free, match: {prefix: /free}, route: {cluster: free}}
            - name: limited
              match: {prefix: /}
              route: {cluster: limited}
              typedPerFilterConfig:
                envoy.filters.http.ratelimit:
                  '@type': type.googleapis.com/envoy.extensions.filters.http.ratelimit.v3.RateLimitPerRoute
                  rateLimits: [{actions: [{genericKey: {descriptorKey: rule, descriptorValue: rule}}]}]
`

// bootstrap has a ratelimit filter at stage 1, and in place of ROUTES what is tried.
const bootstrap = `static_resources:
  listeners:
  - name: edge
    filter_chains:
    - filters:
      - typed_config:
          "@type": type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager
          http_filters:
          - name: limits
            typed_config:
              "@type": type.googleapis.com/envoy.extensions.filters.http.ratelimit.v3.RateLimit
              domain: mesh
              stage: 1
              timeout: 1s
              failure_mode_deny: true
          ROUTES
`

const (
	// tells is a filter that passes on what the service has answered.
	tells = `- name: tells
            typed_config:
              "@type": type.googleapis.com/envoy.extensions.filters.http.header_mutation.v3.HeaderMutation
              mutations: {request_mutations: [{append: {header: {key: a, value: "%DYNAMIC_METADATA(envoy.filters.http.ratelimit:decision)%"}}}]}
          `
	// byHeader is a route with a limit for each user.
	byHeader = "route_config: {virtual_hosts: [{routes: [{name: r, match: {prefix: /}, route: {cluster: c, " +
		"rate_limits: [{stage: 1, actions: [{request_headers: {header_name: x-user, descriptor_key: user}}]}]}}]}]}"
)

// script is a Lua filter.
func script(code string) string {
	const lua = "type.googleapis.com/envoy.extensions.filters.http.lua.v3.Lua"
	return `          - {name: lua, typed_config: {"@type": ` + lua + `, default_source_code: {inline_string: "` + code + "\"}}}\n"
}

func run(t *testing.T, policies *policy.Set, contents ...string) (lint.Report, error) {
	t.Helper()
	cfg := lint.Config{Policies: policies}
	for _, content := range contents {
		file := filepath.Join(t.TempDir(), "envoy.yaml")
		if err := os.WriteFile(file, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
		cfg.Files = append(cfg.Files, file)
	}
	return lint.Run(cfg)
}

// found lists the checks with their places.
func found(r lint.Report) map[string][]string {
	found := map[string][]string{}
	for _, result := range r.Results {
		found[result.Check] = append(found[result.Check], result.Where...)
	}
	return found
}

func TestRun_ReadsWhatControlPlanesWrite(t *testing.T) {
	for name, c := range map[string]struct {
		files []string
		want  map[string][]string
	}{
		"an EnvoyFilter without limits": {[]string{envoyFilter}, map[string][]string{
			"no-limit": {"all routes of GATEWAY"},
		}},
		"with limits for one host, in the same file": {[]string{envoyFilter + virtualHostPatch}, map[string][]string{
			"timeout": {"filter envoy.filters.http.ratelimit of GATEWAY"},
			"cluster": {"cluster outbound|8081||ratelimit.limits.svc.cluster.local"}, // It has no authority.
			"dropped": {"virtual host shop.example:80 of GATEWAY"},
		}},
		"with limits for one host, in another": {[]string{virtualHostPatch, envoyFilter}, map[string][]string{
			"timeout": {"filter envoy.filters.http.ratelimit of GATEWAY"},
			"cluster": {"cluster outbound|8081||ratelimit.limits.svc.cluster.local"}, // It has no authority.
			"dropped": {"virtual host shop.example:80 of GATEWAY"},
		}},
		"a dump of Envoy Gateway": {[]string{gatewayDump}, map[string][]string{
			"no-limit":    {"route free of listener default/eg/http"},
			"no-fallback": {"route limited of listener default/eg/http"},
			"cluster":     {"cluster ratelimit_cluster"}, // It is not in the dump above.
		}},
		"an EnvoyFilter in an older form": {[]string{olderEnvoyFilter}, map[string][]string{"no-limit": {"all routes of ANY"}}},
		"a filter behind that refuses nothing": {
			[]string{strings.Replace(bootstrap, "ROUTES", tells+byHeader, 1)},
			map[string][]string{"dropped": {"route r of listener edge"}},
		},
		"a script in front that does nothing": {
			[]string{strings.NewReplacer("http_filters:\n", "http_filters:\n"+script("-- nothing"), "ROUTES", byHeader).Replace(bootstrap)},
			map[string][]string{"dropped": {"route r of listener edge"}},
		},
		"a script in front that sets the header": {
			[]string{strings.NewReplacer("http_filters:\n", "http_filters:\n"+script("h:replace('x-user', 'a')"), "ROUTES", byHeader).Replace(bootstrap)},
			map[string][]string{},
		},
		"two hosts with the same route": {
			[]string{strings.Replace(bootstrap, "ROUTES", "route_config: {virtual_hosts: ["+
				"{name: free, routes: [{match: {prefix: /}, route: {cluster: c}}]}, "+
				"{name: limited, rate_limits: [{stage: 1, actions: [{remote_address: {}}]}], routes: [{match: {prefix: /}, route: {cluster: c}}]}]}", 1)},
			map[string][]string{"no-limit": {"route / of free of listener edge"}, "forgeable": {"route / of limited of listener edge"}},
		},
		"a bootstrap without its routes": {[]string{strings.Replace(bootstrap, "ROUTES", "rds: {route_config_name: edge}", 1)}, map[string][]string{
			"routes": {"listener edge"},
		}},
	} {
		got, err := run(t, nil, c.files...)
		if err != nil {
			t.Errorf("%s: %v", name, err)
		} else if diff := cmp.Diff(c.want, found(got)); diff != "" {
			t.Errorf("%s: findings (-want +got):\n%s", name, diff)
		}
	}
}

// The filter takes its descriptors from the first place that has some.
func TestRun_FindsTheDescriptorsThatEnvoySends(t *testing.T) {
	const perRoute = `"@type": type.googleapis.com/envoy.extensions.filters.http.ratelimit.v3.RateLimitPerRoute`
	limit := func(key string) string {
		return "{stage: 1, actions: [{generic_key: {descriptor_value: " + key + "}}]}"
	}
	routes := func(route, more string) string {
		return "route_config: {virtual_hosts: [{rate_limits: [" + limit("host") + "], routes: [{name: r, match: {prefix: /}, " +
			"route: {cluster: c" + route + "}" + more + "}]}]}"
	}
	ownLimit := ", rate_limits: [" + limit("route") + ", {actions: [{generic_key: {descriptor_value: other-stage}}]}]"
	for name, c := range map[string]struct{ routes, want string }{
		"those of the virtual host":                    {routes("", ""), "host"},
		"those of the route":                           {routes(ownLimit, ""), "route"},
		"both":                                         {routes(ownLimit+", include_vh_rate_limits: true", ""), "route host"},
		"both, by the filter's configuration":          {routes(ownLimit, ", typed_per_filter_config: {limits: {"+perRoute+", vh_rate_limits: INCLUDE}}"), "route host"},
		"those in the filter's configuration":          {routes(ownLimit, ", typed_per_filter_config: {limits: {"+perRoute+", rate_limits: ["+limit("own")+"]}}"), "own"},
		"none, because the filter is disabled":         {routes(ownLimit, `, typed_per_filter_config: {limits: {"@type": type.googleapis.com/envoy.config.route.v3.FilterConfig, disabled: true}}`), ""},
		"none, because the virtual host's are ignored": {routes("", ", typed_per_filter_config: {limits: {"+perRoute+", vh_rate_limits: IGNORE}}"), ""},
	} {
		got, err := run(t, &policy.Set{}, strings.Replace(bootstrap, "ROUTES", c.routes, 1))
		if err != nil {
			t.Errorf("%s: %v", name, err)
			continue
		}
		var sent []string
		for _, r := range got.Results { // No policy governs any of them.
			if _, rest, ok := strings.Cut(r.Reason, "generic_key="); ok {
				key, _, _ := strings.Cut(rest, ":")
				sent = append(sent, key)
			}
		}
		if diff := cmp.Diff(c.want, strings.Join(sent, " ")); diff != "" {
			t.Errorf("%s (-want +got):\n%s%+v", name, diff, got.Results)
		}
	}
}

// asks is the bootstrap with a limit for every client and, in place of CHECK, the health check of the service.
var asks = strings.NewReplacer(
	"failure_mode_deny: true\n", "failure_mode_deny: true\n"+
		"              rate_limit_service: {grpc_service: {envoy_grpc: {cluster_name: ratelimit}}}\n",
	"ROUTES", "use_remote_address: true\n          route_config: {virtual_hosts: [{routes: [{name: r, match: {prefix: /}, "+
		"route: {cluster: c, rate_limits: [{stage: 1, actions: [{remote_address: {}}]}]}}]}]}",
).Replace(bootstrap) + `  clusters:
  - name: ratelimit
    health_checks: [{no_traffic_interval: 1s, CHECK}]
    ` + breakers + `
    typed_extension_protocol_options:
      envoy.extensions.upstreams.http.v3.HttpProtocolOptions:
        "@type": type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions
        explicit_http_config: {http2_protocol_options: {}}
`

func TestRun_KnowsWhichHealthChecksTheServicePasses(t *testing.T) {
	for service, want := range map[string]map[string][]string{
		`""`:        {},
		"ratelimit": {}, // as envoyproxy/ratelimit calls itself
		"envoy.service.ratelimit.v3.RateLimitService": {},
		"ratelimits": {"health-check": {"cluster ratelimit"}},
	} {
		got, err := run(t, nil, strings.Replace(asks, "CHECK", "grpc_health_check: {service_name: "+service+"}", 1))
		if err != nil {
			t.Errorf("%s: %v", service, err)
		} else if diff := cmp.Diff(want, found(got)); diff != "" {
			t.Errorf("%s: findings (-want +got):\n%s", service, diff)
		}
	}
}

func TestRun_NotesDefaultCircuitBreakersAndPasses(t *testing.T) {
	for thresholds, want := range map[string]string{
		"":                          "circuit-breakers",
		"{max_requests: 9}":         "circuit-breakers",
		"{max_pending_requests: 9}": "circuit-breakers",
		"{priority: HIGH, max_requests: 9, max_pending_requests: 9}":         "circuit-breakers",
		"{}, {max_requests: 9, max_pending_requests: 9}":                     "circuit-breakers",
		"{priority: HIGH}, {max_requests: 1024, max_pending_requests: 1024}": "",
	} {
		file := edited(t, sound, breakers, "circuit_breakers: {thresholds: ["+thresholds+"]}")
		finds(t, thresholds, nil, file, want)
		if got, err := run(t, nil, file); err != nil || got.Worst != report.Pass {
			t.Errorf("%s: the worst is %v, want pass: %v", thresholds, got.Worst, err)
		}
	}
}

// Envoy reads the cost from a response since 1.40. A dump tells its version, a file does not.
func TestRun_KnowsWhichEnvoysChargeWhatAResponseSays(t *testing.T) {
	dump := func(minor string) string {
		return `{"@type": type.googleapis.com/envoy.admin.v3.BootstrapConfigDump, bootstrap: {node: {` +
			`user_agent_build_version: {version: {major_number: 1, minor_number: ` + minor + "}}}}}\n"
	}
	charged := strings.NewReplacer("CHECK", "grpc_health_check: {}", "[{remote_address: {}}]}]",
		`[{remote_address: {}}]}, {stage: 1, actions: [{remote_address: {}}], apply_on_stream_done: true, `+
			`hits_addend: {format: "%RESP(x-tokens)%"}}]`).Replace(asks)
	for _, c := range []struct {
		files []string
		want  report.Status
	}{
		{[]string{charged}, report.Skip},
		{[]string{charged, dump("39")}, report.Fail},
		{[]string{charged, dump("40"), dump("39"), dump("41")}, report.Fail},
		{[]string{charged, dump("40")}, 0},
	} {
		got, err := run(t, nil, c.files...)
		if err != nil {
			t.Fatal(err)
		}
		var status report.Status
		for _, r := range got.Results {
			if r.Check == "version" {
				status = r.Status
			}
		}
		if status != c.want {
			t.Errorf("%d files: status %v, want %v: %+v", len(c.files), status, c.want, got.Results)
		}
	}
}

func TestRun_FindsUnknownFieldsWithTheirLines(t *testing.T) {
	limits := func(limits string) string {
		return "route_config:\n            virtual_hosts:\n            - name: all\n              rate_limits: " + limits
	}
	const filter = `- {name: own, typed_config: {"@type": type.googleapis.com/`
	for name, c := range map[string]struct {
		file string
		want []string
	}{
		"of an action": {
			strings.Replace(bootstrap, "ROUTES", limits("[{actions: [{generic_key: {}, descriptor_key: a}]}]"), 1),
			[]string{`envoy.yaml:19: Action has no field "descriptor_key"`},
		},
		"at the top": {bootstrap + "clusters: []\n", []string{`envoy.yaml:16: Bootstrap has no field "clusters"`}},
		"of the filter, so that there is none": {
			strings.Replace(bootstrap, "http_filters:", "http_filter:", 1),
			[]string{`envoy.yaml:8: HttpConnectionManager has no field "http_filter"`},
		},
		"in JSON with tabs": {
			"{\n\t\"static_resources\": {\n\t\t\"clusters\": [{\"name\": \"c\", \"nam\": 1}]\n\t}\n}",
			[]string{`envoy.yaml:3: Cluster has no field "nam"`},
		},
		"of a patch": {
			strings.Replace(olderEnvoyFilter, "domain: mesh", "domains: mesh", 1),
			[]string{`envoy.yaml:11: RateLimit has no field "domains"`},
		},
		"below an alias and a merge key": {
			"static_resources: {clusters: [&a {name: a, b: 1}, {<<: *a, name: c}, *a]}",
			[]string{`envoy.yaml:1: Cluster has no field "b"`},
		},
		"none, in an extension that is not linked in": {
			strings.Replace(bootstrap, "ROUTES", filter+"acme.Filter, anything: {goes: here}}}", 1), nil,
		},
		"one in a filter within that": {
			strings.Replace(bootstrap, "ROUTES", filter+`acme.Filter, inner: {"@type": type.googleapis.com/envoy.config.route.v3.FilterConfig, `+
				"disable: true}}}", 1),
			[]string{`envoy.yaml:16: FilterConfig has no field "disable"`},
		},
	} {
		got, err := run(t, nil, strings.Replace(c.file, "          ROUTES\n", "", 1))
		if err != nil && c.want != nil {
			t.Errorf("%s: %v", name, err)
		}
		var unknown []string
		for _, r := range got.Results {
			if r.Check == "unknown-field" {
				unknown = append(unknown, r.Where[0]+": "+r.Reason)
			}
		}
		if len(unknown) != len(c.want) {
			t.Errorf("%s: %q, want %q", name, unknown, c.want)
			continue
		}
		for i := range c.want {
			if !strings.HasPrefix(unknown[i], c.want[i]) {
				t.Errorf("%s: %q, want %q", name, unknown, c.want)
			}
		}
	}
}

func TestRun_KnowsNewerActions(t *testing.T) {
	const claim = `extension: {name: claim, typed_config: {"@type": ` +
		"type.googleapis.com/envoy.extensions.rate_limit_descriptors.jwt_claim.v3.Descriptor, " +
		"descriptor_key: user, header_name: authorization, claim_name: sub, default_value: none}}"
	const verifies = `http_filters:
          - {name: jwt, typed_config: {"@type": type.googleapis.com/envoy.extensions.filters.http.jwt_authn.v3.JwtAuthentication}}
`
	known := strings.NewReplacer("CHECK", "grpc_health_check: {}")
	edge := []string{"route r of listener edge"}
	for name, c := range map[string]struct {
		action, from, to string
		want             map[string][]string
	}{
		"a claim that nothing verifies": {action: claim, want: map[string][]string{"forgeable": edge}},
		"a claim that a filter verifies": {
			action: claim, from: "http_filters:\n", to: verifies, want: map[string][]string{},
		},
		"the header x-forwarded-for": {
			action: "request_headers: {header_name: X-Forwarded-For, descriptor_key: user}", want: map[string][]string{"forgeable": edge},
		},
		"an address match without a policy": {
			action: "remote_address_match: {descriptor_value: office}", want: map[string][]string{"no-policy": edge},
		},
		"an address match with a policy": {
			action: "remote_address_match: {descriptor_key: user, descriptor_value: office}", want: map[string][]string{},
		},
		"a limit in metadata without a policy": {
			action: "generic_key: {descriptor_value: a}", from: "}]}]}}]}", to: "}], limit: {dynamic_metadata: {metadata_key: {key: plans}}}}]}}]}",
			want: map[string][]string{"no-policy": edge},
		},
		"a fixed limit without a policy": {
			action: "generic_key: {descriptor_value: a}", from: "}]}]}}]}", to: "}], limit: {rate_limit: {requests_per_unit: 1, unit: HOUR}}}]}}]}",
			want: map[string][]string{},
		},
		"a health check that waits for traffic": {
			action: "generic_key: {descriptor_key: user, descriptor_value: a}", from: "no_traffic_interval: 1s, ",
			want: map[string][]string{"health-check": {"cluster ratelimit"}},
		},
	} {
		file := strings.Replace(known.Replace(asks), "remote_address: {}", c.action, 1)
		if !strings.Contains(file, c.from) {
			t.Fatalf("%s: there is no %q", name, c.from)
		}
		got, err := run(t, perUser(t), strings.Replace(file, c.from, c.to, 1))
		if err != nil {
			t.Errorf("%s: %v", name, err)
			continue
		}
		checks := found(got)
		delete(checks, "unused-policy")
		if diff := cmp.Diff(c.want, checks); diff != "" {
			t.Errorf("%s: findings (-want +got):\n%s%+v", name, diff, got.Results)
		}
	}
}

// perUser has one policy, with a bucket for each user.
func perUser(t *testing.T) *policy.Set {
	t.Helper()
	const text = "domain: mesh\npolicies: [{endpoint_id: a, descriptor: [{key: user}], token_bucket: {rate: 1/s}, fail_mode: fail_closed}]\n"
	return load(t, text)
}

func TestRun_NamesWhatItCannotRead(t *testing.T) {
	for content, want := range map[string]string{
		"":                                   "no HTTP listener with a ratelimit filter",
		"a: [":                               "envoy.yaml: yaml: line 1",
		"static_resources: 3":                "no HTTP listener",
		"static_resources: {listeners: [3]}": `envoy.yaml: Listener ""`,
		"static_resources: {clusters: [{name: c, type: 1.5}]}": `envoy.yaml: Cluster "c"`,
		"kind: EnvoyFilter\nspec: 3":                           "envoy.yaml: json",
	} {
		if _, err := run(t, nil, content); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: error %v, want one with %q", content, err, want)
		}
	}
	if _, err := lint.Run(lint.Config{Files: []string{"/nowhere"}}); err == nil || !strings.Contains(err.Error(), "/nowhere") {
		t.Errorf("no such file: %v", err)
	}
}

// Nothing is found in the configurations that users copy from this repository. Those in documents are checked where they
// run, in test/e2e.
func TestRun_FindsNothingInOurOwnFiles(t *testing.T) {
	checked := 0
	for _, dir := range []string{"../../../envoy", "../../../deploy"} {
		err := filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
			if err != nil || filepath.Ext(path) != ".yaml" {
				return err
			}
			text, err := os.ReadFile(path)
			other := strings.Contains(string(text), "kind: EnvoyPatchPolicy") || strings.Contains(string(text), "{{")
			if err != nil || other || !strings.Contains(string(text), "http.ratelimit.v3.RateLimit\n") {
				return err
			}
			checked++
			cfg := lint.Config{Files: []string{path}}
			if dir == "../../../envoy" {
				policies := "../../../envoy/policies"
				if filepath.Base(path) == "minimal-envoy.yaml" {
					policies = "../../../envoy/examples/minimal-policy.yaml"
				}
				if cfg.Policies, err = policy.Load(policy.Own, policies); err != nil {
					return err
				}
			}
			got, err := lint.Run(cfg)
			if err != nil || len(got.Results) > 0 {
				t.Errorf("%s: %v %+v", path, err, got.Results)
			}
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	if checked == 0 {
		t.Error("there is no configuration")
	}
}
