package main

import (
	"encoding/json"
	"fmt"
	"os"
	"slices"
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

// istioResources decodes each resource of the output.
func istioResources[T any](t *testing.T, got result) (all []T) {
	t.Helper()
	for text := range strings.SplitSeq(got.out, "\n---\n") {
		var resource T
		if err := yaml.Unmarshal([]byte(text), &resource); err != nil || got.code != 0 {
			t.Fatalf("%v in %+v", err, got)
		}
		all = append(all, resource)
	}
	return all
}

func TestGenerateIstio_SelectsWorkloads(t *testing.T) {
	type resource struct {
		Metadata struct{ Name, Namespace string }
		Spec     struct {
			Selector struct{ Labels map[string]string } `yaml:"workloadSelector"`
		}
	}
	const (
		gateway  = "istio-system/ratelimit-replies map[istio:ingressgateway]; istio-system/ratelimit map[istio:ingressgateway]"
		service  = "ratelimit/ratelimit-service map[app:ratelimit]"
		sidecars = "istio-system/ratelimit-sidecars-replies map[]; istio-system/ratelimit-sidecars map[]"
	)
	for flags, want := range map[string][]string{
		"":                              {gateway},
		"--proxies sidecars":            {service, sidecars},
		"--proxies both --service-mtls": {service, gateway, sidecars},
		"--name n --gateway-namespace edge --gateway-labels b=true,a/x=1": {
			"edge/n-replies map[a/x:1 b:true]", "edge/n map[a/x:1 b:true]",
		},
		"--proxies sidecars --service rls.example.com:1": {sidecars},
		"--proxies sidecars --service-labels a=b":        {"ratelimit/ratelimit-service map[a:b]", sidecars},
		"--proxies sidecars --service rls.infra.svc:1 --sidecar-namespace shop --sidecar-labels app=cart": {
			"infra/ratelimit-service map[app:rls]", "shop/ratelimit-sidecars-replies map[app:cart]", "shop/ratelimit-sidecars map[app:cart]",
		},
	} {
		var got []string
		for _, r := range istioResources[resource](t, generateIstio(t, istioPolicies, flags)) {
			got = append(got, fmt.Sprintf("%s/%s %v", r.Metadata.Namespace, r.Metadata.Name, r.Spec.Selector.Labels))
		}
		if diff := cmp.Diff(strings.Join(want, "; "), strings.Join(got, "; ")); diff != "" {
			t.Errorf("%s:\n%s", flags, diff)
		}
	}
}

func TestGenerateIstio_TargetsWaypoints(t *testing.T) {
	type resource struct {
		Metadata struct{ Name, Namespace string }
		Spec     struct {
			Targets []struct{ Kind, Name string } `yaml:"targetRefs"`
		}
	}
	for flags, want := range map[string]string{
		"":                        "istio-system [{GatewayClass istio-waypoint}]",
		"--root-namespace mesh":   "mesh [{GatewayClass istio-waypoint}]",
		"--waypoint shop/proxies": "shop [{Gateway proxies}]",
	} {
		var got []string
		for _, r := range istioResources[resource](t, generateIstio(t, istioPolicies, "--proxies waypoints "+flags)) {
			got = append(got, fmt.Sprint(r.Metadata.Name, " ", r.Metadata.Namespace, " ", r.Spec.Targets))
		}
		if diff := cmp.Diff([]string{"ratelimit-waypoints-replies " + want, "ratelimit-waypoints " + want}, got); diff != "" {
			t.Errorf("%s:\n%s", flags, diff)
		}
	}
}

func TestGenerateIstio_WaypointsExemptOnlyTheService(t *testing.T) {
	type resource struct {
		Spec struct {
			Patches []struct {
				Match struct {
					Proxy    struct{ Metadata map[string]string }
					Listener struct {
						Chain struct{ Name string } `yaml:"filterChain"`
					}
				}
				Patch struct{ Operation string }
			} `yaml:"configPatches"`
		}
	}
	const service = "inbound-vip|8081|http|ratelimit.ratelimit.svc.cluster.local map[]"
	for _, c := range []struct {
		flags, warning string
		exempt         []string
	}{
		{"", "experimental", []string{service, "direct-http map[NAMESPACE:ratelimit]"}},
		{"--waypoint shop/w", "8081 must be PERMISSIVE", []string{service}},
		{"--waypoint ratelimit/w --waypoint shop/w", "only the last --waypoint gets limits", []string{service}},
		{"--waypoint ratelimit/w", "none to pod addresses", []string{service, "direct-http map[NAMESPACE:ratelimit]"}},
		{"--waypoint shop/w --service Ratelimit.ratelimit.svc.:8081 --service-mtls", "needs sidecars", []string{service}},
		{"--service rls.example.com:1", "must not get these filters", nil},
	} {
		got := generateIstio(t, istioPolicies, "--proxies waypoints "+c.flags)
		var exempt []string
		for _, p := range istioResources[resource](t, got)[1].Spec.Patches {
			if p.Patch.Operation == "REMOVE" {
				exempt = append(exempt, fmt.Sprint(p.Match.Listener.Chain.Name, " ", p.Match.Proxy.Metadata))
			}
		}
		if exempt = slices.Compact(exempt); !slices.Equal(exempt, c.exempt) || !strings.Contains(got.errOut, c.warning) {
			t.Errorf("%s: exempts %q and says %q, want %q and %q", c.flags, exempt, got.errOut, c.exempt, c.warning)
		}
	}
}

// A mesh has both while it moves to ambient mode.
func TestGenerateIstio_WaypointsPassLintBesideSidecars(t *testing.T) {
	for _, flags := range []string{"", "--waypoint shop/waypoint"} {
		args := []string{"lint", "--strict", "--policies", istioPolicies}
		for _, proxies := range []string{"waypoints " + flags, "both"} {
			args = append(args, policyFile(t, generateIstio(t, istioPolicies, "--proxies "+proxies).out))
			if got := ratelimit(t, args...); got.code != 0 {
				t.Errorf("%q, with %s: %+v", flags, proxies, got)
			}
		}
	}
}

// kubectl apply copies a resource into an annotation, and annotations may have 256 KiB.
func TestGenerateIstio_FitsKubectlApplyOrWarns(t *testing.T) {
	for _, c := range []struct {
		match string
		count int
		fits  bool
	}{
		{"{path_prefix: /api/v1/service$N, methods: [GET, POST]}", 1000, true},
		{"{path_prefix: /service$N, headers: {x-plan: " + strings.Repeat("long", 250) + "$N}}", 300, false},
	} {
		policies := "domain: mesh\npolicies:\n"
		for i := range c.count {
			policies += strings.ReplaceAll("- {endpoint_id: s$N, match: "+c.match+", per: {client: client_address}, "+
				"token_bucket: {rate: 100/s}, fail_mode: "+[]string{"fail_open", "fail_closed"}[i%2]+"}\n", "$N", fmt.Sprint(i))
		}
		got, largest := generateIstio(t, policyFile(t, policies), "--proxies both"), 0
		for _, r := range istioResources[map[string]any](t, got) {
			text, err := json.Marshal(r)
			if err != nil {
				t.Fatal(err)
			}
			largest = max(largest, len(text))
		}
		if warns := strings.Contains(got.errOut, "--server-side"); warns == c.fits || (largest <= 100_000) != c.fits {
			t.Errorf("%d policies like %.60s: the largest resource has %d bytes, and generate says %q", c.count, c.match, largest, got.errOut)
		}
	}
}

func TestGenerateIstio_WarnsOfUncountedLoginsIfThereIsAJWT(t *testing.T) {
	const (
		limit = "token_bucket: {rate: 1/s}, fail_mode: fail_closed"
		claim = "- {endpoint_id: user, per: {user: {jwt_claim: sub}}, " + limit + "}\n"
	)
	for _, c := range []struct {
		others, fields string
		want           bool
	}{
		{claim, "per: {client: client_address}, " + limit, true},
		{"", "per: {client: client_address}, " + limit, false},
		{claim, "per: {client: client_address}, before_auth: true, " + limit, false},
		{claim, "per: {client: client_address}, before_auth: false, " + limit, false},
		{claim, "per: {client: client_address, user: {jwt_claim: sub}}, " + limit, false},
		{claim, "per: {client: client_address}, except: {claims: {roles: admin}}, " + limit, false},
		{claim, `per: {client: client_address, user: {metadata: "authz:user"}}, ` + limit, false},
		{claim, "per: {tenant: {header: x-tenant}}, " + limit, false},
	} {
		got := generateIstio(t, policyFile(t, "domain: mesh\npolicies:\n- {endpoint_id: login, "+c.fields+"}\n"+c.others), "")
		if got.code != 0 || strings.Contains(got.errOut, ":3: login does not count") != c.want {
			t.Errorf("%s beside %q: exit code %d, and %q", c.fields, c.others, got.code, got.errOut)
		}
	}
}

func TestGenerateIstio_NamesTheIdentitiesOfGateways(t *testing.T) {
	got := generateIstio(t, istioPolicies,
		"--proxies both --trust-domain corp --gateway-namespace edge --gateway-service-account a,b")
	for _, want := range []string{"'spiffe://corp/ns/edge/sa/a'", "'spiffe://corp/ns/edge/sa/b'"} {
		if !strings.Contains(got.out, want) {
			t.Errorf("no %s in %+v", want, got)
		}
	}
}

const runningPerCaller = `domain: mesh
policies:
  - {endpoint_id: a, per: {caller: mtls_identity}, running: {limit: 1, for_at_most: 1min}, fail_mode: fail_closed}
`

// Sidecars leave other policies to the gateway, so one that is added later needs the gateway's call.
func TestGenerateIstio_AGatewayWithoutPoliciesStillAsks(t *testing.T) {
	got := generateIstio(t, policyFile(t, runningPerCaller), "--proxies both --istio-version 1.28")
	_, gateway, _ := strings.Cut(got.out, `name: "ratelimit"`)
	gateway, _, _ = strings.Cut(gateway, "\n---\n")
	if !strings.Contains(gateway, `{descriptor_key: part, descriptor_value: "edge"}`) || strings.Contains(gateway, "mtls_identity") {
		t.Errorf("got %+v", got)
	}
}

func TestGenerateIstio_RejectsWhatCannotWork(t *testing.T) {
	policies := policyFile(t, runningPerCaller)
	for flags, want := range map[string]string{
		"--istio-version 1.27":                 "(Istio 1.28) or newer",
		"--service-mtls --service ratelimit:1": "needs the namespace",
		"--sidecar-namespace shop":             "need --proxies",
		"--gateway-service-account edge/a":     "lower-case letters",

		"--waypoint shop/waypoint":                     "need --proxies waypoints",
		"--proxies both --root-namespace mesh":         "need --proxies waypoints",
		"--proxies waypoints --waypoint waypoint":      "must be NAMESPACE/NAME",
		"--proxies waypoints --gateway-namespace shop": "use --waypoint",
		"--proxies waypoints --gateway-labels a=b":     "use --waypoint",
		"--proxies waypoints --sidecar-labels a=b":     "use --waypoint",
		"--proxies waypoints --service-labels a=b":     "name their Service",
		"--proxies waypoints --istio-version 1.27":     "(Istio 1.28) or newer",
	} {
		if got := generateIstio(t, policies, flags); got.code == 0 || got.out != "" || !strings.Contains(got.errOut, want) {
			t.Errorf("%s: got %+v, want an error with %q", flags, got, want)
		}
	}
}
