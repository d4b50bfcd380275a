package upgrade_test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/internal/lab"
)

// Envoy keeps the configuration that a release has generated while the service is upgraded, and rolled back.
func TestGeneratedConfiguration_WorksWithBothVersions(t *testing.T) {
	t.Parallel()
	for _, r := range since(format4) {
		const policies = "testdata/generated.yaml"
		addrs, err := lab.FreeAddresses(3)
		if err != nil {
			t.Fatal(err)
		}
		edge, admin, grpc := addrs[0], addrs[1], addrs[2]
		echo := httptest.NewServer(http.HandlerFunc(echoTokens))
		t.Cleanup(echo.Close)
		base := strings.NewReplacer(
			"$EDGE", socketAddress(edge), "$ADMIN", socketAddress(admin), "$BACKEND", socketAddress(echo.Listener.Addr().String()),
		).Replace(read(t, "test/upgrade/testdata/envoy.yaml"))
		generated := output(t, r.program, "generate", "envoy", "--policies", policies, "--service", grpc, "--timeout", "30s",
			"--envoy-version", "1.40", "--into", write(t, "base.yaml", base))
		lab.NewEnvoy(t, lab.EnvoyConfig{Config: write(t, "envoy.yaml", string(generated)), Admin: admin})

		url := lab.NewServer(t, lab.Config{}).URL()
		for i, program := range []string{r.program, "", r.program} {
			s := lab.NewService(t, lab.ServiceConfig{
				Program: program, GRPC: grpc, Flags: []string{"--policies", policies, "--redis", url, "--budget", "10s"},
			})
			useGenerated(t, "http://"+edge, i)
			if err := s.Stop(); err != nil {
				t.Fatal(err)
			}
		}
	}
}

// echoTokens reports the tokens that the request names. It keeps responses for /running open until the client leaves.
func echoTokens(w http.ResponseWriter, r *http.Request) {
	w.Header()["X-Tokens"] = r.Header["X-Tokens"]
	if r.URL.Path == "/running" {
		_ = http.NewResponseController(w).Flush()
		<-r.Context().Done()
	}
}

// useGenerated uses each policy of testdata/generated.yaml. It has been called for so many earlier versions.
func useGenerated(t *testing.T, edge string, earlier int) {
	t.Helper()
	open := func(path, tenant, pages, tokens string) *http.Response {
		req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, edge+path, http.NoBody)
		if err != nil {
			t.Fatal(err)
		}
		req.Header = http.Header{"X-Tenant": {tenant}, "X-Pages": {pages}, "X-Tokens": {tokens}}
		resp, err := http.DefaultClient.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		return resp
	}
	// ask returns the status and what is left, like "200 9".
	ask := func(path, tenant, pages, tokens string) string {
		resp := open(path, tenant, pages, tokens)
		defer resp.Body.Close()
		return strings.TrimSpace(fmt.Sprint(resp.StatusCode, " ", resp.Header.Get("X-Ratelimit-Remaining")))
	}
	tenant := fmt.Sprint("tenant-", earlier)
	lab.Eventually(t, "Envoy to ask the service", func() bool { return strings.HasPrefix(ask("/pages", tenant, "1", "0"), "200") })
	running := open("/running", tenant, "1", "0")
	for _, c := range []struct{ path, tenant, pages, tokens, want string }{
		{"/pages", "acme", "30", "0", fmt.Sprint("200 ", 70-30*earlier)},
		{"/pages", "large", "30", "0", fmt.Sprint("200 ", 970-30*earlier)},
		{"/pages", "blocked", "1", "0", "429"},
		{"/pages", "", "1", "0", "429"},
		{"/running", tenant, "1", "0", "429"},
		{"/reported", tenant, "1", "60", "200 100"},
		{"/refunded", tenant, "100", "40", "200 0"},
	} {
		if got := ask(c.path, c.tenant, c.pages, c.tokens); got != c.want {
			t.Errorf("version %d: %s answers %q to the tenant %q, want %q", earlier, c.path, got, c.tenant, c.want)
		}
	}
	running.Body.Close()
	// Envoy makes these calls after the response.
	lab.Eventually(t, "the slot to be released", func() bool { return ask("/running", tenant, "1", "0") == "200" })
	lab.Eventually(t, "the usage to be charged", func() bool { return ask("/reported", tenant, "1", "0") == "200 40" })
	lab.Eventually(t, "the refund", func() bool { return ask("/refunded", tenant, "40", "0") == "200 0" })
}

// write puts a file into a new directory, and returns its path.
func write(t *testing.T, name, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), name)
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}
