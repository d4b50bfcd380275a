package generate_test

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"go.yaml.in/yaml/v3"

	"github.com/honestlimit/ratelimit/internal/commands/generate"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// test/platform/gateway has the output under a real Envoy Gateway. These tests are about what is read from the manifests.

const (
	gatewayAPI = "---\napiVersion: gateway.networking.k8s.io/v1\n"
	ownAPI     = "---\napiVersion: gateway.envoyproxy.io/v1alpha1\n"

	plainClass = gatewayAPI + "kind: GatewayClass\nmetadata: {name: c}\n" +
		"spec: {controllerName: gateway.envoyproxy.io/gatewayclass-controller}\n"
	mergingClass = gatewayAPI + "kind: GatewayClass\nmetadata: {name: c}\n" +
		"spec: {controllerName: gateway.envoyproxy.io/gatewayclass-controller, parametersRef: {name: p, namespace: infra}}\n"
	mergingProxy = ownAPI + "kind: EnvoyProxy\nmetadata: {name: p, namespace: infra}\nspec: {mergeGateways: true}\n"

	http80   = "{name: http, protocol: HTTP, port: 80}"
	https443 = "{name: https, protocol: HTTPS, port: 443}"
)

func configMap(settings string) string {
	return "---\nkind: ConfigMap\ndata:\n  envoy-gateway.yaml: |\n    apiVersion: gateway.envoyproxy.io/v1alpha1\n" +
		"    kind: EnvoyGateway\n    extensionApis: {enableEnvoyPatchPolicy: true}\n    " + settings + "\n"
}

// gateway returns a Gateway in the namespace n. More metadata can follow its name.
func gateway(name, listeners string) string {
	return gatewayAPI + "kind: Gateway\nmetadata: {namespace: n, name: " + name + "}\n" +
		"spec:\n  gatewayClassName: c\n  listeners: [" + listeners + "]\n"
}

func listenerSet(namespace, listeners string) string {
	return gatewayAPI + "kind: ListenerSet\nmetadata: {namespace: " + namespace + ", name: s}\n" +
		"spec: {parentRef: {name: a, namespace: n}, listeners: [" + listeners + "]}\n"
}

func ownPolicy(kind, name, spec string) string {
	return ownAPI + "kind: " + kind + "\nmetadata: {namespace: n, name: " + name + "}\nspec: {" + spec + "}\n"
}

func clientPolicy(name, spec string) string { return ownPolicy("ClientTrafficPolicy", name, spec) }

const byAddress = `domain: mesh
policies:
- {endpoint_id: all, per: {client: client_address}, token_bucket: {rate: 5/s}, fail_mode: fail_open}
`

type patchPolicy struct {
	Metadata struct{ Name, Namespace string }
	Spec     struct {
		Target  struct{ Kind, Name string } `yaml:"targetRef"`
		Patches []struct {
			Name      string
			Operation struct{ Value struct{ Name string } }
		} `yaml:"jsonPatches"`
	}
}

func (p patchPolicy) String() string {
	var listeners []string
	for _, patch := range p.Spec.Patches[2:] {
		listeners = append(listeners, patch.Name)
	}
	return fmt.Sprintf("%s/%s for %s %s: %s", p.Metadata.Namespace, p.Metadata.Name, p.Spec.Target.Kind, p.Spec.Target.Name,
		strings.Join(slices.Compact(listeners), " "))
}

type gatewayRun struct {
	policies, manifests string
	scheme              generate.NameScheme
	gateways            []string
}

func (r gatewayRun) run(t *testing.T) (all []patchPolicy, warnings []string, err error) {
	t.Helper()
	if r.policies == "" {
		r.policies = byAddress
	}
	set, err := policy.Parse("p.yaml", []byte(r.policies))
	if err != nil {
		t.Fatal(err)
	}
	g, err := generate.New(set.Domain("mesh"), generate.Config{Host: "ratelimit", Port: 8081})
	if err != nil {
		t.Fatal(err)
	}
	g.Warnings = nil // Those are the same for all targets.
	var m generate.Manifests
	if err := m.Read([]byte(r.manifests)); err != nil {
		return nil, nil, err
	}
	text, err := g.EnvoyGateway(&m, r.scheme, r.gateways)
	if err != nil {
		return nil, nil, err
	}
	for document := range strings.SplitSeq(text, "\n---\n") {
		var p patchPolicy
		if err := yaml.Unmarshal([]byte(document), &p); err != nil {
			t.Fatal(err)
		}
		all = append(all, p)
	}
	return all, slices.DeleteFunc(append(g.Mistakes, g.Warnings...), isOfChosenHeader), nil
}

