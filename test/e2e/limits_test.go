//go:build timed

package e2e_test

import (
	"strconv"
	"strings"
	"testing"
	"time"

	ratelimitv3 "github.com/envoyproxy/go-control-plane/envoy/service/ratelimit/v3"
	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc/codes"

	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

// tight is a policy file whose limits are reached at once, with numbers that come out whole.
const tight = `
domain: mesh
policies:
  - endpoint_id: pdftalk.ingest
    descriptor: [{key: endpoint_id, value: pdftalk.ingest}, {key: tenant}]
    sliding_window: {limit: 20, window: 60s}
    fail_mode: fail_closed
  - endpoint_id: resumint.tailor
    descriptor: [{key: endpoint_id, value: resumint.tailor}, {key: tenant}]
    token_bucket: {rate: 1/min, burst: 3}
    fail_mode: fail_open
    fallback_rate_per_process: 1/min
`

// allowed is a request that the store admits; the service tells what is left.
func allowed(e endpoint, l limits) seen {
	return seen{
		Status: 200, Body: e.body, ContentType: "application/json", Reached: true, Limit: l,
		Metadata: metadata{"ALLOWED", "none", e.id},
		Counted:  kit.Samples{decided(e.id, "ALLOWED", "none", "ok"): 1},
	}
}

// limited is a request that the store denies.
func limited(e endpoint, cause, retryAfter string, l limits) seen {
	return seen{
		Status: 429, Body: bodyLimited, ContentType: "application/json", Limit: l,
		RetryAfter: retryAfter, Decision: "RATE_LIMITED", Limited: "true",
		Metadata: metadata{"RATE_LIMITED", cause, e.id},
		Counted:  kit.Samples{decided(e.id, "RATE_LIMITED", cause, "over_limit"): 1},
	}
}

// step is a request and what it must come to in the second in which the first one of its bucket was made.
type step struct {
	what  string
	pages int
	want  seen
}

var (
	// 20 pages in 60 s. The first page comes back 60 s after it was spent.
	pdftalkSteps = []step{
		{"the first page", 1, allowed(pdftalk, limits{window, "19", "60"})},
		{"all other pages", 19, withPages(allowed(pdftalk, limits{window, "0", "60"}), 19)},
		{"one too many", 1, limited(pdftalk, "none", "60", limits{window, "0", "60"})},
		{"more than there ever will be", 21, limited(pdftalk, "cost_above_max", "", limits{})},
	}
	// A bucket of 3 that regains one a minute.
	resumintSteps = []step{
		{"the first", 0, allowed(resumint, limits{bucket, "2", "60"})},
		{"the second", 0, allowed(resumint, limits{bucket, "1", "60"})},
		{"the third", 0, allowed(resumint, limits{bucket, "0", "60"})},
		{"the fourth", 0, limited(resumint, "none", "60", limits{bucket, "0", "60"})},
	}
)

const (
	window = `20, 20;w=60;name="pdftalk.ingest"`
	bucket = `3, 3;w=180;name="resumint.tailor"`
)

func withPages(s seen, pages int) seen {
	s.Body = strings.Replace(s.Body, "1 page", strconv.Itoa(pages)+" page", 1)
	return s
}

// The store decides: it admits, counts down, denies with the time to wait, and knows one tenant from another.
func TestSuccess(t *testing.T) {
	m := newMesh(t, meshConfig{Policies: tight})
	st := newStore(t, m.secrets)
	s := m.serve(t, st.at(st.URL())...)
	m.awaitHealthy(t)
	for _, tenant := range []string{m.newTenant(t), m.newTenant(t)} {
		m.checkSteps(t, pdftalk, tenant, pdftalkSteps)
		m.checkSteps(t, resumint, tenant, resumintSteps)
	}
	s.awaitLog(t, line{"message": "request denied", "endpoint_id": pdftalk.id, "reason": "RATE_LIMITED"})
	s.awaitLog(t, line{"message": "request denied", "endpoint_id": resumint.id, "reason": "RATE_LIMITED"})
	ctx, cancel := deadline(t)
	defer cancel()
	keys, err := st.admin.Keys(ctx, "*").Result()
	if err != nil {
		t.Fatal(err)
	}
	m.secrets.search(t, "the store's keys", strings.Join(keys, "\n"))
}

func (m *mesh) checkSteps(t *testing.T, e endpoint, tenant string, steps []step) {
	t.Helper()
	start := time.Now()
	for _, st := range steps {
		got, _ := m.count(t, request{Path: e.path, Headers: m.as(t, tenant, "x-pages", strconv.Itoa(st.pages))})
		// A machine that needs whole seconds for this sees times that are so much shorter.
		passed := int(time.Since(start) / time.Second)
		got.RetryAfter = addSeconds(got.RetryAfter, st.want.RetryAfter, passed)
		got.Limit.Reset = addSeconds(got.Limit.Reset, st.want.Limit.Reset, passed)
		check(t, e.id+": "+st.what, st.want, got)
	}
}

// addSeconds returns want if got is want or up to passed less, else got.
func addSeconds(got, want string, passed int) string {
	g, err1 := strconv.Atoi(got)
	w, err2 := strconv.Atoi(want)
	if err1 == nil && err2 == nil && g <= w && g >= w-passed {
		return want
	}
	return got
}

// A descriptor that no policy governs passes, counted, and with the metadata that Envoy's last filter demands.
func TestUnmatched(t *testing.T) {
	m := newMesh(t, meshConfig{Policies: tight})
	m.serve(t)
	check(t, "a route without a policy", seen{
		Status: 200, Body: forgotten.body, ContentType: "application/json", Reached: true,
		Metadata: metadata{"ALLOWED", "unmatched", none},
		Counted:  kit.Samples{unmatchedTotal + `{domain="mesh"}`: 1},
	}, m.watch(t, forgotten))
}

// The embedded store decides as Redis does.
func TestEmbeddedStore(t *testing.T) {
	m := newMesh(t, meshConfig{Policies: tight})
	m.serve(t)
	m.checkSteps(t, pdftalk, m.newTenant(t), pdftalkSteps)
	m.checkSteps(t, resumint, m.newTenant(t), resumintSteps)
}

// The policy file of the trial, as it stands, with envoy.yaml as it stands but for its timeouts.
func TestProduct(t *testing.T) {
	text := kit.Read(t, "../../envoy/policies/mesh.yaml")
	m := newMesh(t, meshConfig{Policies: text, ProductIntervals: true})
	st := newStore(t, m.secrets)
	m.serve(t, st.at(st.URL())...)
	for _, e := range []endpoint{pdftalk, resumint, forgotten} {
		m.awaitAllowed(t, e)
		labtest.Eventually(t, e.path+" to be limited", func() bool {
			got := m.ask(t, e)
			return got.Status == 429 && got.Metadata.Decision == "RATE_LIMITED" && !got.Reached
		})
	}
	for _, e := range endpoints {
		if got := m.askAs(t, e, m.newTenant(t)); got.Status != 200 {
			t.Errorf("%s: another tenant is answered %d, want 200", e.id, got.Status)
		}
	}
}

// several is a policy file of which one request can meet several.
const several = `
domain: mesh
policies:
  - endpoint_id: wide
    descriptor: [{key: wide}]
    token_bucket: {rate: 1/day, burst: 5}
    fail_mode: fail_open
    fallback_rate_per_process: 1/min
  - endpoint_id: narrow
    descriptor: [{key: narrow}]
    token_bucket: {rate: 1/day, burst: 2}
    fail_mode: fail_open
    fallback_rate_per_process: 1/min
  - endpoint_id: strict
    descriptor: [{key: strict}]
    sliding_window: {limit: 4, window: 1h}
    fail_mode: fail_closed
`

// Of several policies one denies: then none is charged, whichever stands first, on either store.
func TestSeveral_AllOrNothing(t *testing.T) {
	for name, flags := range map[string]func(*testing.T) []string{
		"embedded store": func(*testing.T) []string { return nil },
		"redis":          func(t *testing.T) []string { st := newStore(t, &secrets{}); return st.at(st.URL()) },
	} {
		t.Run(name, func(t *testing.T) {
			p := newPeer(t, several, flags(t)...)
			a, b, c := about("wide", "acme"), about("narrow", "acme"), about("strict", "acme")
			p.service.awaitServing(t, p)
			for i, left := range [][]uint32{{4, 1, 3}, {3, 0, 2}} {
				want := answer{0, ok, "ALLOWED", "none", "narrow", []ratelimitv3.RateLimitResponse_Code{ok, ok, ok}, left}
				p.check(t, []string{"the first", "the second"}[i], want, p.ask(t, a, b, c))
			}
			// Both requests name all three buckets. A cached denial shows no numbers for a bucket that its request lacked.
			for range 3 { // what is not charged does not run out
				p.check(t, "denied by the middle one", answer{
					0, over, "RATE_LIMITED", "none", "narrow", []ratelimitv3.RateLimitResponse_Code{ok, over, ok}, []uint32{3, 0, 2},
				}, p.ask(t, a, b, c))
				p.check(t, "denied by the first one", answer{
					0, over, "RATE_LIMITED", "none", "narrow", []ratelimitv3.RateLimitResponse_Code{over, ok, ok}, []uint32{0, 3, 2},
				}, p.ask(t, b, a, c))
			}
			p.check(t, "those with room", answer{
				0, ok, "ALLOWED", "none", "strict", []ratelimitv3.RateLimitResponse_Code{ok, ok}, []uint32{2, 1},
			}, p.ask(t, a, c))
			p.check(t, "one bucket twice", answer{
				0, ok, "ALLOWED", "none", "wide", []ratelimitv3.RateLimitResponse_Code{ok, ok}, []uint32{0, 0},
			}, p.ask(t, a, a))
		})
	}
}

// awaitServing waits until the store answers, with a bucket that no test asks for again.
func (s *service) awaitServing(t *testing.T, p *peer) {
	t.Helper()
	if v := p.ask(t, about("strict", "nobody")); v.Decision != "ALLOWED" {
		s.awaitMetric(t, 1, "ratelimit_store_connections_ready")
	}
}

// Without the store a policy that fails closed wins over those that fail open, and costs them no emergency token; and
// of several that fail open all must admit, or none gives a token.
func TestSeveral_WithoutTheStore(t *testing.T) {
	st := newStore(t, &secrets{})
	p := newPeer(t, several, append(st.at(st.URL()), breakerStaysClosed)...)
	p.service.awaitConnections(t)
	st.Kill()
	lost("dial")(t, p.service)
	a, b, c := about("wide", "acme"), about("narrow", "acme"), about("strict", "acme")
	for range 3 {
		p.check(t, "one of them fails closed", answer{Code: codes.FailedPrecondition}, p.ask(t, a, c, b))
	}
	both := []ratelimitv3.RateLimitResponse_Code{over, ok}
	p.check(t, "the narrow one alone", admittedBy("narrow"), p.ask(t, b))
	for range 3 {
		p.check(t, "the narrow one is spent", answer{
			0, over, emergencyLimit, "dial", "narrow", both, []uint32{0, 0},
		}, p.ask(t, b, a))
		if v := p.ask(t, a, b); v.Overall != over || v.Decision != emergencyLimit {
			t.Errorf("the narrow one is spent, and asked last: %+v", v)
		}
	}
	p.check(t, "the wide one alone", admittedBy("wide"), p.ask(t, a))
	p.check(t, "the wide one is spent", answer{
		0, over, emergencyLimit, "dial", "wide", both[:1], []uint32{0},
	}, p.ask(t, a))
	want := kit.Samples{
		`ratelimit_emergency_tokens_total{domain="mesh",endpoint_id="wide"}`:   1,
		`ratelimit_emergency_tokens_total{domain="mesh",endpoint_id="narrow"}`: 1,
	}
	spent := p.service.metrics(t).Since(kit.Samples{}, "ratelimit_emergency_tokens_total")
	if diff := cmp.Diff(want, spent); diff != "" {
		t.Errorf("tokens (-want +got):\n%s", diff)
	}
}

// admittedBy is the answer when the emergency limiter admits a request of one endpoint.
func admittedBy(endpoint string) answer {
	return answer{0, ok, connection, "dial", endpoint, []ratelimitv3.RateLimitResponse_Code{ok}, []uint32{0}}
}

// resumintActions is what envoy.yaml sends of a request to Resumint, whose filter has failure_mode_deny: false, the
// default. Any gRPC error would let such a request pass.
const resumintActions = `                      - generic_key: {descriptor_key: endpoint_id, descriptor_value: resumint.tailor}
                      - metadata: *tenant
`

// resumintWith is envoy.yaml with more settings for that descriptor.
func resumintWith(settings string) []edit {
	return []edit{{resumintActions, resumintActions + "                      " + settings + "\n"}}
}

// A limit that Envoy sends takes the place of the policy's, also with 0 requests, and needs no policy.
func TestOverride(t *testing.T) {
	labtest.AvoidMidnight(t, time.UTC)
	unknown := strings.ReplaceAll(complete, "value: resumint.tailor", "value: other")
	for name, c := range map[string]struct {
		policies, limit string
		admitted        int
		last            metadata
	}{
		"more than the policy": {complete, "{requests_per_unit: 5, unit: DAY}", 5, metadata{"RATE_LIMITED", "none", resumint.id}},
		"nothing":              {complete, "{requests_per_unit: 0, unit: DAY}", 0, metadata{"RATE_LIMITED", "blocked", resumint.id}},
		"without a policy":     {unknown, "{requests_per_unit: 2, unit: DAY}", 2, metadata{"RATE_LIMITED", "none", "(override)"}},
	} {
		t.Run(name, func(t *testing.T) {
			m := newMesh(t, meshConfig{Policies: c.policies, Edits: resumintWith("limit: {rate_limit: " + c.limit + "}")})
			m.serve(t)
			tenant := m.newTenant(t)
			for i := range c.admitted {
				if got := m.askAs(t, resumint, tenant); got.Status != 200 || got.Metadata.Decision != "ALLOWED" {
					t.Fatalf("request %d is answered %+v, want it admitted", i, got)
				}
			}
			if got := m.askAs(t, resumint, tenant); got.Status != 429 || got.Reached || got.Metadata != c.last {
				t.Errorf("the last request is answered %+v, want a 429 by %+v", got, c.last)
			}
		})
	}
}

// A request that cannot be decided is refused, whatever failure_mode_deny says.
func TestUndecidable(t *testing.T) {
	m := newMesh(t, meshConfig{Policies: complete, Edits: resumintWith(
		"limit: {rate_limit: {requests_per_unit: 5}}")})
	m.serve(t)
	for range 3 {
		got := m.ask(t, resumint)
		if want := (metadata{"RATE_LIMITED", "invalid_request", none}); got.Status != 429 || got.Reached || got.Metadata != want {
			t.Errorf("a request is answered %+v, want a 429 by %+v", got, want)
		}
	}
}
