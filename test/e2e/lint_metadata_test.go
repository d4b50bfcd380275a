//go:build timed

package e2e_test

import (
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/internal/commands/report"
	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

// tryUnwrittenMetadata shows that a policy misses its metadata exactly if lint says that no enabled filter writes it.
func tryUnwrittenMetadata(t *testing.T) {
	// The first policy allows one call, and the second one response of 10 tokens.
	const policies = `domain: mesh
policies:
- {endpoint_id: calls, match: {path: /mcp, metadata: {"envoy.filters.http.mcp:method": tools/call}},
   sliding_window: {limit: 1, window: 1h}, fail_mode: fail_closed}
- {endpoint_id: usage, match: {path: /chat}, cost: {response_metadata: "llm:tokens", estimate: 1},
   sliding_window: {limit: 10, window: 1h}, fail_mode: fail_closed}
`
	const filters = `          - {name: mcp, typed_config: {"@type": ` + httpFilters + `mcp.v3.Mcp}}
          - name: usage
            typed_config:
              "@type": ` + httpFilters + `json_to_metadata.v3.JsonToMetadata
              response_rules: {rules: [{selectors: [{key: used}], on_present: {metadata_namespace: llm, key: tokens}}]}
`
	backend := kit.Backend(t, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("content-type", "application/json")
		fmt.Fprint(w, `{"used": 10}`)
	}))
	for _, c := range []struct {
		name           string
		policy, filter edit
		missed         string // the path whose policy gets no metadata
	}{
		{name: "all is written"},
		{name: "never enabled", filter: edit{"{name: mcp,", "{name: mcp, disabled: true,"}, missed: "/mcp"},
		{name: "filter state", filter: edit{"v3.Mcp", "v3.Mcp, request_storage_mode: FILTER_STATE"}, missed: "/mcp"},
		{name: "the name as a namespace", policy: edit{"envoy.filters.http.mcp:", "mcp:"}, missed: "/mcp"},
		{name: "usage under another key", filter: edit{"key: tokens", "key: total"}, missed: "/chat"},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			policyText, filterText := policies, filters
			if c.policy != (edit{}) {
				policyText = c.policy.apply(t, policies, "")
			}
			if c.filter != (edit{}) {
				filterText = c.filter.apply(t, filters, "")
			}
			addrs := kit.Addresses(t, 3)
			edge, admin, grpc := addrs[0], addrs[1], addrs[2]
			policyFile := kit.TempFile(t, "policies.yaml", policyText)
			base := edit{inFront, inFront + filterText}.apply(t, kit.Bootstrap(admin, edge, backend), "")
			config := kit.Generate(t, kit.Binary(t), policyFile, grpc, base)
			service := labtest.NewService(t, lab.ServiceConfig{GRPC: grpc, Flags: []string{"--policies", policyFile, kit.Budget(kit.RedisTimeout)}})
			kit.Envoy(t, admin, config)

			found := findings(t, policyFile, kit.TempFile(t, "envoy.yaml", config))
			isFound := slices.ContainsFunc(found, func(r report.Result) bool { return r.Check == "metadata" })
			if isFound != (c.missed != "") {
				t.Errorf("lint finds %+v", found)
			}
			post := func(path string) int {
				const call = `{"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": {"name": "a"}}`
				req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://"+edge+path, strings.NewReader(call))
				kit.Check(t, err)
				req.Header = http.Header{"Content-Type": {"application/json"}, "Accept": {"application/json, text/event-stream"}}
				resp, err := http.DefaultClient.Do(req)
				kit.Check(t, err)
				defer resp.Body.Close()
				_, err = io.Copy(io.Discard, resp.Body)
				kit.Check(t, err)
				return resp.StatusCode
			}
			post("/mcp")
			post("/chat")
			labtest.Eventually(t, "the service to learn that the chat has ended", func() bool {
				return kit.Metrics(t, service.Admin).Sum("ratelimit_policy_ends_total") == 1
			})
			for _, path := range []string{"/mcp", "/chat"} {
				want := http.StatusTooManyRequests
				if path == c.missed {
					want = http.StatusOK
				}
				if got := post(path); got != want {
					t.Errorf("the second request for %s is answered %d, want %d", path, got, want)
				}
			}
		})
	}
}
