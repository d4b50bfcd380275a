//go:build timed

package e2e_test

import (
	"context"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

// TestMasterFailsOver loses the master under Sentinels, and goes on asking through Envoy: every answer is one of the
// decision table, fail_closed is refused and fail_open admitted meanwhile, and the next master decides without anybody
// being told.
func TestMasterFailsOver(t *testing.T) {
	for name, c := range map[string]struct {
		lose  func(*lab.Node) error
		flags []string
	}{
		"killed": {lose: (*lab.Node).Kill},
		"frozen": {lose: (*lab.Node).Freeze, flags: []string{shortBudget}},
	} {
		t.Run(name, func(t *testing.T) {
			m := newMesh(t, meshConfig{})
			set := labtest.NewSentinel(t, lab.Config{})
			s := m.serve(t, append([]string{"--redis", set.URL()}, c.flags...)...)
			m.awaitHealthy(t)
			old, err := set.Master(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			if err := c.lose(old); err != nil {
				t.Fatal(err)
			}
			refused, admitted := 0, 0
			labtest.Eventually(t, "the next master to decide", func() bool {
				closed, open := m.ask(t, pdftalk), m.ask(t, resumint)
				refused += inTable(t, closed, 503, none) // a gRPC error has no metadata
				admitted += inTable(t, open, 200, "REDIS_TIMEOUT", "REDIS_CONNECTION_ERROR", "CIRCUIT_OPEN")
				_, moved := s.find(line{"message": "another master decides", "from": old.Addr()})
				return moved && closed.Metadata.Decision == "ALLOWED" && open.Metadata.Decision == "ALLOWED"
			})
			if refused == 0 || admitted == 0 {
				t.Errorf("%d requests were refused and %d admitted without a store: was there an outage?", refused, admitted)
			}
			t.Logf("%d requests of fail_closed were refused, %d of fail_open admitted without a store", refused, admitted)
		})
	}
}

// inTable checks that got was decided by the store, or is the one other answer that there may be. It returns 1 if it is
// the latter.
func inTable(t *testing.T, got seen, status int, decisions ...string) int {
	t.Helper()
	switch {
	case got.Status == 200 && got.Metadata.Decision == "ALLOWED":
		return 0
	case got.Status == status && slices.Contains(decisions, got.Metadata.Decision):
		return 1
	default:
		t.Fatalf("an answer outside the table: %+v", got)
		return 0
	}
}

// awaitCause asks the fail_closed endpoint until the store's absence shows as cause.
func (m *mesh) awaitCause(t *testing.T, cause string) {
	t.Helper()
	labtest.Eventually(t, "the cause to be "+cause, func() bool {
		got := m.watch(t, pdftalk)
		return got.Counted.Sum(decisionsTotal, `cause="`+cause+`"`) == 1
	})
}

// A service that starts without its store is ready, applies its table, and finds the store when it comes.
func TestRedisStartsAfterTheService(t *testing.T) {
	for _, c := range []struct {
		name          string
		flags         []string
		open, closed  string
		cause         string
		breakersMoves float64
	}{
		{"with the breaker out of the way", []string{breakerStaysClosed}, connection, failClosed, "dial", 0},
		{"with the breaker", nil, circuit, circuit, "breaker_open", 2},
	} {
		t.Run(c.name, func(t *testing.T) {
			m := newMesh(t, meshConfig{})
			st := newStore(t, m.secrets)
			st.Kill()
			s := m.serve(t, append(st.at(st.URL()), c.flags...)...)
			m.awaitCause(t, c.cause)
			check(t, "fail_closed", unavailable(pdftalk, c.closed, c.cause), m.watch(t, pdftalk))
			check(t, "fail_open", admittedWithoutStore(resumint, c.open, c.cause), m.watch(t, resumint))
			st.Restart()
			m.awaitHealthy(t)
			if got := s.metrics(t).Sum("ratelimit_breaker_transitions_total"); got < c.breakersMoves {
				t.Errorf("the breaker moved %v times, want at least %v", got, c.breakersMoves)
			}
		})
	}
}

// The password is changed in Redis first, which hangs up, and then in the file: the service follows by itself.
func TestPasswordRotated(t *testing.T) {
	m := newMesh(t, meshConfig{})
	st := newStore(t, m.secrets)
	m.serve(t, append(st.at(st.URL()), breakerStaysClosed)...)
	m.awaitHealthy(t)
	m.service.awaitConnections(t)
	next := m.secrets.keep("rotated-" + st.password)
	st.doing(t, "ACL SETUSER "+user+" resetpass >"+next, "CLIENT KILL USER "+user)()
	m.awaitCause(t, "auth")
	check(t, "fail_closed", unavailable(pdftalk, failClosed, "auth"), m.watch(t, pdftalk))
	check(t, "fail_open", admittedWithoutStore(resumint, connection, "auth"), m.watch(t, resumint))
	kit.Write(t, st.passwordFile, next+"\n")
	m.awaitHealthy(t)
}

// Both passwords are good while the file is changed: nobody notices, although every connection is replaced.
func TestPasswordRotated_Unnoticed(t *testing.T) {
	m := newMesh(t, meshConfig{})
	st := newStore(t, m.secrets)
	s := m.serve(t, st.at(st.URL())...)
	m.awaitHealthy(t)
	m.service.awaitConnections(t)
	next := m.secrets.keep("rotated-" + st.password)
	st.do(t, "ACL", "SETUSER", user, ">"+next)
	kit.Write(t, st.passwordFile, next)
	before := s.metrics(t).Sum("ratelimit_store_dials_total", `cause="none"`)
	st.do(t, "ACL", "SETUSER", user, "<"+st.password)
	st.do(t, "CLIENT", "KILL", "USER", user)
	s.awaitMetric(t, before+2, "ratelimit_store_dials_total", `cause="none"`)
	if failed := s.metrics(t).Sum("ratelimit_store_dials_total", `cause="auth"`); failed != 0 {
		t.Errorf("%v dials were refused, want none", failed)
	}
	m.awaitHealthy(t)
}

// crowd makes n requests of e at once. While no store decides they must all come to what the table says; which of its
// rows, clients cannot tell. It returns how long each took.
func (m *mesh) crowd(t *testing.T, e endpoint, n int) []time.Duration {
	t.Helper()
	want := admittedWithoutStore(e, "", "")
	if e == pdftalk {
		want = unavailable(e, "", "")
	}
	want.Reached, want.Metadata, want.Counted = false, metadata{}, nil // not looked at: requests are not told apart
	answers, took := m.sendMany(t, e, n)
	for _, got := range answers {
		if diff := cmp.Diff(want, got); diff != "" {
			t.Errorf("%s, one of a crowd (-want +got):\n%s", e.id, diff)
		}
	}
	return took
}

// sendMany makes n requests of e at once, and returns what their clients see, and after how long.
func (m *mesh) sendMany(t *testing.T, e endpoint, n int) ([]seen, []time.Duration) {
	t.Helper()
	answers, took, r := make([]seen, n), make([]time.Duration, n), m.by(t, e, m.tenant)
	var all sync.WaitGroup
	for i := range n {
		all.Go(func() {
			var err error
			if answers[i], _, took[i], err = r.send(t.Context(), m.edge, m.newMark()); err != nil {
				t.Errorf("%s: %v", e.id, err)
			}
		})
	}
	all.Wait()
	return answers, took
}

// 200 requests at once find a frozen Redis: all are answered as the table says of a timeout. The cache is off, because
// tokens that the first wave has prefetched would allow some.
func TestCrowd_OnFrozenRedis(t *testing.T) {
	const people = 200
	m := newMesh(t, meshConfig{})
	st := newStore(t, m.secrets)
	s := m.serve(t, append(st.at(st.URL()), breakerStaysClosed, shortBudget, "--no-bucket-cache")...)
	m.awaitHealthy(t)
	for _, e := range endpoints {
		m.sendMany(t, e, people) // opens the connections, to Envoy and from it
	}
	for _, e := range endpoints {
		before := s.metrics(t)
		st.Freeze()
		took := m.crowd(t, e, people)
		slices.Sort(took)
		t.Logf("%s: %d requests on a frozen Redis: fastest %v, median %v, slowest %v",
			e.id, people, took[0], took[people/2], took[people-1])
		after := s.metrics(t)
		if got := after.Sum(decisionsTotal) - before.Sum(decisionsTotal); got != people {
			t.Errorf("%s: %v decisions counted, want %d", e.id, got, people)
		}
		for series, n := range after.Since(before, decisionsTotal) {
			if cause := labels.FindStringSubmatch(series)[2]; !isTimeout(cause) {
				t.Errorf("%s: %v requests have the cause %s, want a timeout", e.id, n, cause)
			}
		}
		st.Thaw()
		m.awaitHealthy(t)
	}
}

// What is more than the service may hold at once is answered at once, as if the store had timed out.
func TestCrowd_IsShed(t *testing.T) {
	m := newMesh(t, meshConfig{})
	st := newStore(t, m.secrets)
	s := m.serve(t, append(st.at(st.URL()), breakerStaysClosed, "--max-in-flight", "1")...)
	m.awaitHealthy(t)
	st.Freeze()
	var waiting sync.WaitGroup
	defer waiting.Wait()
	waiting.Go(func() { m.sendMany(t, pdftalk, 1) }) // It has the only place until Redis thaws.
	s.awaitMetric(t, 1, "ratelimit_decisions_in_flight")
	for e, want := range map[endpoint]string{
		pdftalk:  decided(pdftalk.id, failClosed, "overload", "unavailable"),
		resumint: decided(resumint.id, timeout, "overload", "ok"),
	} {
		before := s.metrics(t)
		m.crowd(t, e, 8)
		if got := s.metrics(t).Since(before, decisionsTotal); got[want] != 8 {
			t.Errorf("%s: counted %v, want 8 of %s", e.id, got, want)
			continue
		}
		covered.add(kit.Samples{want: 1})
	}
	st.Thaw()
	m.awaitHealthy(t)
}

// A client that goes away is no failure of the store. Nobody hears the answer, so it costs no emergency token.
func TestClientGone(t *testing.T) {
	m := newMesh(t, meshConfig{})
	st := newStore(t, m.secrets)
	s := m.serve(t, append(st.at(st.URL()), breakerStaysClosed)...)
	m.awaitHealthy(t)
	st.Freeze()
	for _, e := range endpoints {
		before := s.metrics(t)
		m.giveUp(t, e)
		reason := map[string]string{pdftalk.id: failClosed, resumint.id: emergencyLimit}[e.id]
		answer := map[string]string{pdftalk.id: "unavailable", resumint.id: "over_limit"}[e.id]
		s.awaitMetric(t, 1, decisionsTotal, `endpoint_id="`+e.id+`"`, `cause="canceled"`)
		want := kit.Samples{decided(e.id, reason, "canceled", answer): 1}
		got := s.metrics(t).Since(before, decisionsTotal, emergencyTotal)
		if diff := cmp.Diff(want, got); diff != "" {
			t.Errorf("%s: counted (-want +got):\n%s", e.id, diff)
			continue
		}
		covered.add(got)
	}
	st.Thaw()
	m.awaitHealthy(t)
}

// giveUp makes a request and leaves as soon as the service has it.
func (m *mesh) giveUp(t *testing.T, e endpoint) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	gone, r := make(chan error, 1), m.by(t, e, m.tenant)
	before := m.backends[e.service].Calls().Requests
	go func() {
		_, _, _, err := r.send(ctx, m.edge, m.newMark())
		gone <- err
	}()
	m.service.awaitMetric(t, 1, "ratelimit_decisions_in_flight")
	cancel()
	if err := <-gone; err == nil {
		t.Fatalf("%s answered before its client went", e.id)
	}
	if got := m.backends[e.service].Calls().Requests; got != before {
		t.Errorf("%s: the backend was called for a client that went before the decision", e.id)
	}
}
