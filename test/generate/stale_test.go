package generate_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

// startAlone runs the service without a proxy, for tests that start and stop their own.
func startAlone(t *testing.T, policies string) *stack {
	t.Helper()
	if testing.Short() {
		t.Skip("needs Envoy")
	}
	s := &stack{client: client{t: t}, policies: kit.TempFile(t, "policies.yaml", policies)}
	s.service = labtest.NewService(t, lab.ServiceConfig{Flags: []string{"--policies", s.policies, kit.Budget(kit.RedisTimeout)}})
	return s
}

// fragment is the output of generate envoy.
type fragment struct {
	Filters  []any `yaml:"http_filters"`
	Clusters []any
}

func (s *stack) fragment(flags ...string) (f fragment) {
	s.t.Helper()
	out, stderr, err := s.run(append([]string{"generate", "envoy", "--service", s.service.GRPC, "--timeout", "30s"}, flags...)...)
	if err != nil || yaml.Unmarshal([]byte(out), &f) != nil {
		s.t.Fatalf("generate: %v\n%s%s", err, stderr, out)
	}
	kit.Lint(s.t, s.policies, out)
	return f
}

// startProxy runs an Envoy with a fragment, and makes s its client.
func (s *stack) startProxy(f fragment) *lab.Process {
	s.t.Helper()
	addrs, server := kit.Addresses(s.t, 2), kit.Backend(s.t, http.HandlerFunc(backend))
	at := func(addr string) string { return "address: {socket_address: " + kit.SocketAddress(addr) + "}" }
	items := func(list []any) string {
		text := must(json.Marshal(list))
		return string(text[1 : len(text)-1])
	}
	const filters = `"@type": type.googleapis.com/envoy.extensions.filters.`
	config := fmt.Sprintf(`{admin: {%s}, static_resources: {
  listeners: [{%s, filter_chains: [{filters: [{name: http, typed_config: {
    %snetwork.http_connection_manager.v3.HttpConnectionManager, stat_prefix: http, use_remote_address: true,
    route_config: {virtual_hosts: [{name: all, domains: ["*"], routes: [{match: {prefix: /}, route: {cluster: backend}}]}]},
    http_filters: [%s, {name: router, typed_config: {%[3]shttp.router.v3.Router}}]}}]}]}],
  clusters: [%[5]s, {name: backend, load_assignment: {cluster_name: backend, endpoints: [{lb_endpoints: [{endpoint: {%s}}]}]}}]}}`,
		at(addrs[0]), at(addrs[1]), filters, items(f.Filters), items(f.Clusters), at(server))
	s.addr = addrs[1]
	return kit.Envoy(s.t, addrs[0], config)
}

// shows checks that the status page and /state have each text now.
func (s *stack) shows(texts ...string) {
	s.t.Helper()
	for _, path := range []string{"/", "/state"} {
		page := s.admin(path)
		for _, text := range texts {
			if !strings.Contains(strings.ToLower(page), strings.ToLower(text)) {
				s.t.Errorf("%s does not say %q:\n%s", path, text, page)
			}
		}
	}
}

func (s *stack) awaitProxies(domain, state string, count int) {
	s.t.Helper()
	s.awaitMetric(fmt.Sprintf(`ratelimit_proxies\{domain="%s",state="%s"\} %d`, domain, state, count))
}

// awaitLine waits for a line of the log, and checks that there is only one.
func (s *stack) awaitLine(fields map[string]any) string {
	s.t.Helper()
	labtest.Eventually(s.t, fmt.Sprint("a line with ", fields), func() bool { return len(s.service.Lines(fields)) > 0 })
	lines := s.service.Lines(fields)
	if len(lines) > 1 {
		s.t.Errorf("the log repeats itself: %v", lines)
	}
	return fmt.Sprint(lines[0])
}

const allIsWell = "limits are enforced"

