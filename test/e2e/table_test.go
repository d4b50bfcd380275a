//go:build timed

package e2e_test

import (
	"net/http"
	"net/url"
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

// row is a way in which a store fails, and what then becomes of requests. The reasons are those of the decision table, copied
// by hand: they must not be taken from the code that is under test.
type row struct {
	fault string
	start newFaultyStore
	// open and closed are the reasons of a fail_open and a fail_closed request, cause the finer cause of both.
	open, closed, cause string
	// noticed waits for the moment from which the answers are those of the row. Nil: at once.
	noticed func(*testing.T, *service)
}

const (
	timeout    = "REDIS_TIMEOUT"
	connection = "REDIS_CONNECTION_ERROR"
	noScript   = "REDIS_NOSCRIPT_RETRY"
	failClosed = "FAIL_CLOSED"
	circuit    = "CIRCUIT_OPEN"

	emergencyLimit = "EMERGENCY_LOCAL_LIMIT"
)

// shortBudget is the Redis timeout of the tests that wait for it to pass. Sockets time out after twice as long.
var shortBudget = kit.Budget(300 * time.Millisecond)

// slowReply is a delay between those two timeouts. It is close to the longer one, because a service that lacks CPU
// until the reply arrives uses that reply, and reports no timeout.
const slowReply = 520 * time.Millisecond

// anyTimeout is the cause that a test expects if Redis does not answer. It stands for each cause of that row.
const anyTimeout = "deadline"

func isTimeout(cause string) bool { return outcomeOf(cause) == failure.Timeout }

// isCause tells whether a test that expects one cause accepts the other.
func isCause(want, got string) bool { return got == want || want == anyTimeout && isTimeout(got) }

// acceptedCause returns the cause that was counted for a request if it may stand for want, and otherwise want.
func acceptedCause(want string, got seen) string {
	for series := range got.Counted {
		if m := labels.FindStringSubmatch(series); m != nil && isCause(want, m[2]) {
			return m[2]
		}
	}
	return want
}

// flags are those of a service that meets the fault of the row.
func (r row) flags(st faultyStore, more ...string) []string {
	if r.open == timeout {
		more = append(more, shortBudget)
	}
	return slices.Concat(st.flags, more)
}

// awaitOpened waits for the log to say that failures with this cause have opened the breaker.
func (s *service) awaitOpened(t *testing.T, cause string) {
	t.Helper()
	labtest.Eventually(t, "the log to say that the breaker has opened for "+cause, func() bool {
		return slices.ContainsFunc(s.Lines(moved("closed", "open", "failures", nil)), func(l map[string]any) bool {
			return isCause(cause, line(l).text("cause"))
		})
	})
}

// lost waits until the service has no connection left, and has then failed for that cause to get another.
func lost(cause string) func(*testing.T, *service) {
	return func(t *testing.T, s *service) {
		t.Helper()
		const dials = "ratelimit_store_dials_total"
		labtest.Eventually(t, "the connections to be lost", func() bool { return s.connected(t) == 0 })
		label := `cause="` + cause + `"`
		s.awaitMetric(t, s.metrics(t).Sum(dials, label)+1, dials, label)
	}
}

var rows = []row{
	// Timeouts: the budget cannot be met.
	{"frozen Redis", frozen, timeout, failClosed, anyTimeout, nil},
	{
		"always too late", networkFault(func(p *labtest.Proxy) { p.Delay(slowReply) }),
		timeout, failClosed, anyTimeout, nil,
	},
	{
		"replies drip byte by byte", networkFault(func(p *labtest.Proxy) { p.Drip(100 * time.Millisecond) }),
		timeout, failClosed, anyTimeout, nil,
	},
	{"half-open connection", networkFault((*labtest.Proxy).Blackhole), timeout, failClosed, anyTimeout, nil},

	// The store cannot be reached.
	{"killed Redis", killed, connection, failClosed, "dial", lost("dial")},
	{"hangs up", says(labtest.HangUp), connection, failClosed, "reset", nil},
	{
		"no room for a client", byCommand(
			[]string{"CONFIG SET maxclients 1", "CLIENT KILL USER " + user}, []string{"CONFIG SET maxclients 1000"}),
		connection, failClosed, "max_clients", lost("max_clients"),
	},
	{"password demanded", noPassword, connection, failClosed, "auth", lost("auth")},
	{"password changed", wrongPassword, connection, failClosed, "auth", lost("auth")},

	// The store answers, but not with a decision.
	{
		"replica", byCommand([]string{"REPLICAOF 127.0.0.1 1"}, []string{"REPLICAOF NO ONE"}),
		connection, failClosed, "readonly", nil,
	},
	{
		"replica without master", byCommand(
			[]string{"CONFIG SET replica-serve-stale-data no", "REPLICAOF 127.0.0.1 1"}, []string{"REPLICAOF NO ONE"}),
		connection, failClosed, "masterdown", nil,
	},
	{
		"too few replicas", byCommand(
			[]string{"CONFIG SET min-replicas-to-write 1"}, []string{"CONFIG SET min-replicas-to-write 0"}),
		connection, failClosed, "noreplicas", nil,
	},
	{
		"out of memory", byCommand([]string{"CONFIG SET maxmemory 1"}, []string{"CONFIG SET maxmemory 0"}),
		connection, failClosed, "oom", nil,
	},
	{"failed snapshot", failedSnapshot, connection, failClosed, "misconf", nil},
	{"hung script", hungScript, connection, failClosed, "busy", nil},
	{
		"script forbidden", byCommand(
			[]string{"ACL SETUSER limiter -evalsha"}, []string{"ACL SETUSER limiter +evalsha"}),
		connection, failClosed, "noperm", nil,
	},
	{
		"a command of the script forbidden", byCommand(
			[]string{"ACL SETUSER limiter -set"}, []string{"ACL SETUSER limiter +set"}),
		connection, failClosed, "noperm", nil,
	},
	{
		"a script that fails", says("-ERR user_script:1: attempt to call a nil value script: f00, on @user_script:1.\r\n"),
		connection, failClosed, "script", nil,
	},
	{
		"loading", says("-LOADING Redis is loading the dataset in memory\r\n"),
		connection, failClosed, "loading", nil,
	},
	{"cluster down", says("-CLUSTERDOWN Hash slot not served\r\n"), connection, failClosed, "clusterdown", nil},
	{"slot moved", says("-MOVED 3999 127.0.0.1:1\r\n"), connection, failClosed, "sharded", nil},
	{
		"slot in migration", says("-TRYAGAIN Multiple keys request during rehashing of slot\r\n"),
		connection, failClosed, "tryagain", nil,
	},
	{
		"an error of the future", says("-TOOLATE this word is not in use yet\r\n"),
		connection, failClosed, "other", nil,
	},
	{"garbage", says("HTTP/1.1 400 Bad Request\r\n"), connection, failClosed, "protocol", nil},
	{"a reply of another shape", says("+OK\r\n"), connection, failClosed, "protocol", nil},

	// The script is gone, and may not be brought back.
	{
		"script lost", byCommand(
			[]string{"ACL SETUSER limiter -script|load", "SCRIPT FLUSH"}, []string{"ACL SETUSER limiter +script|load"}),
		noScript, failClosed, "noscript", nil,
	},
}

// Each row is asked for both endpoints while the breaker stays closed, so that the row itself is seen, and then again
// until the breaker opens. Each time the service recovers by itself once the fault is removed.
func TestTable(t *testing.T) {
	m := newMesh(t, meshConfig{})
	for _, r := range rows {
		t.Run(r.fault, func(t *testing.T) {
			st := r.start(t, m.secrets)
			t.Run("the row", func(t *testing.T) { m.testRow(t, r, st, breakerStaysClosed) })
			t.Run("the breaker", func(t *testing.T) { m.testOpening(t, r, st) })
		})
	}
}

// A Redis that stays frozen while nobody asks anything loses its connections in the end. It cannot be reached then, but
// for the same reason as before: it does not answer in time.
func TestTable_FrozenForLong(t *testing.T) {
	m := newMesh(t, meshConfig{})
	m.testRow(t, row{
		closed: failClosed, open: timeout, cause: "io_timeout", noticed: lost("io_timeout"),
	}, frozen(t, m.secrets), breakerStaysClosed)
}

// Keys that hold something else fail only their own requests. The store works, so the breaker stays closed,
// however many there are.
func TestTable_ForeignKeys(t *testing.T) {
	m := newMesh(t, meshConfig{})
	st := foreignKeys(t, m.secrets)
	fail := st.fail
	st.fail = func() {
		fail()
		for range 20 {
			m.ask(t, resumint)
		}
	}
	m.testRow(t, row{open: connection, closed: failClosed, cause: "wrong_type"}, st)
}

// --deny=over_limit is for Envoys whose filter may not deny by itself: the client sees the same 503, and Envoy knows
// why.
func TestDenyOverLimit(t *testing.T) {
	m := newMesh(t, meshConfig{})
	st := newStore(t, m.secrets)
	m.serve(t, append(st.at(st.URL()), breakerStaysClosed, shortBudget, "--deny", "over_limit")...)
	m.awaitHealthy(t)
	st.Freeze()
	got := m.watch(t, pdftalk)
	cause := acceptedCause(anyTimeout, got)
	want := unavailable(pdftalk, failClosed, cause)
	want.Metadata = metadata{failClosed, cause, pdftalk.id}
	want.Decision, want.Limited = failClosed, "true"
	check(t, "fail_closed", want, got)
	got = m.watch(t, resumint)
	check(t, "fail_open", admittedWithoutStore(resumint, timeout, acceptedCause(anyTimeout, got)), got)
	st.Thaw()
	m.awaitHealthy(t)
}

// testRow asks once for each endpoint, with a breaker that further flags may change; it must never move.
func (m *mesh) testRow(t *testing.T, r row, st faultyStore, flags ...string) {
	s := m.serve(t, r.flags(st, flags...)...)
	m.awaitHealthy(t)
	s.awaitConnections(t)
	st.fail()
	if r.noticed != nil {
		r.noticed(t, s)
	}
	denied := s.denials()
	got := m.watch(t, pdftalk)
	cause := acceptedCause(r.cause, got)
	check(t, "fail_closed", unavailable(pdftalk, r.closed, cause), got)
	got = m.watch(t, resumint)
	check(t, "fail_open", admittedWithoutStore(resumint, r.open, acceptedCause(r.cause, got)), got)
	// What is admitted is no denial, whatever the reason; of denials the log shows a sample, and the first one always.
	labtest.Eventually(t, "the denial to be logged", func() bool { return len(s.denials()) > len(denied) })
	want := []denial{{pdftalk.id, r.closed, cause, "unavailable"}}
	if diff := cmp.Diff(want, s.denials()[len(denied):]); diff != "" {
		t.Errorf("denials in the log (-want +got):\n%s", diff)
	}
	st.repair()
	m.awaitHealthy(t)
	if moved := s.metrics(t).Sum("ratelimit_breaker_transitions_total"); moved != 0 {
		t.Errorf("the breaker moved %v times, want never: it hides the row", moved)
	}
}

// testOpening lets the breaker open after its five failures. Every answer until then is one of the row's reason.
func (m *mesh) testOpening(t *testing.T, r row, st faultyStore) {
	s := m.serve(t, r.flags(st, "--breaker-early-end-after", earlyEnd.String())...)
	m.awaitHealthy(t)
	s.awaitConnections(t)
	st.fail()
	m.askUntilOpen(t, r)
	check(t, "fail_closed", unavailable(pdftalk, circuit, "breaker_open"), m.watch(t, pdftalk))
	check(t, "fail_open", admittedWithoutStore(resumint, circuit, "breaker_open"), m.watch(t, resumint))
	s.awaitOpened(t, r.cause)
	st.repair()
	m.awaitHealthy(t)
	s.awaitLog(t, moved("open", "closed", "proof", nil))
}

// earlyEnd is the shortest quarantine of these tests.
const earlyEnd = 200 * time.Millisecond

func (m *mesh) askUntilOpen(t *testing.T, r row) {
	t.Helper()
	open := `reason="` + circuit + `"`
	labtest.Eventually(t, "the breaker to open", func() bool {
		got := m.watch(t, pdftalk)
		if got.Counted.Sum(decisionsTotal, open) > 0 {
			return true
		}
		want := unavailable(pdftalk, r.closed, r.cause)
		want.Counted = got.Counted // other causes may come first: a connection is lost before a dial is refused
		if diff := cmp.Diff(want, got); diff != "" || got.Counted.Sum(decisionsTotal, `reason="`+r.closed+`"`) != 1 {
			t.Errorf("before the breaker opened (-want +got), counted %v:\n%s", got.Counted, diff)
		}
		return false
	})
}

// While the breaker is half open one request at a time asks the store; for the others it is still open.
func TestBreaker_HalfOpenLetsOneThrough(t *testing.T) {
	m := newMesh(t, meshConfig{})
	st := newStore(t, m.secrets)
	network := labtest.NewProxy(t, st.Network(), st.Addr())
	s := m.serve(t, append(st.at("redis://"+network.Addr()),
		shortBudget, "--breaker-quarantine", "100ms", "--no-breaker-early-end")...)
	m.awaitHealthy(t)
	// A store so slow keeps each probe waiting for the whole budget, and its connections.
	network.Delay(slowReply)
	for e, want := range map[endpoint]string{
		pdftalk:  decided(pdftalk.id, circuit, "probing", "unavailable"),
		resumint: decided(resumint.id, circuit, "probing", "ok"),
	} {
		labtest.Eventually(t, e.id+" to meet somebody else's probe", func() bool {
			before := s.metrics(t)
			m.crowd(t, e, 8)
			return s.metrics(t).Since(before, decisionsTotal)[want] > 0
		})
		covered.add(kit.Samples{want: 1})
	}
	s.awaitMetric(t, 1, "ratelimit_breaker_transitions_total", `from="half_open"`, `to="open"`)
	network.Heal()
	m.awaitHealthy(t)
}

// Without early ends the breaker stays open for the whole quarantine although the store is back, and closes then.
func TestBreaker_QuarantineEnds(t *testing.T) {
	m := newMesh(t, meshConfig{})
	st := newStore(t, m.secrets)
	s := m.serve(t, append(st.at(st.URL()), "--breaker-quarantine", "3s", "--no-breaker-early-end")...)
	m.awaitHealthy(t)
	// This fault costs no connection, so the store is back at once. The quarantine lasts at least 2.4 s.
	st.do(t, "CONFIG", "SET", "maxmemory", "1")
	m.askUntilOpen(t, row{closed: failClosed, cause: "oom"})
	st.do(t, "CONFIG", "SET", "maxmemory", "0")
	s.awaitConnections(t)
	check(t, "fail_closed", unavailable(pdftalk, circuit, "breaker_open"), m.watch(t, pdftalk))
	check(t, "fail_open", admittedWithoutStore(resumint, circuit, "breaker_open"), m.watch(t, resumint))
	m.awaitHealthy(t)
	want := kit.Samples{
		`ratelimit_breaker_transitions_total{from="closed",to="open"}`:      1,
		`ratelimit_breaker_transitions_total{from="open",to="half_open"}`:   1,
		`ratelimit_breaker_transitions_total{from="half_open",to="closed"}`: 1,
	}
	got := s.metrics(t).Since(kit.Samples{}, "ratelimit_breaker_transitions_total")
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("moves (-want +got):\n%s", diff)
	}
	s.awaitOpened(t, "oom")
	s.awaitLog(t, moved("open", "half_open", "quarantine_over", nil))
	// Either a request or a connection of the service's own is the first to succeed.
	s.awaitLog(t, line{"from": "half_open", "to": "closed"})
}

