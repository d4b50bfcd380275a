//go:build slow

package generate_test

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

// application calls the HTTP API of a second service replica, with the policies and the Redis of a stack.
type application struct {
	*stack
	url string
}

func (s *stack) application() application {
	address := kit.Address(s.t)
	kit.Service(s.t, kit.Address(s.t), s.policies, s.redis, "--http", address)
	return application{s, "http://" + address + "/v1/"}
}

// verdict is the answer to a check.
type verdict struct {
	status   int
	Receipt  string
	Response struct {
		Headers map[string]string
		Body    string
	}
}

func (a application) post(operation string, body map[string]any) (v verdict) {
	body["domain"] = "mesh"
	response := must(http.Post(a.url+operation, "application/json", bytes.NewReader(must(json.Marshal(body)))))
	defer response.Body.Close()
	_ = json.NewDecoder(response.Body).Decode(&v) // A 204 has no body.
	v.status = response.StatusCode
	return v
}

// described returns a request as an application would describe it. The lines are those of stack.withClaims.
func described(request string, lines []string) map[string]any {
	method, host, path := split(request)
	headers, claims := map[string][]string{}, map[string]any{}
	out := map[string]any{"method": method, "url": "https://" + host + path, "headers": headers, "claims": claims, "client_address": "127.0.0.1"}
	for _, line := range lines {
		name, value, isHeader := strings.Cut(line, ":")
		switch {
		case !isHeader:
			object, words := claims, strings.Fields(line)
			for _, name := range words[:len(words)-2] {
				inner := map[string]any{}
				object[name], object = inner, inner
			}
			object[words[len(words)-2]] = json.RawMessage(words[len(words)-1])
		case name+": " == from:
			out["client_address"] = strings.TrimSpace(value)
		case name == "x-user":
			out["metadata"] = map[string]any{"auth:user:id": strings.TrimSpace(value)}
		default:
			headers[name] = append(headers[name], value)
		}
	}
	return out
}

// outcome is what a request does, starting with an empty Redis.
type outcome struct {
	IsDenied      bool
	Headers, Keys []string
}

func (s *stack) outcome(send func() (status int, header func(string) string)) (o outcome) {
	redis := s.redis.Client().WithTimeout(labtest.Timeout)
	must(redis.FlushAll(s.t.Context()).Result())
	status, header := send()
	for _, name := range []string{"x-ratelimit-limit", "x-ratelimit-remaining", "x-ratelimit-reset", "x-ratelimit-decision"} {
		o.Headers = append(o.Headers, header(name))
	}
	o.IsDenied, o.Keys = status == http.StatusTooManyRequests, must(redis.Keys(s.t.Context(), "rl:v1:{??????????????????????}*").Result())
	slices.Sort(o.Keys)
	return o
}

// wantSame sends a request through Envoy and its description to the API, and expects the same of both.
func (a application) wantSame(buckets int, name string, throughEnvoy func() reply, description map[string]any) {
	a.t.Helper()
	want := a.outcome(func() (int, func(string) string) {
		r := throughEnvoy()
		return r.status, r.header.Get
	})
	got := a.outcome(func() (int, func(string) string) {
		v := a.post("check", map[string]any{"request": description})
		return v.status, func(name string) string { return v.Response.Headers[name] }
	})
	if diff := cmp.Diff(want, got); diff != "" || len(got.Keys) != buckets {
		a.t.Errorf("%q reaches %d buckets, want %d (-Envoy +API):\n%s", name, len(got.Keys), buckets, diff)
	}
}

