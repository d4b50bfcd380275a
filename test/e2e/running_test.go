//go:build timed

package e2e_test

import (
	"fmt"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

// atOnce is how many requests of a tenant every policy here lets run at once.
const atOnce = 3

const runningPolicies = `
domain: mesh
policies:
- {endpoint_id: alone, descriptor: [{key: alone}], running: {limit: 3, for_at_most: 10min}, fail_mode: fail_closed}
- {endpoint_id: short, descriptor: [{key: short}], running: {limit: 3, for_at_most: 2s}, fail_mode: fail_closed}
- {endpoint_id: open, descriptor: [{key: open}], running: {limit: 3, for_at_most: 10min}, fail_mode: fail_open}
- endpoint_id: pages
  descriptor: [{key: pages}]
  sliding_window: {limit: 100, window: 1h}
  running: {limit: 3, for_at_most: 10min}
  fail_mode: fail_closed
- {endpoint_id: once, descriptor: [{key: once}], sliding_window: {limit: 1, window: 1h}, fail_mode: fail_closed}
`

// slowBackend answers at once that it has begun, and goes on until the test ends the request or the client is gone.
type slowBackend struct {
	end chan struct{} // ends one request

	mu            sync.Mutex
	running, most int
}

func (b *slowBackend) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	b.add(1)
	defer b.add(-1)
	if r.Header.Get("x-fails") == r.Header.Get("x-envoy-attempt-count") {
		w.WriteHeader(http.StatusServiceUnavailable)
		return
	}
	if err := http.NewResponseController(w).Flush(); err != nil {
		panic(err)
	}
	select {
	case <-b.end:
	case <-r.Context().Done():
	}
}

func (b *slowBackend) add(n int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.running += n
	b.most = max(b.most, b.running)
}

// counts returns how many requests run now, and how many did at most since the last call.
func (b *slowBackend) counts() (running, most int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	running, most = b.running, b.most
	b.most = running
	return running, most
}

// slowMesh is a slow backend behind two Envoys, which ask two replicas of the service with one Redis.
type slowMesh struct {
	backend  *slowBackend
	edges    []string // URLs of the Envoys
	admins   []string // host:port of their admin ports
	envoys   []*lab.Process
	replicas []*lab.Service
	redis    *labtest.Server
	flags    []string // of the replicas
	asked    atomic.Int64
}

func newSlowMesh(t *testing.T, flags ...string) *slowMesh {
	t.Helper()
	m := &slowMesh{
		flags:   flags,
		backend: &slowBackend{end: make(chan struct{})},
		redis:   labtest.NewServer(t, lab.Config{RedisLines: []string{"appendonly yes", "appendfsync always"}}),
	}
	for range 2 {
		m.replicas = append(m.replicas, m.startReplica(t, ""))
	}
	backend := kit.Backend(t, m.backend)
	for range 2 {
		addrs := kit.Addresses(t, 2)
		m.envoys = append(m.envoys, kit.Envoy(t, addrs[1], m.envoyConfig(t, addrs[0], addrs[1], backend)))
		m.edges, m.admins = append(m.edges, "http://"+addrs[0]), append(m.admins, addrs[1])
	}
	m.awaitReplicas(t, 2)
	return m
}

func (m *slowMesh) startReplica(t *testing.T, grpc string) *lab.Service {
	t.Helper()
	// Only a second signal ends the drain delay, so that it cannot end before Envoy has noticed.
	flags := append([]string{"--redis", m.redis.URL(), "--drain-delay", "1h"}, m.flags...)
	replica := labtest.NewService(t, lab.ServiceConfig{GRPC: grpc, Policies: runningPolicies, Flags: withLongBudget(flags)})
	t.Cleanup(func() { kit.Check(t, replica.Kill()) })
	return replica
}

// awaitReplicas waits until both Envoys ask so many replicas.
func (m *slowMesh) awaitReplicas(t *testing.T, n int) {
	t.Helper()
	for _, admin := range m.admins {
		labtest.Eventually(t, fmt.Sprintf("Envoy to ask %d replicas", n), func() bool {
			return strings.Contains(kit.Page(t, admin, "/stats?filter=ratelimit.membership_healthy"), fmt.Sprint("healthy: ", n))
		})
	}
}

