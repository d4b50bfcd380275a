package telemetry_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/honestlimit/ratelimit/internal/observe/summary"
	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/pkg/limit"
)

func TestDecisions_CountsDelaysWhileThePolicyExists(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const series = `ratelimit_policy_delay_seconds{domain="mesh",endpoint_id="resumint.tailor"}`
		reg := prometheus.NewRegistry()
		d := newDecisions(reg, deciding{Reason: failure.Allowed, Allowed: true})
		d.Configure([]*limit.Endpoint{tailor()})
		history := newHistory(d)
		go history.Run(t.Context())
		synctest.Wait()

		execute(t.Context(), d, []limit.Charge{charge(tailor())}, []limit.Result{{Allowed: true}})
		want(t, reg, map[string]float64{series: -1})
		for _, delay := range []time.Duration{0, time.Second, 2 * time.Second} {
			executeDelayed(t.Context(), d, delay)
		}
		want(t, reg, map[string]float64{series: 3})
		time.Sleep(summary.Step)
		synctest.Wait()
		if got := history.Recent().LastMinute("mesh", "resumint.tailor"); got.Delayed != 2 || got.Waited != 3*time.Second {
			t.Errorf("the last minute has %+v, want two requests that have waited for 1.5 s on average", got)
		}

		d.Configure(nil)
		executeDelayed(t.Context(), d, time.Second)
		want(t, reg, map[string]float64{series: -1})
	})
}
