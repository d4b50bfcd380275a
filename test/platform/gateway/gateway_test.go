//go:build controlplane

// Package gateway_test runs the service under a real Envoy Gateway, and checks what clients and dashboards see: here in
// the place of envoyproxy/ratelimit, with the environment that it gets there, and in generated_test.go with the
// output of ratelimit generate. `make gateway` runs it.
package gateway_test

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/honestlimit/ratelimit/internal/commands/lint"
	"github.com/honestlimit/ratelimit/test/lib/excerpt"
	"github.com/honestlimit/ratelimit/test/lib/kit"
)

func TestGateway(t *testing.T) {
	if !isInside(t) {
		return
	}
	limits := []limit{hourly, counted, shadowed, usage, changing(1000000)}
	for _, c := range cases {
		limits = append(limits, c.limit)
	}
	g := start(t, limits)
	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			for _, e := range c.exchanges {
				e.check(t)
			}
		})
	}
	t.Run("the header tells the limit", testHeader)
	t.Run("the cost is known after the response", testUsage)
	t.Run("hits are counted", testMetrics)
	t.Run("a limit changes while requests come", g.testChange)
	t.Run("Envoy Gateway is restarted", g.testRestart)
	t.Run("Redis is killed", g.testRedisKilled)
	if peer == "" {
		t.Run("no request may pass uncounted", g.testDecided)
		t.Run("lint finds the routes where one may", g.testLint)
	}
}

// exchange is a request that is sent several times, and the statuses of the answers.
type exchange struct {
	request
	want string
}

func (e exchange) check(t *testing.T) {
	t.Helper()
	var got []string
	for range strings.Fields(e.want) {
		got = append(got, fmt.Sprint(e.send(t).status))
	}
	if diff := cmp.Diff(e.want, strings.Join(got, " ")); diff != "" {
		t.Errorf("%+v (-want +got):\n%s", e.request, diff)
	}
}

// cases are limits, and what clients get of them. Budgets are for a year because they are new when their unit begins, and
// hardly any run will cross the end of a year.
var cases = []struct {
	name string
	limit
	exchanges []exchange
}{
	{"requests: 0", blocked, []exchange{{request{path: "/blocked"}, "429 429"}}},
	{
		"for each value of a header",
		limit{`{clientSelectors: [{headers: [{name: x-user, type: Distinct}]}], limit: {requests: 3, unit: Year}}`, []string{"header"}},
		[]exchange{
			{request{path: "/header", user: "ann"}, "200 200 200 429 429"},
			{request{path: "/header", user: "bob"}, "200 200 200 429"},
			{request{path: "/header"}, "200 200 200 200"},
		},
	},
	{
		"for each client address",
		limit{`{clientSelectors: [{sourceCIDR: {type: Distinct, value: 127.0.0.0/8}}], limit: {requests: 2, unit: Year}}`, []string{"address"}},
		[]exchange{
			{request{path: "/address", from: "127.0.0.2"}, "200 200 429"},
			{request{path: "/address", from: "127.0.0.3"}, "200 200 429"},
		},
	},
	{
		"by path and method",
		limit{`{clientSelectors: [{path: {type: PathPrefix, value: /books/new}, methods: [{value: POST}]}], limit: {requests: 2, unit: Year}}`, []string{"books"}},
		[]exchange{
			{request{path: "/books/new", method: "POST"}, "200 200 429"},
			{request{path: "/books/new"}, "200 200 200"},
			{request{path: "/books", method: "POST"}, "200 200 200"},
		},
	},
	{
		"shared by two routes",
		limit{`{limit: {requests: 3, unit: Year}, shared: true}`, []string{"red", "blue"}},
		[]exchange{
			{request{path: "/red"}, "200 200"},
			{request{path: "/blue"}, "200 429"},
			{request{path: "/red"}, "429"},
		},
	},
}

// blocked is the route that start waits for: while it is open, no limit holds.
var blocked = limit{`{limit: {requests: 0, unit: Hour}}`, []string{"blocked"}}

var hourly = limit{`{limit: {requests: 3, unit: Hour}}`, []string{"hourly"}}

func testHeader(t *testing.T) {
	if got, want := (request{path: "/hourly"}).send(t).limit, "3, 3;w=3600"; got != want {
		t.Errorf("x-ratelimit-limit is %q, want %q", got, want)
	}
}

var usage = limit{`{
        clientSelectors: [{headers: [{name: x-user, type: Distinct}]}], limit: {requests: 20, unit: Year}, cost: {
        request: {from: Metadata, metadata: {namespace: usage, key: request}},
        response: {from: Metadata, metadata: {namespace: usage, key: response}}}}`, []string{"usage"}}