// envoyConfig is that of deploy/envoy with other limits, a second filter, two replicas and retries. A limit holds for
// requests with the header of its name, which names the tenant.
func (m *slowMesh) envoyConfig(t *testing.T, edge, admin, backend string) string {
	t.Helper()
	text := envoyConfig(t)
	from, to := strings.Index(text, "          - name: envoy.filters.http.ratelimit"), strings.Index(text, behind)
	filter, _, _ := strings.Cut(text[from:to], "              - actions:")
	limits := ""
	for _, name := range []string{"alone", "short", "open", "pages"} {
		actions := "              - actions: [{request_headers: {header_name: " + name + ", descriptor_key: " + name + "}}]\n"
		limits += actions
		if name == "pages" {
			limits += "                hits_addend: {format: \"%REQ(x-pages)%\"}\n"
		}
		limits += actions + `                apply_on_stream_done: true
                hits_addend: {format: "%DYNAMIC_METADATA(envoy.filters.http.ratelimit:metadata:running)%", is_negative_hits: true}
`
	}
	once := "              - actions: [{request_headers: {header_name: HEADER, descriptor_key: once}}]\n"
	first := filter + limits + strings.Replace(once, "HEADER", "once", 1)
	second := strings.Replace(filter, "http.ratelimit\n", "http.ratelimit.second\n", 1) + strings.Replace(once, "HEADER", "later", 1)
	text = text[:from] + first + second + text[to:]
	for _, e := range []edit{
		{"interval: 1s\n      no_traffic_interval: 1s", "interval: 0.05s\n      no_traffic_interval: 0.05s"},
		{"domains: [\"*\"]", "domains: [\"*\"], include_request_attempt_count: true, retry_policy: {retry_on: 5xx, num_retries: 2}"},
		{
			"endpoints: [{lb_endpoints: [{endpoint: {address: {socket_address: {address: 127.0.0.1, port_value: 8081}}}}",
			"endpoints: [{lb_endpoints: [{endpoint: {address: {socket_address: " + kit.SocketAddress(m.replicas[1].GRPC) + "}}}, " +
				"{endpoint: {address: {socket_address: {address: 127.0.0.1, port_value: 8081}}}}",
		},
	} {
		text = e.apply(t, text, "")
	}
	text = kit.LengthenTimeouts(text, kit.EnvoyTimeout)
	return withAddresses(text, edge, m.replicas[0].GRPC, backend) + "admin: {address: {socket_address: " + kit.SocketAddress(admin) + "}}\n"
}

// ask sends a request with these headers through one Envoy after the other. It returns the status of the answer, which
// comes when the request is refused or has begun to run. It runs until the backend ends it, or t does.
func (m *slowMesh) ask(t *testing.T, headers ...string) int {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, m.edges[int(m.asked.Add(1))%len(m.edges)], nil)
	if err != nil {
		t.Fatal(err)
	}
	for i := 0; i < len(headers); i += 2 {
		req.Header.Set(headers[i], headers[i+1])
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		t.Error(err)
		return 0
	}
	if resp.StatusCode != http.StatusOK {
		resp.Body.Close()
	}
	return resp.StatusCode
}

// fill sends many requests at once until so many run, and then some more, which must all be refused.
func (m *slowMesh) fill(t *testing.T, limit int, headers ...string) {
	t.Helper()
	crowd := func() (refused int64) {
		var all sync.WaitGroup
		var n atomic.Int64
		for range 6 {
			all.Go(func() {
				if m.ask(t, headers...) == http.StatusTooManyRequests {
					n.Add(1)
				}
			})
		}
		all.Wait()
		return n.Load()
	}
	labtest.Eventually(t, fmt.Sprintf("%d requests to run", limit), func() bool {
		crowd()
		running, _ := m.backend.counts()
		return running >= limit
	})
	labtest.Eventually(t, "all others to be refused", func() bool { return crowd() == 6 })
	if _, most := m.backend.counts(); most > limit {
		t.Errorf("%d requests ran at once, want at most %d", most, limit)
	}
}

// end has the backend end so many requests.
func (m *slowMesh) end(t *testing.T, n int) {
	t.Helper()
	before, _ := m.backend.counts()
	for range n {
		m.backend.end <- struct{}{}
	}
	m.awaitRunning(t, before-n)
}

func (m *slowMesh) awaitRunning(t *testing.T, n int) {
	t.Helper()
	labtest.Eventually(t, fmt.Sprintf("the backend to have %d requests", n), func() bool {
		running, _ := m.backend.counts()
		return running == n
	})
}

// refuse checks that requests with these headers are refused.
func (m *slowMesh) refuse(t *testing.T, headers ...string) {
	t.Helper()
	for range 2 * atOnce {
		if got := m.ask(t, headers...); got != http.StatusTooManyRequests {
			t.Errorf("a request is answered %d, want 429", got)
		}
	}
}

// runOnce lets one request with these headers run, after which a limit refuses all others.
func (m *slowMesh) runOnce(t *testing.T, headers ...string) {
	t.Helper()
	labtest.Eventually(t, "a request to run", func() bool { return m.ask(t, headers...) == http.StatusOK })
	m.end(t, 1)
	m.refuse(t, headers...)
}

// awaitRedis waits until every replica decides with Redis again.
func (m *slowMesh) awaitRedis(t *testing.T) {
	t.Helper()
	for _, r := range m.replicas {
		labtest.Eventually(t, "the replica to decide with Redis", func() bool {
			now := kit.Metrics(t, r.Admin)
			return now[`ratelimit_breaker_state{state="closed"}`] == 1 && now["ratelimit_store_connections_ready"] > 0
		})
	}
}

