package exampleenvoy_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4/jwt"
	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc/codes"

	"github.com/honestlimit/ratelimit/test/lib/exampleenvoy"
	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
	"github.com/honestlimit/ratelimit/test/lib/standin"
)

// wait is the longest time that these tests wait for something. All of it takes about a second.
const wait = labtest.Timeout

// Bodies of answers that Envoy makes itself.
const (
	bodyLimited     = `{"detail": "rate limit exceeded"}`
	bodyEmergency   = `{"detail": "rate limit exceeded", "decision": "EMERGENCY_LOCAL_LIMIT"}`
	bodyUnavailable = `{"detail": "rate limiter unavailable"}`
	bodyNoIdentity  = `{"detail": "request carries no rate limit identity"}`
	bodyBadToken    = `{"detail": "a valid token is required"}`
)

// edge is a real Envoy with envoy.yaml, in front of two stand-in backends, asking a fake service.
type edge struct {
	url               string
	service           *fakeService
	stopService       func()
	pdftalk, resumint *standin.Backend
	issuer            *standin.Issuer
	bearer            string // of the tenant "acme"
}

// newEdge starts an edge whose Envoy runs what edit makes of envoy.yaml.
func newEdge(t *testing.T, edit func(config string) string) *edge {
	t.Helper()
	addrs := kit.Addresses(t, 3)
	dir := t.TempDir()
	e := &edge{
		url: "http://" + addrs[0], service: &fakeService{say: allowed},
		pdftalk: standin.NewBackend(standin.PDFTalk), resumint: standin.NewBackend(standin.Resumint),
	}
	e.issuer = kit.Issuer(t, dir)
	e.bearer = "Bearer " + issue(t, e.issuer, "acme", time.Hour)
	text := render(t, exampleenvoy.Config{
		Listen: addrs[0], Admin: addrs[1], RateLimit: addrs[2],
		PDFTalk: kit.Backend(t, e.pdftalk), Resumint: kit.Backend(t, e.resumint),
		KeySet: filepath.Join(dir, standin.KeySetFile),
	})
	text = strings.Replace(text, "  routes:\n", `  routes:
              - {match: {path: /old}, redirect: {path_redirect: /healthz}}
              - {match: {path: /healthz}, direct_response: {status: 200}}
`, 1)
	e.stopService = e.service.serve(t, addrs[2])
	t.Cleanup(e.stopService)
	kit.Envoy(t, addrs[1], edit(text))
	return e
}

// reply is what a client sees.
type reply struct {
	Status     int
	Body       string
	RetryAfter string
}

// get sends a request of the tenant "acme" with the headers given as name, value pairs,
// among them "authorization" for another identity.
func (e *edge) get(t *testing.T, path string, headers ...string) reply {
	t.Helper()
	var lines []string
	for pair := range slices.Chunk(headers, 2) {
		lines = append(lines, pair[0]+": "+pair[1])
	}
	if !slices.Contains(headers, "authorization") {
		lines = append(lines, "authorization: "+e.bearer)
	}
	got := kit.Client{URL: e.url}.Send(t, path, lines...)
	return reply{got.Status, got.Body, got.Header.Get("retry-after")}
}

// question is one request of Envoy to the service, in short.
type question struct {
	Endpoint, Tenant string
	// Hits is the descriptor's hits_addend, -1 where it has none.
	Hits int64
}

func (e *edge) questions() []question {
	var short []question
	for _, req := range e.service.questions() {
		for _, d := range req.GetDescriptors() {
			q := question{Hits: -1}
			for _, entry := range d.GetEntries() {
				switch entry.GetKey() {
				case "endpoint_id":
					q.Endpoint = entry.GetValue()
				case "tenant":
					q.Tenant = entry.GetValue()
				}
			}
			if d.GetHitsAddend() != nil {
				q.Hits = int64(d.GetHitsAddend().GetValue())
			}
			short = append(short, q)
		}
	}
	return short
}

func (e *edge) backendCalls() int64 {
	return e.pdftalk.Calls().Requests + e.resumint.Calls().Requests
}