func TestAStaleProxyIsVisibleWithoutTraffic(t *testing.T) {
	t.Parallel()
	const ocr = "endpoint_id: ocr, match: {path_prefix: /ocr}, "
	s := startAlone(t, file(ocr+daily(2)))
	proxy := s.startProxy(s.fragment("--send", "matching"))
	s.awaitProxies("mesh", "current", 1)
	name := must(os.Hostname())

	s.reload(file(ocr + daily(2) + ", fail_mode: fail_open"))
	s.shows(allIsWell, name, "follows older policies while the service is down")
	s.awaitLine(map[string]any{"level": "warn", "state": "old_outage_rules"})

	s.reload(file("endpoint_id: ocr, match: {path_prefix: /v2/ocr}, "+daily(2), "endpoint_id: more, match: {path: /ocr/a}, "+perTenant+daily(2)))
	s.shows("1 proxy cannot enforce all policies", name, "does not call the service for /v2/ocr/**", "does not send header x-tenant", "ratelimit generate")
	if page := strings.ToLower(s.admin("/") + s.admin("/state")); strings.Contains(page, allIsWell) {
		t.Errorf("limits are said to be enforced:\n%s", page)
	}
	s.awaitProxies("mesh", "cannot_enforce", 1)
	s.want("200, 200, 200", "/v2/ocr") // It is true.

	if err := proxy.Stop(); err != nil {
		t.Fatal(err)
	}
	proxy = s.startProxy(s.fragment("--send", "matching"))
	s.awaitProxies("mesh", "current", 1)
	s.shows(allIsWell)
	line := s.awaitLine(map[string]any{"level": "error", "state": "cannot_enforce"})
	if !strings.Contains(line, "policy:ocr") || !strings.Contains(line, "ratelimit generate") || !strings.Contains(line, name) {
		t.Errorf("the log lacks the policy, the remedy or the proxy: %s", line)
	}
	s.awaitLine(map[string]any{"level": "info", "state": "cannot_enforce"})

	// With match, the new domain would be reported as unused, at about the time when the proxy is forgotten.
	s.reload(strings.Replace(file("endpoint_id: ocr, descriptor: [{key: a}], "+daily(2)), "mesh", "renamed", 1))
	s.shows("1 proxy cannot enforce all policies", "uses a domain that is not configured")
	s.awaitProxies("other", "unknown_domain", 1)
	if err := proxy.Stop(); err != nil {
		t.Fatal(err)
	}
	s.awaitProxies("other", "unknown_domain", 0)
	s.shows(allIsWell)
}

func TestAListenerThatLagsBehindItsClusterIsVisible(t *testing.T) {
	t.Parallel()
	s := startAlone(t, file("endpoint_id: all, "+perAddress+daily(9)))
	old := s.fragment()
	s.reload(file("endpoint_id: all, "+perAddress+daily(9), "endpoint_id: ocr, match: {path: /ocr}, "+perTenant+daily(2)))
	s.startProxy(fragment{Filters: old.Filters, Clusters: s.fragment().Clusters})
	s.awaitProxies("mesh", "current", 1)

	s.want("200 8", "/")
	s.shows(allIsWell, must(os.Hostname()), "may not enforce all policies")
	s.want("503", "/ocr", acme)
	s.shows("1 proxy cannot enforce all policies", must(os.Hostname()), "does not send header x-tenant")
	s.awaitProxies("mesh", "current", 0)
}

func TestAConditionThatAProxyDoesNotSendDeniesNobody(t *testing.T) {
	t.Parallel()
	s := startAlone(t, file("endpoint_id: all, "+perAddress+daily(9)))
	s.startProxy(s.fragment())
	s.reload(file(
		"endpoint_id: all, except: {headers: {x-staff: a}}, cost: {response_header: x-used}, "+perAddress+daily(9),
		"endpoint_id: bots, match: {headers: {x-bot: a}}, "+perTenant+daily(1),
	))
	s.want("200 8, 200 7, 200 6", "/")
	s.shows("1 proxy cannot enforce all policies", "does not send header x-bot")
}