func TestEnvoyGateway_PatchesEveryListener(t *testing.T) {
	const (
		forA     = "n/ratelimit-a for Gateway a: "
		targetsA = "targetRefs: [{kind: Gateway, name: a}], "
		v2       = "runtimeFlags: {enabled: [XDSNameSchemeV2]}"
	)
	known, both := plainClass+configMap(""), gateway("a", http80+","+https443)
	labelled := known + gateway("a, labels: {tier: edge}", https443)
	selecting := func(selector string) string {
		return labelled + clientPolicy("p", "http3: {}, targetSelectors: [{kind: Gateway, "+selector+"}]")
	}
	for name, c := range map[string]struct {
		gatewayRun
		want     string
		warnings []string
	}{
		"two Gateways": {
			gatewayRun{manifests: known + both + gateway("b", http80)},
			forA + "n/a/http n/a/https; n/ratelimit-b for Gateway b: n/b/http", nil,
		},
		"one of them": {
			gatewayRun{manifests: known + gateway("a", http80) + gateway("b", http80), gateways: []string{"n/a"}}, forA + "n/a/http", nil,
		},
		"a Gateway that is there twice": {gatewayRun{manifests: known + both + gateway("a", http80)}, forA + "n/a/http", nil},
		"a list in JSON, and a Gateway of Istio's API": {
			gatewayRun{manifests: known + `---
{"kind": "List", "items": [{"apiVersion": "networking.istio.io/v1", "kind": "Gateway", "spec": {"listeners": 1}},
 {"apiVersion": "gateway.networking.k8s.io/v1", "kind": "Gateway", "metadata": {"name": "a", "namespace": "n"},
  "spec": {"gatewayClassName": "c", "listeners": [{"name": "http", "protocol": "HTTP", "port": 80}]}}]}
---`}, forA + "n/a/http", nil,
		},
		"only a Gateway": {
			gatewayRun{manifests: strings.Replace(gateway("a", http80), "namespace: n, ", "", 1)},
			"default/ratelimit-a for Gateway a: default/a/http",
			[]string{"in the namespace default", "does not merge Gateways", "XDSNameSchemeV2 is off"},
		},
		"patches are disabled": {
			gatewayRun{manifests: strings.Replace(known, "true", "false", 1) + gateway("a", http80)},
			forA + "n/a/http",
			[]string{"enableEnvoyPatchPolicy"},
		},
		"another controller, and another protocol": {
			gatewayRun{manifests: known + gateway("a", http80+", {name: tls, protocol: TLS, port: 443}") +
				strings.Replace(gateway("b", http80), "Name: c", "Name: d", 1) +
				gatewayAPI + "kind: GatewayClass\nmetadata: {name: d}\nspec: {controllerName: istio.io/gateway-controller}"},
			forA + "n/a/http",
			[]string{"Gateway n/b gets no limits", "n/a/tls gets no limits"},
		},
		"a shared port": {
			gatewayRun{manifests: known + gateway("a", http80+", {name: b, protocol: HTTP, port: 80}")},
			forA + "n/a/http",
			[]string{"port 80 loses its limits"},
		},
		"whose first listener is invalid": {
			gatewayRun{manifests: known + gateway("a", http80+", {name: b, protocol: HTTP, port: 80}, {name: c, protocol: HTTP, port: 80}") +
				"status: {listeners: [{name: http, conditions: [{type: Programmed, status: 'False'}]}]}"},
			forA + "n/a/http n/a/b",
			[]string{"n/a/http is not programmed", "port 80 loses its limits"},
		},
		"the scheme of the configuration": {gatewayRun{manifests: known + configMap(v2) + both}, forA + "tcp-80 tcp-443", nil},
		"the scheme of the flag": {
			gatewayRun{manifests: known + configMap(v2) + both, scheme: generate.NamesV1}, forA + "n/a/http n/a/https", nil,
		},
		"HTTP/3 in both schemes": {
			gatewayRun{manifests: known + both + clientPolicy("p", targetsA+"http3: {}"), scheme: generate.BothNames},
			forA + "tcp-80 n/a/http tcp-443 udp-443 n/a/https n/a/https-quic", nil,
		},
		"no HTTP/3 with client certificates": {
			gatewayRun{manifests: labelled + clientPolicy("p", targetsA+"http3: {}, tls: {clientValidation: {}}")}, forA + "n/a/https", nil,
		},
		"no HTTP/3 under a policy of the listener": {
			gatewayRun{manifests: labelled + clientPolicy("p", targetsA+"http3: {}") +
				clientPolicy("q", "targetRef: {kind: Gateway, name: a, sectionName: https}")}, forA + "n/a/https", nil,
		},
		"HTTP/3 by labels": {
			gatewayRun{manifests: selecting("matchLabels: {tier: edge}, matchExpressions: [{key: x, operator: DoesNotExist}]")},
			forA + "n/a/https n/a/https-quic", nil,
		},
		"other labels": {gatewayRun{manifests: selecting("matchLabels: {tier: inner}")}, forA + "n/a/https", nil},
		"other expressions": {
			gatewayRun{manifests: selecting("matchExpressions: [{key: tier, operator: NotIn, values: [edge]}]")}, forA + "n/a/https", nil,
		},
		"ListenerSets": {
			gatewayRun{manifests: known + gateway("a", http80) + "  allowedListeners: {namespaces: {from: Same}}\n" +
				listenerSet("n", https443) + listenerSet("other", "{name: x, protocol: HTTP, port: 81}") +
				clientPolicy("p", targetsA+"http3: {}")},
			forA + "n/a/http n/a/n/s/https n/a/n/s/https-quic", nil,
		},
		"merged Gateways, of which the older names the port": {
			gatewayRun{gateways: []string{"n/a"}, manifests: configMap("") + mergingClass + mergingProxy +
				gateway("a, creationTimestamp: 2026-02-01T00:00:00Z", http80+","+https443) +
				gateway("b, creationTimestamp: 2026-01-01T00:00:00Z", http80)},
			"infra/ratelimit-c for GatewayClass c: n/b/http n/a/https",
			[]string{"n/b gets the limits too", "port 80 loses"},
		},
		"merged by the configuration": {
			gatewayRun{manifests: plainClass + configMap("envoyProxy: {mergeGateways: true}") + gateway("a", http80)},
			"envoy-gateway-system/ratelimit-c for GatewayClass c: n/a/http", nil,
		},
		"without the EnvoyProxy": {
			gatewayRun{manifests: configMap("") + mergingClass + gateway("a", http80)}, forA + "n/a/http", []string{"EnvoyProxy p"},
		},
		"an address behind authentication": {
			gatewayRun{manifests: known + gateway("a", http80) + ownPolicy("SecurityPolicy", "s", "basicAuth: {}")},
			forA + "n/a/http",
			[]string{"the filter basic_auth rejects"},
		},
		"a header of a claim before authentication": {
			gatewayRun{
				policies: strings.Replace(byAddress, "client_address}", "{header: x-org}}, before_auth: true", 1),
				manifests: known + gateway("a", http80) +
					ownPolicy("SecurityPolicy", "s", "jwt: {providers: [{claimToHeaders: [{header: X-Org}]}]}"),
			}, forA + "n/a/http", []string{"before the filter jwt_authn of SecurityPolicy n/s"},
		},
		"a claim without a provider": {
			gatewayRun{policies: strings.Replace(byAddress, "client_address", "{jwt_claim: sub}", 1), manifests: known + gateway("a", http80)},
			forA + "n/a/http",
			[]string{"claims need a SecurityPolicy"},
		},
	} {
		all, warnings, err := c.run(t)
		var got []string
		for _, p := range all {
			got = append(got, p.String())
		}
		if diff := cmp.Diff(c.want, strings.Join(got, "; ")); diff != "" || err != nil {
			t.Errorf("%s: %v\n%s", name, err, diff)
		}
		if !slices.EqualFunc(warnings, c.warnings, strings.Contains) {
			t.Errorf("%s: got the warnings %q, want %q", name, warnings, c.warnings)
		}
	}
}

