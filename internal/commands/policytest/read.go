package policytest

import (
	"cmp"
	"net/http"
	"net/netip"
	"os"
	"regexp"
	"slices"
	"strings"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/honestlimit/ratelimit/internal/base/textfile"
	"github.com/honestlimit/ratelimit/internal/base/yamlfile"
	"github.com/honestlimit/ratelimit/internal/explain/describe"
	"github.com/honestlimit/ratelimit/internal/policy/match"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

const (
	// maxRequests bounds the requests of a file, with their repetitions.
	maxRequests = 1_000_000
	// maxItems bounds a list of tests or steps.
	maxItems = 100_000
	// defaultAddress is the one that `ratelimit explain` uses too.
	defaultAddress = "192.0.2.1"
)

// Load reads test files for a set of policies. Its error is a policy.Faults with the errors of all files.
func Load(set *policy.Set, paths ...string) (tests []Test, err error) {
	var faults policy.Faults
	for _, path := range paths {
		if info, err := os.Stat(path); err == nil && info.IsDir() {
			faults = append(faults, policy.Fault{File: path, Text: "is a directory: name its files, like tests/*.yaml"})
			continue
		}
		content, err := textfile.Read(path, yamlfile.MaxFileSize)
		if err != nil {
			faults = append(faults, policy.Fault{File: path, Text: "cannot be read: " + err.Error(), Err: err})
			continue
		}
		found, invalid := Parse(set, path, content)
		tests, faults = append(tests, found...), append(faults, invalid...)
	}
	if len(faults) > 0 {
		return nil, faults
	}
	return tests, nil
}

// Parse returns the tests of a file, or else its errors. The name is for messages.
func Parse(set *policy.Set, name string, content []byte) (tests []Test, faults policy.Faults) {
	if len(content) > yamlfile.MaxFileSize {
		return nil, policy.Faults{{File: name, Text: "is larger than 8 MiB: split it, or use repeat"}}
	}
	r := &reader{Reader: yamlfile.Reader{File: name}, set: set}
	malformed := yamlfile.CheckCharacters(name, content)
	if malformed == nil {
		malformed = yamlfile.Decode(name, content, func(root *yaml.Node) { tests = append(tests, r.document(root)...) })
	}
	if len(tests)+len(malformed)+r.Count() == 0 {
		r.Fault(nil, "has no tests: begin it with tests:")
	}
	for _, f := range append(r.Result(), malformed...) {
		faults = append(faults, policy.Fault{File: f.File, Line: f.Line, Column: f.Column, Text: f.Text})
	}
	if len(faults) > 0 {
		return nil, faults
	}
	return tests, nil
}

// reader reads one file.
type reader struct {
	yamlfile.Reader
	set      *policy.Set
	requests int64
}

func (r *reader) document(root *yaml.Node) (tests []Test) {
	m, ok := yamlfile.NewMapping(&r.Reader, root, "a test file", "{tests: [...]}")
	if !ok {
		return nil
	}
	defer m.Done()
	m.Require("tests", "a list of tests, each with a name and steps")
	domain := m.Get("domain")
	if domain != nil {
		r.domain(domain, root) // It must exist even if every test names another.
	}
	for _, n := range m.List("tests", "test", maxItems) {
		tests = append(tests, r.test(n, domain))
	}
	return tests
}

func (r *reader) test(n, domainOfFile *yaml.Node) Test {
	m, ok := yamlfile.NewMapping(&r.Reader, n, "a test", "{name: the limit holds, steps: [...]}")
	if !ok {
		return Test{}
	}
	defer m.Done()
	before := r.Count()
	m.Require("name", "what the test shows")
	m.Require("steps", "a list like [{request: GET /, expect: 200}]")
	t := Test{
		name: m.Text("name"), position: describe.Position{File: r.File, Line: n.Line},
		domain: r.domain(cmp.Or(m.Get("domain"), domainOfFile), n), date: yamlfile.Quantity(m, "date", parseDate),
	}
	var waited time.Duration
	checks := 0
	for _, item := range m.List("steps", "step", maxItems) {
		s := r.step(item, t.domain)
		t.steps = append(t.steps, s)
		checks += len(s.expect.checks)
		if waited += s.wait; waited > maxDuration {
			r.Fault(item, "the test waits for more than 10 years in all: wait less, or set its date")
			break
		}
	}
	if checks == 0 && r.Count() == before {
		r.Fault(n, "the test expects nothing, so it cannot fail: add expect to a request, like expect: 200")
	}
	return t
}

// domain returns the domain with a name, or the only one if name is nil. It returns nil after an error.
func (r *reader) domain(name, test *yaml.Node) *policy.Domain {
	known := r.set.Domains()
	switch {
	case name == nil && len(known) == 1:
		return r.set.Domain(known[0])
	case name == nil:
		r.Fault(test, "the test or its file needs domain: want one of %s", strings.Join(known, ", "))
		return nil
	}
	domain := r.set.Domain(name.Value)
	if domain == nil {
		r.Fault(name, "domain is %s: %s", yamlfile.Describe(name), yamlfile.Suggest(name.Value, known))
	}
	return domain
}

// requestFields are those that only a step with a request can have.
var requestFields = []string{
	"headers", "client_address", "claims", "metadata", "mtls_identity", "rejected_by_auth", "response", "duration",
	"repeat", "expect",
}

func (r *reader) step(n *yaml.Node, domain *policy.Domain) step {
	s := step{line: n.Line}
	m, ok := yamlfile.NewMapping(&r.Reader, n, "a step", "{request: GET /, expect: 200}")
	if !ok {
		return s
	}
	defer m.Done()
	m.Only("make a step of each", "request", "wait", "redis")
	if !m.Has("request") && (m.Has("wait") || m.Has("redis")) {
		m.Refuse("needs a request: move it to a step that has one", requestFields...)
		s.wait, s.redis = yamlfile.Quantity(m, "wait", parseDuration), m.Choice("redis", redisUp, redisDown)
		return s
	}
	m.Require("request", "a method and a URL. The other kinds of step are wait and redis")
	s.request, s.repeat = r.request(m), m.Integer("repeat", 1, maxRequests, 1)
	if method := s.request.Method; method != "" && domain != nil && !isKnownMethod(method, domain) {
		r.Fault(m.Get("request"), "no policy names the method %s: %s",
			yamlfile.Quote(method), yamlfile.Suggest(method, methods))
	}
	if r.requests <= maxRequests && r.requests+s.repeat > maxRequests {
		r.Fault(n, "the file sends more than %d requests: lower repeat, or split the file", maxRequests)
	}
	r.requests += s.repeat
	if m.Has("expect") {
		s.expect = r.expectation(m.Get("expect"), domain)
	}
	return s
}

var methods = []string{"GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS", "CONNECT", "TRACE"}

// isKnownMethod is false for a misspelt method, with which a request would pass every limit on a method.
func isKnownMethod(method string, domain *policy.Domain) bool {
	names := func(a match.Alternative) bool { return slices.Contains(a.Methods, method) }
	return slices.Contains(methods, method) || slices.ContainsFunc(domain.Policies(), func(p *policy.Policy) bool {
		return p.Spec != nil && slices.ContainsFunc(slices.Concat(p.Spec.Alternatives, p.Spec.Except), names)
	})
}

var requestForm = regexp.MustCompile(`^([A-Za-z-]+) +((?:/|https?://)\S*)$`)

func (r *reader) request(m *yamlfile.Mapping) *request {
	q := &request{response: r.response(m.Get("response")), duration: yamlfile.Quantity(m, "duration", parseDuration)}
	if n := m.Get("request"); n != nil {
		if parts := requestForm.FindStringSubmatch(n.Value); parts != nil {
			q.text, q.Method, q.URL = n.Value, strings.ToUpper(parts[1]), parts[2]
		} else {
			r.Fault(n, "request is %s, want a method and a URL, like GET /ocr or GET https://api.example.com/ocr",
				yamlfile.Describe(n))
		}
	}
	if strings.HasPrefix(q.URL, "/") {
		q.URL = "http://localhost" + q.URL
	}
	q.Header, q.Metadata, q.MTLSIdentity = r.headers(m), r.metadata(m), m.Text("mtls_identity")
	q.Claims, q.ClientAddress = r.object(m.Get("claims"), "claims"), defaultAddress
	if n := m.Get("client_address"); n != nil {
		address, err := netip.ParseAddr(n.Value)
		if err != nil {
			r.Fault(n, "client_address is %s, want an IP address like %s", yamlfile.Describe(n), defaultAddress)
		}
		q.ClientAddress = address.String()
	}
	if q.Header.Get("X-Forwarded-For") != "" && !m.Has("client_address") {
		r.Fault(m.Get("headers"), "x-forwarded-for does not set the client of a test: add client_address")
	}
	if q.HasSeveralHosts() {
		r.Fault(m.Get("headers"), "the request has several hosts, so Envoy would reject it: keep one")
	}
	if m.Has("rejected_by_auth") {
		q.authStatus = r.status(m.Get("rejected_by_auth"), "rejected_by_auth")
		m.Refuse("has no effect with rejected_by_auth, because the request reaches no backend: remove one",
			"response", "duration")
	}
	return q
}

func (r *reader) response(n *yaml.Node) response {
	result := response{status: http.StatusOK}
	if n == nil {
		return result
	}
	if m, ok := yamlfile.NewMapping(&r.Reader, n, "response", "{status: 401}"); ok {
		if m.Has("status") {
			result.status = r.status(m.Get("status"), "status")
		}
		result.header, result.metadata = r.headers(m), r.metadata(m)
		m.Done()
	}
	return result
}
