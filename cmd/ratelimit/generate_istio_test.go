package main

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"go.yaml.in/yaml/v3"
)

const istioPolicies = "../../deploy/istio/policies.yaml"

func generateIstio(t *testing.T, policies, flags string) result {
	t.Helper()
	return ratelimit(t, append([]string{"generate", "istio", "--policies", policies}, strings.Fields(flags)...)...)
}

func TestGenerateIstio_ManifestsAreCurrent(t *testing.T) {
	const path = "../../deploy/istio/ratelimit.yaml"
	got := generateIstio(t, istioPolicies, "--istio-version 1.28")
	if got.code != 0 {
		t.Fatal(got.errOut)
	}
	if *update {
		if err := os.WriteFile(path, []byte(got.out), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(string(text), got.out); diff != "" {
		t.Errorf("%s is out of date: run `make docs`\n%s", path, diff)
	}
}

func TestGenerateIstio_SelectsWorkloads(t *testing.T) {
	const (
		gateway  = "istio-system/ratelimit map[istio:ingressgateway]"
		service  = "ratelimit/ratelimit-service map[app:ratelimit]"
		sidecars = "istio-system/ratelimit-sidecars map[]"
	)
	for flags, want := range map[string][]string{
		"":                              {gateway},
		"--proxies sidecars":            {service, sidecars},
		"--proxies both --service-mtls": {service, gateway, sidecars},
		"--name n --gateway-namespace edge --gateway-labels b=true,a/x=1": {"edge/n map[a/x:1 b:true]"},
		"--proxies sidecars --service rls.example.com:1":                  {sidecars},
		"--proxies sidecars --service-labels a=b":                         {"ratelimit/ratelimit-service map[a:b]", sidecars},
		"--proxies sidecars --service rls.infra.svc:1 --sidecar-namespace shop --sidecar-labels app=cart": {
			"infra/ratelimit-service map[app:rls]", "shop/ratelimit-sidecars map[app:cart]",
		},
	} {
		var got []string
		for text := range strings.SplitSeq(generateIstio(t, istioPolicies, flags).out, "\n---\n") {
			var r struct {
				Metadata struct{ Name, Namespace string }
				Spec     struct {
					Selector struct{ Labels map[string]string } `yaml:"workloadSelector"`
				}
			}
			if err := yaml.Unmarshal([]byte(text), &r); err != nil {
				t.Fatalf("%s: %v", flags, err)
			}
			got = append(got, fmt.Sprintf("%s/%s %v", r.Metadata.Namespace, r.Metadata.Name, r.Spec.Selector.Labels))
		}
		if diff := cmp.Diff(want, got); diff != "" {
			t.Errorf("%s:\n%s", flags, diff)
		}
	}
}

func TestGenerateIstio_NamesTheIdentitiesOfGateways(t *testing.T) {
	got := generateIstio(t, istioPolicies,
		"--proxies both --trust-domain corp --gateway-namespace edge --gateway-service-account a,b")
	for _, want := range []string{`"spiffe://corp/ns/edge/sa/a"`, `"spiffe://corp/ns/edge/sa/b"`} {
		if !strings.Contains(got.out, want) {
			t.Errorf("no %s in %+v", want, got)
		}
	}
}

const runningPerCaller = `domain: mesh
policies:
  - {endpoint_id: a, per: {caller: mtls_identity}, running: {limit: 1, for_at_most: 1min}, fail_mode: fail_closed}
`

func TestGenerateIstio_EmptiesAGatewayWithoutPolicies(t *testing.T) {
	got := generateIstio(t, policyFile(t, runningPerCaller), "--proxies both")
	if !strings.Contains(got.out, "configPatches: []") || strings.Contains(got.out, "GATEWAY") {
		t.Errorf("got %+v", got)
	}
}

func TestGenerateIstio_RejectsWhatCannotWork(t *testing.T) {
	policies := policyFile(t, runningPerCaller)
	for flags, want := range map[string]string{
		"--istio-version 1.27":                 "(Istio 1.28) or newer",
		"--istio-version 1.29.2":               "(Istio 1.30) or newer",
		"--service-mtls --service ratelimit:1": "needs the namespace",
		"--sidecar-namespace shop":             "need --proxies",
		"--gateway-service-account edge/a":     "lower-case letters",
	} {
		if got := generateIstio(t, policies, flags); got.code == 0 || got.out != "" || !strings.Contains(got.errOut, want) {
			t.Errorf("%s: got %+v, want an error with %q", flags, got, want)
		}
	}
}
