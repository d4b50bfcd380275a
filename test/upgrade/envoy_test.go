//go:build wide

package upgrade_test

import (
	"context"
	"net/http"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
	"github.com/honestlimit/ratelimit/test/lib/standin"
)

// Clients get the same answers when the service is replaced, and its command line, its policies and Envoy's configuration
// stay as they are.
func TestEnvoy_GivesTheSameAnswers(t *testing.T) {
	t.Parallel()
	program := kit.Binary(t)
	for _, r := range releases {
		t.Run(r.name, func(t *testing.T) {
			t.Parallel()
			m, server := newMesh(t, r), kit.Redis(t)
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
	issuer := kit.Issuer(t, dir)
	addrs := kit.Addresses(t, 3)
	text := kit.LengthenTimeouts(r.read(t, "envoy/envoy.yaml"), kit.EnvoyTimeout)
	for _, edit := range [][2]string{
		{"{address: 0.0.0.0, port_value: 10000}", kit.SocketAddress(addrs[0])},
		{"{address: 127.0.0.1, port_value: 9901}", kit.SocketAddress(addrs[1])},
		{"{address: ratelimit, port_value: 8081}", kit.SocketAddress(addrs[2])},
		{"{address: pdftalk, port_value: 8080}", kit.SocketAddress(kit.Backend(t, standin.NewBackend(standin.PDFTalk)))},
		{"{address: resumint, port_value: 8080}", kit.SocketAddress(kit.Backend(t, standin.NewBackend(standin.Resumint)))},
		{"/etc/envoy/keys/jwks.json", filepath.Join(dir, standin.KeySetFile)},
	} {
		if strings.Count(text, edit[0]) != 1 {
			t.Fatalf("envoy.yaml of %s does not say %q once", r.name, edit[0])
		}
		text = strings.Replace(text, edit[0], edit[1], 1)
	}
	kit.Envoy(t, addrs[1], text)
	return &mesh{release: r, edge: "http://" + addrs[0], grpc: addrs[2], issuer: issuer}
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
	ctx, cancel := context.WithTimeout(t.Context(), labtest.Timeout)
	defer cancel()
	s, err := lab.StartService(ctx, lab.ServiceConfig{
		Program: program, GRPC: m.grpc, Flags: append(m.release.commandLine(t),
			"--policies", filepath.Join(m.release.dir, "envoy", "policies"), "--redis", redis,
			kit.Budget(kit.RedisTimeout), "--drain-delay", "0s"),
	})
	if err != nil {
		t.Fatal(err)
	}
	defer func() {
		if err := s.Stop(); err != nil {
			t.Error(err)
		}
	}()
	labtest.Eventually(t, "Envoy to ask the service", func() bool {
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
	headers := []string{"x-pages: " + strconv.Itoa(pages)}
	if customer != "" {
		token, err := m.issuer.Token(customer, time.Hour)
		kit.Check(t, err)
		headers = append(headers, "authorization: Bearer "+token)
	}
	resp := kit.Client{URL: m.edge}.Send(t, "POST "+path, headers...)
	for _, name := range []string{"date", "retry-after", "x-ratelimit-reset", "x-envoy-upstream-service-time"} {
		if resp.Header.Get(name) != "" {
			resp.Header.Set(name, "some time")
		}
	}
	return answer{resp.Status, resp.Body, resp.Header}
}
