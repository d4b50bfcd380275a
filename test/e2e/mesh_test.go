//go:build timed

package e2e_test

import (
	"cmp"
	"fmt"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/test/lib/exampleenvoy"
	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
	"github.com/honestlimit/ratelimit/test/lib/standin"
)

// neverLimits is a policy file whose limits no test reaches, so that only faults decide.
const neverLimits = `
domain: mesh
policies:
  - endpoint_id: pdftalk.ingest
    descriptor: [{key: endpoint_id, value: pdftalk.ingest}, {key: tenant}]
    sliding_window: {limit: 1000000, window: 60s}
    fail_mode: fail_closed
  - endpoint_id: resumint.tailor
    descriptor: [{key: endpoint_id, value: resumint.tailor}, {key: tenant}]
    token_bucket: {rate: 1/min, burst: 1000000}
    fail_mode: fail_open
    fallback_rate_per_process: 1000/s
`

// breakerStaysClosed keeps the breaker closed, so that it hides no row of the table.
const breakerStaysClosed = "--breaker-failures=1000000"

// often makes Envoy look for the service every 50 ms, and not only every second: each test starts one or more.
var often = []edit{
	{"      interval: 1s\n      no_traffic_interval: 1s ", "      interval: 0.05s\n      no_traffic_interval: 0.05s "},
	{"unhealthy_interval: 0.25s", "unhealthy_interval: 0.05s"},
}

// meshConfig describes a trial. Every field is optional.
type meshConfig struct {
	// Policies is the text of the policy file; default neverLimits.
	Policies string
	// ProductIntervals keeps envoy.yaml's intervals between health checks.
	ProductIntervals bool
	// Timeout is Envoy's for a call, a connection and a health check; default kit.EnvoyTimeout.
	Timeout time.Duration
	// Edits change envoy.yaml, as somebody might who takes over only parts of it.
	Edits []edit
}

// edit changes one text of envoy.yaml, which must be there once. It may say $SERVICE for the socket address of the
// service.
type edit struct{ from, to string }

// mesh is a trial: two stand-in backends, an Envoy in front of them, and the service that Envoy asks, once serve has
// started one.
type mesh struct {
	edge     string // URL of Envoy
	admin    string // host:port of Envoy's admin port
	grpc     string // where Envoy expects the service
	envoy    *lab.Process
	backends map[string]*standin.Backend
	policies string // the file
	secrets  *secrets
	tenant   string // whom requests are made for
	issuer   *standin.Issuer
	bearers  sync.Map // tokens by tenant
	asked    atomic.Int64
	service  *service // the one that serves now
}

func newMesh(t *testing.T, cfg meshConfig) *mesh {
	t.Helper()
	if cfg.Policies == "" {
		cfg.Policies = neverLimits
	}
	m := &mesh{
		policies: writePolicies(t, cfg.Policies), secrets: &secrets{},
		backends: map[string]*standin.Backend{
			pdftalk.service: standin.NewBackend(standin.PDFTalk), resumint.service: standin.NewBackend(standin.Resumint),
		},
	}
	m.startEnvoy(t, cfg)
	m.tenant = m.newTenant(t)
	return m
}

// newTenant makes up a tenant whose buckets nobody has charged.
func (m *mesh) newTenant(t *testing.T) string {
	t.Helper()
	return m.secrets.keep(fmt.Sprintf("tenant-of-%x-%d", time.Now().UnixNano(), m.asked.Add(1)))
}

// bearer is a token of the tenant.
func (m *mesh) bearer(tenant string) (string, error) {
	if b, ok := m.bearers.Load(tenant); ok {
		return b.(string), nil
	}
	text, err := m.issuer.Token(tenant, time.Hour)
	if err != nil {
		return "", err
	}
	m.bearers.Store(tenant, m.secrets.keep(text))
	return text, nil
}