// denied is a fail_open request that the emergency limiter denies, with the time until it would admit one.
func denied(e endpoint, cause, retryAfter string) seen {
	return seen{
		Status: 429, Body: bodyLimited, ContentType: "application/json",
		RetryAfter: retryAfter, Decision: emergencyLimit, Limited: "true",
		Metadata: metadata{emergencyLimit, cause, e.id},
		Counted: kit.Samples{
			decided(e.id, emergencyLimit, cause, "over_limit"): 1,
			emergency(e.id, "denied"):                          1,
		},
	}
}

// A fail_open endpoint stays metered: its process admits what the fallback rate says, of all tenants together, for as
// long as the store is away, whether the store's failure or the breaker is why.
func TestEmergency_Exhausted(t *testing.T) {
	for _, c := range []struct {
		name  string
		flags []string
		// after is what a request finds once the fault has had its effect.
		reason, cause string
	}{
		{"by the store's failure", []string{breakerStaysClosed}, connection, "dial"},
		{"by the breaker", nil, circuit, "breaker_open"},
	} {
		t.Run(c.name, func(t *testing.T) {
			m := newMesh(t, meshConfig{Policies: tight})
			st := newStore(t, m.secrets)
			s := m.serve(t, append(st.at(st.URL()), c.flags...)...)
			m.awaitAllowed(t, pdftalk)
			st.Kill()
			// fail_closed requests find out, and spend no emergency token.
			m.awaitCause(t, c.cause)
			start := time.Now()
			check(t, "the first", admittedWithoutStore(resumint, c.reason, c.cause), m.watch(t, resumint))
			for _, tenant := range []string{m.tenant, m.newTenant(t)} {
				got, _ := m.count(t, m.by(t, resumint, tenant))
				// One a minute; a machine that needs whole seconds for this has waited so much of it.
				got.RetryAfter = addSeconds(got.RetryAfter, "60", int(time.Since(start)/time.Second))
				check(t, "the next", denied(resumint, c.cause, "60"), got)
			}
			s.awaitLog(t, line{
				"message": "request denied", "endpoint_id": resumint.id, "reason": emergencyLimit,
			})
		})
	}
}

