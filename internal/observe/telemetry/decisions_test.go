package telemetry_test

import (
	"bytes"
	"encoding/json"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/rs/zerolog"

	"github.com/honestlimit/ratelimit/internal/observe/telemetry"
	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/pkg/limit"
)

func newDecisions(reg prometheus.Registerer, next failure.Executor) *telemetry.Decisions {
	return telemetry.NewDecisions(reg, zerolog.Nop(), next)
}

func decidedSeries(id, answer, cause, reason string) string {
	return `ratelimit_decisions_total{answer="` + answer + `",cause="` + cause + `",domain="mesh",endpoint_id="` + id +
		`",reason="` + reason + `"}`
}

func TestDecisions_CountsByTheGoverningEndpoint(t *testing.T) {
	charges, results := []limit.Charge{charge(tailor()), charge(ingest())}, make([]limit.Result, 2)
	cases := []struct {
		name   string
		decide failure.Decision
		series string
	}{
		{
			"allowed",
			failure.Decision{Reason: failure.Allowed, Allowed: true},
			decidedSeries("resumint.tailor", "ok", "none", "ALLOWED"),
		},
		{
			"limited by the second",
			failure.Decision{Reason: failure.RateLimited, Governing: 1},
			decidedSeries("pdftalk.ingest", "over_limit", "none", "RATE_LIMITED"),
		},
		{
			"too expensive",
			failure.Decision{Reason: failure.RateLimited, Cause: failure.CauseCostAboveMax},
			decidedSeries("resumint.tailor", "over_limit", "cost_above_max", "RATE_LIMITED"),
		},
		{
			"failed closed",
			failure.Decision{Reason: failure.FailClosed, Cause: failure.CauseDeadline, Governing: 1},
			decidedSeries("pdftalk.ingest", "unavailable", "deadline", "FAIL_CLOSED"),
		},
		{
			"admitted without the store",
			failure.Decision{Reason: failure.CircuitOpen, Cause: failure.CauseBreakerOpen, Allowed: true},
			decidedSeries("resumint.tailor", "ok", "breaker_open", "CIRCUIT_OPEN"),
		},
	}
	for _, c := range cases {
		for _, configured := range []bool{false, true} {
			t.Run(c.name, func(t *testing.T) {
				reg := prometheus.NewRegistry()
				d := newDecisions(reg, deciding(c.decide))
				if configured {
					d.Configure([]*limit.Endpoint{tailor(), ingest()})
				}
				if got := execute(t.Context(), d, charges, results); got != c.decide {
					t.Errorf("Decide() = %+v, want %+v", got, c.decide)
				}
				want(t, reg, map[string]float64{
					c.series: 1, "ratelimit_decisions_in_flight": 0,
					`ratelimit_decision_seconds{answer="` + c.decide.Answer().String() + `"}`: 1,
				})
				total := 0.0
				for s, v := range samples(t, reg) {
					if len(s) > 25 && s[:25] == "ratelimit_decisions_total" {
						total += v
					}
				}
				if total != 1 {
					t.Errorf("%v decisions were counted, want 1", total)
				}
			})
		}
	}
}

func TestDecisions_AreNotInFlightAfterAPanic(t *testing.T) {
	reg := prometheus.NewRegistry()
	d := newDecisions(reg, deciding{})
	func() {
		defer func() {
			if recover() == nil {
				t.Error("the panic was swallowed")
			}
		}()
		execute(t.Context(), d, []limit.Charge{charge(tailor())}, []limit.Result{{Allowed: true}})
	}()
	want(t, reg, map[string]float64{"ratelimit_decisions_in_flight": 0})
}