func (m *mesh) startEnvoy(t *testing.T, cfg meshConfig) {
	t.Helper()
	dir := t.TempDir()
	m.issuer = kit.Issuer(t, dir)
	addrs := kit.Addresses(t, 3)
	text, err := exampleenvoy.Render(exampleenvoy.Config{
		Listen: addrs[0], Admin: addrs[1], RateLimit: addrs[2], KeySet: filepath.Join(dir, standin.KeySetFile),
		PDFTalk: kit.Backend(t, m.backends[pdftalk.service]), Resumint: kit.Backend(t, m.backends[resumint.service]),
	})
	if err != nil {
		t.Fatal(err)
	}
	for _, e := range cfg.Edits {
		text = e.apply(t, text, addrs[2])
	}
	if !cfg.ProductIntervals {
		for _, e := range often {
			text = e.apply(t, text, addrs[2])
		}
	}
	text = kit.LengthenTimeouts(text, cmp.Or(cfg.Timeout, kit.EnvoyTimeout))
	m.edge, m.admin, m.grpc = "http://"+addrs[0], addrs[1], addrs[2]
	m.envoy = kit.Envoy(t, m.admin, text)
	t.Cleanup(func() { m.secrets.search(t, "Envoy's log", m.envoy.Log()) })
}

func (e edit) apply(t *testing.T, text, service string) string {
	t.Helper()
	address := strings.NewReplacer("$SERVICE", kit.SocketAddress(service))
	from := address.Replace(e.from)
	if n := strings.Count(text, from); n != 1 {
		t.Fatalf("envoy.yaml says %q %d times, want once", from, n)
	}
	return strings.Replace(text, from, address.Replace(e.to), 1)
}

// serve runs the service until t ends, and waits until Envoy gets answers from it. It is told nothing of a store
// unless flags do.
func (m *mesh) serve(t *testing.T, flags ...string) *service {
	t.Helper()
	m.service = startService(t, m.grpc, m.secrets, append([]string{"--policies", m.policies}, flags...)...)
	m.awaitDecided(t)
	return m.service
}

// awaitDecided waits until Envoy asks the service and is answered: it notices a new process at its next health check,
// at the latest. No store is needed for that, and no emergency token is spent.
func (m *mesh) awaitDecided(t *testing.T) {
	t.Helper()
	labtest.Eventually(t, "Envoy to be answered by the service", func() bool {
		// An answer alone is not enough: Envoy may still be about to act on a failed health check of the old process.
		isFound := kit.Stat(t, m.admin, `cluster\.ratelimit\.membership_(healthy|degraded)`) > 0
		return isFound && m.ask(t, forgotten).Metadata.Decision == "ALLOWED"
	})
}

// awaitHealthy waits until both endpoints are decided by the store again.
func (m *mesh) awaitHealthy(t *testing.T) {
	t.Helper()
	for _, e := range endpoints {
		m.awaitAllowed(t, e)
	}
}

// awaitAllowed waits until the store admits a request of e.
func (m *mesh) awaitAllowed(t *testing.T, e endpoint) {
	t.Helper()
	labtest.Eventually(t, e.id+" to be decided by the store", func() bool {
		return m.ask(t, e).Metadata.Decision == "ALLOWED"
	})
}

// complete is a policy file that governs every route of envoy.yaml, with numbers that come out whole.
const complete = `
domain: mesh
policies:
  - endpoint_id: pdftalk.ingest
    descriptor: [{key: endpoint_id, value: pdftalk.ingest}, {key: tenant}]
    sliding_window: {limit: 1000, window: 1h}
    max_cost: 500
    fail_mode: fail_closed
  - endpoint_id: resumint.tailor
    descriptor: [{key: endpoint_id, value: resumint.tailor}, {key: tenant}]
    token_bucket: {rate: 1/min, burst: 3}
    fail_mode: fail_open
    fallback_rate_per_process: 1/min
  - endpoint_id: default
    descriptor: [{key: endpoint_id, value: default}]
    token_bucket: {rate: 1/day, burst: 100}
    fail_mode: fail_closed
`

// metered is forgotten where the policies know of it.
var metered = endpoint{id: "default", service: forgotten.service, path: forgotten.path, body: forgotten.body}

// serveUntilStopped is serve for a service whose end is the test's own affair.
func (m *mesh) serveUntilStopped(t *testing.T, flags ...string) *service {
	t.Helper()
	m.service = startUntilStopped(t, m.grpc, m.secrets, append([]string{"--policies", m.policies}, flags...)...)
	m.awaitDecided(t)
	return m.service
}

// awaitExit waits until the service has ended by itself, and checks that it calls that a success.
func (s *service) awaitExit(t *testing.T) {
	t.Helper()
	labtest.Eventually(t, "the service to end", func() bool { return s.Exited() != nil })
	if err := s.Exited(); !strings.Contains(err.Error(), "exit status 0") {
		t.Errorf("the service ended badly: %v", err)
	}
}
