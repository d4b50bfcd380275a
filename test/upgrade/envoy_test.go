package upgrade_test

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/honestlimit/ratelimit/internal/lab"
	"github.com/honestlimit/ratelimit/tools/standin"
)

// Clients get the same answers when the service is replaced, and its command line, its policies and Envoy's configuration
// stay as they are.
func TestEnvoy_GivesTheSameAnswers(t *testing.T) {
	t.Parallel()
	program, err := lab.BuildService()
	if err != nil {
		t.Fatal(err)
	}
	for _, r := range releases {
		t.Run(r.name, func(t *testing.T) {
			t.Parallel()
			m, server := newMesh(t, r), lab.NewServer(t, lab.Config{})
			before, now := m.answers(t, r.program, server.URL()+"/0"), m.answers(t, program, server.URL()+"/1")
			if diff := cmp.Diff(before, now); diff != "" {
				t.Errorf("the answers are others than before (-%s +now):\n%s", r.name, diff)
			}
		})
	}
}

// mesh is an Envoy with the configuration of a release.
type mesh struct {
	release    release
	edge, grpc string
	issuer     *standin.Issuer
}

func newMesh(t *testing.T, r release) *mesh {
	t.Helper()
	dir := t.TempDir()
	issuer, err := standin.OpenIssuer(dir)
	if err != nil {
		t.Fatal(err)
	}
	addrs, err := lab.FreeAddresses(3)
	if err != nil {
		t.Fatal(err)
	}
	text := r.read(t, "envoy/envoy.yaml")
	for _, edit := range [][2]string{
		{socketAddress("0.0.0.0:10000"), socketAddress(addrs[0])},
		{socketAddress("127.0.0.1:9901"), socketAddress(addrs[1])},
		{socketAddress("ratelimit:8081"), socketAddress(addrs[2])},
		{socketAddress("pdftalk:8080"), socketAddress(backend(t, standin.PDFTalk))},
		{socketAddress("resumint:8080"), socketAddress(backend(t, standin.Resumint))},
		{"/etc/envoy/keys/jwks.json", filepath.Join(dir, standin.KeySetFile)},
		{"0.050s", "0.400s"}, // as with the budget
	} {
		if strings.Count(text, edit[0]) != 1 {
			t.Fatalf("envoy.yaml of %s does not say %q once", r.name, edit[0])
		}
		text = strings.Replace(text, edit[0], edit[1], 1)
	}
	config := filepath.Join(dir, "envoy.yaml")
	if err := os.WriteFile(config, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	lab.NewEnvoy(t, lab.EnvoyConfig{Config: config, Admin: addrs[1]})
	return &mesh{release: r, edge: "http://" + addrs[0], grpc: addrs[2], issuer: issuer}
}

// socketAddress is how envoy.yaml writes host:port.
func socketAddress(addr string) string {
	host, port, _ := strings.Cut(addr, ":")
	return "{address: " + host + ", port_value: " + port + "}"
}

func backend(t *testing.T, name string) string {
	t.Helper()
	server := httptest.NewServer(standin.NewBackend(name))
	t.Cleanup(server.Close)
	return server.Listener.Addr().String()
}

// answer is what a client gets. Of headers that say when, only their presence counts.
type answer struct {
	Status int
	Body   string
	Header http.Header
}

// answers are those of the program to a series of requests. It gets the command line of the release.
func (m *mesh) answers(t *testing.T, program, redis string) []answer {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), lab.Timeout)
	defer cancel()
	s, err := lab.StartService(ctx, lab.ServiceConfig{
		Program: program, GRPC: m.grpc, Flags: append(m.release.commandLine(t),
			"--policies", filepath.Join(m.release.dir, "envoy", "policies"), "--redis", redis,
			"--budget", "300ms", "--drain-delay", "0s"), // this machine may be busy
	})
	if err != nil {
		t.Fatal(err)
	}
	defer func() {
		if err := s.Stop(); err != nil {
			t.Error(err)
		}
	}()
	lab.Eventually(t, "Envoy to ask the service", func() bool {
		return m.ask(t, "/pdftalk/ingest", "somebody else", 1).Status == http.StatusOK
	})
	return []answer{
		m.ask(t, "/pdftalk/ingest", "customer", 12),
		m.ask(t, "/pdftalk/ingest", "customer", 12), // more than is left of 20
		m.ask(t, "/pdftalk/ingest", "customer", 8),
		m.ask(t, "/pdftalk/ingest", "", 1),
		m.ask(t, "/resumint/tailor", "customer", 1),
		m.ask(t, "/about", "customer", 1),
	}
}

// ask sends a request with the token of the customer, if there is one.
func (m *mesh) ask(t *testing.T, path, customer string, pages int) answer {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, m.edge+path, http.NoBody)
	if err != nil {
		t.Fatal(err)
	}
	req.Header.Set("x-pages", strconv.Itoa(pages))
	if customer != "" {
		token, err := m.issuer.Token(customer, time.Hour)
		if err != nil {
			t.Fatal(err)
		}
		req.Header.Set("authorization", "Bearer "+token)
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"date", "retry-after", "x-ratelimit-reset", "x-envoy-upstream-service-time"} {
		if resp.Header.Get(name) != "" {
			resp.Header.Set(name, "some time")
		}
	}
	return answer{resp.StatusCode, string(body), resp.Header}
}
