package generate_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/honestlimit/ratelimit/test/lib/excerpt"
	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

const (
	outlierPolicies = `domain: mesh
policies:
- {endpoint_id: closed, match: {path: /closed}, sliding_window: {limit: 1000, window: 1h}, fail_mode: fail_closed}
- {endpoint_id: open, match: {path: /open}, sliding_window: {limit: 1000, window: 1h}, fail_mode: fail_open}
`
	// ejectAnyHost leaves the detectors at their defaults.
	ejectAnyHost = "outlier_detection: {base_ejection_time: 300s, max_ejection_percent: 100}"
	// everyDetector enforces all detectors that count statuses, and lets a few requests to two hosts trigger them.
	everyDetector = `outlier_detection: {interval: 0.2s, base_ejection_time: 300s, max_ejection_percent: 100,
  enforcing_consecutive_5xx: 100, enforcing_consecutive_gateway_failure: 100,
  enforcing_success_rate: 100, success_rate_minimum_hosts: 2, success_rate_request_volume: 1,
  success_rate_stdev_factor: 500,
  enforcing_failure_percentage: 100, failure_percentage_minimum_hosts: 2, failure_percentage_request_volume: 1}`
)

// outlierCluster returns an item of a list of clusters. Each text sets fields of its outlier_detection.
func outlierCluster(t *testing.T, name string, hosts []string, texts ...string) string {
	t.Helper()
	var cluster struct {
		Outlier map[string]any `yaml:"outlier_detection"`
	}
	for _, text := range texts {
		kit.Check(t, yaml.Unmarshal([]byte(text), &cluster))
	}
	var endpoints []string
	for _, host := range hosts {
		endpoints = append(endpoints, "{endpoint: {address: {socket_address: "+kit.SocketAddress(host)+"}}}")
	}
	return fmt.Sprintf(`  - name: %[1]s
    outlier_detection: %[2]s
    load_assignment: {cluster_name: %[1]s, endpoints: [{lb_endpoints: [%[3]s]}]}
`, name, must(json.Marshal(cluster.Outlier)), strings.Join(endpoints, ", "))
}

// A second Envoy calls the one with the limits and a healthy host, through the cluster that a request names.
func TestCallersWithTheGuidesOutlierDetectionDoNotEjectForFailClosed(t *testing.T) {
	t.Parallel()
	s := start(t, outlierPolicies)
	detectors := []string{"consecutive_5xx", "consecutive_gateway_failure", "success_rate", "failure_percentage"}
	guide, healthy := excerpt.EnvoyOutlierDetection.Text(t), kit.Backend(t, http.HandlerFunc(backend))
	addrs := kit.Addresses(t, 3)
	admin, caller, refusing := addrs[0], client{t: t, addr: addrs[1]}, addrs[2]
	config := strings.Replace(kit.Bootstrap(admin, caller.addr, healthy), "cluster: backend", "cluster_header: x-to", 1)
	config += outlierCluster(t, "guide", []string{s.addr, healthy}, everyDetector, guide)
	config += outlierCluster(t, "refusing", []string{refusing, healthy}, ejectAnyHost, guide)
	for _, d := range detectors { // Each control lacks one field of the guide.
		enforced := "outlier_detection: {enforcing_" + d + ": 100}"
		config += outlierCluster(t, d, []string{s.addr, healthy}, everyDetector, guide, enforced)
	}
	kit.Envoy(t, admin, config)
	ejections := func(cluster, kind string) int {
		return kit.Stat(t, admin, "cluster."+cluster+".outlier_detection.ejections_"+kind)
	}
	sendUntil := func(cluster, kind string) {
		t.Helper()
		labtest.Eventually(t, "ejections_"+kind+" in the cluster "+cluster, func() bool {
			for range 4 {
				caller.send("/closed", "x-to: "+cluster).Close()
			}
			return ejections(cluster, kind) > 0
		})
	}

	s.redis.Kill()
	s.wantUnavailable("/closed")
	for _, d := range detectors {
		sendUntil(d, "enforced_"+d)
		sendUntil("guide", "detected_"+d)
	}
	if got := ejections("guide", "enforced_total"); got != 0 {
		t.Errorf("the caller has made %d ejections for the 503 of fail_closed, want none", got)
	}
	caller.want("200, 200, 200, 200", "/open", "x-to: guide")

	sendUntil("refusing", "enforced_consecutive_local_origin_failure")
	caller.want("200, 200, 200, 200", "/open", "x-to: refusing")
}

func TestGenerateIstioNotesOutlierDetectionIfSidecarsFailClosed(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		proxies, failure string
		want             bool
	}{
		{"sidecars", "fail_closed", true},
		{"both", "fail_closed", true},
		{"gateways", "fail_closed", false},
		{"sidecars", "fail_open", false},
	} {
		policies := kit.TempFile(t, "policies.yaml", strings.Replace(outlierPolicies, "fail_closed", c.failure, 1))
		s := &stack{client: client{t: t}, policies: policies}
		_, said, err := s.run("generate", "istio", "--proxies", c.proxies)
		kit.Check(t, err)
		if got := strings.Contains(said, "install/istio.md#outlier-detection"); got != c.want {
			t.Errorf("with %+v, generate says %q", c, said)
		}
	}
}
