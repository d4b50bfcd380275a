//go:build timed

package e2e_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/honestlimit/ratelimit/test/lib/excerpt"
	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

// Each directory of deploy/ that connects an Envoy does what its guide says, with the policies of the Helm chart
// unless it has its own.
func TestDeploy(t *testing.T) {
	var chart struct{ Policies string }
	readYAML(t, "helm/ratelimit/values.yaml", &chart)
	own := kit.Read(t, "../../deploy/istio/policies.yaml")
	released := istioPatches(t, "../test/e2e/testdata/istio-released.yaml")["HTTP_FILTER"][0]
	for name, c := range map[string]struct {
		policies, config string
		unavailable      int  // the status of a refusal for want of Redis or of the service
		hasFallback      bool // Envoy limits what fails open while the service is down.
	}{
		"envoy":                {chart.Policies, envoyConfig(t), http.StatusServiceUnavailable, false},
		"istio":                {own, istioConfig(t), http.StatusServiceUnavailable, true},
		"istio with the chart": {chart.Policies, istioConfig(t), http.StatusServiceUnavailable, true},
		"released istio":       {chart.Policies, withFilter(t, released), http.StatusServiceUnavailable, false},
		"contour":              {chart.Policies, contourConfig(t), http.StatusInternalServerError, false},
	} {
		t.Run(name, func(t *testing.T) {
			redis := kit.Redis(t)
			e := runEnvoy(t, c.policies, c.config, "--redis", redis.URL())
			e.awaitStatus(t, "acme", http.StatusOK)
			answers := map[string]excerpt.Excerpt{"envoy": excerpt.KubernetesAnswer, "istio": excerpt.IstioAnswer}
			if answer, isDocumented := answers[name]; isDocumented {
				e.awaitGuideOutput(t, answer.Text(t))
			}
			e.awaitStatus(t, "acme", http.StatusTooManyRequests)
			e.awaitStatus(t, "", http.StatusOK)
			e.awaitStatus(t, "", http.StatusTooManyRequests)
			redis.Kill()
			e.awaitStatus(t, "globex", c.unavailable)
			e.awaitStatus(t, "", http.StatusOK)
			if err := e.service.Stop(); err != nil {
				t.Fatal(err)
			}
			e.awaitStatus(t, "globex", c.unavailable)
			if !c.hasFallback {
				e.awaitStatus(t, "", c.unavailable)
				return
			}
			e.awaitStatus(t, "", http.StatusOK)
			e.awaitStatus(t, "", http.StatusTooManyRequests)
		})
	}
}

// awaitStatus sends requests, for a tenant if there is one, until an answer has this status. It sends many at once,
// because a limit may have to be reached first, and a busy machine sends too few one after the other.
func (r *running) awaitStatus(t *testing.T, tenant string, status int) {
	t.Helper()
	labtest.Eventually(t, fmt.Sprintf("%d for the tenant %q", status, tenant), func() bool {
		var found atomic.Bool
		var senders sync.WaitGroup
		for range 20 {
			senders.Go(func() {
				for i := 0; i < 10 && !found.Load(); i++ {
					reply, err := kit.Client{URL: r.url}.Try(t.Context(), "/", tenantHeader(tenant)...)
					if err != nil {
						t.Error(err)
					} else if reply.Status == status {
						found.Store(true)
					}
				}
			})
		}
		senders.Wait()
		return found.Load()
	})
}

// awaitGuideOutput waits until the first request of a new tenant gets the output that a page in docs/install shows.
func (r *running) awaitGuideOutput(t *testing.T, want string) {
	t.Helper()
	tenant := 0
	labtest.Eventually(t, "the output of the guide", func() bool {
		tenant++
		resp := r.response(t, fmt.Sprint("new", tenant))
		return want == fmt.Sprintf("%s %s\nx-ratelimit-remaining: %s\n", resp.Proto, resp.Status, resp.Header.Get("x-ratelimit-remaining"))
	})
}

// response is that of one request, without its body.
func (r *running) response(t *testing.T, tenant string) *http.Response {
	t.Helper()
	resp := kit.Client{URL: r.url}.Open(t, "/", tenantHeader(tenant)...)
	resp.Body.Close()
	return resp
}

func tenantHeader(tenant string) []string {
	if tenant == "" {
		return nil
	}
	return []string{"x-tenant: " + tenant}
}

func readYAML(t *testing.T, name string, into any) {
	t.Helper()
	text, err := os.ReadFile("../../deploy/" + name)
	if err != nil {
		t.Fatal(err)
	}
	if err := yaml.Unmarshal(text, into); err != nil {
		t.Fatalf("%s: %v", name, err)
	}
}

