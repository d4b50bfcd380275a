package telemetry_test

import (
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/pkg/limit"
)

func TestTotals_StartAtZeroAndCountInAnOutage(t *testing.T) {
	reg, next := prometheus.NewRegistry(), new(deciding)
	d := newDecisions(reg, next)
	d.Configure([]*limit.Endpoint{tailor()})
	const policy = `{domain="mesh",endpoint_id="resumint.tailor"}`
	check := func(applied, denied, degraded, overloaded float64) {
		t.Helper()
		want(t, reg, map[string]float64{
			"ratelimit_policy_applied_total" + policy:  applied,
			"ratelimit_policy_denied_total" + policy:   denied,
			"ratelimit_policy_degraded_total" + policy: degraded,

			"ratelimit_checks_total":                               applied,
			`ratelimit_checks_without_redis_total{why="redis"}`:    degraded,
			`ratelimit_checks_without_redis_total{why="overload"}`: overloaded,
		})
	}
	check(0, 0, 0, 0)
	for _, *next = range []deciding{
		{Reason: failure.Allowed, Allowed: true},
		{Reason: failure.RateLimited, Cause: failure.CauseBlocked},
		{Reason: failure.CircuitOpen, Cause: failure.CauseBreakerOpen, Allowed: true},
		{Reason: failure.CircuitOpen, Cause: failure.CauseBreakerOpen, Allowed: true},
		{Reason: failure.EmergencyLocalLimit, Cause: failure.CauseDial},
		{Reason: failure.EmergencyLocalLimit, Cause: failure.CauseStalled},
		{Reason: failure.FailClosed, Cause: failure.CauseCanceled},
	} {
		execute(t.Context(), d, []limit.Charge{charge(tailor())}, []limit.Result{{Allowed: next.Allowed}})
	}
	check(6, 3, 3, 1)

	d.Configure([]*limit.Endpoint{ingest(), tailor()})
	check(6, 3, 3, 1)
	d.Configure([]*limit.Endpoint{ingest()})
	want(t, reg, map[string]float64{"ratelimit_policy_applied_total" + policy: -1})
}
