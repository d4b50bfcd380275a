//go:build slow

package deploy_test

import (
	"context"
	"fmt"
	"net/http"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

const envoyPolicies = `domain: mesh
policies:
  - {endpoint_id: generated, per: {tenant: {header: x-tenant}}, sliding_window: {limit: 1000, window: 1h}, fail_mode: fail_open}
  - {endpoint_id: written, descriptor: [{key: tenant}], sliding_window: {limit: 1000, window: 1h}, fail_mode: fail_closed}
`

// The alerts get what a real Envoy counts while clients are served or hang up, and after the service has died.
func TestEnvoyAlerts_ReadARealEnvoy(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{"generated", "istio", "hand-written"} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			service := labtest.NewService(t, lab.ServiceConfig{Policies: envoyPolicies})
			admin, edge := kit.Address(t), kit.Address(t)
			kit.Envoy(t, admin, envoyConfig(t, kind, envoyPolicies, admin, edge, service.GRPC))
			client := kit.Client{URL: "http://" + edge}
			const cluster = `cluster\.ratelimit(_generated)?\.`
			awaitStat := func(name string, want int) {
				t.Helper()
				labtest.Eventually(t, fmt.Sprint(name, " is ", want), func() bool { return kit.Stat(t, admin, name) == want })
			}
			wantAlerts := func(input map[string]string, alerts ...string) {
				t.Helper()
				wantFromRules(t, "../../../deploy/prometheus/envoy.rules.yaml", input,
					`count by (alertname) (ALERTS{alertstate="firing"})`, "1m", alerts...)
			}
			awaitStat(cluster+"membership_healthy", 1)

			start := envoySamples(t, admin)
			if got := client.Send(t, "/", "x-tenant: acme").Status; got != http.StatusOK {
				t.Fatalf("the first request gets %d", got)
			}
			kit.Check(t, service.Freeze())
			ctx, hangUp := context.WithCancel(t.Context())
			done := make(chan struct{})
			go func() { _, _ = client.Try(ctx, "/", "x-tenant: acme"); close(done) }()
			awaitStat(cluster+"upstream_rq_active", 1)
			hangUp()
			<-done
			awaitStat(cluster+"upstream_rq_active", 0)
			served := envoySamples(t, admin)
			wantAlerts(continuing(start, served))

			kit.Check(t, service.Kill())
			awaitStat(cluster+"membership_healthy", 0)
			client.Send(t, "/", "x-tenant: acme")
			failed := envoySamples(t, admin)
			wantAlerts(continuing(served, failed), `{alertname="RatelimitEnvoyGetsNoAnswer"}`,
				`{alertname="RatelimitEnvoyLosesCalls"}`, `{alertname="RatelimitEnvoyHasNoReplica"}`)

			// One call was answered and one has failed.
			wantFromRules(t, "../../../deploy/prometheus/envoy.rules.yaml", continuing(start, failed),
				`2 * ratelimit:envoy_errors:ratio`, "1m", "{}")
		})
	}
}

// A gRPC call that is denied has the status 200. The policy is in the early stage, whose counters have other names.
func TestEnvoyAlerts_CountWhatARealEnvoyStopsAndForwards(t *testing.T) {
	t.Parallel()
	const policies = `domain: mesh
policies:
  - {endpoint_id: login, match: {path: /login}, before_auth: true,
     sliding_window: {limit: 1, window: 1h}, fail_mode: fail_closed}
`
	for _, kind := range []string{"generated", "istio"} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			service := labtest.NewService(t, lab.ServiceConfig{Policies: policies})
			admin, edge := kit.Address(t), kit.Address(t)
			kit.Envoy(t, admin, envoyConfig(t, kind, policies, admin, edge, service.GRPC))
			client := kit.Client{URL: "http://" + edge}
			labtest.Eventually(t, "a denial", func() bool {
				return client.Send(t, "/login").Status == http.StatusTooManyRequests
			})

			start := envoySamples(t, admin)
			for range 10 {
				if got := client.Send(t, "POST /login", "content-type: application/grpc").Status; got != http.StatusOK {
					t.Fatalf("a denied gRPC call gets %d", got)
				}
			}
			for _, path := range []string{"/", "/direct", "/healthz"} {
				client.Send(t, path)
			}
			labtest.Eventually(t, "the health check is counted", func() bool {
				return kit.Stat(t, admin, `.*tracing\.health_check`) == 1
			})
			input := continuing(start, envoySamples(t, admin))
			var cases []ruleCase
			for query, want := range map[string][]string{
				`count(ALERTS)`: nil,
				`count(idelta(ratelimit:envoy_denials:sum[1m]) == 10)`:  {"{}"},
				`count(idelta(ratelimit:envoy_stopped:sum[1m]) == 10)`:  {"{}"},
				`count(idelta(ratelimit:envoy_forwarded:sum[1m]) == 1)`: {"{}"},
			} {
				cases = append(cases, ruleCase{kind, 10 * time.Second, input, query, map[string][]string{"1m": want}})
			}
			testRules(t, "../../../deploy/prometheus/envoy.rules.yaml", 10*time.Second, cases...)
		})
	}
}

// withHealthChecks has Envoy answer /healthz in a filter, and /direct in a route.
var withHealthChecks = strings.NewReplacer(
	"routes: [", "routes: [{match: {path: /direct}, direct_response: {status: 200}}, ",
	"http_filters:\n", `http_filters:
          - {name: health, typed_config: {
              "@type": type.googleapis.com/envoy.extensions.filters.http.health_check.v3.HealthCheck,
              pass_through_mode: false, headers: [{name: ":path", string_match: {exact: /healthz}}]}}
`)