// Of a request under several policies only one governs the decision, but all of them are charged.
func TestDecisions_CountWhatEachPolicyChargedAndDenied(t *testing.T) {
	series := func(id, result string) string {
		return `ratelimit_policy_requests_total{domain="mesh",endpoint_id="` + id + `",result="` + result + `"}`
	}
	tokens := func(id string) string { return `ratelimit_policy_tokens_total{domain="mesh",endpoint_id="` + id + `"}` }
	for name, c := range map[string]struct {
		decided failure.Decision
		results []limit.Result
		want    map[string]float64
	}{
		"allowed": {failure.Decision{Reason: failure.Allowed, Allowed: true}, []limit.Result{{Allowed: true}, {Allowed: true}}, map[string]float64{
			series("resumint.tailor", "charged"): 1, series("pdftalk.ingest", "charged"): 1,
			tokens("resumint.tailor"): 2, tokens("pdftalk.ingest"): 2, series("pdftalk.ingest", "denied"): 0,
		}},
		"denied": {failure.Decision{Reason: failure.RateLimited, Governing: 1}, []limit.Result{{Allowed: true}, {}}, map[string]float64{
			series("resumint.tailor", "charged"): 0, series("resumint.tailor", "denied"): 0,
			series("pdftalk.ingest", "charged"): 0, series("pdftalk.ingest", "denied"): 1, tokens("pdftalk.ingest"): 0,
		}},
		"too expensive": {failure.Decision{Reason: failure.RateLimited, Cause: failure.CauseCostAboveMax}, make([]limit.Result, 2), map[string]float64{
			series("resumint.tailor", "denied"): 1, series("pdftalk.ingest", "denied"): 0, tokens("resumint.tailor"): 0,
		}},
		"without the store": {failure.Decision{Reason: failure.RedisTimeout, Cause: failure.CauseDeadline, Allowed: true}, make([]limit.Result, 2), map[string]float64{
			series("resumint.tailor", "charged"): 0, tokens("resumint.tailor"): 0,
		}},
	} {
		t.Run(name, func(t *testing.T) {
			reg := prometheus.NewRegistry()
			d := newDecisions(reg, deciding(c.decided))
			d.Configure([]*limit.Endpoint{tailor(), ingest()})
			execute(t.Context(), d, []limit.Charge{charge(tailor()), charge(ingest())}, c.results)
			want(t, reg, c.want)
		})
	}
}

func TestDecisions_KnowOnlyConfiguredNames(t *testing.T) {
	reg := prometheus.NewRegistry()
	d := newDecisions(reg, deciding{Reason: failure.RedisTimeout, Cause: failure.CauseDeadline, Allowed: true})
	d.Configure([]*limit.Endpoint{tailor(), ingest()})
	execute(t.Context(), d, []limit.Charge{charge(tailor())}, []limit.Result{{Allowed: true}})
	allowed, timeout := decidedSeries("resumint.tailor", "ok", "none", "ALLOWED"),
		decidedSeries("resumint.tailor", "ok", "deadline", "REDIS_TIMEOUT")
	want(t, reg, map[string]float64{allowed: 0, timeout: 1})
	d.Configure([]*limit.Endpoint{{Domain: "edge", ID: "x"}})
	execute(t.Context(), d, []limit.Charge{charge(tailor())}, []limit.Result{{Allowed: true}}) // It was in flight.
	for s := range samples(t, reg) {
		if strings.Contains(s, `domain="mesh"`) {
			t.Errorf("%s is still there", s)
		}
	}
}

