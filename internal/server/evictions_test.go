package server

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestServer_FloodOfKeysResetsNoOtherLimitAndShowsInTheStatus(t *testing.T) {
	path := filepath.Join(t.TempDir(), "site.yaml")
	const policies = `
domain: site
policies:
  - {endpoint_id: login, descriptor: [{key: user}], sliding_window: {limit: 1, window: 1h}, fail_mode: fail_closed}
  - {endpoint_id: %s, descriptor: [{key: address}], sliding_window: {limit: 1, window: 24h}, block_for: 10min, fail_mode: fail_closed}
`
	must(t, os.WriteFile(path, fmt.Appendf(nil, policies, "daily"), 0o600))
	synctest.Test(t, func(t *testing.T) {
		s, err := New(Config{Policies: path, HTTP: "127.0.0.1:0", Store: StoreConfig{BucketBytes: 1 << 14}})
		must(t, err)
		defer s.grpc.Stop()
		call := func(server *http.Server, method, path, body string) string {
			w := httptest.NewRecorder()
			server.Handler.ServeHTTP(w, httptest.NewRequest(method, "http://127.0.0.1"+path, strings.NewReader(body)))
			return w.Body.String()
		}
		isAllowed := func(key string, value any) bool {
			time.Sleep(time.Millisecond)
			body := fmt.Sprintf(`{"domain": "site", "descriptors": [{"entries": [{"key": %q, "value": "%v"}]}]}`, key, value)
			return strings.Contains(call(s.api, "POST", "/v1/check", body), "ALLOWED")
		}
		if !isAllowed("user", "ann") || !isAllowed("address", "blocked") || isAllowed("address", "blocked") {
			t.Fatal("the limits do not hold before the flood")
		}
		for i := range 200 {
			isAllowed("address", i)
		}
		if isAllowed("user", "ann") {
			t.Error("the flood has reset the limit of another policy")
		}
		if isAllowed("address", "blocked") {
			t.Error("the flood has removed a block")
		}
		const text, remedy = "clients of policy daily in domain site can exceed its limit", "Raise the memory limit"
		for path, wanted := range map[string][]string{
			"/":        {text, remedy, "daily in site: 1"},
			"/state":   {text, remedy, `"enforced": "partly"`, `"store": "memory"`},
			"/metrics": {`ratelimit_evicted_buckets_total{domain="site",endpoint_id="daily",store="memory"} 1`},
		} {
			for _, want := range wanted {
				if page := call(s.admin, "GET", path, ""); !strings.Contains(page, want) {
					t.Errorf("%s does not say %q:\n%s", path, want, page)
				}
			}
		}

		must(t, os.WriteFile(path, fmt.Appendf(nil, policies, "renamed"), 0o600))
		s.policies.Reload()
		for i := range 40 {
			isAllowed("address", i)
		}
		if state := call(s.admin, "GET", "/state", ""); !strings.Contains(state, "limits are enforced") {
			t.Errorf("the removed policy has not made room: %s", state)
		}
	})
}