func TestAProxyThatSendsDerivedDescriptorsGetsANotice(t *testing.T) {
	t.Parallel()
	s := startAlone(t, file("endpoint_id: ocr, match: {path_prefix: /ocr}, "+daily(1)))
	var f fragment
	if err := yaml.Unmarshal([]byte(`http_filters:
- name: limits
  typed_config:
    "@type": type.googleapis.com/envoy.extensions.filters.http.ratelimit.v3.RateLimit
    domain: mesh
    timeout: 30s
    rate_limit_service: {transport_api_version: V3, grpc_service: {envoy_grpc: {cluster_name: ratelimit.generated}}}
    rate_limits: [{actions: [{generic_key: {descriptor_key: endpoint_id, descriptor_value: ocr}}]}]
`), &f); err != nil {
		t.Fatal(err)
	}
	f.Clusters = s.fragment().Clusters
	delete(f.Clusters[0].(map[string]any), "health_checks")
	s.startProxy(f)

	s.want("200, 429", "/ocr")
	s.shows(allIsWell, "127.0.0.1", "edits of match, per and cost do not reach it")
	s.awaitProxies("mesh", "derived_descriptors", 1)
	s.awaitLine(map[string]any{"level": "warn", "state": "derived_descriptors"})
}

func TestABudgetThatGetsNoUsageIsVisible(t *testing.T) {
	t.Parallel()
	budget := func(id, key string) string {
		return "endpoint_id: " + id + ", " + perTenant + "cost: {response_metadata: 'llm:" + key + "'}, " + daily(9000)
	}
	s := start(t, file(budget("right", "tokens"), budget("misspelt", "total_tokens"),
		"endpoint_id: large, descriptor: [{key: endpoint_id, value: misspelt}, {key: tenant, value: large}], charge: after_response, "+daily(9000)))
	for range 20 {
		s.send("/", acme, "x-used: 60")
	}
	s.send("/", "x-tenant: large", "x-used: 60")
	s.awaitMetric(`ratelimit_policy_ends_total\{domain="mesh",endpoint_id="misspelt",usage="missing"\} 20`)
	s.awaitMetric(`ratelimit_policy_ends_total\{domain="mesh",endpoint_id="large",usage="missing"\} 1`)
	s.awaitMetric(`ratelimit_policy_ends_total\{domain="mesh",endpoint_id="right",usage="reported"\} 21`)
	if line := s.awaitLine(map[string]any{"level": "warn", "source": "response_metadata llm:total_tokens"}); !strings.Contains(line, "misspelt") {
		t.Errorf("the log does not name the policy: %s", line)
	}
	const notice = "the last 20 requests have ended without response_metadata llm:total_tokens"
	if page, state := s.admin("/"), s.admin("/state"); !strings.Contains(page, notice) || !strings.Contains(state, `"misspelt"`) || strings.Contains(state, `"right"`) {
		t.Errorf("the budget is not shown:\n%s\n%s", page, state)
	}
	if page := s.admin("/"); !strings.Contains(page, "stream_options.include_usage") {
		t.Errorf("the page does not name the likely cause:\n%s", page)
	}
}

func TestAProxyThatSendsAClaimAsAKeyIsNotSaidToLackIt(t *testing.T) {
	t.Parallel()
	const byOrg = "endpoint_id: all, match: {path: /a}, per: {org: {jwt_claim: org, if_missing: deny}}, "
	s := setup{}.start(t, file(byOrg+daily(9)))
	s.reload(file(byOrg+daily(9), "endpoint_id: noisy, match: {path: /b, claims: {org: noisy}}, always: deny"))
	s.statuses("200", "/b")
	const reason = "sends jwt_claim org only as text"
	s.shows("1 proxy cannot enforce all policies", reason)
	wantText(t, "the log", s.awaitLine(map[string]any{"level": "error", "state": "cannot_enforce"}), reason)
	said, _ := exec.CommandContext(t.Context(), kit.Binary(t), "lint", "--policies", s.policies, kit.TempFile(t, "envoy.yaml", s.config)).Output()
	wantText(t, "lint", strings.Join(strings.Fields(string(said)), " "), "policy noisy is enforced only in part: the proxy "+reason)
}
