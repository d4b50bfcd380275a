//go:build slow

// Package deploy_test checks what operators take from deploy/, with the real tools:
//
//   - The Helm chart is rendered and decoded into the types of Kubernetes, and its pods run as processes of this machine.
//   - promtool runs the tests of the alerts. Every metric and label that they use is exported by the service or by a real
//     redis_exporter, and docs/alerts.md says what to do about each. The alerts on Envoy get the statistics of a real one.
//     Prometheus runs the queries of the dashboard.
//   - `make pods` stops, crashes and cuts off the chart's Redis pods in many orders, with Redis 8.
//   - The commands of docs/operate/rotation.md change the passwords of Redis and its Sentinels, under load.
package deploy_test

import (
	"flag"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	monitoringv1 "github.com/prometheus-operator/prometheus-operator/pkg/apis/monitoring/v1"
	appsv1 "k8s.io/api/apps/v1"
	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	policyv1 "k8s.io/api/policy/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/serializer"

	"github.com/honestlimit/ratelimit/test/lib/kit"
)

const chart = "../../../deploy/helm/ratelimit"

var update = flag.Bool("update", false, "write deploy/kubernetes/ratelimit.yaml anew")

func helmCommand(t *testing.T, args ...string) *exec.Cmd {
	t.Helper()
	return exec.CommandContext(t.Context(), filepath.Join(kit.Root(t), ".cache", "bin", "helm"), args...)
}

func helm(t *testing.T, args ...string) string {
	t.Helper()
	var stderr strings.Builder
	cmd := helmCommand(t, args...)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("helm %v: %v (`make .cache/bin/helm` builds it)\n%s%s", args, err, out, &stderr)
	}
	return string(out)
}

// render checks the chart with these values, and returns its objects.
func render(t *testing.T, values string) []runtime.Object {
	t.Helper()
	file := kit.TempFile(t, "values.yaml", values)
	helm(t, "lint", "--strict", chart, "--values", file)
	return decode(t, helm(t, "template", "ratelimit", chart, "--namespace", "ratelimit", "--values", file))
}

// decode is strict: an unknown, a misspelt or a repeated field is an error.
func decode(t *testing.T, manifests string) (all []runtime.Object) {
	t.Helper()
	scheme := runtime.NewScheme()
	for _, add := range []func(*runtime.Scheme) error{
		appsv1.AddToScheme, corev1.AddToScheme, networkingv1.AddToScheme, policyv1.AddToScheme, monitoringv1.AddToScheme,
		autoscalingv2.AddToScheme,
	} {
		if err := add(scheme); err != nil {
			t.Fatal(err)
		}
	}
	decoder := serializer.NewCodecFactory(scheme, serializer.EnableStrict).UniversalDeserializer()
	for _, manifest := range strings.Split(strings.TrimPrefix(manifests, "---\n"), "\n---\n") {
		object, _, err := decoder.Decode([]byte(manifest), nil, nil)
		if err != nil {
			t.Fatalf("%v in\n%s", err, manifest)
		}
		all = append(all, object)
	}
	return all
}

// get is the object of this type with that name, or nil.
func get[T interface {
	comparable
	GetName() string
}](all []runtime.Object, name string) (found T) {
	for _, object := range all {
		if o, ok := object.(T); ok && o.GetName() == name {
			found = o
		}
	}
	return found
}

// Somebody who has Redis and the Prometheus Operator gets no second Redis, but the alerts and dashboards of deploy/.
func TestChart_JoinsWhatThereIs(t *testing.T) {
	all := render(t, `
redis: {url: "rediss://redis.example:6380"}
secrets: [my-redis]
flags: [--redis-username=limits, --redis-password-file=/secrets/my-redis/password]
clients: [{podSelector: {matchLabels: {app: envoy}}}]
env: [{name: OTEL_TRACES_EXPORTER, value: otlp}]
monitoring: {enabled: true, labels: {release: kube-prometheus-stack}}
`)
	if get[*appsv1.StatefulSet](all, "ratelimit-redis") != nil {
		t.Error("the chart installs a Redis although there is one")
	}
	container := get[*appsv1.Deployment](all, "ratelimit").Spec.Template.Spec.Containers[0]
	if len(container.Env) != 3 || container.Env[2].Value != "otlp" {
		t.Errorf("the variables are %v", container.Env)
	}
	mounts := container.VolumeMounts
	if last := mounts[len(mounts)-1].MountPath; last != "/secrets/my-redis" {
		t.Errorf("the last volume is %s, want the Secret", last)
	}
	if len(get[*monitoringv1.PrometheusRule](all, "ratelimit").Spec.Groups) == 0 {
		t.Error("there are no alerts")
	}
	dashboards, err := filepath.Glob("../../../deploy/grafana/*.json")
	if err != nil {
		t.Fatal(err)
	}
	for _, path := range dashboards {
		if get[*corev1.ConfigMap](all, "ratelimit-dashboards").Data[filepath.Base(path)] == "" {
			t.Errorf("%s is not in the chart", path)
		}
	}
}

// The manifests for those without Helm are the chart's, but for the passwords: the guide has commands that make them.
func TestManifests(t *testing.T) {
	const dir = "../../../deploy/kubernetes/"
	rendered := helm(t, "template", "ratelimit", chart, "--namespace", "ratelimit", "--set", "redis.passwords=ratelimit-redis")
	decode(t, rendered)
	if *update {
		if err := os.WriteFile(dir+"ratelimit.yaml", []byte(rendered), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	manifests, err := os.ReadFile(dir + "ratelimit.yaml")
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(rendered, string(manifests)); diff != "" {
		t.Errorf("run make docs (-chart +manifests):\n%s", diff)
	}
	guide, err := os.ReadFile("../../../docs/install/kubernetes.md")
	if err != nil {
		t.Fatal(err)
	}
	for name := range maps.Keys(get[*corev1.Secret](render(t, ""), "ratelimit-redis").Data) {
		if !strings.Contains(string(guide), " "+strings.TrimSuffix(name, "_PASSWORD")) {
			t.Errorf("the guide does not make %s", name)
		}
	}
}

func TestChart_LetsTheServiceLoadManyPolicies(t *testing.T) {
	probe := get[*appsv1.Deployment](render(t, ""), "ratelimit").Spec.Template.Spec.Containers[0].StartupProbe
	if probe == nil || probe.PeriodSeconds*probe.FailureThreshold < 300 {
		t.Errorf("the startup probe is %v, want one that waits for five minutes", probe)
	}
}

// Released images ignore the parameter.
func TestChart_StartsNoReplicaThatRedisRejects(t *testing.T) {
	probe := get[*appsv1.Deployment](render(t, ""), "ratelimit").Spec.Template.Spec.Containers[0].StartupProbe
	if probe.HTTPGet.Path != "/readyz?startup" {
		t.Errorf("the startup probe asks %s", probe.HTTPGet.Path)
	}
}
