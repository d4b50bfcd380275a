//go:build slow

// Package quotas_test runs the example of docs/guides/rlqs.md, and variants of it, with real Envoys.
package quotas_test

import (
	"context"
	"encoding/json"
	"flag"
	"net/http"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/internal/api/rlqs"
	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/test/lib/excerpt"
	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

func TestMain(m *testing.M) {
	flag.Parse()
	_ = flag.Set("test.parallel", "4") // Most of the time, the tests wait for a report.
	os.Exit(m.Run())
}

// example returns the policies and the filter of the documentation. Edits are pairs of a regular expression and what
// replaces it.
func example(t testing.TB, edits ...string) (policies, filter string) {
	t.Helper()
	text := excerpt.QuotaPolicies.Text(t) + "---\n" + excerpt.QuotaFilter.Text(t)
	for edit := range slices.Chunk(edits, 2) {
		form := regexp.MustCompile(edit[0])
		if !form.MatchString(text) {
			t.Fatalf("the example has no %q", edit[0])
		}
		text = form.ReplaceAllString(text, edit[1])
	}
	policies, filter, _ = strings.Cut(text, "---\n")
	return policies, filter
}

// theLimit is that of the example.
const theLimit = `token_bucket: \{rate: 10/s\}`

func serve(t testing.TB, policies string, redis *labtest.Server) *lab.Service {
	t.Helper()
	return labtest.NewService(t, lab.ServiceConfig{
		Policies: policies, Flags: []string{"--redis", redis.URL(), kit.Budget(kit.RedisTimeout)},
	})
}

func stats(t testing.TB, s *lab.Service) rlqs.Stats {
	t.Helper()
	var state struct{ Quotas rlqs.Stats }
	if err := json.Unmarshal([]byte(kit.Page(t, s.Admin, "/state")), &state); err != nil {
		t.Fatal(err)
	}
	return state.Quotas
}

type envoy struct {
	*lab.Process
	url, config string
}

// plainCluster has no health checks, which a scripted server would fail, and no timeout that a busy machine could reach.
const plainCluster = `- name: ratelimit
  load_assignment:
    cluster_name: ratelimit
    endpoints: [{lb_endpoints: [{endpoint: {address: {socket_address: {address: 127.0.0.1, port_value: SERVICE}}}}]}]
  typed_extension_protocol_options:
    envoy.extensions.upstreams.http.v3.HttpProtocolOptions:
      "@type": type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions
      explicit_http_config: {http2_protocol_options: {}}`

func startEnvoy(t testing.TB, filter, service string) envoy {
	t.Helper()
	return startEnvoyWithCluster(t, filter, plainCluster, service)
}

func startEnvoyWithCluster(t testing.TB, filter, cluster, service string) envoy {
	t.Helper()
	addrs := kit.Addresses(t, 3)
	cluster = strings.Replace(cluster, "SERVICE", kit.Port(service), 1)
	config := kit.TempFile(t, "envoy.yaml", strings.NewReplacer(
		"EDGE", kit.Port(addrs[0]), "ADMIN", kit.Port(addrs[1]), "BACKEND", kit.Port(addrs[2]),
		"# filter", strings.ReplaceAll(filter, "\n", "\n          "), "# cluster", strings.ReplaceAll(cluster, "\n", "\n  "),
	).Replace(kit.Read(t, "envoy.yaml")))
	return envoy{labtest.NewEnvoy(t, labtest.EnvoyConfig{Config: config, Admin: addrs[1]}), "http://" + addrs[0], config}
}

var client = &http.Client{Transport: &http.Transport{}}

// get returns the status of a request, 0 if there is no answer.
func (e envoy) get(path, tenant string) int {
	var headers []string
	if tenant != "" {
		headers = append(headers, "x-tenant: "+tenant)
	}
	reply, _ := kit.Client{URL: e.url, HTTP: client}.Try(context.Background(), path, headers...)
	return reply.Status
}

// send returns how many of n requests were admitted.
func (e envoy) send(tenant string, n int) (admitted int) {
	for range n {
		if e.get("/", tenant) == http.StatusOK {
			admitted++
		}
	}
	return admitted
}
