//go:build slow

package deploy_test

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"
	"google.golang.org/protobuf/encoding/protojson"
	istio "istio.io/api/networking/v1alpha3"
	appsv1 "k8s.io/api/apps/v1"

	"github.com/honestlimit/ratelimit/test/lib/kit"
)

func TestIstio_ResourcesAreValidEnvoyFilters(t *testing.T) {
	for _, file := range []string{"../../../deploy/istio/ratelimit.yaml", "../../e2e/testdata/istio-released.yaml"} {
		for document := range strings.SplitSeq(kit.Read(t, file), "\n---\n") {
			var object struct{ Spec any }
			kit.Check(t, yaml.Unmarshal([]byte(document), &object))
			text, err := json.Marshal(object.Spec)
			kit.Check(t, err)
			var spec istio.EnvoyFilter
			if err := protojson.Unmarshal(text, &spec); err != nil || len(spec.ConfigPatches) == 0 {
				t.Errorf("%s: a resource has %d patches: %v", file, len(spec.ConfigPatches), err)
			}
		}
	}
}

func TestIstio_OneLabelKeepsAllPodsOutOfAmbientMode(t *testing.T) {
	const label = "istio.io/dataplane-mode"
	for values, want := range map[string][]string{
		"":                                    {"", "", ""},
		"podLabels: {" + label + ": none}":    {"none", "none", "none"},
		"podLabels: {" + label + ": ambient}": {"ambient", "ambient", ""},
		"podLabels: {" + label + ": none}\nredis: {podLabels: {" + label + ": ambient}}": {"none", "none", "ambient"},
	} {
		all := render(t, "console: {enabled: true}\n"+values)
		got := []string{
			get[*appsv1.Deployment](all, "ratelimit").Spec.Template.Labels[label],
			get[*appsv1.Deployment](all, "ratelimit-console").Spec.Template.Labels[label],
			get[*appsv1.StatefulSet](all, "ratelimit-redis").Spec.Template.Labels[label],
		}
		if !slices.Equal(got, want) {
			t.Errorf("with %q, the service, the console and Redis have the modes %q, want %q", values, got, want)
		}
	}
}
