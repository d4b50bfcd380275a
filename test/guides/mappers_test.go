package guides_test

import (
	"fmt"
	"io"
	"net/http"
	"regexp"
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/test/lib/excerpt"
	"github.com/honestlimit/ratelimit/test/lib/kit"
)

// While the service is down, other filters deny than the one that the commands of the guides meet.
func TestMappers_ApplyWhileTheServiceIsDown(t *testing.T) {
	t.Parallel()
	policies := kit.TempFile(t, "policies.yaml", `domain: shop
policies:
- {endpoint_id: open, match: {path: /open}, sliding_window: {limit: 1, window: 1d}, fail_mode: fail_open, fallback_rate_per_process: 1/h}
- {endpoint_id: closed, match: {path: /closed}, sliding_window: {limit: 1, window: 1d}, fail_mode: fail_closed}
- {endpoint_id: early, match: {path: /early}, before_auth: true, sliding_window: {limit: 1, window: 1d}, fail_mode: fail_open, fallback_rate_per_process: 1/h}
`)
	backend := kit.Backend(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/busy" {
			w.WriteHeader(http.StatusTooManyRequests)
		}
		fmt.Fprint(w, "backend")
	}))
	addrs := kit.Addresses(t, 3)
	admin, edge, noService := addrs[0], addrs[1], addrs[2]
	base := kit.BootstrapWith(t, kit.Bootstrap(admin, edge, backend), kit.Additions{
		// The early stage goes ahead of authentication, and so ahead of the mcp filter.
		Filters: `- {name: auth, typed_config: {"@type": type.googleapis.com/envoy.extensions.filters.http.jwt_authn.v3.JwtAuthentication}}` +
			"\n" + excerpt.MCPFilter.Text(t),
		Hosts:   excerpt.MCPHost.Text(t),
		Mappers: excerpt.MCPMappers.Text(t) + excerpt.IngressMapper.Text(t),
	})
	kit.Envoy(t, admin, kit.Generate(t, kit.Binary(t), policies, noService, base))

	post := func(host, path string) string {
		const call = `{"jsonrpc": "2.0", "id": 7, "method": "tools/call", "params": {"name": "deploy"}}`
		req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://"+edge+path, strings.NewReader(call))
		kit.Check(t, err)
		req.Host = host
		req.Header = http.Header{"Content-Type": {"application/json"}, "Accept": {"application/json, text/event-stream"}}
		resp, err := http.DefaultClient.Do(req)
		kit.Check(t, err)
		defer resp.Body.Close()
		body, err := io.ReadAll(resp.Body)
		kit.Check(t, err)
		return fmt.Sprint(resp.StatusCode, " ", strings.TrimSpace(string(body)))
	}
	for range 10 { // more than Envoy's bucket holds
		post("shop.example", "/open")
		post("shop.example", "/early")
	}
	const denied = `200 {"error":{"code":429,"data":{"retry_after":"60"},"message":"rate limit exceeded"},"id":7,"jsonrpc":"2.0"}`
	for _, c := range []struct{ host, path, want string }{
		{"shop.example", "/open", "429 local_rate_limited"},
		{"legacy.example", "/open", "503 local_rate_limited"},
		{"LEGACY.example.:8443", "/open", "503 local_rate_limited"},
		{"legacy.example.org", "/open", "429 local_rate_limited"},
		{"legacy.example", "/closed", `503 {"detail":"rate limiter unavailable"}`},
		{"legacy.example", "/busy", "429 backend"},
		{"mcp.example", "/open", denied},
		{"mcp.example.", "/open", denied},
		{"MCP.example.:8443", "/open", denied},
		{"mcp.example", "/closed", `200 {"error":{"code":503,"message":"rate limiter unavailable"},"id":7,"jsonrpc":"2.0"}`},
		{"MCP.example:8443", "/early", `429 {"error":{"code":429,"message":"rate limit exceeded"},"id":null,"jsonrpc":"2.0"}`},
		{"mcp.example", "/busy", "429 backend"},
	} {
		if got := post(c.host, c.path); got != c.want {
			t.Errorf("%s%s is answered\n%s, want\n%s", c.host, c.path, got, c.want)
		}
	}
}

func TestGuides_NameTheEnvoyThatTheyNeed(t *testing.T) {
	for name, version := range map[string]string{"mcp.md": "1.39", "ingress-nginx.md": "1.36"} {
		says := regexp.MustCompile(`needs Envoy ` + regexp.QuoteMeta(version) + `.*Istio's proxy`)
		if !says.MatchString(kit.Read(t, root+"docs/guides/"+name)) {
			t.Errorf("%s does not say that it needs Envoy %s, and what Istio's proxy has", name, version)
		}
	}
}
