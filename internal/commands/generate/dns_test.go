package generate_test

import (
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/internal/commands/generate"
)

// test/generate counts the queries of a real Envoy.

const (
	completeHost = "ratelimit.limits.svc.cluster.local"
	noSearchList = "no_default_search_domain: true"
)

func generatorFor(t *testing.T, host string) *generate.Generator {
	t.Helper()
	g, err := generate.New(domainOf(t, hourly+"match: {}"), generate.Config{Host: host, Port: 8081})
	if err != nil {
		t.Fatal(err)
	}
	return g
}

func TestIstio_SkipsTheSearchListOnlyForACompleteName(t *testing.T) {
	all := &generate.Workloads{Namespace: "istio-system"}
	mesh := generate.Mesh{Name: "ratelimit", Gateways: all, Sidecars: all, Waypoints: &generate.Waypoints{}}
	for host, want := range map[string]int{
		completeHost: 3, "Ratelimit.Limits.svc.k8s.local": 3,
		completeHost + ".": 0, "ratelimit": 0, "ratelimit.local": 0, "ratelimit.limits.svc.cluster": 0, "10.0.0.1": 0,
	} {
		text, err := generatorFor(t, host).Istio(mesh)
		if got := strings.Count(text, noSearchList); got != want || err != nil {
			t.Errorf("%s: %d clusters skip the search list, want %d: %v", host, got, want, err)
		}
	}
}

func TestEnvoyGateway_KeepsTheResolverOfAnOwnBootstrap(t *testing.T) {
	const bootstrap = "bootstrap: {type: Merge, value: 'typed_dns_resolver_config: {}'}"
	for more, want := range map[string]bool{
		configMap(""): true,
		configMap("envoyProxy: {" + bootstrap + "}"): false,
		ownPolicy("EnvoyProxy", "p", bootstrap):      false,
	} {
		var m generate.Manifests
		if err := m.Read([]byte(plainClass + gateway("a", http80) + more)); err != nil {
			t.Fatal(err)
		}
		text, err := generatorFor(t, completeHost).EnvoyGateway(&m, "", nil)
		if got := strings.Contains(text, noSearchList); got != want || err != nil {
			t.Errorf("skips the search list: %t, want %t, %v, with\n%s", got, want, err, more)
		}
	}
}
