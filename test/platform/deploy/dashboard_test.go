//go:build slow

package deploy_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	commonv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/common/ratelimit/v3"
	ratelimitv3 "github.com/envoyproxy/go-control-plane/envoy/service/ratelimit/v3"
	"github.com/grafana/grafana-foundation-sdk/go/cog/plugins"
	"github.com/grafana/grafana-foundation-sdk/go/dashboard"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

const dashboardPolicies = `domain: mesh
policies:
  - {endpoint_id: e, descriptor: [{key: e}], sliding_window: {limit: 10, window: 1h}, fail_mode: fail_closed}
  - {endpoint_id: s, descriptor: [{key: s}], sliding_window: {limit: 1, window: 1h}, shadow: true, fail_mode: fail_open}
  - {endpoint_id: o, descriptor: [{key: o}], sliding_window: {limit: 10, window: 1h}, fail_mode: fail_open}
  - {endpoint_id: w, match: {path: /w}, token_bucket: {burst: 1, rate: 100/s}, max_delay: 5s, fail_mode: fail_open}
`

// Every query of the dashboard, and every alert, is run by a real Prometheus on the metrics of two services: one under
// Sentinels, and one without its Redis.
func TestDashboard_ShowsRunningServices(t *testing.T) {
	run(t, ".", nil, "scripts/needs.sh", "prometheus", "redis-server")
	dead := kit.Address(t)
	var services []*lab.Service
	apis := kit.Addresses(t, 2)
	for i, redis := range []string{labtest.NewSentinel(t, lab.Config{}).URL(), "redis://" + dead} {
		flags := []string{"--redis", redis, "--http", apis[i]}
		services = append(services, labtest.NewService(t, lab.ServiceConfig{Policies: dashboardPolicies, Flags: flags}))
	}
	p := newPrometheus(t, services[0].Admin, services[1].Admin)
	labtest.Eventually(t, "Prometheus has seen both services", func() bool {
		return strings.Contains(p.query(t, "count(ratelimit_build_info)"), `"2"`)
	})
	for _, s := range services {
		request(t, s.GRPC, "e", 12)
		request(t, s.GRPC, "misspelt", 1)
		request(t, s.GRPC, "s", 2)
		request(t, s.GRPC, "o", 1)
	}
	variables := strings.NewReplacer("$__rate_interval", "1m", "$domain", "mesh", "$policy", ".*")
	for _, expr := range expressions(t) {
		expr = variables.Replace(expr)
		labtest.Eventually(t, "a result of "+expr, func() bool {
			requestThatMayWait(t, apis[0]) // A quantile needs observations between two scrapes.
			got := p.query(t, expr)
			return strings.Contains(got, `"value"`) && !strings.Contains(got, "NaN")
		})
	}

	// Without Redis, the fallback limiter allows the requests of o, and those of e get 503.
	queries := expressions(t)
	share := queries[slices.IndexFunc(queries, func(q string) bool { return strings.Contains(q, "policy_denied_total") })]
	for policy, want := range map[string]string{"o": `"0"]`, "e": `"1"]`} {
		only := fmt.Sprintf(`endpoint_id=%q, instance=%q`, policy, services[1].Admin)
		expr := variables.Replace(strings.ReplaceAll(share, `endpoint_id=~"$policy"`, only))
		request(t, services[1].GRPC, policy, 1)
		labtest.Eventually(t, "the share "+want+" for "+expr, func() bool { return strings.Contains(p.query(t, expr), want) })
	}

	labtest.Eventually(t, "every alert is evaluated, and one sees that Redis is gone", func() bool {
		var answer struct {
			Data struct {
				Groups []struct {
					Rules []struct{ Name, Health, State, LastError string }
				}
			}
		}
		if err := json.Unmarshal([]byte(kit.Client{URL: p.url}.Send(t, "/api/v1/rules").Body), &answer); err != nil {
			t.Fatal(err)
		}
		evaluated, isSeen := 0, false
		for _, g := range answer.Data.Groups {
			for _, r := range g.Rules {
				if r.Health == "err" {
					t.Fatalf("%s: %s", r.Name, r.LastError)
				}
				if r.Health == "ok" {
					evaluated++
				}
				isSeen = isSeen || r.Name == "RatelimitBreakerOpen" && r.State != "inactive"
			}
		}
		return isSeen && evaluated == len(readRules(t, ruleFiles...))
	})
}

