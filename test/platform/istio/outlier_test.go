//go:build controlplane

package istio_test

import (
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
- {endpoint_id: open, match: {path: /open}, sliding_window: {limit: 100000, window: 1s}, fail_mode: fail_open}
`
	// ejectFor5xx is what the application's DestinationRule has before the reader follows the guide.
	ejectFor5xx = `outlierDetection:
  {consecutive5xxErrors: 5, consecutiveGatewayErrors: 5, baseEjectionTime: 300s, maxEjectionPercent: 100}`
)

// destinationRule returns that of the application. Each text sets fields of its outlierDetection.
func destinationRule(t *testing.T, texts ...string) string {
	t.Helper()
	var policy struct {
		OutlierDetection map[string]any `yaml:"outlierDetection,flow"`
	}
	for _, text := range texts {
		kit.Check(t, yaml.Unmarshal([]byte(text), &policy))
	}
	text, err := yaml.Marshal(policy)
	kit.Check(t, err)
	return `apiVersion: networking.istio.io/v1
kind: DestinationRule
metadata: {name: shop, namespace: shop}
spec:
  host: shop.shop.svc.cluster.local
  trafficPolicy:
    ` + string(text)
}

// With the fields of the guide, the gateway ejects a pod that refuses connections, but not one that fails closed.
func outlierDetection(t *testing.T) {
	m := start(t, setup{
		policies: outlierPolicies, flags: "--proxies sidecars", mode: "PERMISSIVE", enforcing: []pod{shop},
		others: destinationRule(t, ejectFor5xx, excerpt.IstioOutlierDetection.Text(t)),
	})
	outside := caller{to: gateway}
	awaitEjection := func(t *testing.T, path, detector string) {
		labtest.Eventually(t, "an ejection for "+detector, func() bool {
			outside.get(t, path)
			return kit.Stat(t, gateway.ip+":15000", "cluster.outbound.*shop.*ejections_enforced_"+detector) > 0
		})
		if status, _, body := outside.get(t, "/open"); body != "no healthy upstream" {
			t.Errorf("got %d %q for the fail-open path, want no healthy upstream", status, body)
		}
	}
	outside.expect(t, "200", "/closed")
	kit.Check(t, m.redis.Kill())

	t.Run("NoDetectorCountsStatuses", wantNoDetectorOfStatuses)
	t.Run("FailClosedKeepsThePod", func(t *testing.T) {
		outside.expect(t, strings.Repeat("503 ", 11)+"503", "/closed")
		outside.expect(t, unlimited, "/open")
	})
	t.Run("RefusedConnectionsEjectIt", func(t *testing.T) {
		const rule = " INPUT -p tcp --dport 15006 -j REJECT --reject-with tcp-reset"
		kit.Output(t, "nsenter", shop.enter(strings.Fields("iptables -A"+rule)...)...)
		t.Cleanup(func() { kit.Output(t, "nsenter", shop.enter(strings.Fields("iptables -D"+rule)...)...) })
		awaitEjection(t, "/open", "consecutive_local_origin_failure")
	})
	t.Run("WithoutTheFieldsFailClosedEjectsIt", func(t *testing.T) {
		m.others = destinationRule(t, ejectFor5xx)
		m.apply(t, m.generate(t))
		labtest.Eventually(t, "the new cluster, which has ejected nothing", func() bool {
			status, _, _ := outside.get(t, "/open")
			return status == http.StatusOK
		})
		awaitEjection(t, "/closed", "consecutive_(5xx|gateway_failure)")
	})
}

// wantNoDetectorOfStatuses checks the gateway's cluster, because the statistical detectors need more pods than one.
func wantNoDetectorOfStatuses(t *testing.T) {
	var dump struct {
		Configs []struct {
			Cluster struct {
				Name    string
				Outlier map[string]any `yaml:"outlier_detection"`
			}
		}
	}
	kit.Check(t, yaml.Unmarshal([]byte(gateway.admin(t, "/config_dump?resource=dynamic_active_clusters")), &dump))
	var got map[string]any
	for _, c := range dump.Configs {
		if c.Cluster.Name == "outbound|8080||shop.shop.svc.cluster.local" {
			got = c.Cluster.Outlier
		}
	}
	for field, want := range map[string]any{
		"enforcing_consecutive_5xx": 0, "enforcing_consecutive_gateway_failure": 0, "enforcing_success_rate": 0,
		"enforcing_failure_percentage": nil, // Envoy's default is 0.
	} {
		if got[field] != want {
			t.Errorf("istiod has made %v of the DestinationRule, want %s: %v", got, field, want)
		}
	}
}
