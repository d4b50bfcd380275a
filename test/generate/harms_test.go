package generate_test

import (
	"fmt"
	"net"
	"net/http"
	"regexp"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/honestlimit/ratelimit/test/lib/excerpt"
	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

// test/agree applies the remedies to random listeners. These tests also show each harm, and the exit code of lint.

var earlyPolicy = "endpoint_id: early, before_auth: true, " + perAddress + daily(1000)

// wantHarm checks that generate has named the listener "harmed" alone, and that lint gives it a status.
func (s *site) wantHarm(warnings, status, text string) {
	s.t.Helper()
	said, passes := s.lint("envoy.yaml")
	wantText(s.t, "generate", warnings, "listener harmed: "+text)
	wantText(s.t, "lint", strings.Join(strings.Fields(said), " "), status+" side-effect listener harmed: "+text)
	if passes || strings.Contains(warnings, "listener mended") || regexp.MustCompile("side-effect.*listener mended").MatchString(said) {
		s.t.Errorf("lint --strict passes: %t, with\n%s\nand generate says\n%s", passes, said, warnings)
	}
}

func TestHarms_ABufferAheadOfTheLimitsKeepsASizeLimit(t *testing.T) {
	t.Parallel()
	s := newSite(t, file("match: {path: /login}, "+earlyPolicy))
	authz := httpFilter("ext_authz.v3.ExtAuthz", "with_request_body: {max_request_bytes: 4096}, "+
		"http_service: {server_uri: {uri: authz, cluster: backend, timeout: 60s}}")
	var pasted []yaml.Node
	kit.Check(t, yaml.Unmarshal([]byte(excerpt.SizeLimit.Text(t)), &pasted))
	pasted[0].Style = yaml.FlowStyle
	warnings := s.into("envoy.yaml", bootstrapOf("",
		httpListener{fields: "name: original, address: $A,", filters: authz},
		httpListener{fields: "name: harmed, address: $B,", filters: authz},
		httpListener{fields: "name: mended, address: $C,", filters: strings.TrimSpace(string(must(yaml.Marshal(&pasted[0])))) + "," + authz},
	), "--listener", "harmed,mended", "--despite-mistakes")
	s.wantHarm(warnings, "FAIL", "the filter ext_authz.v3.ExtAuthz holds the body of a request, up to 4096 bytes, after")
	s.boot("envoy.yaml")
	for c, want := range map[client]string{s.client: "200 413", s.b: "200 200", s.c: "200 413"} {
		upload := func(size int) int { return kit.Upload(t, must(net.Dial("tcp", c.addr)), "/orders", size) }
		if got := fmt.Sprint(upload(4096), upload(30000)); got != want {
			t.Errorf("%s: got %s, want %s", c.addr, got, want)
		}
	}
}

func TestHarms_ABufferKeepsTheSizeLimitOfAnUpstreamFilter(t *testing.T) {
	t.Parallel()
	s := newSite(t, file("endpoint_id: all, match: {}, "+daily(1000)))
	buffer := httpFilter("buffer.v3.Buffer", "max_request_bytes: 4096")
	small := staticCluster("small", "$BACKEND", `typed_extension_protocol_options: {envoy.extensions.upstreams.http.v3.HttpProtocolOptions: {
		"@type": $TYPE.upstreams.http.v3.HttpProtocolOptions, explicit_http_config: {http_protocol_options: {}},
		http_filters: [`+buffer+httpFilter("upstream_codec.v3.UpstreamCodec", "")+"]}},")
	s.wantHarm(s.into("envoy.yaml", bootstrapOf(small,
		httpListener{fields: "name: harmed, address: $A,", route: "cluster: small"},
		httpListener{fields: "name: mended, address: $B,", route: "cluster: small", filters: buffer},
	), "--despite-mistakes"), "FAIL", "the filter buffer.v3.Buffer of the cluster small holds the body of a request, up to 4096 bytes")
	s.boot("envoy.yaml")
	if got := kit.Upload(t, must(net.Dial("tcp", s.b.addr)), "/", 30000); got != http.StatusRequestEntityTooLarge {
		t.Errorf("with the remedy, a large body gets %d", got)
	}
}

func TestHarms_AnotherNamespaceKeepsTheSlotsOfAnOwnFilter(t *testing.T) {
	t.Parallel()
	s := newSite(t, file("endpoint_id: plan, match: {}, metadata: {plan: gold}, "+daily(1000))+`---
{domain: own, policies: [{endpoint_id: slots, descriptor: [{key: listener}], running: {limit: 1, for_at_most: 1h}, fail_mode: fail_closed}]}`)
	own := func(name, fields, namespace string) httpListener {
		actions := "actions: [{generic_key: {descriptor_key: listener, descriptor_value: " + name + "}}]"
		return httpListener{fields: "name: " + name + ", " + fields, filters: httpFilter("ratelimit.v3.RateLimit", `domain: own, timeout: 30s,
			failure_mode_deny: true, rate_limit_service: {grpc_service: {envoy_grpc: {cluster_name: service}}},
			rate_limits: [{`+actions+`}, {`+actions+`, apply_on_stream_done: true,
			hits_addend: {format: "%DYNAMIC_METADATA(`+namespace+`:metadata:running)%", is_negative_hits: true}}]`)}
	}
	harmed, mended := own("harmed", "address: $A,", "envoy.filters.http.ratelimit"), own("mended", "address: $B,", "own")
	mended.filters = strings.Replace(mended.filters, "domain: own,", "domain: own, metadata_namespace: own,", 1)
	listeners, hasNamespaces := []any{harmed}, kit.EnvoyVersion(t) >= "1.39"
	if hasNamespaces {
		listeners = append(listeners, mended)
	}
	warnings := s.into("envoy.yaml", bootstrapOf(staticCluster("service", "$SERVICE", "http2_protocol_options: {},"), listeners...), "--despite-mistakes", "--domain", "mesh")
	s.wantHarm(warnings, "FAIL", "the filter ratelimit.v3.RateLimit shares the metadata envoy.filters.http.ratelimit with the generated filters, so the metadata of a policy erases")
	if !hasNamespaces {
		return // This Envoy cannot release a slot of a hand-written filter either.
	}
	s.boot("envoy.yaml")
	s.statuses("200", "/")
	s.b.statuses("200", "/")
	labtest.Eventually(t, "a released slot", func() bool { return s.b.send("/").status == http.StatusOK })
	s.statuses("429", "/")
}

func TestHarms_NoClientReachesTheServiceByAClusterHeader(t *testing.T) {
	t.Parallel()
	s := newSite(t, file("endpoint_id: all, match: {}, "+daily(1000)))
	chosen := func(fields string) httpListener {
		return httpListener{fields: fields, route: "cluster_header: x-service"}
	}
	warnings := s.into("envoy.yaml", bootstrapOf("", chosen("name: edited, address: $A,"), chosen("name: harmed, address: $B,")), "--listener", "edited")
	route := regexp.MustCompile(`\{match: .*\}`).FindString(warnings)
	mended := strings.Replace(chosen("name: mended, address: $C,").String(), "routes: [", "routes: ["+route+", ", 1)
	warnings = s.into("envoy.yaml", bootstrapOf("", chosen("name: edited, address: $A,"), chosen("name: harmed, address: $B,"), mended), "--listener", "edited")
	s.wantHarm(warnings, "WARN", "a cluster_header applies to route /,")
	if strings.Contains(warnings, "listener edited") {
		t.Errorf("generate warns of the listener that it guards: %s", warnings)
	}
	s.boot("envoy.yaml")
	const ours, theirs = "x-service: ratelimit.generated", "x-service: backend"
	for c, want := range map[client]string{s.client: "503", s.b: "415", s.c: "503"} { // 415 is the answer of gRPC.
		c.statuses("200", "/", theirs)
		for _, headers := range [][]string{{ours}, {ours + ".calls"}, {ours, theirs}} {
			c.statuses(want, "/", headers...)
		}
	}
}

func TestHarms_OnlyAnotherFiltersDenialKeepsItsHeaders(t *testing.T) {
	t.Parallel()
	s := newSite(t, file(earlyPolicy, "endpoint_id: once, match: {path: /once}, "+daily(1))+
		"---\n{domain: own, policies: [{endpoint_id: own, descriptor: [{key: generic_key}], "+daily(1)+", fail_mode: fail_closed}]}")
	global := httpFilter("rbac.v3.RBAC", "") + httpFilter("ratelimit.v3.RateLimit", `domain: own, timeout: 30s, failure_mode_deny: true,
		enable_x_ratelimit_headers: DRAFT_VERSION_03, rate_limit_service: {grpc_service: {envoy_grpc: {cluster_name: service}}},
		rate_limits: [{actions: [{generic_key: {descriptor_value: all}}]}]`)
	const closed = "rules: {action: DENY, policies: {a: {permissions: [{url_path: {path: {exact: /closed}}}], principals: [{any: true}]}}}"
	local := func(tokens int) string {
		return httpFilter("rbac.v3.RBAC", closed) + httpFilter("local_ratelimit.v3.LocalRateLimit", fmt.Sprintf(`stat_prefix: own,
			enable_x_ratelimit_headers: DRAFT_VERSION_03, token_bucket: {max_tokens: %d, fill_interval: 36000s},
			filter_enabled: {default_value: {numerator: 100}}, filter_enforced: {default_value: {numerator: 100}}`, tokens))
	}
	s.serve(bootstrapOf(staticCluster("service", "$SERVICE", "http2_protocol_options: {},"), httpListener{filters: local(1)},
		httpListener{fields: "address: $B,", filters: local(50)}, httpListener{fields: "address: $C,", filters: global}), "--domain", "mesh")
	for _, c := range []struct {
		what, want string
		got        reply
	}{
		{"a backend with less left", `200 [999] [1000, 1000;w=86400;name="early"]`, s.send("/", "x-ratelimit-remaining: 3")},
		{"the other filter's denial", "429 [0] [1]", s.send("/")},
		{"an allowed request", `200 [0] [1, 1;w=86400;name="once"]`, s.b.send("/once")},
		{"our denial", `429 [0] [1, 1;w=86400;name="once"]`, s.b.send("/once")},
	} {
		if got := fmt.Sprint(c.got.status, c.got.header["X-Ratelimit-Remaining"], c.got.header["X-Ratelimit-Limit"]); got != c.want {
			t.Errorf("%s: got %s, want %s", c.what, got, c.want)
		}
	}
	if got := s.b.statuses("403", "/closed").header; got["X-Ratelimit-Limit"] == nil || got["X-Ratelimit-Remaining"] == nil ||
		got["X-Ratelimit-Reset"] == nil {
		t.Errorf("a reply of Envoy's without such headers lacks one of ours: %v", got)
	}
	if got := s.c.statuses("200 429", "/").header["X-Ratelimit-Remaining"]; fmt.Sprint(got) != "[0]" {
		t.Errorf("the denial of a filter that calls the service too says that %s remain", got)
	}
}
