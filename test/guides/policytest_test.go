package guides_test

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/playground"
)

const stagedPolicies = `domain: shop
policies:
  - endpoint_id: ban
    before_auth: true
    per: {client: client_address}
    cost: {response_status: [429]}
    sliding_window: {limit: 3, window: 1h}
    block_for: 1h
    response: {status: 403, headers: false}
    fail_mode: fail_closed
  - {endpoint_id: early, before_auth: true, match: {}, sliding_window: {limit: 20, window: 1h}, fail_mode: fail_open}
  - {endpoint_id: api, match: {path: /api}, per: {t: {header: x-tenant}}, sliding_window: {limit: 1, window: 1h}, fail_mode: fail_open}
  - {endpoint_id: paid, match: {path: /api/paid}, sliding_window: {limit: 1, window: 1h}, response: {status: 402}, fail_mode: fail_open}
  - endpoint_id: tokens
    match: {path: /v1/embeddings}
    cost: {response_header: x-tokens, estimate: 100}
    sliding_window: {limit: 410, window: 1h}
    fail_mode: fail_open
`

// What a real Envoy answers becomes the expectations of a test file.
func TestPolicyTest_AgreesWithEnvoy(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	kit.Write(t, filepath.Join(dir, "shop.yaml"), stagedPolicies)
	term := newTerminal(t, dir, startPlayground(t, dir, playground.Config{Policies: "shop.yaml"}))
	format := "status: %{http_code}, headers: {"
	for _, name := range []string{"x-ratelimit-limit", "x-ratelimit-remaining", "x-ratelimit-decision", "x-envoy-ratelimited"} {
		format += fmt.Sprintf("%s: '%%header{%[1]s}', ", name)
	}
	file := "tests:\n- name: as Envoy\n  steps:\n"
	for _, r := range []struct {
		times               int
		path, flags, fields string
	}{
		{1, "/partner", "", "rejected_by_auth: 401,"},
		{3, "/api/paid", "", ""},
		{3, "/v1/embeddings", "", "response: {headers: {x-tokens: 300}},"},
		{1, "/api", "", ""},
		{4, "/api", "-H x-tenant:acme", "headers: {x-tenant: acme},"},
		{1, "/partner", "", "rejected_by_auth: 401,"},
	} {
		for range r.times {
			got := term.run(fmt.Sprintf(`curl -so /dev/null -w "%s}" localhost:10000%s %s`, format, r.path, r.flags))
			file += fmt.Sprintf("  - {request: GET %s, %s expect: {%s}}\n", r.path, r.fields, got)
		}
	}
	for _, status := range []string{"200", "401", "402", "403", "429"} {
		if !strings.Contains(file, "status: "+status) {
			t.Errorf("Envoy has never answered %s:\n%s", status, file)
		}
	}
	test := exec.CommandContext(t.Context(), kit.Binary(t), "test", "--policies", filepath.Join(dir, "shop.yaml"), kit.TempFile(t, "envoy.yaml", file))
	if out, err := test.CombinedOutput(); err != nil {
		t.Errorf("%v\n%s\n%s", err, out, file)
	}
}