// One Envoy serves all of these: it takes a second to start, and they leave nothing behind but an empty bucket for
// undecided requests, which refills.
func TestEdge(t *testing.T) {
	e := newEdge(t, func(config string) string { return kit.LengthenTimeouts(config, kit.EnvoyTimeout) })
	t.Run("pages", func(t *testing.T) { testPages(t, e) })
	t.Run("identity", func(t *testing.T) { testIdentity(t, e) })
	t.Run("paths", func(t *testing.T) { testPaths(t, e) })
	t.Run("answers", func(t *testing.T) { testAnswers(t, e) })
	t.Run("undecided requests are metered", func(t *testing.T) { testMetering(t, e) })
	t.Run("service gone", func(t *testing.T) { testServiceGone(t, e) })
}

// The timeouts of envoy.yaml end a call that the service does not answer. This test can keep them, because it expects
// no answer of the service.
func TestEdge_SilentService(t *testing.T) {
	e := newEdge(t, func(config string) string { return config })
	e.checkRefused(t, "silence", hang, reply{503, bodyUnavailable, "1"})
	e.service.from(hang)
	e.awaitPass(t)
	e.checkMetered(t)
}

// Whatever a client says of its pages, the request is charged, and PDFTalk hears of as many pages as were charged.
func testPages(t *testing.T, e *edge) {
	cases := []struct {
		name   string
		values []string
		want   int64
	}{
		{"absent", nil, 1},
		{"one", []string{"1"}, 1},
		{"many", []string{"250"}, 250},
		{"the most", []string{"999999"}, 999999},
		{"too many", []string{"1000000"}, 1},
		{"more than an integer holds", []string{"99999999999999999999"}, 1},
		{"zero", []string{"0"}, 1},
		{"zeroes", []string{"000"}, 1},
		{"a leading zero", []string{"05"}, 1},
		{"negative", []string{"-3"}, 1},
		{"signed", []string{"+3"}, 1},
		{"a fraction", []string{"2.5"}, 1},
		{"an exponent", []string{"1e3"}, 1},
		{"hexadecimal", []string{"0x10"}, 1},
		{"junk", []string{"many"}, 1},
		{"empty", []string{""}, 1},
		{"a list", []string{"5,7"}, 1},
		{"twice", []string{"5", "7"}, 1},
		{"good, then zero", []string{"5", "0"}, 1},
		{"a substitution", []string{"%REQ(x)%"}, 1},
	}
	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			e.service.from(allowed)
			var headers []string
			for _, v := range c.values {
				headers = append(headers, "x-pages", v)
			}
			if got := e.get(t, "/pdftalk/ingest", headers...); got.Status != http.StatusOK {
				t.Errorf("answer = %+v, want 200", got)
			}
			want := []question{{"pdftalk.ingest", "acme", c.want}}
			if diff := cmp.Diff(want, e.questions()); diff != "" {
				t.Errorf("question (-want +got):\n%s", diff)
			}
			if got := e.pdftalk.Calls().PageHeader; got != strconv.FormatInt(c.want, 10) {
				t.Errorf("PDFTalk was told %q pages, want %d", got, c.want)
			}
		})
	}
}