func TestEnvoyGateway_RejectsWhatItCannotPatch(t *testing.T) {
	for want, r := range map[string]gatewayRun{
		"no Gateway of Envoy Gateway": {},
		`no Gateway "a"`:              {manifests: gateway("a", http80), gateways: []string{"a"}},
		"no Gateway has an HTTP":      {manifests: gateway("a", "{name: tcp, protocol: TCP, port: 80}")},
		"Gateway a: yaml: unmarshal":  {manifests: gateway("a", "{port: http}")},
		"the Gateway has no name":     {manifests: gateway(`""`, http80)},
		"yaml: line":                  {manifests: "a: b\n c: d"},
	} {
		if _, _, err := r.run(t); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want an error with %q", err, want)
		}
	}
}

// Envoy AI Gateway inserts the filter that chooses its routes before the first filter with one of some names, among
// which are those of rbac and of the router. Behind the late stage, it would leave all its requests uncounted.
func TestEnvoyGateway_KeepsAIGatewayAheadOfTheLateStage(t *testing.T) {
	all, _, err := gatewayRun{manifests: gateway("a", http80)}.run(t)
	if err != nil {
		t.Fatal(err)
	}
	var names []string
	for _, patch := range all[0].Spec.Patches[2:] {
		names = append(names, patch.Operation.Value.Name)
	}
	isRBAC := func(name string) bool { return strings.HasPrefix(name, "envoy.filters.http.rbac") }
	if !slices.ContainsFunc(names[:slices.Index(names, generate.Name)], isRBAC) {
		t.Errorf("the filters are %q", names)
	}
}