// Requests that end while Redis is frozen free their slots once it thaws. This needs timeouts, and so has its own mesh.
func TestRunning_WhileRedisIsFrozen(t *testing.T) {
	m, headers := newSlowMesh(t, shortBudget), []string{"alone", "e"}
	m.fill(t, atOnce, headers...)
	m.redis.Freeze()
	m.end(t, atOnce)
	pace := time.NewTicker(50 * time.Millisecond)
	defer pace.Stop()
	for began := time.Now(); time.Since(began) < 2500*time.Millisecond; <-pace.C {
		if got := m.ask(t, headers...); got != http.StatusServiceUnavailable {
			t.Errorf("without Redis a request is answered %d", got)
		}
	}
	m.redis.Thaw()
	m.fill(t, atOnce, headers...)
	m.end(t, atOnce)
}

// However requests end, and whatever fails meanwhile, no more than the limit run at once, and afterwards as many can run
// again.
func TestRunning(t *testing.T) {
	m, whole := newSlowMesh(t), t
	for _, c := range []struct {
		name    string
		headers []string
		happens func(t *testing.T, headers []string) // while as many run as may
	}{
		{"the backend answers", []string{"alone", "a"}, func(t *testing.T, _ []string) { m.end(t, atOnce) }},
		{"Envoy tries again", []string{"alone", "b", "x-fails", "1"}, func(t *testing.T, _ []string) { m.end(t, atOnce) }},
		{"another limit of the policy refuses", []string{"pages", "a", "x-pages", "1"}, func(t *testing.T, headers []string) {
			m.end(t, atOnce)
			m.refuse(t, append(headers, "x-pages", "99")...)
		}},
		{"another descriptor refuses", []string{"alone", "c"}, func(t *testing.T, headers []string) {
			m.end(t, atOnce)
			m.runOnce(t, append(headers, "once", "a")...)
		}},
		{"a second filter refuses", []string{"alone", "d"}, func(t *testing.T, headers []string) {
			m.end(t, atOnce)
			m.runOnce(t, append(headers, "later", "b")...)
		}},
		{"Redis is killed and comes back with its data", []string{"alone", "f"}, func(t *testing.T, _ []string) {
			m.redis.Kill()
			m.end(t, 1)
			m.redis.Restart()
		}},
		{"a replica is rolled", []string{"alone", "g"}, func(t *testing.T, _ []string) {
			old := m.replicas[0]
			if err := old.Signal(syscall.SIGTERM); err != nil {
				t.Fatal(err)
			}
			m.end(t, 1)
			m.awaitReplicas(t, 1)
			m.end(t, 1)
			for _, admin := range m.admins {
				labtest.Eventually(t, "Envoy's calls to end", func() bool { return kit.Stat(t, admin, "cluster.ratelimit.upstream_rq_active") == 0 })
			}
			kit.Check(t, old.Signal(syscall.SIGTERM))
			<-old.Done()
			m.replicas[0] = m.startReplica(whole, old.GRPC)
			m.end(t, 1)
			m.awaitReplicas(t, 2)
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			m.fill(t, atOnce, c.headers...)
			c.happens(t, c.headers)
			m.fill(t, atOnce, c.headers...)
			m.end(t, atOnce)
		})
	}
	t.Run("clients hang up", func(t *testing.T) {
		for range 3 {
			t.Run("at the end", func(t *testing.T) { m.fill(t, atOnce, "alone", "h") })
			m.awaitRunning(t, 0)
		}
	})
	t.Run("fail_open without Redis", func(t *testing.T) {
		m.redis.Kill()
		m.fill(t, len(m.replicas)*atOnce, "open", "a")
		m.end(t, len(m.replicas)*atOnce)
		m.redis.Restart()
		m.awaitRedis(t)
		m.fill(t, atOnce, "open", "a")
		m.end(t, atOnce)
	})
	t.Run("an Envoy is killed", func(t *testing.T) {
		edges, began := m.edges, time.Now()
		m.edges = edges[1:]
		for range atOnce {
			if got := m.ask(t, "short", "a"); got != http.StatusOK {
				t.Fatalf("a request is answered %d", got)
			}
		}
		if err := m.envoys[1].Kill(); err != nil {
			t.Fatal(err)
		}
		m.awaitRunning(t, 0)
		m.edges = edges[:1]
		for i := range atOnce {
			labtest.Eventually(t, "a place to come back", func() bool { return m.ask(t, "short", "a") == http.StatusOK })
			if took := time.Since(began); i == 0 && took < 2*time.Second {
				t.Errorf("a place came back after %v, want for_at_most", took)
			}
		}
	})
}
