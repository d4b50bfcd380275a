//go:build timed

package e2e_test

import (
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

// bodyEmergency is what Envoy answers for a request that it has metered itself.
const bodyEmergency = `{"detail": "rate limit exceeded", "decision": "EMERGENCY_LOCAL_LIMIT"}`

// What requests come to that nobody decided: nothing is said of limits, and nothing counted.
func refusedUndecided() seen {
	return seen{
		Status: 503, Body: bodyUnavailable, ContentType: "application/json", RetryAfter: "1",
		Metadata: metadata{none, none, none},
	}
}

func passedUndecided(e endpoint) seen {
	return seen{Status: 200, Body: e.body, ContentType: "application/json", Reached: true, Metadata: metadata{none, none, none}}
}

func meteredUndecided() seen {
	return seen{
		Status: 429, Body: bodyEmergency, ContentType: "application/json", RetryAfter: "1",
		Metadata: metadata{none, none, none},
	}
}

// by is a request to e by a tenant.
func (m *mesh) by(t *testing.T, e endpoint, tenant string) request {
	t.Helper()
	return request{Path: e.path, Headers: m.as(t, tenant)}
}

// checkUndecided asks every route while the service does not answer Envoy.
func (m *mesh) checkUndecided(t *testing.T) {
	t.Helper()
	closed := route{Flags: "RLSE", Details: "rate_limiter_error"}
	for _, e := range []endpoint{pdftalk, metered} {
		got, where, _ := m.run(t, m.by(t, e, m.tenant))
		check(t, e.path, refusedUndecided(), got)
		where.Name = ""
		if diff := cmp.Diff(closed, where); diff != "" {
			t.Errorf("%s in the access log (-want +got):\n%s", e.path, diff)
		}
	}
	m.awaitPass(t)
	m.checkMetered(t)
	m.checkCrowdMetered(t)
}

// awaitPass waits until Envoy's own bucket admits a request, which it does by the second.
func (m *mesh) awaitPass(t *testing.T) {
	t.Helper()
	labtest.Eventually(t, "Envoy to admit a request by itself", func() bool {
		got, _, _ := m.run(t, m.by(t, resumint, m.tenant))
		if got.Status == 429 {
			return false
		}
		check(t, "admitted by Envoy", passedUndecided(resumint), got)
		return true
	})
}

// The bucket of envoy.yaml [5].
const (
	meteredBurst  = 2
	meteredRefill = 2 // a second
)

// checkMetered asks until Envoy has refused often, each time as another tenant: there is one bucket for all.
func (m *mesh) checkMetered(t *testing.T) {
	t.Helper()
	const refusals = 12
	start, passed, refused := time.Now(), 0, 0
	for refused < refusals {
		got, where, _ := m.run(t, m.by(t, resumint, m.newTenant(t)))
		if got.Status == 200 {
			check(t, "admitted by Envoy", passedUndecided(resumint), got)
			passed++
			continue
		}
		refused++
		check(t, "refused by Envoy", meteredUndecided(), got)
		if diff := cmp.Diff(route{resumint.service, "RL", "local_rate_limited"}, where); diff != "" {
			t.Errorf("refused by Envoy, in the access log (-want +got):\n%s", diff)
		}
		if t.Failed() {
			return
		}
	}
	if most := atMostMetered(time.Since(start)); passed > most {
		t.Errorf("Envoy admitted %d requests by itself, want at most %d", passed, most)
	}
}

// checkCrowdMetered asks with many at once.
func (m *mesh) checkCrowdMetered(t *testing.T) {
	t.Helper()
	const people = 60
	before, start := m.backends[resumint.service].Calls().Requests, time.Now()
	var refused atomic.Int64
	var all sync.WaitGroup
	for range people {
		e := m.by(t, resumint, m.newTenant(t))
		all.Go(func() {
			got, _, _, err := e.send(t.Context(), m.edge, m.newMark())
			switch {
			case err != nil:
				t.Error(err)
			case got.Status == 429 && got.Body == bodyEmergency:
				refused.Add(1)
			case got.Status != 200:
				t.Errorf("one of a crowd is answered %+v", got)
			}
		})
	}
	all.Wait()
	reached := m.backends[resumint.service].Calls().Requests - before
	if most := atMostMetered(time.Since(start)); int(reached) > most {
		t.Errorf("%d of %d requests reached the backend, want at most %d", reached, people, most)
	}
	if got := reached + refused.Load(); got != people {
		t.Errorf("%d requests were admitted or refused, want all %d", got, people)
	}
}

// atMostMetered is what Envoy's bucket can have given out in that time.
func atMostMetered(in time.Duration) int {
	return meteredBurst + meteredRefill*(1+int(in/time.Second))
}

// A killed service is noticed at once: fail_closed is refused, fail_open metered by Envoy alone. A new process goes on
// from what the store remembers.
func TestServiceKilled(t *testing.T) {
	m := newMesh(t, meshConfig{Policies: complete, ProductIntervals: true})
	st := newStore(t, m.secrets)
	s := m.serveUntilStopped(t, st.at(st.URL())...)
	for _, e := range endpoints {
		m.awaitAllowed(t, e)
	}
	tenant := m.newTenant(t)
	for _, left := range []string{"2", "1"} {
		m.checkLeft(t, resumint, tenant, left)
	}
	if err := s.Kill(); err != nil {
		t.Fatal(err)
	}
	m.checkUndecided(t)
	m.serve(t, st.at(st.URL())...)
	m.checkLeft(t, resumint, tenant, "0")
	got, _ := m.count(t, m.by(t, resumint, tenant))
	if got.Status != 429 || got.Decision != "RATE_LIMITED" || got.Reached {
		t.Errorf("the tenant's fourth request comes to %+v, want 429", got)
	}
	m.checkDecidedFreely(t)
}

// checkLeft asks once, and checks that the store admits and what it says is left.
func (m *mesh) checkLeft(t *testing.T, e endpoint, tenant, left string) {
	t.Helper()
	got, where := m.count(t, m.by(t, e, tenant))
	want := allowed(e, limits{got.Limit.Limit, left, got.Limit.Reset})
	check(t, e.id+" decided by the store", want, got)
	if got.Limit.Limit == "" || where.Details != "via_upstream" {
		t.Errorf("%s: limit %q, %+v in the access log", e.id, got.Limit.Limit, where)
	}
}

// checkDecidedFreely asks for more than Envoy's own bucket would ever admit.
func (m *mesh) checkDecidedFreely(t *testing.T) {
	t.Helper()
	for range 4 * meteredBurst {
		m.checkLeft(t, resumint, m.newTenant(t), "2")
	}
}

// A frozen service keeps its connections and says nothing. Each request waits for Envoy's timeout, until
// the health check has noticed; then none waits. Thawed, the service goes on.
func TestServiceFrozen(t *testing.T) {
	m := newMesh(t, meshConfig{Policies: complete, ProductIntervals: true, Timeout: 2 * time.Second})
	s := m.serve(t)
	tenant := m.newTenant(t)
	m.checkLeft(t, pdftalk, tenant, "999")
	if err := s.Freeze(); err != nil {
		t.Fatal(err)
	}
	got, where, _ := m.run(t, m.by(t, pdftalk, tenant))
	check(t, "fail_closed", refusedUndecided(), got)
	if want := (route{pdftalk.service, "RLSE", "rate_limiter_error"}); where != want {
		t.Errorf("fail_closed in the access log: %+v, want %+v", where, want)
	}
	m.awaitPass(t)
	labtest.Eventually(t, "Envoy to notice", func() bool { return kit.Stat(t, m.admin, healthyReplicas) == 0 })
	asked := kit.Stat(t, m.admin, questions)
	m.checkUndecided(t)
	if got := kit.Stat(t, m.admin, questions); got != asked {
		t.Errorf("Envoy asked a service %d times that it knows to be sick", got-asked)
	}
	if err := s.Thaw(); err != nil {
		t.Fatal(err)
	}
	m.awaitDecided(t)
	m.checkLeft(t, pdftalk, m.newTenant(t), "999")
	m.checkDecidedFreely(t)
}

// Envoy's own numbers.
const (
	healthyReplicas = "cluster.ratelimit.membership_healthy"
	questions       = "cluster.ratelimit.upstream_rq_total"
	turnedAway      = "cluster.ratelimit.upstream_cx_none_healthy"
)

// traffic is a steady stream of requests to both endpoints, each answer of which is looked at.
type traffic struct {
	stop    chan struct{}
	workers sync.WaitGroup

	decided, undecided map[string]*atomic.Int64 // answers by endpoint
}

// flow starts the traffic, which the test's Cleanup ends if nobody else does.
func (m *mesh) flow(t *testing.T) *traffic {
	t.Helper()
	f := &traffic{
		stop: make(chan struct{}), decided: map[string]*atomic.Int64{}, undecided: map[string]*atomic.Int64{},
	}
	for _, e := range endpoints {
		f.decided[e.id], f.undecided[e.id] = new(atomic.Int64), new(atomic.Int64)
		r := m.by(t, e, m.tenant)
		for range 2 {
			f.workers.Go(func() { f.work(t, m, e, r) })
		}
	}
	t.Cleanup(f.end)
	return f
}

// work asks until the traffic ends, at a pace that leaves a small machine some time for the others.
func (f *traffic) work(t *testing.T, m *mesh, e endpoint, r request) {
	pace := time.NewTicker(4 * time.Millisecond)
	defer pace.Stop()
	for {
		select {
		case <-f.stop:
			return
		case <-pace.C:
		}
		got, _, took, err := r.send(t.Context(), m.edge, m.newMark())
		if err != nil {
			t.Errorf("%s: no answer after %v: %v", e.id, took, err)
			return
		}
		if took > atMost {
			t.Errorf("%s was answered after %v, want within %v", e.id, took, atMost)
		}
		f.note(t, e, got)
	}
}

// note counts an answer, which must be one of those that the client of e may see. Only the service tells of limits.
func (f *traffic) note(t *testing.T, e endpoint, got seen) {
	if got.Limit.Limit != "" {
		f.decided[e.id].Add(1)
		want := allowed(e, got.Limit)
		want.Reached, want.Metadata, want.Counted = false, metadata{}, nil // not looked at here
		if diff := cmp.Diff(want, got); diff != "" {
			t.Errorf("%s, decided (-want +got):\n%s", e.id, diff)
		}
		return
	}
	f.undecided[e.id].Add(1)
	for _, want := range map[string][]seen{
		pdftalk.id: {refusedUndecided()}, resumint.id: {passedUndecided(e), meteredUndecided()},
	}[e.id] {
		want.Reached, want.Metadata = false, metadata{}
		if cmp.Equal(want, got) {
			return
		}
	}
	t.Errorf("%s, undecided: %+v", e.id, got)
}

// await waits until each endpoint has had that many more answers of the counted kind.
func (f *traffic) await(t *testing.T, what string, kind map[string]*atomic.Int64, more int64) {
	t.Helper()
	want := map[string]int64{}
	for id, n := range kind {
		want[id] = n.Load() + more
	}
	labtest.Eventually(t, what, func() bool {
		for id, n := range kind {
			if n.Load() < want[id] {
				return false
			}
		}
		return true
	})
}

func (f *traffic) end() {
	select {
	case <-f.stop:
	default:
		close(f.stop)
	}
	f.workers.Wait()
}

func sumOf(kind map[string]*atomic.Int64) (n int) {
	for _, c := range kind {
		n += int(c.Load())
	}
	return n
}

// A service that is told to stop goes on deciding until Envoy has noticed, and every decision reaches its client. From
// then on nobody decides, which each endpoint takes as if the service were dead, and nothing hangs.
func TestServiceTerminated(t *testing.T) {
	m := newMesh(t, meshConfig{})
	// A delay that only a second signal ends.
	s := m.serveUntilStopped(t, "--drain-delay", "1h")
	m.awaitHealthy(t)
	before, turned := s.metrics(t).Sum(decisionsTotal), kit.Stat(t, m.admin, turnedAway)
	f := m.flow(t)
	f.await(t, "decisions", f.decided, 20)
	if err := s.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	s.awaitLog(t, line{"message": "draining"})
	labtest.Eventually(t, "Envoy to notice", func() bool { return kit.Stat(t, m.admin, healthyReplicas) == 0 })
	f.await(t, "answers without the service", f.undecided, 20)
	f.end()
	if made, heard := int(s.metrics(t).Sum(decisionsTotal)-before), sumOf(f.decided); made != heard {
		t.Errorf("the service made %d decisions, clients heard of %d", made, heard)
	}
	// None of these was lost on a broken connection.
	if got, want := sumOf(f.undecided), kit.Stat(t, m.admin, turnedAway)-turned; got != want {
		t.Errorf("%d requests were not decided, Envoy knew of no healthy service for %d", got, want)
	}
	direct := &peer{conn: connect(t, m.grpc, insecure.NewCredentials())}
	if got := direct.ask(t, ingest(m.tenant, nil)); got.Decision != "ALLOWED" {
		t.Errorf("the draining service answers %+v, want a decision", got)
	}
	if err := s.Exited(); err != nil {
		t.Errorf("the service did not wait: %v", err)
	}
	if err := s.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	s.awaitExit(t)
	s.awaitLog(t, line{"message": "stopped"})
	m.checkUndecided(t)
}

// Of two replicas one is told to stop under load: no request is lost, left undecided or charged twice.
func TestReplicaTerminated(t *testing.T) {
	addr := kit.Address(t)
	const one = "{endpoint: {address: {socket_address: $SERVICE}}}"
	other := strings.Replace(one, "$SERVICE", kit.SocketAddress(addr), 1)
	m := newMesh(t, meshConfig{
		Policies: strings.Replace(neverLimits, "window: 60s", "window: 24h", 1), Edits: []edit{{one, one + ", " + other}},
	})
	st := newStore(t, m.secrets)
	// Nothing is charged in advance, so that Redis has counted exactly the requests that were answered.
	flags := append(st.at(st.URL()), "--policies", m.policies, "--no-bucket-cache")
	leaving := startUntilStopped(t, m.grpc, m.secrets, append(flags, "--drain-delay", "3s")...)
	m.service = startService(t, addr, m.secrets, flags...)
	labtest.Eventually(t, "Envoy to find both replicas", func() bool { return kit.Stat(t, m.admin, healthyReplicas) == 2 })
	m.awaitHealthy(t)
	left, said := m.left(t, m.tenant), len(m.envoy.Log())
	f := m.flow(t)
	for _, s := range []*service{leaving, m.service} {
		s.awaitMetric(t, 10, decisionsTotal)
	}
	if err := leaving.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	leaving.awaitExit(t)
	f.await(t, "decisions of the replica that stays", f.decided, 20)
	f.end()
	if n := sumOf(f.undecided); n != 0 {
		t.Errorf("%d requests were not decided, of %d", n, n+sumOf(f.decided))
		for l := range strings.Lines(m.envoy.Log()[said:]) {
			if !strings.Contains(l, "decision=ALLOWED") {
				t.Log(l)
			}
		}
	}
	want := int(f.decided[pdftalk.id].Load()) + 1
	if charged := left - m.left(t, m.tenant); charged != want {
		t.Errorf("%d requests were charged as %d", want, charged)
	}
}
