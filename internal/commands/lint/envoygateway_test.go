package lint_test

import (
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/internal/commands/generate"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

func patchPolicy(t *testing.T, set *policy.Set) string {
	t.Helper()
	g, err := generate.New(set.Domain("mesh"), generate.Config{Host: "ratelimit", Port: 8081})
	if err != nil {
		t.Fatal(err)
	}
	var m generate.Manifests
	if err := m.Read([]byte(`{apiVersion: gateway.networking.k8s.io/v1, kind: Gateway, metadata: {name: eg},
  spec: {listeners: [{name: a, protocol: HTTP, port: 80}, {name: b, protocol: HTTPS, port: 443}]}}`)); err != nil {
		t.Fatal(err)
	}
	text, err := g.EnvoyGateway(&m, generate.NamesV1, nil)
	if err != nil {
		t.Fatal(err)
	}
	return text
}

func TestRun_ReadsAnEnvoyPatchPolicy(t *testing.T) {
	for name, policies := range map[string]string{
		"two stages": twoStages, "language": language, "all features": edited(t, allFeatures, "LONG", strings.Repeat("long", 25)),
	} {
		set := load(t, policies)
		finds(t, name, set, patchPolicy(t, set), "")
	}
	finds(t, "a new header", load(t, edited(t, bothModes, "x-tenant", "x-team")), patchPolicy(t, load(t, bothModes)), "stale")
}

func TestRun_FindsAListenerWithoutThePatch(t *testing.T) {
	const own = "cluster no-fallback no-limit" // These are about the limit of a BackendTrafficPolicy.
	dump := edited(t, gatewayDump, "- name: all\n", "- name: all\n            metadata: {filterMetadata: {envoy-gateway: {}}}\n")
	const cluster = "    - {'@type': type.googleapis.com/envoy.config.cluster.v3.Cluster, name: ratelimit.generated}\n"
	finds(t, "nothing is generated", nil, dump, own)
	finds(t, "only the cluster was patched", nil, dump+cluster, own+" patch")
	finds(t, "the policies need a patch", load(t, bothModes), dump, own+" patch")
	finds(t, "another control plane", load(t, bothModes), gatewayDump, own)
	redirects := edited(t, dump, "route: {cluster: free}", "redirect: {}", "route: {cluster: limited}", "redirect: {}")
	finds(t, "only redirects", nil, redirects+cluster, "")
	finds(t, "only redirects, with policies", load(t, "{domain: mesh, policies: []}"), redirects+cluster, "no-limit")
}

func TestRun_FindsAIGatewayBehindTheLateStage(t *testing.T) {
	const filter = "- {name: envoy.filters.http.ext_proc/aigateway}\n"
	set := load(t, twoStages)
	fragment := generated(t, set)["fragment"]
	finds(t, "in front", set, edited(t, fragment, "# Your own filters", filter+"#"), "")
	finds(t, "behind", set, edited(t, fragment, "# The router", filter+"#"), "generated")
}