// expressions returns the queries of the dashboard, which must be as Grafana wants it.
func expressions(t *testing.T) (list []string) {
	t.Helper()
	text := []byte(kit.Read(t, "../../../deploy/grafana/ratelimit.json"))
	plugins.RegisterDefaultPlugins()
	board := new(dashboard.Dashboard) //nolint:staticcheck // Its successor is not understood by older Grafanas.
	// If all is well it returns an empty list of errors, which is not nil.
	if err := board.UnmarshalJSONStrict(text); err != nil && err.Error() != "" {
		t.Errorf("Grafana would not understand the dashboard: %v", err)
	}
	var queries struct {
		Panels []struct{ Targets []struct{ Expr string } }
	}
	if err := json.Unmarshal(text, &queries); err != nil {
		t.Fatal(err)
	}
	for _, p := range queries.Panels {
		for _, target := range p.Targets {
			list = append(list, target.Expr)
		}
	}
	if len(list) < 10 {
		t.Fatalf("the dashboard has only %d queries", len(list))
	}
	return list
}

// request asks the service at addr n times about a descriptor with this key.
func request(t *testing.T, addr, key string, n int) {
	t.Helper()
	conn, err := grpc.NewClient(addr, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	for range n {
		// Without Redis, the answer is an error.
		_, _ = ratelimitv3.NewRateLimitServiceClient(conn).ShouldRateLimit(t.Context(), &ratelimitv3.RateLimitRequest{
			Domain: "mesh", Descriptors: []*commonv3.RateLimitDescriptor{
				{Entries: []*commonv3.RateLimitDescriptor_Entry{{Key: key, Value: "x"}}},
			},
		})
	}
}

func requestThatMayWait(t *testing.T, api string) {
	t.Helper()
	const check = `{"domain": "mesh", "can_wait": true, "request": {"method": "GET", "url": "/w"}}`
	response, err := http.Post("http://"+api+"/v1/check", "application/json", strings.NewReader(check))
	kit.Check(t, err)
	response.Body.Close()
}

// prometheus is a Prometheus with the alerts of deploy/prometheus.
type prometheus struct{ url string }

func newPrometheus(t *testing.T, targets ...string) prometheus {
	t.Helper()
	dir := t.TempDir()
	config := fmt.Sprintf(`
global: {scrape_interval: 250ms, evaluation_interval: 250ms}
rule_files: [%s]
scrape_configs: [{job_name: ratelimit, static_configs: [{targets: ["%s"]}]}]
`, filepath.Join(kit.Root(t), "deploy", "prometheus", "*.rules.yaml"), strings.Join(targets, `", "`))
	kit.Write(t, filepath.Join(dir, "prometheus.yml"), config)
	addr := kit.Address(t)
	p := kit.Start(t, lab.Command{Path: "prometheus", Args: []string{
		"--config.file", filepath.Join(dir, "prometheus.yml"), "--storage.tsdb.path", filepath.Join(dir, "data"),
		"--web.listen-address", addr,
	}})
	s := prometheus{"http://" + addr}
	kit.AwaitReady(t, p, lab.HTTPOK(s.url+"/-/ready"))
	return s
}

// query returns Prometheus' answer, and fails the test if the query has a mistake.
func (s prometheus) query(t *testing.T, expr string) string {
	t.Helper()
	answer := kit.Client{URL: s.url}.Send(t, "/api/v1/query?"+url.Values{"query": {expr}}.Encode()).Body
	if !strings.Contains(answer, `"status":"success"`) {
		t.Fatalf("%s: %s", expr, answer)
	}
	return answer
}
