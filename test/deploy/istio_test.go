//go:build slow

package deploy_test

import (
	"encoding/json"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"
	"google.golang.org/protobuf/encoding/protojson"
	istio "istio.io/api/networking/v1alpha3"

	"github.com/honestlimit/ratelimit/test/kit"
)

func TestIstio_ResourcesAreValidEnvoyFilters(t *testing.T) {
	for _, file := range []string{"../../deploy/istio/ratelimit.yaml", "../e2e/testdata/istio-released.yaml"} {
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