// With --deny=over_limit the service denies without a gRPC error, and a mapper of envoy.yaml makes the 503 of it: the
// client of a dead store sees the same, before the breaker opens and after, and the access log tells why.
func TestDenyOverLimit_DeadRedis(t *testing.T) {
	for _, c := range []struct {
		name         string
		flags        []string
		closed, open string
		cause        string
	}{
		{"by the store's failure", []string{breakerStaysClosed}, failClosed, connection, "dial"},
		{"by the breaker", nil, circuit, circuit, "breaker_open"},
	} {
		t.Run(c.name, func(t *testing.T) {
			m := newMesh(t, meshConfig{Policies: complete})
			st := newStore(t, m.secrets)
			s := m.serve(t, append(append(st.at(st.URL()), "--deny", "over_limit"), c.flags...)...)
			m.awaitAllowed(t, pdftalk)
			st.Kill()
			m.awaitCause(t, c.cause)
			for _, e := range []endpoint{pdftalk, metered} {
				got, where := m.count(t, m.by(t, e, m.newTenant(t)))
				want := unavailable(e, c.closed, c.cause)
				want.Metadata, want.Decision, want.Limited = metadata{c.closed, c.cause, e.id}, c.closed, "true"
				check(t, e.path, want, got)
				if where.Flags != "RL" || where.Details != "request_rate_limited" {
					t.Errorf("%s: the access log says %+v", e.path, where)
				}
			}
			got, _ := m.count(t, m.by(t, resumint, m.tenant))
			check(t, "fail_open", admittedWithoutStore(resumint, c.open, c.cause), got)
			got, _ = m.count(t, m.by(t, resumint, m.newTenant(t)))
			check(t, "fail_open, once too often", denied(resumint, c.cause, got.RetryAfter), got)
			s.awaitLog(t, line{
				"message": "request denied", "endpoint_id": pdftalk.id, "reason": c.closed, "answer": "unavailable",
			})
		})
	}
}

