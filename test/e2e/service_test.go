//go:build timed

package e2e_test

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"regexp"
	"strings"
	"sync"
	"testing"

	"github.com/prometheus/client_golang/prometheus/testutil/promlint"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

// service is one run of the product, which the test's Cleanup ends. Its log, and what it tells on its admin port, are
// then searched for what must never be in them.
type service struct {
	*lab.Service
	secrets *secrets
}

// startService runs the product so that Envoy finds it at grpc, and waits until it is ready. It must not end by itself.
// Its Redis timeout is kit.RedisTimeout, unless the flags set another.
func startService(t *testing.T, grpc string, secrets *secrets, flags ...string) *service {
	t.Helper()
	return startWithDefaultBudget(t, grpc, secrets, withLongBudget(flags)...)
}

func withLongBudget(flags []string) []string {
	return append([]string{kit.Budget(kit.RedisTimeout)}, flags...)
}

// startWithDefaultBudget is startService with the product's own Redis timeout.
func startWithDefaultBudget(t *testing.T, grpc string, secrets *secrets, flags ...string) *service {
	t.Helper()
	s := startProcess(t, grpc, secrets, flags...)
	t.Cleanup(func() {
		if err := s.Exited(); err != nil {
			t.Error(err)
			return
		}
		for _, page := range []string{"/metrics", "/state", "/policies"} {
			s.secrets.search(t, "the service: "+page, kit.Page(t, s.Admin, page))
		}
	})
	return s
}

// startUntilStopped is startService for a service whose end is the test's own affair.
func startUntilStopped(t *testing.T, grpc string, secrets *secrets, flags ...string) *service {
	t.Helper()
	return startProcess(t, grpc, secrets, withLongBudget(flags)...)
}

func startProcess(t *testing.T, grpc string, secrets *secrets, flags ...string) *service {
	t.Helper()
	s := &service{secrets: secrets}
	t.Cleanup(func() { // after the end
		if s.Service == nil {
			return
		}
		if strings.Contains(strings.ToLower(s.Log()), "panic:") {
			t.Error("the service's log tells of a panic")
		}
		s.secrets.search(t, "the service: the log", s.Log())
	})
	s.Service = labtest.NewService(t, lab.ServiceConfig{
		GRPC: grpc, Flags: append([]string{"--log-format", "json", "--log-level", "debug"}, flags...),
	})
	return s
}

// metrics are the samples that the service exports now.
func (s *service) metrics(t *testing.T) kit.Samples {
	t.Helper()
	return kit.Metrics(t, s.Admin)
}

// status is that of a page of the admin port. No redirect is followed.
func (s *service) status(t *testing.T, method, path string) int {
	t.Helper()
	return kit.Client{URL: "http://" + s.Admin, HTTP: noRedirects}.Send(t, method+" "+path).Status
}

var noRedirects = &http.Client{CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}

// awaitLog waits until the service has logged a line with these fields.
func (s *service) awaitLog(t *testing.T, want line) line {
	t.Helper()
	var found line
	labtest.Eventually(t, fmt.Sprintf("a line of the log with %v", want), func() bool {
		var ok bool
		found, ok = s.find(want)
		return ok
	})
	return found
}

// awaitMetric waits until the metric's samples with these labels add up to at least most.
func (s *service) awaitMetric(t *testing.T, least float64, name string, labels ...string) {
	t.Helper()
	labtest.Eventually(t, fmt.Sprintf("%s%v to reach %v", name, labels, least), func() bool {
		return s.metrics(t).Sum(name, labels...) >= least
	})
}

// awaitConnections waits for both connections to the store. The service decides as soon as it has one, and the other
// would escape a fault that comes while it logs in.
func (s *service) awaitConnections(t *testing.T) {
	t.Helper()
	s.awaitMetric(t, 2, "ratelimit_store_connections_ready")
}

// connected is the number of connections to the store that serve.
func (s *service) connected(t *testing.T) float64 {
	t.Helper()
	n, ok := s.metrics(t)["ratelimit_store_connections_ready"]
	if !ok {
		t.Fatal("the service does not tell how many connections it has")
	}
	return n
}

// secrets are texts that no log and no metric may ever show.
// It is safe for concurrent use.
type secrets struct {
	mu    sync.Mutex
	texts []string
}

// keep adds a secret and returns it.
func (s *secrets) keep(text string) string {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.texts = append(s.texts, text)
	return text
}

func (s *secrets) search(t *testing.T, where, text string) {
	t.Helper()
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, secret := range s.texts {
		if strings.Contains(text, secret) {
			t.Errorf("%s shows the secret %q", where, secret)
		}
	}
}

// writePolicies writes a policy file in a directory of its own.
func writePolicies(t *testing.T, text string) string {
	t.Helper()
	return kit.TempFile(t, "mesh.yaml", text)
}

// deadline bounds waits that a healthy machine ends in milliseconds.
func deadline(t *testing.T) (context.Context, context.CancelFunc) {
	t.Helper()
	return context.WithTimeout(t.Context(), labtest.Timeout)
}

// line is one structured line of a log.
type line map[string]any

// find returns the first line of the log that has all fields of want with these values.
func (s *service) find(want line) (line, bool) {
	if found := s.Lines(want); len(found) > 0 {
		return found[0], true
	}
	return nil, false
}