func envoyConfig(t *testing.T, kind, policies, admin, edge, service string) string {
	t.Helper()
	backend := kit.Backend(t, http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	base := withHealthChecks.Replace(kit.Bootstrap(admin, edge, backend))
	var config string
	switch kind {
	case "hand-written": // A stat_prefix and a dot in a cluster's name change the names of the metrics.
		firstLine, _, _ := strings.Cut(base, "\n")
		config = firstLine + "\n" + strings.NewReplacer(
			"{address: 0.0.0.0, port_value: 10000}", kit.SocketAddress(edge),
			"{address: ratelimit.ratelimit.svc.cluster.local, port_value: 8081}", kit.SocketAddress(service),
			"{address: backend, port_value: 8080}", kit.SocketAddress(backend),
			": backend", ": api.example.com", "STRICT_DNS", "STATIC",
			"timeout: 0.25s", "stat_prefix: mine\n              timeout: 30s", "timeout: 0.5s", "timeout: 30s", "timeout: 2s", "timeout: 30s",
		).Replace(kit.Read(t, "../../../deploy/envoy/envoy.yaml"))
	case "istio": // Istio has no default tags, and ends the names of its own clusters with a semicolon.
		config = `stats_config:
  use_all_default_tags: false
  stats_tags:
  - {tag_name: cluster_name, regex: '^cluster(\.(.+);)'}
  - {tag_name: http_conn_manager_prefix, regex: '^http\.((.+);\.)'}
  stats_matcher:
    inclusion_list:
      patterns:
      - prefix: server
`
		patterns := regexp.MustCompile(`(?m)^ +- ('(?:cluster|http)\[.+')$`)
		for _, line := range patterns.FindAllStringSubmatch(kit.Read(t, "../../../docs/install/istio.md"), -1) {
			config += "      - safe_regex: {regex: " + line[1] + "}\n"
		}
		base = strings.Replace(base, "- name: backend\n", "- name: backend\n    alt_stat_name: outbound|80||shop.default.svc.cluster.local;\n", 1)
		base = strings.Replace(base, "stat_prefix: edge", "stat_prefix: inbound_0.0.0.0_80;", 1)
		fallthrough
	default:
		config += kit.Generate(t, kit.Binary(t), kit.TempFile(t, "policies.yaml", policies), service, base)
	}
	return config
}

// envoySamples returns the counters and gauges of an Envoy that have to do with rate limits or requests.
func envoySamples(t *testing.T, admin string) map[string]int {
	t.Helper()
	samples := map[string]int{}
	for line := range strings.Lines(kit.Page(t, admin, "/stats/prometheus?filter=ratelimit|^http")) {
		series, text, _ := strings.Cut(strings.TrimSpace(line), " ")
		if value, err := strconv.Atoi(text); err == nil && !strings.Contains(series, "_bucket{") {
			samples[series] = value
		}
	}
	return samples
}

// vmalert stores the result of a recording rule late. Here, the rules cannot see the last seconds of a recorded series.
func TestEnvoyAlerts_PageIfRecordedSeriesAreStoredLate(t *testing.T) {
	t.Parallel()
	selector := regexp.MustCompile(`(record: )?(ratelimit:\w+:\w+)(?:\[(\d+)s\]|\[1h\])?`)
	rules := kit.Read(t, "../../../deploy/prometheus/envoy.rules.yaml")
	for _, delay := range []int{5, 10} {
		late := kit.TempFile(t, "rules.yaml", selector.ReplaceAllStringFunc(rules, func(text string) string {
			parts := selector.FindStringSubmatch(text)
			if parts[1] != "" {
				return text
			}
			if seconds, err := strconv.Atoi(parts[3]); err == nil {
				text = fmt.Sprintf("%s[%ds]", parts[2], seconds-delay)
			}
			return fmt.Sprintf("%s offset %ds", text, delay)
		}))
		testRules(t, late, 5*time.Second, ruleCase{
			name: fmt.Sprint(delay, " s late"), interval: 15 * time.Second,
			input: map[string]string{
				"up": "1x12", "envoy_cluster_ratelimit_ok": "0+100x12", "envoy_cluster_ratelimit_error": "0+100x12",
			},
			query: `count(ALERTS{alertstate="firing", severity="page"})`,
			want:  map[string][]string{"150s": {"{}"}, "155s": {"{}"}, "160s": {"{}"}},
		})
	}
}

// With a failed call every 12 s, most scrapes find no new error.
func TestEnvoyAlerts_PageForAQuietProxyThatIsScrapedOften(t *testing.T) {
	t.Parallel()
	var counts []string
	for second := 0; second <= 120; second += 5 {
		counts = append(counts, fmt.Sprint(second/12))
	}
	testRules(t, "../../../deploy/prometheus/envoy.rules.yaml", 5*time.Second, ruleCase{
		interval: 5 * time.Second,
		input: map[string]string{
			"up": "1x24", "envoy_cluster_ratelimit_error": strings.Join(counts, " "),
			// A release of the chart records the same proxy. A rule that matches both series must not fail for that.
			`ratelimit:envoy_errors:sum{installation="other"}`: "0x24",
		},
		query: `count(ALERTS{alertstate="firing", severity="page"})`,
		want:  map[string][]string{"2m": {"{}"}},
	})
}

// continuing returns series in which the counters rise every 10 s as they did between two scrapes.
func continuing(before, after map[string]int) map[string]string {
	input := map[string]string{}
	for series, value := range after {
		step := max(value-before[series], 0)
		input[series] = fmt.Sprintf("%d+%dx9", value, step)
	}
	return input
}
