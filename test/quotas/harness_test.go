// Package quotas_test runs the example of docs/guides/rlqs.md, and variants of it, with real Envoys.
package quotas_test

import (
	"encoding/json"
	"flag"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/internal/lab"
	"github.com/honestlimit/ratelimit/internal/rlqs"
)

func TestMain(m *testing.M) {
	flag.Parse()
	_ = flag.Set("test.parallel", "4") // Most of the time, the tests wait for a report.
	os.Exit(m.Run())
}

func read(t testing.TB, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func write(t testing.TB, text string) (path string) {
	t.Helper()
	path = filepath.Join(t.TempDir(), "file.yaml")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// example returns the policies and the filter of the documentation. Edits are pairs of a regular expression and what
// replaces it.
func example(t testing.TB, edits ...string) (policies, filter string) {
	t.Helper()
	blocks := regexp.MustCompile("(?s)```yaml\n(.*?)```").FindAllStringSubmatch(read(t, "../../docs/guides/rlqs.md"), 2)
	text := blocks[0][1] + "---\n" + blocks[1][1]
	for edit := range slices.Chunk(edits, 2) {
		form := regexp.MustCompile(edit[0])
		if !form.MatchString(text) {
			t.Fatalf("the example has no %q", edit[0])
		}
		text = form.ReplaceAllString(text, edit[1])
	}
	policies, filter, _ = strings.Cut(text, "---\n")
	return policies, filter
}

// theLimit is that of the example.
const theLimit = `token_bucket: \{rate: 10/s\}`

func serve(t testing.TB, policies string, redis *lab.Server) *lab.Service {
	t.Helper()
	return lab.NewService(t, lab.ServiceConfig{Policies: policies, Flags: []string{"--redis", redis.URL(), "--budget", "500ms"}})
}

func page(t testing.TB, s *lab.Service, path string) string {
	t.Helper()
	text, err := lab.Get(t.Context(), client, "http://"+s.Admin+path)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func stats(t testing.TB, s *lab.Service) rlqs.Stats {
	t.Helper()
	var state struct{ Quotas rlqs.Stats }
	if err := json.Unmarshal([]byte(page(t, s, "/state")), &state); err != nil {
		t.Fatal(err)
	}
	return state.Quotas
}

type envoy struct {
	*lab.Process
	url, config string
}

func startEnvoy(t testing.TB, filter, service string) envoy {
	t.Helper()
	addrs, err := lab.FreeAddresses(3)
	if err != nil {
		t.Fatal(err)
	}
	port := func(addr string) string { return addr[strings.LastIndexByte(addr, ':')+1:] }
	config := write(t, strings.NewReplacer(
		"EDGE", port(addrs[0]), "ADMIN", port(addrs[1]), "BACKEND", port(addrs[2]), "SERVICE", port(service),
		"# filter", strings.ReplaceAll(filter, "\n", "\n          "),
	).Replace(read(t, "envoy.yaml")))
	return envoy{lab.NewEnvoy(t, lab.EnvoyConfig{Config: config, Admin: addrs[1]}), "http://" + addrs[0], config}
}

var client = &http.Client{Transport: &http.Transport{}, Timeout: lab.Timeout}

// get returns the status of a request, 0 if there is no answer.
func (e envoy) get(path, tenant string) int {
	request, err := http.NewRequest(http.MethodGet, e.url+path, nil)
	if err != nil {
		return 0
	}
	if tenant != "" {
		request.Header.Set("x-tenant", tenant)
	}
	response, err := client.Do(request)
	if err != nil {
		return 0
	}
	defer response.Body.Close()
	_, _ = io.Copy(io.Discard, response.Body)
	return response.StatusCode
}

// send returns how many of n requests were admitted.
func (e envoy) send(tenant string, n int) (admitted int) {
	for range n {
		if e.get("/", tenant) == http.StatusOK {
			admitted++
		}
	}
	return admitted
}