func testIdentity(t *testing.T, e *edge) {
	stranger := kit.Issuer(t, t.TempDir())
	cases := []struct {
		name, authorization string
		status              int
		tenant              string // As the service hears it.
		header              string // As the backend hears it.
	}{
		{"a good token", "Bearer " + issue(t, e.issuer, "acme", time.Hour), 200, "acme", "acme"},
		{"no token", "", 401, "", ""},
		{"no bearer", "Basic YWNtZTphY21l", 401, "", ""},
		{"a stranger's token", "Bearer " + issue(t, stranger, "acme", time.Hour), 401, "", ""},
		{"an expired token", "Bearer " + issue(t, e.issuer, "acme", -time.Hour), 401, "", ""},
		{"a token for ever", "Bearer " + sign(t, e.issuer, jwt.Claims{
			Issuer: standin.IssuerName, Audience: jwt.Audience{standin.Audience}, Subject: "acme",
		}), 401, "", ""},
		{"another audience", "Bearer " + sign(t, e.issuer, jwt.Claims{
			Issuer: standin.IssuerName, Audience: jwt.Audience{"other"}, Subject: "acme",
			Expiry: jwt.NewNumericDate(time.Now().Add(time.Hour)),
		}), 401, "", ""},
		{"a token of nobody", "Bearer " + issue(t, e.issuer, "", time.Hour), 401, "", ""},
		{"junk", "Bearer junk", 401, "", ""},
	}
	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			e.service.from(allowed)
			before := e.backendCalls()
			got := e.get(t, "/resumint/tailor", "authorization", c.authorization, "x-tenant", "forged")
			if got.Status != c.status {
				t.Fatalf("answer = %+v, want %d", got, c.status)
			}
			if c.status == http.StatusUnauthorized {
				if got.Body != bodyBadToken || e.backendCalls() != before || len(e.questions()) != 0 {
					t.Errorf("answer = %+v; the request went on, or was not refused in our words", got)
				}
				return
			}
			if diff := cmp.Diff([]question{{"resumint.tailor", c.tenant, -1}}, e.questions()); diff != "" {
				t.Errorf("question (-want +got):\n%s", diff)
			}
			if got := e.resumint.Calls().Tenant; got != c.header {
				t.Errorf("Resumint was told tenant %q, want %q", got, c.header)
			}
		})
	}
}

func issue(t *testing.T, i *standin.Issuer, tenant string, life time.Duration) string {
	t.Helper()
	text, err := i.Token(tenant, life)
	if err != nil {
		t.Fatal(err)
	}
	return text
}

func sign(t *testing.T, i *standin.Issuer, claims jwt.Claims) string {
	t.Helper()
	text, err := i.Sign(claims)
	if err != nil {
		t.Fatal(err)
	}
	return text
}

// Every path has a limit, and all spellings of a path have the same one.
func testPaths(t *testing.T, e *edge) {
	pdftalk := []question{{"pdftalk.ingest", "acme", 1}}
	fallback := []question{{"default", "", -1}}
	cases := []struct {
		path   string
		status int
		want   []question
	}{
		{"/pdftalk", 200, pdftalk},
		{"/pdftalk/ingest?page=1", 200, pdftalk},
		{"//pdftalk/ingest", 200, pdftalk},
		{"/./pdftalk/ingest", 200, pdftalk},
		{"/resumint/../pdftalk/ingest", 200, pdftalk},
		{"/%70dftalk/ingest", 200, pdftalk},
		{"/resumint/..%2fpdftalk", 400, nil},
		{"/resumint/..%5cpdftalk", 400, nil},
		{"/PDFTalk/ingest", 200, pdftalk},
		{"/about", 200, fallback},
		{"/ABOUT", 200, fallback},
		{"/healthz", 200, nil},
		{"/old", 200, nil}, // The client follows the redirect.
		{"/pdftalker", 404, nil},
		{"/", 404, nil},
	}
	for _, c := range cases {
		t.Run(c.path, func(t *testing.T) {
			e.service.from(allowed)
			if got := e.get(t, c.path); got.Status != c.status {
				t.Errorf("answer = %+v, want %d", got, c.status)
			}
			if diff := cmp.Diff(c.want, e.questions()); diff != "" {
				t.Errorf("question (-want +got):\n%s", diff)
			}
		})
	}
}