// A response is charged in full after its end, even if less is left. Requests that cost nothing show what is left then.
func testUsage(t *testing.T) {
	for _, step := range []struct {
		cost   int
		left   string
		status int // of the next request
	}{{15, "5", http.StatusOK}, {15, "0", http.StatusTooManyRequests}} {
		if got := (request{path: "/usage", user: "ann", cost: step.cost}).send(t); got.status != http.StatusOK {
			t.Fatalf("answered %d although something is left", got.status)
		}
		await(t, "the charge", func() error {
			got := request{path: "/usage", user: "ann"}.send(t)
			if got.remaining != step.left || got.status != step.status {
				return fmt.Errorf("answered %+v, want %+v", got, step)
			}
			return nil
		})
	}
	exchange{request{path: "/usage", user: "bob"}, "200"}.check(t)
}

var (
	counted  = limit{`{clientSelectors: [{headers: [{name: x-user, value: ann}]}], limit: {requests: 2, unit: Year}}`, []string{"counted"}}
	shadowed = limit{`{limit: {requests: 1, unit: Year}, shadowMode: true}`, []string{"shadowed"}}
)

// Dashboards find the metrics of envoyproxy/ratelimit, which tells them every 10 s. A limit in shadow mode only counts.
func testMetrics(t *testing.T) {
	exchange{request{path: "/counted", user: "ann"}, "200 200 429 429 429"}.check(t)
	exchange{request{path: "/shadowed"}, "200 200 200"}.check(t)
	var want []string
	for _, m := range []struct {
		name, route, rule string
		value             int
	}{
		{"near_limit", "counted", "rule-0-match-0", 1},
		{"near_limit", "shadowed", "rule-0-match--1", 1},
		{"over_limit", "counted", "rule-0-match-0", 3},
		{"over_limit", "shadowed", "rule-0-match--1", 2},
		{"shadow_mode", "shadowed", "rule-0-match--1", 2},
		{"total_hits", "counted", "rule-0-match-0", 5},
		{"total_hits", "shadowed", "rule-0-match--1", 3},
		{"within_limit", "counted", "rule-0-match-0", 2},
		{"within_limit", "shadowed", "rule-0-match--1", 1},
	} {
		route := "httproute/default/" + m.route + "/rule/0/match/0/*"
		want = append(want, fmt.Sprintf(`ratelimit_service_rate_limit_%s{domain="default/eg/http",key1="%s_%s",key2="%s_%s"} %d`,
			m.name, route, route, m.rule, m.rule, m.value))
	}
	await(t, "the metrics", func() error {
		var got []string
		for line := range strings.Lines(metrics(t)) {
			if strings.Contains(line, "/counted/") || strings.Contains(line, "/shadowed/") {
				got = append(got, strings.TrimSpace(line))
			}
		}
		if diff := cmp.Diff(want, got); diff != "" {
			return fmt.Errorf("(-want +got):\n%s", diff)
		}
		return nil
	})
}

func changing(requests int) limit {
	return limit{fmt.Sprintf(`{limit: {requests: %d, unit: Year}}`, requests), []string{"changing"}}
}

// No request is lost while a limit changes. Those that wait for the change are the traffic.
func (g *gateway) testChange(t *testing.T) {
	g.apply(t, changing(1))
	var seen []int
	await(t, "the new limit", func() error {
		got := request{path: "/changing"}.send(t)
		if seen = append(seen, got.status); got.status != http.StatusTooManyRequests {
			return fmt.Errorf("answered %+v", got)
		}
		return nil
	})
	if got := slices.Compact(seen); !slices.Equal(got, []int{http.StatusOK, http.StatusTooManyRequests}) {
		t.Errorf("answers while the limit changes: %d, want 200, then 429", got)
	}
}

// Limits hold while Envoy Gateway is away and when it comes back, and then the changes of the meantime arrive.
func (g *gateway) testRestart(t *testing.T) {
	if err := g.controller.Stop(); err != nil {
		t.Fatal(err)
	}
	g.apply(t, changing(2000000))
	exchange{request{path: "/blocked"}, "429"}.check(t)
	g.startController(t)
	await(t, "the new limit", func() error {
		exchange{request{path: "/blocked"}, "429"}.check(t)
		if got := (request{path: "/changing"}).send(t); !strings.HasPrefix(got.limit, "2000000,") {
			return fmt.Errorf("answered %+v", got)
		}
		return nil
	})
}