func TestEnvoyGateway_IgnoresTheFieldsOfOtherKinds(t *testing.T) {
	fields := map[string]string{
		"EnvoyProxy": "mergeGateways", "ClientTrafficPolicy": "http2", "BackendTrafficPolicy": "requestBuffer",
		"SecurityPolicy": "jwt", "EnvoyExtensionPolicy": "lua", "HTTPRouteFilter": "credentialInjection",
	}
	for kind := range fields {
		for owner, field := range fields {
			manifests := configMap("") + plainClass + gateway("a", http80) + ownPolicy(kind, "p", field+": text")
			if _, _, err := (gatewayRun{manifests: manifests}).run(t); (err != nil) != (kind == owner) {
				t.Errorf("%s with an invalid %s: got the error %v", kind, field, err)
			}
		}
	}
	manifests := configMap("envoyProxy: {lua: {validation: Strict}}") + plainClass + gateway("a", http80)
	if _, _, err := (gatewayRun{manifests: manifests}).run(t); err != nil {
		t.Errorf("the controller's defaults for proxies have lua: %v", err)
	}
}

// PyYAML rejects a document that defines an anchor twice.
func TestEnvoyGateway_RepeatsNoAnchor(t *testing.T) {
	set, err := policy.Parse("p.yaml", []byte(`{domain: mesh, policies: [
		{endpoint_id: a, match: {path: /a}, token_bucket: {rate: 1/s}, fail_mode: fail_closed},
		{endpoint_id: b, match: {path: /b, methods: [POST]}, token_bucket: {rate: 1/s}, fail_mode: fail_closed}]}`))
	if err != nil {
		t.Fatal(err)
	}
	g, _ := generate.New(set.Domain("mesh"), generate.Config{Host: "ratelimit", Port: 8081})
	var m generate.Manifests
	if err := m.Read([]byte(configMap("") + plainClass + gateway("a", http80+", "+https443))); err != nil {
		t.Fatal(err)
	}
	text, err := g.EnvoyGateway(&m, "", nil)
	anchors := regexp.MustCompile(`: &\w+`).FindAllString(text, -1)
	if slices.Sort(anchors); err != nil || len(anchors) < 2 || len(slices.Compact(slices.Clone(anchors))) != len(anchors) {
		t.Errorf("want several anchors that differ, got %q: %v", anchors, err)
	}
}