// What the service answers, and what it cannot be trusted to answer, on a route that fails closed. A request that was
// refused never reached the backend.
func testAnswers(t *testing.T, e *edge) {
	cases := []struct {
		name string
		say  answer
		want reply
	}{
		{"limited", limited, reply{429, bodyLimited, "7"}},
		{"over limit for want of a store", overLimitFailClosed, reply{503, bodyUnavailable, "1"}},
		{"failed precondition", refuse(codes.FailedPrecondition), reply{503, bodyUnavailable, "1"}},
		{"unavailable", refuse(codes.Unavailable), reply{503, bodyUnavailable, "1"}},
		{"internal", refuse(codes.Internal), reply{503, bodyUnavailable, "1"}},
		{"an empty answer, which Envoy reads as yes", empty, reply{403, bodyNoIdentity, ""}},
	}
	for _, c := range cases {
		e.checkRefused(t, c.name, c.say, c.want)
	}
	e.service.from(limited)
	if diff := cmp.Diff(reply{429, bodyLimited, "7"}, e.get(t, "/resumint/tailor")); diff != "" {
		t.Errorf("a limited request of a fail_open route (-want +got):\n%s", diff)
	}
}

// checkRefused sends a request to each route that fails closed. None may reach a backend.
func (e *edge) checkRefused(t *testing.T, name string, say answer, want reply) {
	t.Helper()
	for _, path := range []string{"/pdftalk/ingest", "/about"} {
		t.Run(name+path, func(t *testing.T) {
			e.service.from(say)
			before := e.backendCalls()
			if diff := cmp.Diff(want, e.get(t, path)); diff != "" {
				t.Errorf("answer (-want +got):\n%s", diff)
			}
			if got := e.backendCalls() - before; got != 0 {
				t.Errorf("%d calls reached a backend, want none", got)
			}
		})
	}
}

// A fail_open route that nobody decides for is served, but only as fast as Envoy's own bucket of 2 a second.
func testMetering(t *testing.T, e *edge) {
	for name, say := range map[string]answer{"unavailable": refuse(codes.Unavailable), "an empty answer": empty} {
		t.Run(name, func(t *testing.T) {
			e.service.from(say)
			e.awaitPass(t)
			e.checkMetered(t)
		})
	}
	e.service.from(allowed)
	if passed, _ := e.burst(t, 20); passed != 20 {
		t.Errorf("%d of 20 passed while the service decides, want all", passed)
	}
}

// checkMetered sends more than the bucket holds. It refills meanwhile, by 2 tokens per second.
func (e *edge) checkMetered(t *testing.T) {
	t.Helper()
	passed, refused := e.burst(t, 20)
	if passed > 10 {
		t.Errorf("%d of 20 passed, want at most 10", passed)
	}
	if diff := cmp.Diff(reply{429, bodyEmergency, "1"}, refused); diff != "" {
		t.Errorf("refused (-want +got):\n%s", diff)
	}
}

// burst sends n concurrent requests to the fail_open route. It returns how many passed, and the answer to one that did
// not.
func (e *edge) burst(t *testing.T, n int) (passed int, refused reply) {
	t.Helper()
	replies := make([]kit.Reply, n)
	errs := make([]error, n)
	var clients sync.WaitGroup
	for i := range n {
		clients.Go(func() {
			replies[i], errs[i] = kit.Client{URL: e.url}.Try(t.Context(), "/resumint/tailor", "authorization: "+e.bearer)
		})
	}
	clients.Wait()
	kit.Check(t, errors.Join(errs...))
	for _, got := range replies {
		if got.Status == http.StatusOK {
			passed++
			continue
		}
		refused = reply{got.Status, got.Body, got.Header.Get("retry-after")}
	}
	return passed, refused
}

// awaitPass waits until the bucket for undecided requests has something again, and takes it.
func (e *edge) awaitPass(t *testing.T) {
	t.Helper()
	kit.Await(t, wait, "the bucket to refill", func(context.Context) error {
		if got := e.get(t, "/resumint/tailor"); got.Status != http.StatusOK {
			return fmt.Errorf("the answer is %d", got.Status)
		}
		return nil
	})
}

func testServiceGone(t *testing.T, e *edge) {
	e.stopService()
	if diff := cmp.Diff(reply{503, bodyUnavailable, "1"}, e.get(t, "/pdftalk/ingest")); diff != "" {
		t.Errorf("fail_closed (-want +got):\n%s", diff)
	}
	e.awaitPass(t)
	e.checkMetered(t)
}
