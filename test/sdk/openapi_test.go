//go:build wide

package sdk_test

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

func TestOpenAPI_GivesAPythonClientThatWorks(t *testing.T) {
	t.Parallel()
	t.Run("openapi-generator", func(t *testing.T) {
		testGeneratedClient(t, "openapi", "openapi_calls.py", func(packages, spec, output string) {
			kit.Output(t, "java", "-jar", filepath.Join(packages, "openapi_generator_cli", "openapi-generator.jar"), "generate",
				"--input-spec", spec, "--generator-name", "python", "--output", output)
		})
	})
	t.Run("openapi-python-client", func(t *testing.T) {
		testGeneratedClient(t, "openapi_httpx", "openapi_httpx_calls.py", func(packages, spec, output string) {
			kit.Output(t, "env", "PYTHONPATH="+packages, "python3", "-B", "-m", "openapi_python_client", "generate",
				"--path", spec, "--meta", "none", "--output-path", filepath.Join(output, "limits"), "--fail-on-warning",
				"--config", kit.TempFile(t, "config.yaml", "post_hooks: []")) // The hooks only format the code.
		})
	})
}

// testGeneratedClient installs the packages of a name, generates a client with them, and runs a script that uses it.
func testGeneratedClient(t *testing.T, name, script string, generate func(packages, spec, output string)) {
	const (
		hundred  = "sliding_window: {limit: 100, window: 1d}, fail_mode: fail_closed"
		policies = `{domain: shop, policies: [
			{endpoint_id: chat, match: {path: /chat, metadata: {"auth:trusted": true}}, per: {tenant: {header: x-tenant}},
				cost: {response_header: x-tokens, estimate: 10}, ` + hundred + `},
			{endpoint_id: job, descriptor: [{key: job}], running: {limit: 1, for_at_most: 1h}, fail_mode: fail_closed},
			{endpoint_id: tokens, descriptor: [{key: tokens}], charge: after_response, ` + hundred + `},
			{endpoint_id: pages, descriptor: [{key: pages}], ` + hundred + `}]}`
		want = `check 200 ALLOWED
finish 204
usage 70
check 200 ALLOWED
finish 204
usage 0
check 429 RATE_LIMITED
check 200 ALLOWED
check 429 RATE_LIMITED
release 204
check 200 ALLOWED
report 204
usage 40
check 200 ALLOWED
refund 204
usage 15
`
	)
	api, generated := kit.Address(t), t.TempDir()
	labtest.NewService(t, lab.ServiceConfig{Policies: policies, Flags: []string{"--http", api, kit.Budget(kit.RedisTimeout)}})
	packages := strings.TrimSpace(kit.Output(t, filepath.Join(kit.Root(t), "scripts/sdk.sh"), name))
	generate(packages, kit.TempFile(t, "openapi.yaml", kit.Page(t, api, "/openapi.yaml")), generated)
	got := kit.Output(t, "env", "PYTHONPATH="+packages+":"+generated, "python3", "-B", script, "http://"+api)
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("the calls (-want +got):\n%s", diff)
	}
}
