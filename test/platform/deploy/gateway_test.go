//go:build slow

package deploy_test

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	jsonpatch "github.com/evanphx/json-patch/v5"
	"github.com/google/go-cmp/cmp"
	"github.com/ohler55/ojg/jp"
	"github.com/ohler55/ojg/oj"
	"go.yaml.in/yaml/v3"

	"github.com/honestlimit/ratelimit/test/lib/kit"
)

// listenerPatch is an operation of an EnvoyPatchPolicy.
type listenerPatch struct {
	Op, Path string
	JSONPath string `yaml:"jsonPath"`
	Value    any
}

// listenerPatches returns the generated operations for one listener.
func listenerPatches(t *testing.T) (all []listenerPatch) {
	gateway := kit.TempFile(t, "gateway.yaml", `{apiVersion: gateway.networking.k8s.io/v1, kind: Gateway,
  metadata: {name: edge, namespace: default}, spec: {gatewayClassName: eg, listeners: [{name: http, port: 80, protocol: HTTP}]}}
---
{apiVersion: gateway.networking.k8s.io/v1, kind: GatewayClass, metadata: {name: eg},
  spec: {controllerName: gateway.envoyproxy.io/gatewayclass-controller}}`)
	policies := kit.TempFile(t, "policies.yaml", `{domain: shop, policies: [
  {endpoint_id: a, per: {client: client_address}, before_auth: true, token_bucket: {rate: 5/s}, fail_mode: fail_open},
  {endpoint_id: b, per: {user: {jwt_claim: sub}}, running: {limit: 2, for_at_most: 1min}, fail_mode: fail_closed}]}`)
	var generated struct {
		Spec struct {
			Patches []struct {
				Type      string
				Operation listenerPatch
			} `yaml:"jsonPatches"`
		}
	}
	kit.Check(t, yaml.Unmarshal([]byte(kit.Output(t, kit.Binary(t), "generate", "envoy-gateway", "--policies", policies, gateway)), &generated))
	for _, p := range generated.Spec.Patches {
		if strings.HasSuffix(p.Type, ".Listener") {
			all = append(all, p.Operation)
		}
	}
	return all
}

// apply patches a listener with the libraries that Envoy Gateway uses. It returns false if the patch finds nothing.
func (p listenerPatch) apply(t *testing.T, listener []byte) ([]byte, bool) {
	options := jsonpatch.NewApplyOptions()
	options.EnsurePathExistsOnAdd = true
	places := jp.MustParseString(p.JSONPath).Locate(oj.MustParse(listener), 0)
	for _, place := range places {
		pointer := ""
		for _, step := range place[1:] { // The first is the root.
			pointer += fmt.Sprint("/", step)
		}
		text, err := json.Marshal([]any{map[string]any{"op": p.Op, "path": pointer + p.Path, "value": p.Value}})
		kit.Check(t, err)
		operation, err := jsonpatch.DecodePatch(text)
		kit.Check(t, err)
		listener, err = operation.ApplyWithOptions(listener, options)
		kit.Check(t, err)
	}
	return listener, len(places) > 0
}

const throttle = "envoy.filters.http.bandwidth_limit/request"

// listenerWith returns a listener with a filter chain for each list of filter names.
func listenerWith(chains [][]string) []byte {
	var texts []string
	for _, names := range chains {
		var filters []string
		for _, name := range names {
			filters = append(filters, fmt.Sprintf(`{"name": %q, "typed_config": {"stat_prefix": "http_bandwidth_limiter"}}`, name))
		}
		texts = append(texts, `{"filters": [{"name": "envoy.filters.network.http_connection_manager", "typed_config": {"http_filters": [`+
			strings.Join(filters, ",")+`]}}]}`)
	}
	return []byte(`{"filter_chains": [` + strings.Join(texts, ",") + `]}`)
}

func filterNames(listener []byte, chain int) (names []string) {
	for _, name := range jp.MustParseString(fmt.Sprintf("$.filter_chains[%d].filters[0].typed_config.http_filters[*].name", chain)).Get(oj.MustParse(listener)) {
		names = append(names, name.(string))
	}
	return names
}

// A user's own patch can add filters, and rename the router. A route enables the throttle by its name.
func TestGatewayPatch_KeepsEveryFilterIfAnyOperationFindsNothing(t *testing.T) {
	chains := [][]string{
		{"envoy.filters.http.router"},
		{"auth", "envoy.router"},
		{"auth", throttle, "own.bandwidth_limit", "envoy.filters.http.router"},
		{"auth", throttle, "envoy.router"},
	}
	patches := listenerPatches(t)
	for skipped := -1; skipped < len(patches); skipped++ {
		listener := listenerWith(chains)
		for i, p := range patches {
			if i == skipped {
				continue
			}
			var isFound bool
			if listener, isFound = p.apply(t, listener); !isFound && skipped < 0 {
				t.Errorf("%s finds nothing", p.JSONPath)
			}
		}
		for i, before := range chains {
			after := filterNames(listener, i)
			isKept := func(name string) bool { return name != throttle && slices.Contains(before, name) }
			if diff := cmp.Diff(only(before, isKept), only(after, isKept)); diff != "" {
				t.Errorf("without operation %d, the user's filters differ (-before +after):\n%s", skipped, diff)
			}
			if slices.Contains(before, throttle) && !slices.Contains(after, throttle) {
				t.Errorf("without operation %d, the throttle is gone: %q", skipped, after)
			}
			isMoved := slices.Index(after, throttle) == len(after)-2 && slices.Contains(after, "ratelimit.generated")
			if skipped < 0 && !isMoved {
				t.Errorf("want the limits, and one throttle directly ahead of the router: %q", after)
			}
		}
	}
}

func only(names []string, isWanted func(string) bool) []string {
	return slices.DeleteFunc(slices.Clone(names), func(name string) bool { return !isWanted(name) })
}
