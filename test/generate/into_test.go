package generate_test

import (
	"bufio"
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/health"
	"google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"

	"github.com/honestlimit/ratelimit/internal/api/manifest"
	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

// site is a stack whose files of Envoy the test writes. In them, $A, $B and $C are free addresses, and $ADMIN, $BACKEND
// and $SERVICE those of their names. It is a client of $A.
type site struct {
	*stack
	b, c            client
	dir, envoyAdmin string
	variables       *strings.Replacer
	generated       map[string]string // the last output of --into for each file
}

func newSite(t *testing.T, policies string) *site {
	t.Helper()
	if testing.Short() {
		t.Skip("needs Envoy")
	}
	dir, addrs, server := t.TempDir(), kit.Addresses(t, 4), kit.Backend(t, http.HandlerFunc(backend))
	s := &site{
		stack: &stack{client: client{t: t, addr: addrs[0]}, issuer: kit.Issuer(t, dir)},
		b:     client{t: t, addr: addrs[1]}, c: client{t: t, addr: addrs[2]}, dir: dir, envoyAdmin: addrs[3],
		generated: map[string]string{},
	}
	s.policies = s.write("policies.yaml", policies)
	s.service = labtest.NewService(t, lab.ServiceConfig{Flags: []string{"--policies", s.policies, kit.Budget(kit.RedisTimeout)}})
	at := func(addr string) string {
		return `{"socket_address": {"address": "127.0.0.1", "port_value": ` + kit.Port(addr) + "}}"
	}
	s.variables = strings.NewReplacer(
		"$ADMIN", at(s.envoyAdmin), "$BACKEND", at(server), "$SERVICE", at(s.service.GRPC), "$A", at(addrs[0]),
		"$B", at(addrs[1]), "$C", at(addrs[2]), "$DIR", dir, "$TYPE", "type.googleapis.com/envoy.extensions",
	)
	return s
}

func (s *site) write(name, text string) string {
	s.t.Helper()
	path := filepath.Join(s.dir, name)
	kit.Write(s.t, path, text)
	return path
}

// into writes a file, replaces it by the output of --into, and returns the warnings.
func (s *site) into(name, text string, flags ...string) string {
	s.t.Helper()
	s.write(name, s.variables.Replace(text))
	return s.again(name, flags...)
}

func (s *site) again(name string, flags ...string) string {
	s.t.Helper()
	out, warnings, err := s.run(append([]string{
		"generate", "envoy", "--service", s.service.GRPC, "--timeout", "30s", "--into", filepath.Join(s.dir, name),
	}, flags...)...)
	if err != nil {
		s.t.Fatalf("generate: %v\n%s", err, warnings)
	}
	s.write(name, out)
	s.generated[name] = out
	return warnings
}

func (s *site) boot(name string) *lab.Process {
	s.t.Helper()
	kit.Lint(s.t, s.policies, slices.Collect(maps.Values(s.generated))...)
	return labtest.NewEnvoy(s.t, labtest.EnvoyConfig{Config: filepath.Join(s.dir, name), Admin: s.envoyAdmin})
}

// serve runs a bootstrap with the generated parts.
func (s *site) serve(text string, flags ...string) {
	s.t.Helper()
	s.into("envoy.yaml", text, flags...)
	s.boot("envoy.yaml")
}

// httpListener is a listener with one HttpConnectionManager. Its fields are YAML in flow style, and those of a mapping
// or list end with a comma.
type httpListener struct{ fields, manager, filters, route string }

const managerType = "$TYPE.filters.network.http_connection_manager.v3.HttpConnectionManager"

func (l httpListener) managerFields() string {
	return fmt.Sprintf(`%s stat_prefix: http, http_filters: [%s %s],
  route_config: {virtual_hosts: [{name: all, domains: ["*"], routes: [{match: {prefix: /}, route: {%s}}]}]}`,
		l.manager, l.filters, httpFilter("router.v3.Router", ""), cmp.Or(l.route, "cluster: backend"))
}

func (l httpListener) String() string {
	return fmt.Sprintf(`{%s filter_chains: [{filters: [{name: http, typed_config: {"@type": %s, %s}}]}]},`,
		cmp.Or(l.fields, "address: $A,"), managerType, l.managerFields())
}

func httpFilter(kind, fields string) string {
	return fmt.Sprintf(`{name: %s, typed_config: {"@type": $TYPE.filters.http.%[1]s, %s}},`, kind, fields)
}

func staticCluster(name, address, fields string) string {
	return fmt.Sprintf(`{%s name: %s, connect_timeout: 60s,
  load_assignment: {cluster_name: %[2]s, endpoints: [{lb_endpoints: [{endpoint: {address: %s}}]}]}},`, fields, name, address)
}

func bootstrapOf(clusters string, listeners ...any) string {
	return fmt.Sprintf(`admin: {address: $ADMIN}
node: {id: a, cluster: a}
bootstrap_extensions: [{name: internal, typed_config: {"@type": $TYPE.bootstrap.internal_listener.v3.InternalListener}}]
static_resources: {clusters: [%s %s], listeners: [%s]}
`, staticCluster("backend", "$BACKEND", ""), clusters, fmt.Sprint(listeners...))
}

const (
	// annsPassword has the SHA-1 hash of "secret".
	annsPassword = `users: {inline_string: "ann:{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ="}`
	asAnn        = "authorization: Basic YW5uOnNlY3JldA=="
	fromApp      = "origin: https://app.test"
	everyRequest = "endpoint_id: all, match: {path_prefix: /}, "
)

func TestInto_FailedLoginsAreLimitedAndThe429HasCORSHeaders(t *testing.T) {
	t.Parallel()
	s := newSite(t, file("endpoint_id: login, before_auth: true, "+perAddress+daily(3)))
	s.serve(strings.Replace(bootstrapOf("", httpListener{
		filters: httpFilter("cors.v3.Cors", "") + httpFilter("basic_auth.v3.BasicAuth", annsPassword),
	}), "name: all,", `name: all, typed_per_filter_config: {cors.v3.Cors: {"@type": $TYPE.filters.http.cors.v3.CorsPolicy,
  allow_origin_string_match: [{prefix: https}]}},`, 1))
	denied := s.want("401, 401, 401, 429", "/", fromApp)
	if got := denied.header.Get("Access-Control-Allow-Origin"); got != "https://app.test" {
		t.Errorf("the 429 allows the origin %q", got)
	}
}

func TestInto_ARemovedCredentialCountsAndAForgedIdentityDoesNot(t *testing.T) {
	t.Parallel()
	policy := func(header string) string {
		return fmt.Sprintf("endpoint_id: %s, match: {path: /%[1]s}, per: {id: {header: %[1]s, if_missing: skip}}, ", header) + daily(2)
	}
	s := newSite(t, file(policy("x-key"), policy("x-org")))
	s.serve(bootstrapOf("", httpListener{
		filters: httpFilter("api_key_auth.v3.ApiKeyAuth", "credentials: [{key: k, client: ann}], key_sources: [{header: x-key}], forwarding: {hide_credentials: true}") +
			httpFilter("header_mutation.v3.HeaderMutation", "mutations: {request_mutations: [{remove: x-org}]}") +
			httpFilter("jwt_authn.v3.JwtAuthentication", `rules: [{match: {prefix: /}, requires: {provider_name: p}}],
  providers: {p: {local_jwks: {filename: $DIR/jwks.json}, claim_to_headers: [{header_name: X-Org, claim_name: org}]}}`),
	}))
	s.want("200 1, 200 0, 429", "/x-key", "x-key: k", s.bearer("sub", "ann"))
	s.want("200, 200, 200", "/x-org", "x-key: k", s.bearer("sub", "ann"), "x-org: acme")
	s.want("200 1", "/x-org", "x-key: k", s.bearer("org", "acme"))
}

func TestInto_ATranscoderDefeatsNoPolicy(t *testing.T) {
	t.Parallel()
	// package o; message E {} service Ocr { rpc Read(E) returns (E) { option (google.api.http).get = "/v1/ocr"; } }
	const service = "CkUKB28ucHJvdG8SAW8iAwoBRTIqCgNPY3ISIwoEUmVhZBIELm8uRRoELm8uRSIPgtPkkwIJEgcvdjEvb2NyYgZwcm90bzM="
	s := newSite(t, file("endpoint_id: ocr, match: {path: /v1/ocr, methods: [GET]}, before_auth: true, "+perAddress+daily(2)))
	s.serve(strings.Replace(bootstrapOf("", httpListener{
		filters: httpFilter("basic_auth.v3.BasicAuth", annsPassword) +
			httpFilter("grpc_json_transcoder.v3.GrpcJsonTranscoder", "services: [o.Ocr], proto_descriptor_bin: "+service),
	}), "prefix: /", "prefix: /o.Ocr", 1))
	s.want("200 1, 200 0, 429", "/v1/ocr", asAnn)
	s.killService()
	s.wantUnavailable("/v1/ocr", asAnn)
}

func TestInto_ChainedListenersChargeOnce(t *testing.T) {
	t.Parallel()
	s := newSite(t, file(everyRequest+daily(9)))
	s.serve(bootstrapOf(
		staticCluster("internal", "{envoy_internal_address: {server_listener_name: internal}}", "")+staticCluster("loopback", "$B", "")+
			staticCluster("tunnel", "{envoy_internal_address: {server_listener_name: tunnel}}", ""),
		httpListener{route: "cluster: internal"},
		httpListener{fields: "name: internal, internal_listener: {},", route: "cluster: loopback"},
		httpListener{fields: "address: $B,"},
		`{address: $C, filter_chains: [{filters: [{name: tcp, typed_config: {"@type": $TYPE.filters.network.tcp_proxy.v3.TcpProxy, stat_prefix: tcp, cluster: tunnel}}]}]},`,
		httpListener{fields: "name: tunnel, internal_listener: {},"},
	))
	s.want("200 8, 200 7", "/")
	s.c.want("200 6, 200 5", "/")
}

func TestInto_AListenerWithoutClientAddressesIsStillLimited(t *testing.T) {
	t.Parallel()
	for _, manager := range []string{"use_remote_address: true,", "use_remote_address: true, xff_num_trusted_hops: 3,"} {
		s := newSite(t, file("endpoint_id: all, "+perAddress+daily(2)+", fail_mode: fail_open"))
		s.serve(bootstrapOf(staticCluster("internal", "{envoy_internal_address: {server_listener_name: internal}}", ""),
			httpListener{route: "cluster: internal"},
			httpListener{fields: "name: internal, internal_listener: {},", manager: manager},
		), "--listener", "internal")
		s.want("200 1, 200 0, 429", "/")
		s.killService()
		s.want("200, 200, 429", "/")
	}
}

func TestInto_TheAdminInterfaceAndTheServiceStayReachable(t *testing.T) {
	t.Parallel()
	s := newSite(t, file(everyRequest+daily(1)))
	s.into("envoy.yaml", bootstrapOf(staticCluster("admin", "$ADMIN", "")+staticCluster("limits", "$SERVICE", speaksHTTP2),
		httpListener{}, httpListener{fields: "address: $B,", route: "cluster: admin"}, httpListener{fields: "address: $C,", route: "cluster: limits"},
	), "--service", s.c.addr)
	s.boot("envoy.yaml")
	s.await("200 0", "/") // The health check passes once the listener is open.
	s.killService()
	s.b.want("200, 200", "/server_info")
}

const speaksHTTP2 = `typed_extension_protocol_options: {envoy.extensions.upstreams.http.v3.HttpProtocolOptions: {
  "@type": $TYPE.upstreams.http.v3.HttpProtocolOptions, explicit_http_config: {http2_protocol_options: {}}}},`

func TestInto_PROXYProtocolClientsHaveTheirOwnAddress(t *testing.T) {
	t.Parallel()
	const reader = `listener_filters: [{name: proxy, typed_config: {"@type": $TYPE.filters.listener.proxy_protocol.v3.ProxyProtocol}}],`
	s := newSite(t, file("endpoint_id: all, "+perAddress+daily(1)+", fail_mode: fail_open")+"overrides: [{when: {client: 192.0.2.9}, always: deny}]")
	s.serve(bootstrapOf("", httpListener{fields: reader + "address: $A,"}, httpListener{fields: reader + "address: $B,", manager: "use_remote_address: true,"}))
	want := func(status int, to client, address, forged string) {
		t.Helper()
		conn := must(net.Dial("tcp", to.addr))
		defer conn.Close()
		_ = conn.SetDeadline(time.Now().Add(labtest.Timeout))
		fmt.Fprintf(conn, "PROXY TCP4 %s 127.0.0.1 1000 80\r\nGET / HTTP/1.1\r\nhost: a.test\r\n%s\r\n\r\n", address, from+forged)
		if got := must(http.ReadResponse(bufio.NewReader(conn), nil)).StatusCode; got != status {
			t.Errorf("%s as %s: got %d, want %d", address, forged, got, status)
		}
	}
	eachHasABucket := func() {
		for i, to := range []client{s.client, s.b} {
			one, two := fmt.Sprintf("10.0.%d.1", i), fmt.Sprintf("10.0.%d.2", i)
			want(200, to, one, two)
			want(429, to, one, "198.51.100.1")
			want(200, to, two, one)
		}
	}
	want(429, s.client, "192.0.2.9", "198.51.100.1")
	eachHasABucket()
	s.killService()
	eachHasABucket()
}

func TestInto_ReadsWhatEnvoyReads(t *testing.T) {
	t.Parallel()
	const routes = `"route_config": {"virtual_hosts": [{"name": "all", "domains": ["*"], "routes": [{
  "match": {"prefix": "\/", "headers": [{"name": "x-id", "range_match": {"start": 9007199254740993, "end": 9007199254740994}}]},
  "direct_response": {"status": 200, "body": {"inline_string": "\/\ud83d\ude00\u2028` + "\t" + `"}}},
  {"match": {"prefix": "/"}, "route": {"cluster": "backend"}}]}]}`
	const manager = `"statPrefix": "http", ` + routes + `,
  "httpFilters": {"name": "router", "typedConfig": {"@type": "$TYPE.filters.http.router.v3.Router"}}`
	s := newSite(t, file(everyRequest+daily(9)))
	s.into("envoy.json", `{admin: {'address': $ADMIN}, "staticResources": {
  "listeners": [{"address": $A, "defaultFilterChain": {"filters": [{"name": "http", "typedConfig": {"@type": "`+managerType+`", `+manager+`}}]}},],
  "listeners": [[{"address": $B, "filter_chains": [{"filters": [{"name": "http", "typed_config": {
    "@type": "type.googleapis.com/xds.type.v3.TypedStruct", "type_url": "`+managerType+`", "value": {`+manager+`}}}]}]}]]},
  "staticResources": {"clusters": [{"name": "backend", "load_assignment": {"cluster_name": "backend",
    "endpoints": [{"lb_endpoints": [{"endpoint": {"address": $BACKEND}}]}]}}]}}`)
	s.boot("envoy.json")
	s.want("200 8", "/")
	s.b.want("200 7", "/")
	if got := must(io.ReadAll(s.want("200", "/", "x-id: 9007199254740993").body)); string(got) != "/😀\u2028\t" {
		t.Errorf("got the body %q", got)
	}
	s.killService()
	s.b.wantUnavailable("/")
}

func TestInto_AnAliasCarriesNoLimitToAnotherListener(t *testing.T) {
	t.Parallel()
	s := newSite(t, file(everyRequest+daily(9)))
	s.serve(bootstrapOf("", "{address: $B, name: before, filter_chains: &chains [{filters: [{name: http, typed_config: &http {\"@type\": "+
		managerType+", "+httpListener{}.managerFields()+"}}]}]}, ",
		"{address: $A, name: chosen, filter_chains: *chains}, ",
		"{address: $C, name: after, filter_chains: [{filters: [{name: http, typed_config: {<<: *http, stat_prefix: after}}]}]}",
	), "--listener", "chosen")
	s.want("200 8", "/")
	s.b.want("200", "/")
	s.c.want("200", "/")
}

func TestInto_EditsTheFilesOfLDSAndCDS(t *testing.T) {
	t.Parallel()
	const fromLDS = "dynamic_resources: {lds_config: {path_config_source: {path: $DIR/lds.yaml}}"
	for name, text := range map[string]string{
		"envoy.yaml": bootstrapOf("") + fromLDS + "}",
		"cds.yaml":   "resources: [" + staticCluster("other", "$BACKEND", `"@type": type.googleapis.com/envoy.config.cluster.v3.Cluster,`) + "]",
	} {
		t.Run(name, func(t *testing.T) {
			s := newSite(t, file(everyRequest+daily(9)))
			s.write("envoy.yaml", s.variables.Replace(bootstrapOf("")+fromLDS+", cds_config: {path_config_source: {path: $DIR/cds.yaml}}}"))
			s.into(name, text)
			s.into("lds.yaml", fmt.Sprint("resources: [", httpListener{fields: `"@type": type.googleapis.com/envoy.config.listener.v3.Listener, address: $A,`}, "]"))
			s.boot("envoy.yaml")
			s.want("200 8", "/")
		})
	}
}

func TestInto_HealthChecksCarryTheManifestOfEachDomain(t *testing.T) {
	t.Parallel()
	var sent atomic.Pointer[[]string]
	server := grpc.NewServer(grpc.UnaryInterceptor(func(ctx context.Context, r any, _ *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
		sent.Store(new(metadata.ValueFromIncomingContext(ctx, manifest.Header)))
		return next(ctx, r)
	}))
	grpc_health_v1.RegisterHealthServer(server, health.NewServer())
	socket := must(net.Listen("tcp", "127.0.0.1:0"))
	go func() { _ = server.Serve(socket) }()
	t.Cleanup(server.Stop)

	policies := file(everyRequest + daily(9))
	s := newSite(t, policies)
	s.into("envoy.yaml", bootstrapOf("", httpListener{fields: "name: a, address: $A,"}, httpListener{fields: "name: b, address: $B,"}))
	s.policies = s.write("shop.yaml", strings.Replace(policies, "mesh", "shop", 1))
	s.again("envoy.yaml", "--listener", "b", "--despite-mistakes", "--service", socket.Addr().String())
	s.boot("envoy.yaml")
	labtest.Eventually(t, "a health check", func() bool { return sent.Load() != nil })
	var domains []string
	for text := range strings.SplitSeq(strings.Join(*sent.Load(), ","), ",") {
		domains = append(domains, must(manifest.Parse(text)).Domain)
	}
	if slices.Sort(domains); fmt.Sprint(domains) != "[mesh shop]" {
		t.Errorf("got manifests for %v", domains)
	}
}

func TestInto_TheUsersMappersShapeThe503(t *testing.T) {
	t.Parallel()
	status := func(op string, code int) string {
		return fmt.Sprintf("{status_code_filter: {comparison: {op: %s, value: {default_value: %d, runtime_key: unused}}}}", op, code)
	}
	cel := func(text string) string {
		return `{extension_filter: {name: cel, typed_config: {"@type": $TYPE.access_loggers.filters.cel.v3.ExpressionFilter, expression: "` + text + `"}}}`
	}
	// mapper applies to the requests that name it in x-case, if they meet the filter.
	mapper := func(name, filter, fields string) string {
		return fmt.Sprintf(`{filter: {and_filter: {filters: [{header_filter: {header: {name: x-case, string_match: {exact: %q}}}}, %s]}},
  headers_to_add: [{header: {key: x-mapper, value: %[1]q}}], %[3]s},`, name, filter, fields)
	}
	mappers := mapper("403", status("EQ", 403), "status_code: 404") + mapper("4xx", status("LE", 499), "") +
		mapper("503", status("EQ", 503), "") + mapper("503", status("GE", 500), "status_code: 502") +
		mapper("5xx", status("GE", 500), "status_code: 502, body: {inline_string: later}") +
		mapper("flag", "{response_flag_filter: {flags: [UH, RLSE]}}", `body_format_override: {text_format_source: {inline_string: "%RESPONSE_CODE%: %LOCAL_REPLY_BODY%"}}`) +
		mapper("upstream", "{response_flag_filter: {flags: [UH]}}", "") +
		mapper("or", "{or_filter: {filters: ["+status("EQ", 403)+", {header_filter: {header: {name: origin}}}]}}", "") +
		mapper("grpc", "{grpc_status_filter: {statuses: [UNAVAILABLE]}}", "") + mapper("grpc-denied", "{grpc_status_filter: {statuses: [PERMISSION_DENIED]}}", "") +
		mapper("cel", cel("has(response.code) && response.code >= 500 && response.flags != 0"), "") +
		mapper("cel-403", cel("response.code == 403 || response.code_details.startsWith('rbac')"), "")
	const everything = `body_format: {json_format: {error: "%LOCAL_REPLY_BODY%"}},
  mappers: [{filter: {not_health_check_filter: {}}, headers_to_add: [{header: {key: x-mapper, value: everything}}]}]`
	const ours = `{"detail":"rate limiter unavailable"}`

	for _, send := range []string{"all", "matching"} { // The rbac filter makes the 503, or failure_mode_deny.
		t.Run(send, func(t *testing.T) {
			s := newSite(t, file("endpoint_id: ocr, match: {path: /ocr}, "+daily(9)))
			s.serve(bootstrapOf("", httpListener{manager: "local_reply_config: {mappers: [" + mappers + "]},"},
				httpListener{fields: "address: $B,", manager: "local_reply_config: {" + everything + "},"}), "--send", send)
			s.killService()
			want := func(to client, want string, headers ...string) {
				t.Helper()
				r := to.send("/ocr", headers...)
				if got := fmt.Sprint(r.status, " ", r.header.Values("X-Mapper"), " ", strings.TrimSpace(string(must(io.ReadAll(r.body))))); got != want {
					t.Errorf("%v: got %s, want %s", headers, got, want)
				}
			}
			for _, name := range []string{"none", "403", "4xx", "upstream", "or", "grpc-denied", "cel-403"} {
				want(s.client, "503 [] "+ours, "x-case: "+name)
			}
			for _, name := range []string{"503", "or", "grpc", "cel"} {
				want(s.client, "503 ["+name+"] "+ours, "x-case: "+name, fromApp)
			}
			want(s.client, "502 [5xx] later", "x-case: 5xx")
			want(s.client, "503 [flag] 503: rate limiter unavailable", "x-case: flag")
			want(s.b, `503 [everything] {"error":"rate limiter unavailable"}`)
		})
	}
}

func TestInto_AFilterOfAnotherDomainStandsBesideOurs(t *testing.T) {
	t.Parallel()
	const own = `domain: own
policies:
- {endpoint_id: own, descriptor: [{key: tenant}], sliding_window: {limit: 2, window: 1d}, fail_mode: fail_closed}`
	for _, send := range []string{"all", "matching"} {
		t.Run(send, func(t *testing.T) {
			policies := []string{"endpoint_id: closed, match: {path: /closed}, " + daily(9)}
			if send == "all" {
				policies = append(policies, "endpoint_id: open, match: {path: /open}, "+daily(2)+", fail_mode: fail_open")
			}
			s := newSite(t, file(policies...))
			theirs := labtest.NewService(t, lab.ServiceConfig{Policies: own, Flags: []string{kit.Budget(kit.RedisTimeout)}})
			s.serve(bootstrapOf(staticCluster("own", "{socket_address: {address: 127.0.0.1, port_value: "+strings.TrimPrefix(theirs.GRPC, "127.0.0.1:")+"}}", speaksHTTP2), httpListener{
				filters: httpFilter("ratelimit.v3.RateLimit", `domain: own, timeout: 30s, failure_mode_deny: true,
  rate_limit_service: {transport_api_version: V3, grpc_service: {envoy_grpc: {cluster_name: own}}}`),
				route: "cluster: backend, rate_limits: [{actions: [{request_headers: {header_name: x-tenant, descriptor_key: tenant}}]}]",
			}), "--send", send)
			s.want("200 8, 200 7, 429", "/closed", acme)
			s.want("200 6", "/closed")
			// The user's filter has allowed two requests and was not asked about the last. Ours has allowed three.
			want := "cluster.backend.ratelimit.generated.ok: 3\ncluster.backend.ratelimit.ok: 2\n"
			if got := kit.Page(t, s.envoyAdmin, `/stats?filter=backend.ratelimit.*ok$`); got != want {
				t.Errorf("got the counters\n%swant\n%s", got, want)
			}

			s.killService()
			s.wantUnavailable("/closed", other, "x-ratelimit-own-late: decided") // Their decision is not taken for ours.
			s.want("200, 429", "/uncovered", other)
			if send == "all" {
				s.want("200, 200", "/open", "x-tenant: third")
				s.want("429", "/open", "x-tenant: fourth")
			}

			if err := theirs.Kill(); err != nil {
				t.Fatal(err)
			}
			s.want("500", "/uncovered", acme) // Their error is not taken for ours.
		})
	}
}

func TestInto_RemoveUninstallsWithoutPoliciesOrService(t *testing.T) {
	t.Parallel()
	s := newSite(t, file(everyRequest+daily(1)))
	s.into("envoy.yaml", bootstrapOf("", httpListener{}))
	s.killService()
	remove := exec.CommandContext(t.Context(), kit.Binary(t), "generate", "envoy", "--remove", "--into", filepath.Join(s.dir, "envoy.yaml"))
	out, err := remove.CombinedOutput()
	if err != nil || strings.Contains(string(out), "ratelimit") {
		t.Fatalf("%v\n%s", err, out)
	}
	s.write("envoy.yaml", string(out))
	s.boot("envoy.yaml")
	s.want("200, 200", "/")
}