// moved is the line of the log that tells of a move of the breaker, with further fields.
func moved(from, to, trigger string, further line) line {
	l := line{"from": from, "to": to, "trigger": trigger}
	maps.Copy(l, further)
	return l
}

// denial is a line of the log that tells of a denied request.
type denial struct{ Endpoint, Reason, Cause, Answer string }

// denials are the denials that the log tells of so far, in order.
func (s *service) denials() []denial {
	list := []denial{}
	for _, found := range s.Lines(line{"message": "request denied"}) {
		l := line(found)
		list = append(list, denial{l.text("endpoint_id"), l.text("reason"), l.text("cause"), l.text("answer")})
	}
	return list
}

// text is the value of a field, "" if it is none of text.
func (l line) text(field string) string {
	s, _ := l[field].(string)
	return s
}

// Names of the metrics that requests are compared by.
const (
	decisionsTotal = "ratelimit_decisions_total"
	emergencyTotal = "ratelimit_emergency_total"
	unmatchedTotal = "ratelimit_unmatched_total"
)

func decided(endpoint, reason, cause, answer string) string {
	return fmt.Sprintf(`%s{answer=%q,cause=%q,domain="mesh",endpoint_id=%q,reason=%q}`,
		decisionsTotal, answer, cause, endpoint, reason)
}

func emergency(endpoint, result string) string {
	return fmt.Sprintf(`%s{domain="mesh",endpoint_id=%q,result=%q}`, emergencyTotal, endpoint, result)
}

// What the service exports is what Prometheus calls well-formed, every label holds one of a few words known beforehand,
// and more tenants make no more series.
func TestMetrics(t *testing.T) {
	m := newMesh(t, meshConfig{Policies: complete})
	st := newStore(t, m.secrets)
	s := m.serve(t, append(st.at(st.URL()), breakerStaysClosed)...)
	m.awaitAllowed(t, resumint)
	visit := func() {
		tenant := m.newTenant(t)
		for _, e := range []endpoint{pdftalk, resumint, metered} {
			m.count(t, m.by(t, e, tenant))
		}
		m.count(t, request{Path: pdftalk.path, Headers: m.as(t, tenant, "x-pages", "501")})
	}
	visit()
	st.Kill()
	m.awaitCause(t, "dial")
	visit() // admitted by the emergency limiter
	visit() // denied by it
	before := len(s.metrics(t))
	for range 5 {
		visit()
	}
	if got := len(s.metrics(t)); got != before {
		t.Errorf("5 more tenants make %d series of %d", got, before)
	}
	page := kit.Page(t, s.Admin, "/metrics")
	problems, err := promlint.New(strings.NewReader(page)).Lint()
	if err != nil {
		t.Fatalf("the page does not parse: %v", err)
	}
	for _, p := range problems {
		t.Errorf("%s: %s", p.Metric, p.Text)
	}
	checkLabels(t, page)
}

var labelled = regexp.MustCompile(`([a-z_]+)="((?:[^"\\]|\\.)*)"`)

// checkLabels checks every label on the page against what it may hold.
func checkLabels(t *testing.T, page string) {
	t.Helper()
	word := regexp.MustCompile(`^[a-z_]*$`)
	number := regexp.MustCompile(`^(\+Inf|[0-9.e+-]+)$`)
	may := map[string]*regexp.Regexp{
		"domain": regexp.MustCompile(`^(mesh|other)$`), "endpoint_id": regexp.MustCompile(`^(pdftalk\.ingest|resumint\.tailor|default)$`),
		"reason": regexp.MustCompile(`^(` + strings.Join(reasonNames(), "|") + `)$`),
		"cause":  regexp.MustCompile(`^(` + strings.Join(causeNames(), "|") + `)$`),
		"answer": regexp.MustCompile(`^(ok|over_limit|unavailable)$`), "result": regexp.MustCompile(`^(admitted|charged|denied|hit|kept|evicted|made|lost)$`),
		"kind": word, "severity": word, "from": word, "to": word, "state": word, "why": word, "outcome": word, "le": number, "quantile": number,
		"code": regexp.MustCompile(`^[A-Za-z]+$`), "version": regexp.MustCompile(`^(go[0-9.]+|[0-9a-f]{12}|\(devel\)|v[0-9].*)$`),
		"revision": regexp.MustCompile(`^[0-9a-z]*(\+dirty)?$`), "go_version": regexp.MustCompile(`^go[0-9.]+`),
		"lacking": regexp.MustCompile(`^(cpu|memory)$`), "denied_for": regexp.MustCompile(`^(cost_too_high|fail_closed|fallback_limiter|rate_limit)$`),
	}
	seen := 0
	for l := range strings.Lines(page) {
		if strings.HasPrefix(l, "#") {
			continue
		}
		for _, label := range labelled.FindAllStringSubmatch(l, -1) {
			seen++
			if allowed := may[label[1]]; allowed == nil || !allowed.MatchString(label[2]) {
				t.Errorf("label %s holds %q: %s", label[1], label[2], l)
			}
		}
	}
	if seen < 100 {
		t.Errorf("only %d labels were looked at", seen)
	}
}

func reasonNames() []string {
	return []string{"ALLOWED", "RATE_LIMITED", timeout, connection, noScript, failClosed, circuit, emergencyLimit}
}

func causeNames() []string {
	var names []string
	for _, c := range failure.Causes() {
		names = append(names, c.String())
	}
	return names
}