func TestTheHTTPAPIReachesTheSameBuckets(t *testing.T) {
	t.Parallel()
	caller := selfSigned(&x509.Certificate{URIs: []*url.URL{{Scheme: "spiffe", Host: "mesh", Path: "/a"}}})
	keyed := func(id, key string) string {
		return fmt.Sprintf("endpoint_id: %s, match: {path_prefix: /%[1]s}, per: {k: %s}, %s", id, key, daily(9))
	}
	s := setup{trusted: []tls.Certificate{caller}, filters: userFilter}.start(t, file(
		keyed("address", "client_address"), keyed("header", "{header: x-key}"), keyed("query", "{query: key}"),
		keyed("cookie", "{cookie: sid, if_missing: share}"), keyed("host", "host"), keyed("claim", "{jwt_claim: org.id, if_missing: skip}"),
		keyed("metadata", "{metadata: 'auth:user:id'}"), keyed("mtls", "mtls_identity"), keyed("folded", "{header: authorization}"),
		"endpoint_id: param, match: {path: '/users/{id}/export'}, per: {k: {path_param: id}}, "+daily(9),
		"endpoint_id: post, match: {hosts: ['*.a.test'], path: /post, methods: [POST]}, cost: {header: x-pages}, "+daily(9),
		"endpoint_id: except, match: {path: /except}, except: [{query: {format: pdf}}, {client_address: '2001:db8::/32'}], "+daily(9),
		"endpoint_id: role, match: {path: /claim/role, claims: {roles: admin}}, response: {headers: false}, "+daily(9),
		"endpoint_id: early, match: {path: /both}, before_auth: true, "+perAddress+daily(5),
		"endpoint_id: late, match: {path: /both}, "+perTenant+daily(9),
	)+`overrides:
- {when: {tenant: friend}, always: admit}
- {when: {client: 198.51.100.1}, always: admit}
- {when: {client: "2001:db8:bad::1"}, always: deny}
`)
	a := s.application()
	for buckets, requests := range [][]string{
		0: {
			"/", "/header", "/header\nx-key:", "/query", "/query?key", "/query?KEY=a", "/metadata", "/mtls", "/claim", "/claim\norg id true",
			"OPTIONS /header\naccess-control-request-method: POST", "b.a.test/post", "POST a.test/post", "POST b.a.test/post\nx-pages: 1e1",
			"/except?format=pdf", "/except?format&format=pdf", "/except\n" + from + "2001:db8::1",
			"/both\nx-tenant: acme\n" + from + "198.51.100.1", "/query?key=a\n" + from + "2001:db8:bad::1",
		},
		1: {
			"/address", "/address\n" + from + "2001:db8:1:2:3:4:5:6", "/address\n" + from + "2001:DB8:0:0::1", "/address\n" + from + "::ffff:192.0.2.1",
			"/header\nx-key: a", "/header\nX-KEY: \t a b ", "/header\nx-key: a,b", "/header\nx-key: a\nx-key: a", "/header\nx-key:\nx-key: a", "/header\nx-key: ü",
			"/query?key=a", "/query?x=1&key=a%20b+c&y", "/query?k%65y=%zz%ff", "/query?key=a;key=b", "/query?key=a?b=c", "/query?key&key=a", "/query/x?x=http://a.test/&key=a",
			"/cookie", "/cookie\ncookie: a=b; sid=s", "/cookie\ncookie: sid=\"%73\"", "/cookie\ncookie: a=b\ncookie: sid = s=t", "/cookie\ncookie: sid",
			"a.test/host", "A.Test.:8443/host", "[2001:db8::1]:80/host",
			"/claim\norg id \"acme\"", "/claim\norg id 123456789012", "/claim\norg id 1.5", "/claim\norg.id \"top\"\norg id 5", "/claim/role\nroles [\"user\",\"admin\"]",
			"/metadata\nx-user: ann",
			"/users/7/export", "/USERS/007/export/", "//users/7//export", "/users/x/../7/./export", "/users%2F7%2fexport", "/users\\7\\export",
			"/users/%zz/export", "/users/a%20\"b\"/export?a=/b",
			"POST b.a.test/post\nx-pages: 3", "/except?format=pdf&format=ps", "/both\nx-tenant: friend",
		},
		2: {
			"/header\nx-key: a\nx-key: b", "/query?key=a&key=b", "/cookie\ncookie: sid=a; sid=b", "/cookie\ncookie: sid=a\ncookie: sid=b",
			"/users/7;v=1/export", "/both\nx-tenant: acme",
		},
		4: {"/header\nx-key: a\nx-key: b\nx-key: c", "/header\nx-key: a\nx-key: b, c"},
	} {
		for _, text := range requests {
			lines := strings.Split(text, "\n")
			a.wantSame(buckets, text, func() reply { return s.send(lines[0], s.withClaims(lines[1:])...) }, described(lines[0], lines[1:]))
		}
	}
	// Envoy folds the repeats of some headers, so an application behind it gets one value.
	a.wantSame(1, "a folded header", func() reply { return s.send("/folded", "authorization: a", "authorization: b") },
		described("/folded", []string{"authorization: a,b"}))
	a.wantSame(1, "mTLS", func() reply { return s.edge.presenting(caller).send("/mtls") },
		map[string]any{"method": "GET", "url": "/mtls", "mtls_identity": "spiffe://mesh/a"})
	a.wantSame(1, "a host header", func() reply { return s.send("a.test/host") },
		map[string]any{"method": "GET", "url": "http://10.0.0.1/host", "headers": map[string]any{"Host": "a.test"}})
}

func TestTheHTTPAPISettlesAndDeniesLikeEnvoy(t *testing.T) {
	t.Parallel()
	s := start(t, file("endpoint_id: chat, per: {}, cost: {response_header: x-used, times: 100, estimate: 20}, "+
		`response: {body: '{"error": "spent"}'}, running: {limit: 1, for_at_most: 1h}, block_for: 2d, `+daily(100)))
	a := s.application()
	request := map[string]any{"request": described("/", nil)}
	first := a.post("check", request)
	s.want("429", "/") // The application holds the only slot.
	if v := a.post("finish", map[string]any{"receipt": first.Receipt, "usage": 0.701}); v.status != http.StatusNoContent {
		t.Fatalf("finish answers %d", v.status)
	}
	s.want("200 9", "/")
	kit.AwaitEnds(t, s.envoy, s.addr) // Until then its estimate is a reservation, which starts no block.

	var denied verdict
	labtest.Eventually(t, "the block starts", func() bool { denied = a.post("check", request); return denied.Response.Headers["retry-after"] != "" })
	r := s.want("429", "/")
	if body := string(must(io.ReadAll(r.body))); denied.Response.Body != body || denied.Response.Headers["content-type"] != r.header.Get("Content-Type") {
		t.Errorf("the API tells %+v, and Envoy %v %s", denied, r.header, body)
	}
	if wait := must(strconv.Atoi(r.header.Get("Retry-After"))); wait <= 24*3600 {
		t.Errorf("Envoy's client has to wait %d s, want the block of two days", wait)
	}
}
