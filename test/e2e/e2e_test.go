//go:build timed

// Package e2e_test checks the decision table as HTTP answers, with a real Envoy that uses the repository's envoy.yaml, the
// service as users build it, and a real Redis, or a fake one for states that are hard to bring about. A test causes a
// fault, sends requests through Envoy, and compares everything that can be seen of them: status, body, headers, whether
// the backend was called, Envoy's access log, and the service's metrics and log.
//
// Beside test/lib/kit, the helpers are in mesh_test.go (Envoy, backends and service), service_test.go (log and metrics),
// request_test.go and store_test.go (Redis and its faults). Tests run one after the other, because some measure how long
// answers take.
//
// The service waits kit.RedisTimeout for Redis. A test that needs a timeout passes shortBudget, and accepts every cause
// in the table's row for timeouts: which timer fires first depends on the machine.
package e2e_test

import (
	"flag"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/test/lib/kit"
)

// TestMain runs the tests, and then checks that they have asserted the whole decision table.
func TestMain(m *testing.M) {
	flag.Parse()
	os.Exit(runAll(m))
}

func runAll(m *testing.M) int {
	if code := m.Run(); code != 0 {
		return code
	}
	for _, selection := range []string{"test.run", "test.skip", "test.list"} {
		if flag.Lookup(selection).Value.String() != "" {
			return 0 // only a run of everything can tell what is missing
		}
	}
	if missing := covered.missing(); len(missing) > 0 {
		fmt.Fprintf(os.Stderr, "e2e: every test passed, but no test asserted:\n  %s\n", strings.Join(missing, "\n  "))
		return 1
	}
	return 0
}

// covered is the coverage of this run.
var covered = &coverage{seen: map[string]bool{}}

// coverage keeps which decisions were asserted, so that a row that somebody loses is missed. It is safe for concurrent
// use.
type coverage struct {
	mu   sync.Mutex
	seen map[string]bool
}

// labels of a decision, in the order in which the service exports them.
var labels = regexp.MustCompile(`answer="(.*?)",cause="(.*?)",.*reason="(.*?)"`)

// add notes the decisions among counted.
func (l *coverage) add(counted kit.Samples) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for series := range counted {
		if m := labels.FindStringSubmatch(series); m != nil {
			answer, cause, reason := m[1], m[2], m[3]
			l.seen["cause "+cause] = true
			l.seen[cell(outcomeOf(cause), reason, answer)] = true
		}
		if strings.HasPrefix(series, unmatchedTotal) {
			l.seen["cause "+failure.CauseUnmatched.String()] = true
		}
	}
}

// saw notes what is counted by no metric of decisions.
func (l *coverage) saw(what string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.seen[what] = true
}

func outcomeOf(cause string) failure.Outcome {
	for _, c := range failure.Causes() {
		if c.String() == cause {
			return c.Outcome()
		}
	}
	return 0
}

func cell(o failure.Outcome, reason, answer string) string {
	return fmt.Sprintf("%v: %s answered %s", o, reason, answer)
}

// unprovoked are the causes that no test of this package brings about, and why.
var unprovoked = map[failure.Cause]string{
	failure.CauseQueueFull:    "4096 requests must arrive faster than the budget lets them go",
	failure.CauseDropped:      "it takes the same millisecond as the deadline, which callers see first",
	failure.CauseNotConnected: "it lasts only until the first dial has ended, and calls wait for that",
	failure.CauseClosed:       "it lasts only from the end of the service to the end of its process",
	failure.CauseMoved:        "it takes a Cluster that moves a slot faster than the service follows",

	failure.CauseCertificate:       elsewhere,
	failure.CauseClientCertificate: elsewhere,
	failure.CauseCredentials:       elsewhere,
	failure.CauseUnknownHost:       elsewhere,
	failure.CauseProtected:         elsewhere,
	failure.CauseStalled:           elsewhere,
}

const elsewhere = "test/elsewhere brings it about"

// cells are the cells of the decision table, copied by hand.
var cells = []string{
	cell(failure.Success, "ALLOWED", "ok"),
	cell(failure.Success, "RATE_LIMITED", "over_limit"),
	cell(failure.Timeout, timeout, "ok"),
	cell(failure.Timeout, failClosed, "unavailable"),
	cell(failure.ConnectionError, connection, "ok"),
	cell(failure.ConnectionError, emergencyLimit, "over_limit"),
	cell(failure.ConnectionError, failClosed, "unavailable"),
	cell(failure.NoScript, noScript, "ok"),
	cell(failure.NoScript, failClosed, "unavailable"),
	cell(failure.BreakerOpen, circuit, "ok"),
	cell(failure.BreakerOpen, emergencyLimit, "over_limit"),
	cell(failure.BreakerOpen, circuit, "unavailable"),
}

// missing lists the causes and cells that no test has asserted.
func (l *coverage) missing() []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	want := slices.Clone(cells)
	for _, c := range failure.Causes() {
		if _, excused := unprovoked[c]; !excused {
			want = append(want, "cause "+c.String())
		}
	}
	return slices.DeleteFunc(want, func(w string) bool { return l.seen[w] })
}
