//go:build slow

package deploy_test

import (
	"encoding/json"
	"fmt"
	"regexp"
	"strings"
	"testing"

	monitoringv1 "github.com/prometheus-operator/prometheus-operator/pkg/apis/monitoring/v1"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"

	"github.com/honestlimit/ratelimit/test/lib/kit"
)

func TestMonitoring_RulesSeeOnlyTheirRelease(t *testing.T) {
	t.Parallel()
	all := render(t, `monitoring: {enabled: true, envoySelector: {namespace: 'shop|a\.b', app: edge}}`)
	spec := get[*monitoringv1.PrometheusRule](all, "ratelimit").Spec
	selector := regexp.MustCompile(`\b(up|ratelimit[_:][a-z0-9_:]+)\b(\{[^}]*)?`)
	count := 0
	for _, group := range spec.Groups {
		count += len(group.Rules)
		for _, r := range group.Rules {
			for _, s := range selector.FindAllString(r.Expr.String(), -1) {
				if group.Name != "ratelimit-envoy" && !strings.Contains(s, `{namespace="ratelimit", job="ratelimit"`) {
					t.Errorf("%s%s reads %s of every release", r.Alert, r.Record, s)
				}
			}
		}
	}
	if want := len(readRules(t, "ratelimit.rules.yaml", "envoy.rules.yaml")); count != want {
		t.Errorf("the chart has %d rules, want %d", count, want)
	}

	text, err := json.Marshal(spec)
	kit.Check(t, err)
	wantFromRules(t, kit.TempFile(t, "rules.yaml", string(text)), map[string]string{
		`ratelimit_build_info{namespace="staging",job="ratelimit"}`:                                     "1x9",
		`ratelimit_build_info{namespace="ratelimit",job="other"}`:                                       "1x9",
		`ratelimit_problems{namespace="staging",job="ratelimit",kind="overload",severity="failure"}`:    "1x9",
		`ratelimit_problems{namespace="ratelimit",job="ratelimit",kind="evictions",severity="failure"}`: "1x9",

		`envoy_cluster_ratelimit_error{namespace="shop",app="edge"}`:                 "0+10x9",
		`envoy_cluster_ratelimit_error{namespace="staging",app="edge"}`:              "0+10x9",
		`ratelimit:envoy_errors:ratio{namespace="staging",installation="a/another"}`: "1x9",
	}, `count by (alertname, namespace, installation) (ALERTS{alertstate="firing", severity="page"})`, "80s",
		`{alertname="RatelimitGone",namespace="ratelimit"}`, `{alertname="RatelimitProblem",namespace="ratelimit"}`,
		`{alertname="RatelimitEnvoyGetsNoAnswer",namespace="shop",installation="ratelimit/ratelimit"}`)
}

func TestMonitoring_ScrapesTheConsoleWithoutItsPages(t *testing.T) {
	t.Parallel()
	const name = "ratelimit-console"
	all := render(t, "{console: {enabled: true}, monitoring: {enabled: true, envoySelector: null}, env: [{name: TZ, value: UTC}]}")
	container := get[*appsv1.Deployment](all, name).Spec.Template.Spec.Containers[0]
	service, monitor := get[*corev1.Service](all, name), get[*monitoringv1.ServiceMonitor](all, name).Spec
	ingress := get[*networkingv1.NetworkPolicy](all, name).Spec.Ingress
	port := container.Ports[0]
	for _, c := range []struct {
		name      string
		got, want any
	}{
		{"variables", container.Env, []corev1.EnvVar{{Name: "RATELIMIT_METRICS", Value: fmt.Sprint(":", port.ContainerPort)}, {Name: "TZ", Value: "UTC"}}},
		{"a flag that released images reject", strings.Contains(fmt.Sprint(container.Args), "--metrics"), false},
		{"pages on loopback", strings.Contains(fmt.Sprint(container.Args), "--listen=127.0.0.1:"), true},
		{"Service port", service.Spec.Ports[0].Port, port.ContainerPort},
		{"scraped Service", monitor.Selector.MatchLabels, service.Labels},
		{"scraped port", monitor.Endpoints[0].Port, service.Spec.Ports[0].Name},
		{"job", *monitor.Endpoints[0].RelabelConfigs[0].Replacement, "ratelimit"},
		{"admitted port", ingress[0].Ports[0].Port, port.Name},
		{"admitted pods", ingress[0].From[0].PodSelector.MatchLabels, "map[app.kubernetes.io/name:prometheus]"},
	} {
		if fmt.Sprint(c.got) != fmt.Sprint(c.want) {
			t.Errorf("%s: got %v, want %v", c.name, c.got, c.want)
		}
	}

	all = render(t, "console: {enabled: true}")
	if get[*corev1.Service](all, name) != nil || get[*appsv1.Deployment](all, name).Spec.Template.Spec.Containers[0].Env != nil {
		t.Error("the console opens a port without monitoring")
	}
}