// grpcAnswer is what a gRPC client sees of an answer that Envoy makes: always 200, and the status in headers.
type grpcAnswer struct {
	HTTP            int
	Status, Message string
}

// A gRPC client can tell a limit that it has reached from a limiter that is not there, unless --deny=over_limit makes
// one of both.
func TestDeny_ForGRPCClients(t *testing.T) {
	const exhausted, gone = "8", "14" // RESOURCE_EXHAUSTED, UNAVAILABLE
	for mode, want := range map[string]string{"grpc_error": gone, "over_limit": exhausted} {
		t.Run(mode, func(t *testing.T) {
			m := newMesh(t, meshConfig{Policies: complete})
			st := newStore(t, m.secrets)
			m.serve(t, append(st.at(st.URL()), breakerStaysClosed, "--deny", mode)...)
			m.awaitAllowed(t, pdftalk)
			tenant := m.newTenant(t)
			m.checkGRPC(t, "too expensive", m.as(t, tenant, "x-pages", "501"), grpcAnswer{200, exhausted, bodyLimited})
			st.Kill()
			m.awaitCause(t, "dial")
			m.checkGRPC(t, "no store", m.as(t, tenant), grpcAnswer{200, want, bodyUnavailable})
		})
	}
}

func (m *mesh) checkGRPC(t *testing.T, what string, headers []string, want grpcAnswer) {
	t.Helper()
	got, _, h := m.run(t, request{Path: pdftalk.path, Headers: append(headers, "content-type", "application/grpc")})
	seen := grpcAnswer{got.Status, h.Get("grpc-status"), unescaped(t, h)}
	if diff := cmp.Diff(want, seen); diff != "" {
		t.Errorf("%s, a gRPC client (-want +got):\n%s", what, diff)
	}
	if got.Reached {
		t.Errorf("%s: the backend was called", what)
	}
}

// unescaped is the message, of which gRPC escapes some characters as a URL does.
func unescaped(t *testing.T, h http.Header) string {
	t.Helper()
	text, err := url.PathUnescape(h.Get("grpc-message"))
	if err != nil {
		t.Fatal(err)
	}
	return text
}
