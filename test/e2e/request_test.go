//go:build timed

package e2e_test

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

// request is a request of which the client decides everything. A question (answer_test.go) is always an honest one.
type request struct {
	// Path goes over the wire as it is written, but for a number at its end, by which the access log is searched.
	Path string
	// Headers are names and values in turn. None is added, and so no token.
	Headers []string
	// Protocol is that of the request; default HTTP/1.1.
	Protocol http.RoundTripper
}

// route is where Envoy sent a request, and what it has to say of the answer, as the access log shows it.
type route struct{ Name, Flags, Details string }

// run is ask for an request. Reached is whether any backend was called. It returns the header, too, for those that
// seen has no field for.
func (m *mesh) run(t *testing.T, e request) (seen, route, http.Header) {
	t.Helper()
	before := m.calls()
	mark := m.newMark()
	got, header, took, err := e.send(t.Context(), m.edge, mark)
	if err != nil {
		t.Fatalf("%s: %v", e.Path, err)
	}
	if took > atMost {
		t.Errorf("%s was answered after %v, want within %v", e.Path, took, atMost)
	}
	got.Reached = m.calls() > before
	var where route
	got.Metadata, where = m.traceOf(t, mark)
	return got, where, header
}

// newMark is the end of a path that no other request has.
func (m *mesh) newMark() string { return "/" + strconv.FormatInt(m.asked.Add(1), 10) }

// count is run that also tells what the service counted.
func (m *mesh) count(t *testing.T, e request) (seen, route) {
	t.Helper()
	before := m.service.metrics(t)
	got, where, _ := m.run(t, e)
	got.Counted = m.service.metrics(t).Since(before, decisionsTotal, emergencyTotal, unmatchedTotal)
	return got, where
}

// calls is how many requests have reached a backend.
func (m *mesh) calls() int64 {
	var n int64
	for _, b := range m.backends {
		n += b.Calls().Requests
	}
	return n
}

// as are the headers of a request by a tenant, and what else it has.
func (m *mesh) as(t *testing.T, tenant string, headers ...string) []string {
	t.Helper()
	bearer, err := m.bearer(tenant)
	if err != nil {
		t.Fatal(err)
	}
	return append([]string{"authorization", "Bearer " + bearer}, headers...)
}

func (e request) send(ctx context.Context, edge, mark string) (seen, http.Header, time.Duration, error) {
	ctx, cancel := context.WithTimeout(ctx, labtest.Timeout)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, edge, http.NoBody)
	if err != nil {
		return seen{}, nil, 0, err
	}
	// The path as it is: url.Parse would take the // at its start for a host, and Path would be escaped anew.
	path, query, _ := strings.Cut(e.Path, "?")
	req.URL = &url.URL{Scheme: "http", Host: req.URL.Host, Opaque: opaque(req.URL.Host, path+mark), RawQuery: query}
	for i := 0; i < len(e.Headers); i += 2 {
		req.Header.Add(e.Headers[i], e.Headers[i+1])
	}
	c := *client
	if e.Protocol != nil {
		c.Transport = e.Protocol
	}
	start := time.Now()
	resp, err := c.Do(req)
	if err != nil {
		return seen{}, nil, 0, err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	took := time.Since(start)
	h := resp.Header
	return seen{
		Status: resp.StatusCode, Body: string(body), ContentType: h.Get("content-type"),
		RetryAfter: h.Get("retry-after"),
		Limit:      limits{h.Get("x-ratelimit-limit"), h.Get("x-ratelimit-remaining"), h.Get("x-ratelimit-reset")},
		Decision:   h.Get("x-ratelimit-decision"), Limited: h.Get("x-envoy-ratelimited"),
	}, h, took, err
}

// opaque is how net/url writes a request for path that nothing may touch.
func opaque(host, path string) string {
	if strings.HasPrefix(path, "//") {
		return "//" + host + path // without the host it would be taken for one
	}
	return path
}

// traceOf waits for the line of the access log whose path ends with mark.
func (m *mesh) traceOf(t *testing.T, mark string) (p metadata, r route) {
	t.Helper()
	labtest.Eventually(t, "the access log to tell of the request "+mark, func() bool {
		for l := range strings.Lines(m.envoy.Log()) {
			if before, rest, ok := strings.Cut(l, mark+" "); ok && strings.HasSuffix(l, "\n") {
				_, path, _ := strings.Cut(strings.TrimSpace(before), " ")
				p, _ = parseMetadata(" "+path+mark+" "+rest, path+mark)
				r = parseRoute(rest)
				return true
			}
		}
		return false
	})
	return p, r
}

func parseRoute(text string) route {
	words := map[string]string{}
	for word := range strings.FieldsSeq(text) {
		name, value, _ := strings.Cut(word, "=")
		words[name] = value
	}
	return route{Name: words["route"], Flags: words["flags"], Details: words["details"]}
}