func (g *gateway) testRedisKilled(t *testing.T) {
	g.redis.Kill()
	var passed int
	var slowest time.Duration
	for range 10 {
		got := request{path: "/header", user: "eve"}.send(t)
		slowest = max(slowest, got.took)
		switch got.status {
		case http.StatusOK:
			passed++
		case http.StatusTooManyRequests:
		default:
			t.Errorf("answered %d", got.status)
		}
	}
	if peer != "" {
		// envoyproxy/ratelimit lets everything pass, and may let Envoy wait until it gives up.
		if passed != 10 {
			t.Errorf("%d of 10 requests passed, want all", passed)
		}
	} else {
		// This service is meant to be better: it answers in time, and each process meters by the rate of the rule, 3 a year.
		if passed < 1 || passed > 3 {
			t.Errorf("%d of 10 requests passed, want 1 to 3", passed)
		}
		if slowest >= envoyTimeout {
			t.Errorf("the slowest answer took %v, so it was Envoy's own", slowest)
		}
	}
	g.redis.Restart()
	clients := 0
	await(t, "Redis to be used again", func() error {
		clients++
		var got []int
		for range 4 {
			got = append(got, request{path: "/header", user: fmt.Sprint("client", clients)}.send(t).status)
		}
		if !slices.Equal(got, []int{200, 200, 200, 429}) {
			return fmt.Errorf("a new client is answered %d", got)
		}
		return nil
	})
}

// The example of deploy/envoy-gateway refuses what Envoy Gateway by itself lets pass.
func (g *gateway) testDecided(t *testing.T) {
	const route = `
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: api, namespace: default}
spec:
  parentRefs: [{name: eg}]
  rules:
  - matches: [{path: {type: PathPrefix, value: /api}}]
    backendRefs: [{group: gateway.envoyproxy.io, kind: Backend, name: backend}]
---
`
	example := strings.ReplaceAll(kit.Read(t, "../../../deploy/envoy-gateway/limit.yaml"), "x-tenant", "x-user")
	kit.Write(t, g.dir+"/resources/api.yaml", route+example)
	ann := request{path: "/api", user: "ann"}
	for _, step := range []struct {
		request
		status int
	}{{request{path: "/api"}, http.StatusForbidden}, {ann, http.StatusOK}, {ann, http.StatusTooManyRequests}} {
		await(t, "the example", func() error {
			if got := step.send(t); got.status != step.status {
				return fmt.Errorf("%+v is answered %d", step, got.status)
			}
			return nil
		})
	}
	await(t, "the output of the guide", func() error {
		first := request{path: "/api", user: fmt.Sprint(time.Now().UnixNano())}.send(t)
		output := fmt.Sprintf("`%d OK` with `x-ratelimit-remaining: %s`", first.status, first.remaining)
		if output != excerpt.GatewayDropInAnswer.Text(t) {
			return fmt.Errorf("the guide does not show %q", output)
		}
		return nil
	})
	await(t, "the circuit breakers and the keepalive of the example", func() error {
		admin := strings.TrimSpace(kit.Read(t, g.admins[0]))
		clusters := kit.Page(t, admin, "/config_dump?resource=dynamic_active_clusters&name_regex=ratelimit_cluster")
		if !strings.Contains(clusters, `"max_requests": 65536`) || !strings.Contains(clusters, `"connection_keepalive"`) {
			return fmt.Errorf("the cluster does not have them:\n%s", clusters)
		}
		return nil
	})
	if err := g.service.Stop(); err != nil {
		t.Fatal(err)
	}
	exchange{ann, "403 403"}.check(t)
	exchange{request{path: "/header", user: "ann"}, "200 200"}.check(t)
}

// Without the header, testDecided was refused on the route "api", and a case was not counted on the route "header". The
// limit of the route "usage" needs it, too.
func (g *gateway) testLint(t *testing.T) {
	found, err := lint.Run(lint.Config{Files: g.dumps(t)})
	if err != nil {
		t.Fatal(err)
	}
	var uncounted []string
	for _, r := range found.Results {
		if r.Check == "dropped" {
			uncounted = append(uncounted, r.Where...)
		}
	}
	var want []string
	for _, name := range []string{"header", "usage"} {
		want = append(want, fmt.Sprintf("route httproute/default/%s/rule/0/match/0/* of listener default/eg/http", name))
	}
	if diff := cmp.Diff(want, uncounted); diff != "" {
		t.Errorf("routes where a request may pass uncounted (-want +got):\n%s", diff)
	}
}
