package telemetry_test

import (
	"bytes"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/rs/zerolog"

	"github.com/honestlimit/ratelimit/internal/api/intake"
	"github.com/honestlimit/ratelimit/internal/observe/summary"
	"github.com/honestlimit/ratelimit/internal/observe/telemetry"
	"github.com/honestlimit/ratelimit/internal/redis/cluster"
	"github.com/honestlimit/ratelimit/pkg/failure"
)

func TestEnforced_BlamesASaturatedRedisOnlyIfRequestsAreShed(t *testing.T) {
	historyTest(t, func(h *telemetry.History, decide func(int, failure.Decision)) {
		masters := make([]cluster.ShardStats, 2)
		for i := range masters {
			masters[i].Store.Connected, masters[i].Breaker.State = 1, failure.Closed
		}
		masters[1].Store.Saturated = true
		decide(18, admitted)
		time.Sleep(summary.Step)
		if got := telemetry.Enforced(masters, h.Recent()); got.IsOverload() {
			t.Errorf("while Redis decides everything, the status is %+v", got)
		}
		for _, cause := range []failure.Cause{failure.CauseOverload, failure.CauseDeadline} {
			decide(2, failure.Decision{Reason: failure.FailClosed, Cause: cause})
			time.Sleep(summary.Step)
			got := telemetry.Enforced(masters, h.Recent())
			if !strings.HasPrefix(got.Text, "Redis is overloaded: 2 of the last") || got.Trouble != telemetry.RedisSaturated {
				t.Errorf("the status is %+v", got)
			}
		}
	})
}

func TestEnforced_DoesNotBlameRedisForOverload(t *testing.T) {
	historyTest(t, func(h *telemetry.History, decide func(int, failure.Decision)) {
		decide(18, admitted)
		decide(2, failure.Decision{Reason: failure.FailClosed, Cause: failure.CauseOverload})
		time.Sleep(summary.Step)
		got := telemetry.Enforced(nil, h.Recent())
		if got.Text != "the service is overloaded: 2 of the last 20 requests followed their fail mode" ||
			!got.IsOverload() || strings.Contains(got.Why, "Redis") {
			t.Errorf("the status is %+v", got)
		}
	})
}

func TestShedding_ShowsInTheStatusAndOnceASecondInTheLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log bytes.Buffer
		shedding := telemetry.NewShedding(prometheus.NewRegistry(), zerolog.New(&log))
		well := telemetry.Enforced(nil, telemetry.Recent{})
		down := telemetry.Enforced([]cluster.ShardStats{{Breaker: failure.Snapshot{LastCause: failure.CauseDial}}}, telemetry.Recent{})
		for range 150 {
			shedding.Count(intake.Memory)
			time.Sleep(10 * time.Millisecond)
		}
		if got := shedding.Judge(well); !got.IsOverload() || !strings.Contains(got.Why, "memory") || shedding.Judge(down) != down {
			t.Errorf("the status is %+v, and without Redis %+v", got, shedding.Judge(down))
		}
		if n := strings.Count(log.String(), "the service is overloaded"); n != 2 {
			t.Errorf("%d lines in 1.5 s, want 2", n)
		}
		time.Sleep(summary.Step)
		if got := shedding.Judge(well); got != well {
			t.Errorf("the status stays %+v", got)
		}
	})
}