// atMost bounds every single request that these tests make. A request that has waited for the long Redis timeout, for a
// socket's or for Envoy's takes longer. budget_test.go checks the milliseconds.
const atMost = kit.RedisTimeout / 2

// endpoint is a protected service, as a client, the service and the backend know it.
type endpoint struct {
	id      string // endpoint_id of its policy
	service string // what its backend calls itself
	path    string
	body    string // what its backend answers to a request of one page
}

var (
	// pdftalk fails closed.
	pdftalk = endpoint{
		id: "pdftalk.ingest", service: "pdftalk", path: "/pdftalk/ingest",
		body: `{"result":"read 1 page(s)","service":"pdftalk"}` + "\n",
	}
	// resumint fails open.
	resumint = endpoint{
		id: "resumint.tailor", service: "resumint", path: "/resumint/tailor",
		body: `{"result":"tailored the résumé","service":"resumint"}` + "\n",
	}
	endpoints = []endpoint{pdftalk, resumint}
	// forgotten is a route that nobody gave a limit, and of whose descriptor the tests' policies know nothing: the
	// service decides it without its store.
	forgotten = endpoint{id: "", service: "resumint", path: "/about", body: resumint.body}
)

// seen is everything that can be seen of one request from outside.
type seen struct {
	Status      int
	Body        string
	ContentType string
	RetryAfter  string // "" where there is no such header, as with all headers here
	Limit       limits
	Decision    string // x-ratelimit-decision
	Limited     string // x-envoy-ratelimited
	Reached     bool   // the backend was called
	Metadata    metadata
	Counted     kit.Samples // what the service's counters gained
}

// limits are the x-ratelimit-* headers.
type limits struct{ Limit, Remaining, Reset string }

// metadata is the dynamic metadata of the service's answer, as the access log shows it. An answer that is a gRPC error has
// none.
type metadata struct{ Decision, Cause, Endpoint string }

// none is how the access log writes metadata that is not there.
const none = "-"

// Bodies of the answers that Envoy words.
const (
	bodyLimited     = `{"detail": "rate limit exceeded"}`
	bodyUnavailable = `{"detail": "rate limiter unavailable"}`
)

// ask sends a request of the mesh's own tenant, and returns what is seen of it but for the counters.
func (m *mesh) ask(t *testing.T, e endpoint) seen {
	t.Helper()
	return m.askAs(t, e, m.tenant)
}

func (m *mesh) askAs(t *testing.T, e endpoint, tenant string) seen {
	t.Helper()
	got, _, _ := m.run(t, m.by(t, e, tenant))
	return got
}

// watch is ask that also tells what the service counted.
func (m *mesh) watch(t *testing.T, e endpoint) seen {
	t.Helper()
	got, _ := m.count(t, m.by(t, e, m.tenant))
	return got
}

// client keeps a connection for each request of a crowd.
var client = &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: 512}}

var errNoLine = errors.New("no such line")

func parseMetadata(log, path string) (metadata, error) {
	_, rest, ok := strings.Cut(log, " "+path+" ")
	text, _, complete := strings.Cut(rest, "\n")
	if !ok || !complete {
		return metadata{}, errNoLine
	}
	var p metadata
	for _, word := range strings.Fields(text) {
		name, value, _ := strings.Cut(word, "=")
		switch name {
		case "decision":
			p.Decision = value
		case "cause":
			p.Cause = value
		case "endpoint":
			p.Endpoint = value
		}
	}
	return p, nil
}

// check compares, and notes in the coverage what the request has covered.
func check(t *testing.T, what string, want, got seen) {
	t.Helper()
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("%s (-want +got):\n%s", what, diff)
		return
	}
	covered.add(want.Counted)
}

// admittedWithoutStore is a fail_open request that the emergency limiter lets pass: no number is invented.
func admittedWithoutStore(e endpoint, reason, cause string) seen {
	return seen{
		Status: 200, Body: e.body, ContentType: "application/json", Reached: true,
		Metadata: metadata{reason, cause, e.id},
		Counted: kit.Samples{
			decided(e.id, reason, cause, "ok"): 1,
			emergency(e.id, "admitted"):        1,
		},
	}
}

// unavailable is a fail_closed request that nobody decides. The service answers with a gRPC error, of which Envoy keeps
// nothing: body and Retry-After are envoy.yaml's.
func unavailable(e endpoint, reason, cause string) seen {
	return seen{
		Status: 503, Body: bodyUnavailable, ContentType: "application/json", RetryAfter: "1",
		Metadata: metadata{none, none, none},
		Counted:  kit.Samples{decided(e.id, reason, cause, "unavailable"): 1},
	}
}
