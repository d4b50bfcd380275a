//go:build timed

package telemetry_test

import (
	"math"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/rs/zerolog"

	"github.com/honestlimit/ratelimit/internal/observe/telemetry"
	"github.com/honestlimit/ratelimit/pkg/limit"
)

// Comparing the best of several runs cancels out the speed and the load of the machine.
func TestConfigure_RemovesPoliciesAsFastAsItAddsThem(t *testing.T) {
	d, endpoints := telemetry.NewDecisions(prometheus.NewRegistry(), zerolog.Nop(), deciding{}), manyEndpoints(1000)
	best := [2]time.Duration{math.MaxInt64, math.MaxInt64}
	for range 5 {
		for i, list := range [...][]*limit.Endpoint{endpoints, nil} {
			start := time.Now()
			d.Configure(list)
			best[i] = min(best[i], time.Since(start))
		}
	}
	if best[1] > 2*best[0] {
		t.Errorf("adding takes %v, removing %v", best[0], best[1])
	}
}