func TestDecisions_CountWhomTheEmergencyLimiterAdmittedAndDenied(t *testing.T) {
	other := tailor()
	other.ID = "other"
	charges := []limit.Charge{charge(tailor()), charge(other)}
	for _, c := range []struct {
		decided failure.Decision
		want    map[string]float64
	}{
		{failure.Decision{Reason: failure.RedisTimeout, Cause: failure.CauseDeadline, Allowed: true}, map[string]float64{
			`ratelimit_emergency_total{domain="mesh",endpoint_id="resumint.tailor",result="admitted"}`: 1,
			`ratelimit_emergency_total{domain="mesh",endpoint_id="resumint.tailor",result="denied"}`:   0,
			`ratelimit_emergency_tokens_total{domain="mesh",endpoint_id="other"}`:                      2,
		}},
		{failure.Decision{Reason: failure.EmergencyLocalLimit, Cause: failure.CauseDeadline, Governing: 1}, map[string]float64{
			`ratelimit_emergency_total{domain="mesh",endpoint_id="other",result="denied"}`:           1,
			`ratelimit_emergency_total{domain="mesh",endpoint_id="other",result="admitted"}`:         0,
			`ratelimit_emergency_total{domain="mesh",endpoint_id="resumint.tailor",result="denied"}`: 0,
			`ratelimit_emergency_tokens_total{domain="mesh",endpoint_id="resumint.tailor"}`:          0,
		}},
		{failure.Decision{Reason: failure.EmergencyLocalLimit, Cause: failure.CauseCanceled}, map[string]float64{
			`ratelimit_emergency_total{domain="mesh",endpoint_id="resumint.tailor",result="denied"}`: 0, // it was not asked
		}},
	} {
		reg := prometheus.NewRegistry()
		d := newDecisions(reg, deciding(c.decided))
		d.Configure([]*limit.Endpoint{tailor(), other, ingest()})
		execute(t.Context(), d, charges, nil)
		want(t, reg, c.want)
		want(t, reg, map[string]float64{
			`ratelimit_emergency_tokens_total{domain="mesh",endpoint_id="pdftalk.ingest"}`: -1,
		})
	}
}

// logged are the lines that log wrote to buf, decoded.
func logged(tb testing.TB, buf *bytes.Buffer) []map[string]any {
	tb.Helper()
	var lines []map[string]any
	for dec := json.NewDecoder(buf); dec.More(); {
		var line map[string]any
		if err := dec.Decode(&line); err != nil {
			tb.Fatal(err)
		}
		delete(line, "time")
		lines = append(lines, line)
	}
	return lines
}

func jsonLog(buf *bytes.Buffer) zerolog.Logger {
	return telemetry.NewLogger(buf, "json", zerolog.DebugLevel)
}

// log has one decision made and returns what is logged of it.
func log(t *testing.T, decided failure.Decision, charges ...limit.Charge) []map[string]any {
	t.Helper()
	var buf bytes.Buffer
	d := telemetry.NewDecisions(prometheus.NewRegistry(), jsonLog(&buf), deciding(decided))
	execute(t.Context(), d, charges, make([]limit.Result, len(charges)))
	return logged(t, &buf)
}

func TestDecisions_LogWhoWasDeniedAsAHash(t *testing.T) {
	got := log(t, failure.Decision{
		Reason: failure.FailClosed, Cause: failure.CauseDeadline, Governing: 1, RetryAfter: 1500 * time.Millisecond,
	}, charge(tailor()), charge(ingest()))
	wanted := []map[string]any{{
		"level": "warn", "message": "request denied", "domain": "mesh", "endpoint_id": "pdftalk.ingest",
		"reason": "FAIL_CLOSED", "cause": "deadline", "answer": "unavailable", "bucket": "c0moEZm_bUv1", "cost": 2.0,
		"denied_for": "fail_closed", "retry_after_ms": 1500.0, "why": failure.CauseDeadline.Meaning(),
	}}
	if diff := cmp.Diff(wanted, got); diff != "" {
		t.Errorf("log (-want +got):\n%s", diff)
	}
}

// With shard_by the tenant is between the braces, and the rest of the caller behind them.
func TestDecisions_LogCallersOfOneTenantApart(t *testing.T) {
	c := charge(ingest())
	c.Key = "rl:v1:{tenant}caller:pdftalk.ingest:1"
	if got := log(t, failure.Decision{Reason: failure.FailClosed}, c)[0]["bucket"]; got != "tenantcaller" {
		t.Errorf("the bucket is logged as %q, want both hashes", got)
	}
}

func TestDecisions_DoNotLogWhatPassed(t *testing.T) {
	for _, d := range []failure.Decision{
		{Reason: failure.Allowed, Allowed: true},
		{Reason: failure.RedisTimeout, Cause: failure.CauseDeadline, Allowed: true},
	} {
		if got := log(t, d, charge(tailor())); len(got) > 0 {
			t.Errorf("log = %v, want nothing", got)
		}
	}
}