func envoyConfig(t *testing.T) string {
	t.Helper()
	text := kit.Read(t, "../../deploy/envoy/envoy.yaml")
	return strings.NewReplacer("address: ratelimit.ratelimit.svc.cluster.local", "address: 127.0.0.1",
		"address: backend", "address: 127.0.0.1").Replace(text)
}

// withFilter is that Envoy with another filter before the router.
func withFilter(t *testing.T, filter any) string {
	t.Helper()
	text, err := json.Marshal(filter)
	if err != nil {
		t.Fatal(err)
	}
	// Istio makes this cluster of a Service.
	line := strings.ReplaceAll(string(text), "outbound|8081||ratelimit.ratelimit.svc.cluster.local", "ratelimit")
	own := regexp.MustCompile(`(?s)- name: envoy.filters.http.ratelimit\n.*?(\n *- name: envoy.filters.http.router)`)
	return own.ReplaceAllString(envoyConfig(t), "- "+line+"$1")
}

// istioConfig is that Envoy with the patches of deploy/istio. test/platform/istio has a real istiod apply them.
func istioConfig(t *testing.T) string {
	t.Helper()
	flow := func(value any) string {
		text, err := json.Marshal(value)
		if err != nil {
			t.Fatal(err)
		}
		return strings.NewReplacer(
			"ratelimit.ratelimit.svc.cluster.local", "127.0.0.1", `"port_value":`, " port_value: ",
		).Replace(string(text))
	}
	const line = "\n          "
	patches := istioPatches(t, "istio/ratelimit.yaml")
	var manager strings.Builder
	for name, value := range patches["NETWORK_FILTER"][0]["typed_config"].(map[string]any) {
		if name != "@type" {
			manager.WriteString(name + ": " + flow(value) + line)
		}
	}
	manager.WriteString("http_filters:" + line)
	for _, filter := range patches["HTTP_FILTER"] {
		manager.WriteString("- " + flow(filter) + line)
	}
	const router = "- name: envoy.filters.http.router"
	config := regexp.MustCompile(`(?s)http_filters:.*`+router).
		ReplaceAllLiteralString(envoyConfig(t), manager.String()+router)
	var clusters strings.Builder
	for _, added := range patches["CLUSTER"] {
		clusters.WriteString("  - " + flow(added) + "\n")
	}
	return config + clusters.String()
}

// istioPatches returns the values of the patches of the EnvoyFilters in a file, by what they apply to.
func istioPatches(t *testing.T, name string) map[string][]map[string]any {
	t.Helper()
	file, err := os.Open("../../deploy/" + name)
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	patches := map[string][]map[string]any{}
	for documents := yaml.NewDecoder(file); ; {
		var object struct {
			Spec struct {
				Patches []struct {
					ApplyTo string `yaml:"applyTo"`
					Patch   struct{ Value map[string]any }
				} `yaml:"configPatches"`
			}
		}
		if err := documents.Decode(&object); errors.Is(err, io.EOF) {
			return patches
		} else if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		for _, p := range object.Spec.Patches {
			patches[p.ApplyTo] = append(patches[p.ApplyTo], p.Patch.Value)
		}
	}
}

// contourConfig has the filter that Contour makes of its settings.
func contourConfig(t *testing.T) string {
	t.Helper()
	var file struct {
		Service struct {
			Domain   string
			FailOpen bool `yaml:"failOpen"`
			Headers  bool `yaml:"enableXRateLimitHeaders"`
			Default  struct {
				Descriptors []struct{ Entries []map[string]any }
			} `yaml:"defaultGlobalRateLimitPolicy"`
		} `yaml:"rateLimitService"`
	}
	readYAML(t, "contour/contour.yaml", &file)
	var limits []any
	for _, d := range file.Service.Default.Descriptors {
		for _, entry := range d.Entries {
			if header, ok := entry["requestHeader"]; ok { // the only name that Envoy spells otherwise
				delete(entry, "requestHeader")
				entry["requestHeaders"] = header
			}
		}
		limits = append(limits, map[string]any{"actions": d.Entries})
	}
	return withFilter(t, map[string]any{"name": "ratelimit", "typed_config": map[string]any{
		"@type":             "type.googleapis.com/envoy.extensions.filters.http.ratelimit.v3.RateLimit",
		"domain":            file.Service.Domain,
		"timeout":           "0.25s",
		"failure_mode_deny": !file.Service.FailOpen,
		"rate_limits":       limits,

		"enable_x_ratelimit_headers": map[bool]string{true: "DRAFT_VERSION_03", false: "OFF"}[file.Service.Headers],
		"rate_limit_service": map[string]any{
			"transport_api_version": "V3", "grpc_service": map[string]any{"envoy_grpc": map[string]any{"cluster_name": "ratelimit"}},
		},
	}})
}
