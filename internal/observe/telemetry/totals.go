package telemetry

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/honestlimit/ratelimit/pkg/failure"
)

// totals is a collector of the counters that the console shows. It only reads them, so it costs a decision nothing.
// Each series exists before its first request, because Prometheus sees no increase in the first value of a series.
type totals struct{ decisions *Decisions }

// Describe implements prometheus.Collector, like collector.Describe.
func (totals) Describe(chan<- *prometheus.Desc) {}

// Collect implements prometheus.Collector.
func (t totals) Collect(out chan<- prometheus.Metric) {
	// There can be many policies, so each metric is described once.
	emitter := func(m Metric) func(value int64, labels ...string) {
		desc := prometheus.NewDesc(m.Name, m.Help, m.Labels, nil)
		return func(value int64, labels ...string) {
			out <- prometheus.MustNewConstMetric(desc, prometheus.CounterValue, float64(value), labels...)
		}
	}
	var byRedis, byOverload int64
	for _, cause := range failure.Causes() {
		if n := t.decisions.causes[cause].Load(); cause.IsOverload() {
			byOverload += n
		} else {
			byRedis += n
		}
	}
	// A request is counted in the whole before its parts, so in this order no part is larger than its whole.
	emitWithoutRedis := emitter(checksWithoutRedisTotal)
	emitWithoutRedis(byRedis, "redis")
	emitWithoutRedis(byOverload, "overload")
	emitter(checksTotal)(t.decisions.checks.Load())

	emitDenied, emitDegraded := emitter(policyDeniedTotal), emitter(policyDegradedTotal)
	emitApplied := emitter(policyAppliedTotal)
	for name, c := range *t.decisions.endpoints.Load() {
		emitDenied(c.recent.denied.Load(), name.domain, name.id)
		emitDegraded(c.recent.degraded.Load(), name.domain, name.id)
		emitApplied(c.recent.total.Load(), name.domain, name.id)
	}
}