// The circuit breaker stays closed for these causes, and so does not log them.
func TestDecisions_LogWhyRedisWasNotHeard(t *testing.T) {
	for _, c := range []failure.Cause{failure.CauseWrongType, failure.CauseStalled} {
		got := log(t, failure.Decision{Reason: failure.RedisTimeout, Cause: c, Allowed: true}, charge(tailor()))
		if len(got) != 1 || got[0]["why"] != c.Meaning() || got[0]["bucket"] != "c0moEZm_bUv1" {
			t.Errorf("%v is logged as %v", c, got)
		}
	}
}

func TestDecisions_LogASampleOfDenials(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var buf bytes.Buffer
		next := &deciding{}
		d := telemetry.NewDecisions(prometheus.NewRegistry(), jsonLog(&buf), next)
		charges, results := []limit.Charge{charge(tailor())}, make([]limit.Result, 1)
		steps := []struct {
			after      time.Duration
			denials    int
			reason     failure.Reason
			lines      int
			suppressed any // of the first line
		}{
			{0, 1000, failure.RateLimited, 5, nil},
			{999 * time.Millisecond, 10, failure.RateLimited, 0, nil},
			{0, 2, failure.FailClosed, 2, nil}, // a flood of one reason does not hide another
			{time.Millisecond, 1, failure.RateLimited, 1, 1005.0},
			{time.Second, 7, failure.RateLimited, 5, nil},
			{time.Second, 1, failure.RateLimited, 1, 2.0},
		}
		for i, s := range steps {
			time.Sleep(s.after)
			for range s.denials {
				next.Reason = s.reason
				execute(t.Context(), d, charges, results)
			}
			lines := logged(t, &buf)
			if len(lines) != s.lines {
				t.Fatalf("step %d: %d lines, want %d", i, len(lines), s.lines)
			}
			if len(lines) > 0 && lines[0]["suppressed"] != s.suppressed {
				t.Errorf("step %d: suppressed = %v, want %v", i, lines[0]["suppressed"], s.suppressed)
			}
		}
	})
}

func BenchmarkDecisions_Decide(b *testing.B) {
	d := newDecisions(prometheus.NewRegistry(), deciding{Reason: failure.Allowed, Allowed: true})
	d.Configure([]*limit.Endpoint{tailor()})
	charges := []limit.Charge{charge(tailor())}
	b.ReportAllocs()
	for b.Loop() {
		execute(b.Context(), d, charges, nil)
	}
}

func TestDecisions_CountWhatIsNearItsLimit(t *testing.T) {
	for before, wanted := range map[int64]float64{100: 0, 20: 0, 19: 1, 1: 1} {
		reg := prometheus.NewRegistry()
		d := newDecisions(reg, deciding{Reason: failure.Allowed, Allowed: true})
		c := charge(tailor())
		c.Cost, c.Limits = 1, []limit.Limit{{Algorithm: limit.SlidingWindow, Capacity: 100, Period: limit.Micro}}
		execute(t.Context(), d, []limit.Charge{c}, []limit.Result{{Allowed: true, Remaining: before - 1}})
		want(t, reg, map[string]float64{
			`ratelimit_policy_near_limit_total{domain="mesh",endpoint_id="resumint.tailor"}`: wanted,
		})
	}
}

// A limit on running requests beside another one has a name of its own, and no tokens.
func TestDecisions_NameTheLimitOnRunningRequests(t *testing.T) {
	reg, running := prometheus.NewRegistry(), charge(tailor())
	running.Endpoint.LimitNames, running.Op, running.Request = []string{"running"}, limit.Acquire, 7
	running.Limits = []limit.Limit{{Algorithm: limit.Running, Capacity: 3, Period: limit.Micro}}
	d := newDecisions(reg, deciding(failure.Decision{Reason: failure.RateLimited}))
	d.Configure([]*limit.Endpoint{tailor()})
	execute(t.Context(), d, []limit.Charge{running}, make([]limit.Result, 1))
	want(t, reg, map[string]float64{
		`ratelimit_limit_denials_total{domain="mesh",endpoint_id="resumint.tailor",limit="running"}`: 1,
		`ratelimit_policy_tokens_total{domain="mesh",endpoint_id="resumint.tailor"}`:                 0,
	})
}
