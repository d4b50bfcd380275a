//go:build timed

package e2e_test

import (
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

// ask is one request through Envoy, and its status.
type ask struct {
	path, key string
	headers   string // name: value, in the request and in the response
	want      int
	stays     bool // it runs until a later request has ended set
	ended     bool // all that stay end first
}

// examples are the files in envoy/examples, with requests that show the behavior. The limits are lowered first.
var examples = map[string]struct {
	lower []string // pairs: text of the policy, and what replaces it
	asks  []ask
}{
	"multiple-limits": {[]string{"rate: 10/s", "rate: 2/h, burst: 2", "limit: 1000", "limit: 3"}, []ask{
		{key: "a", want: 200}, {key: "a", want: 200}, {key: "a", want: 429}, {key: "b", want: 200},
	}},
	"usage-report": {[]string{"limit: 2000000, window: 1d", "limit: 21, window: 366d"}, []ask{
		{key: "a", headers: "x-used-tokens: 10", want: 200},
		{key: "a", headers: "x-used-tokens: 10", want: 200},
		{key: "a", headers: "x-used-tokens: 10", want: 200},
		{key: "a", headers: "x-used-tokens: 10", want: 429},
		{key: "b", headers: "x-used-tokens: 1000000", want: 200},
		{key: "b", headers: "x-used-tokens: 10", want: 429},
	}},
	"refund": {[]string{"limit: 1000", "limit: 10"}, []ask{
		{key: "a", headers: "x-pages: 8\nx-unread-pages: 5", want: 200},
		{key: "a", headers: "x-pages: 7\nx-unread-pages: 0", want: 200},
		{key: "a", headers: "x-pages: 1\nx-unread-pages: 0", want: 429},
	}},
	"shadow": {[]string{"limit: 100", "limit: 1"}, []ask{
		{key: "a", want: 200}, {key: "a", want: 200}, {key: "a", want: 200},
	}},
	"exemption": {[]string{"limit: 100", "limit: 1"}, []ask{
		{key: "a", want: 200},
		{key: "a", want: 429},
		{path: "/healthz", key: "a", want: 200},
		{path: "/healthz", key: "a", want: 200},
		{path: "/healthz", want: 200},
		{key: "a", want: 429},
	}},
	"quota-mode": {[]string{"limit: 1000", "limit: 1", "limit: 5000", "limit: 3"}, []ask{
		{key: "a", headers: "x-partner: p", want: 200},
		{key: "a", headers: "x-partner: p", want: 200},
		{key: "a", headers: "x-partner: p", want: 200},
		{key: "a", headers: "x-partner: p", want: 429},
		{key: "b", headers: "x-partner: p", want: 200},
		{key: "b", headers: "x-partner: p", want: 429},
	}},
	"concurrency": {nil, []ask{
		{key: "a", stays: true, want: 200},
		{key: "a", stays: true, want: 200},
		{key: "a", stays: true, want: 200},
		{key: "a", want: 429},
		{key: "b", want: 200},
		{key: "a", want: 429},
		{key: "a", ended: true, want: 200},
	}},
	"block": {nil, []ask{{key: "a", want: 200}, {key: "acme", want: 429}, {key: "a", want: 200}}},
}

// Every example with a policy and its rate_limits does what its comment says.
func TestPolicies_Examples(t *testing.T) {
	labtest.AvoidMidnight(t, time.UTC)
	files, err := filepath.Glob("../../envoy/examples/*.yaml")
	if err != nil {
		t.Fatal(err)
	}
	redis := kit.Redis(t)
	example := regexp.MustCompile("(?s)\n(domain: .*)---\n(rate_limits:.*)")
	found := 0
	for _, file := range files {
		name := strings.TrimSuffix(filepath.Base(file), ".yaml")
		parts := example.FindStringSubmatch(readExample(t, name))
		if parts == nil {
			continue
		}
		found++
		t.Run(name, func(t *testing.T) {
			q, known := examples[name]
			if !known {
				t.Fatal("this example is not tried")
			}
			for i := 0; i < len(q.lower); i += 2 {
				if !strings.Contains(parts[1], q.lower[i]) {
					t.Fatalf("the policy does not say %q", q.lower[i])
				}
			}
			e := runExample(t, strings.NewReplacer(q.lower...).Replace(parts[1]), parts[2], "--redis", redis.URL(),
				"--redis-key-prefix", fmt.Sprint("example-", found, ":"))
			for i, a := range q.asks {
				if got := e.get(t, a); got != a.want {
					t.Errorf("request %d, %+v, is answered %d", i+1, a, got)
				}
			}
			covered.add(e.metrics(t))
		})
	}
	if found != len(examples) {
		t.Errorf("there are %d examples, want %d", found, len(examples))
	}
}

// running is an example of the documentation that runs.
type running struct {
	url     string // of Envoy
	service *lab.Service
	calls   float64 // that Envoy must have made by now
	// tellsEnd: Envoy tells the service when a request has ended that was admitted.
	tellsEnd bool
	// tellsDenied: it also does so for a denied request, because a budget returns a slot ID with a denial.
	tellsDenied bool
	stay        []io.Closer // responses that have no end yet
	header      http.Header // of the last response
}

// get makes a request, and waits until Envoy has reported what the response used.
func (r *running) get(t *testing.T, a ask) int {
	t.Helper()
	if a.ended {
		for _, body := range r.stay {
			body.Close()
		}
		r.calls += float64(len(r.stay))
		r.stay = nil
		r.awaitCalls(t)
	}
	var headers []string
	if a.key != "" {
		headers = append(headers, "x-tenant: "+a.key)
	}
	for line := range strings.Lines(a.headers) {
		headers = append(headers, strings.TrimSpace(line))
	}
	if a.stays {
		headers = append(headers, "x-stays: yes")
	}
	resp := kit.Client{URL: r.url, HTTP: noRedirects}.Open(t, a.path, headers...)
	r.header = resp.Header
	r.calls++
	reports := r.tellsEnd || strings.Contains(a.headers, "-used-") || strings.Contains(a.headers, "-unread-")
	switch {
	case a.stays:
		r.stay = append(r.stay, resp.Body)
	case resp.StatusCode == http.StatusOK && reports || r.tellsDenied:
		r.calls++
	}
	if !a.stays {
		resp.Body.Close()
	}
	r.awaitCalls(t)
	return resp.StatusCode
}

func (r *running) awaitCalls(t *testing.T) {
	t.Helper()
	labtest.Eventually(t, fmt.Sprintf("Envoy has asked %v times", r.calls), func() bool {
		return r.metrics(t).Sum("ratelimit_rpcs_total") == r.calls
	})
}

func (r *running) metrics(t *testing.T) kit.Samples {
	t.Helper()
	return kit.Metrics(t, r.service.Admin)
}

// runExample starts the service with these policies, and the minimal Envoy with these rate_limits, or with its own if
// there are none.
func runExample(t *testing.T, policies, rateLimits string, flags ...string) *running {
	t.Helper()
	config := readExample(t, "minimal-envoy")
	if rateLimits != "" {
		const indent = "              "
		own := regexp.MustCompile("(?s)" + indent + "rate_limits:.*?\n(          - name)")
		text := indent + strings.ReplaceAll(strings.TrimSpace(rateLimits), "\n", "\n"+indent) + "\n"
		config = own.ReplaceAllStringFunc(config, func(string) string { return text + "          - name" })
	}
	return runEnvoy(t, policies, config, flags...)
}

// runEnvoy starts the service, and an Envoy with a configuration that withAddresses can move. The backend answers with the
// headers of the request. The timeouts are the long ones, unless the flags set another.
func runEnvoy(t *testing.T, policies, config string, flags ...string) *running {
	t.Helper()
	backend := kit.Backend(t, http.HandlerFunc(echo))
	service := labtest.NewService(t, lab.ServiceConfig{Policies: policies, Flags: withLongBudget(flags)})
	addrs := kit.Addresses(t, 2)
	lintExample(t, policies, config)
	config = withAddresses(kit.LengthenTimeouts(config, kit.EnvoyTimeout), addrs[0], service.GRPC, backend) +
		"admin: {address: {socket_address: " + kit.SocketAddress(addrs[1]) + "}}\n"
	kit.Envoy(t, addrs[1], config)
	tellsEnd := strings.Contains(config, ":metadata:running)")
	return &running{
		url: "http://" + addrs[0], service: service,
		tellsEnd: tellsEnd, tellsDenied: tellsEnd && strings.Contains(policies, "after_response"),
	}
}

// echo answers with the headers of the request. It redirects /moved, and holds a request with x-stays until its client
// hangs up.
func echo(w http.ResponseWriter, r *http.Request) {
	if r.URL.Path == "/moved" {
		http.Redirect(w, r, "http://"+r.Host+"/", http.StatusFound)
		return
	}
	for name, values := range r.Header {
		w.Header()[name] = values
	}
	if r.Header.Get("x-stays") != "" {
		_ = http.NewResponseController(w).Flush() // the test notices if no answer comes
		<-r.Context().Done()
	}
}

// withAddresses moves a configuration that has the ports 10000 for Envoy, 8081 for the service and 8080 for a backend.
func withAddresses(config, edge, service, backend string) string {
	port := func(addr string) string { return "port_value: " + kit.Port(addr) + "}" }
	return strings.NewReplacer(
		"port_value: 10000}", port(edge), "port_value: 8081}", port(service), "port_value: 8080}", port(backend),
	).Replace(config)
}
