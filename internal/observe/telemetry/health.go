package telemetry

import "github.com/prometheus/client_golang/prometheus"

// Degradation is why a replica asks a proxy to prefer other replicas.
type Degradation string

// The reasons, as a label of metrics.
const (
	Draining Degradation = "draining"
	NoRedis  Degradation = "no_redis"
	Flapping Degradation = "flapping"
	Slow     Degradation = "slow"
)

// DegradedChecks counts the health checks that were answered with "degraded".
type DegradedChecks struct{ checks *prometheus.CounterVec }

// NewDegradedChecks returns a DegradedChecks that counts in reg.
func NewDegradedChecks(reg prometheus.Registerer) DegradedChecks {
	checks := degradedChecksTotal.counterVec(reg)
	for _, reason := range []Degradation{Draining, NoRedis, Flapping, Slow} {
		checks.WithLabelValues(string(reason))
	}
	return DegradedChecks{checks}
}

// Count counts one check.
func (d DegradedChecks) Count(reason Degradation) { d.checks.WithLabelValues(string(reason)).Inc() }
