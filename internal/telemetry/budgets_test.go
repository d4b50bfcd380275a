package telemetry_test

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/rs/zerolog"

	"github.com/honestlimit/ratelimit/internal/evaluator"
	"github.com/honestlimit/ratelimit/internal/telemetry"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

const chat = "endpoint_id: chat, cost: {response_metadata: 'llm:tokens'}"

func TestBudgets_NoticesOnlyALastingLackOfUsage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log strings.Builder
		reg := prometheus.NewRegistry()
		b, set := telemetry.NewBudgets(reg, zerolog.New(&log)), loadMesh(t, chat)
		b.Configure(set)
		end := func(count int, hasUsage bool, uncharged string) {
			t.Helper()
			for range count {
				b.Count([]evaluator.End{{Policy: set.Domain("mesh").Policies()[0], HasUsage: hasUsage}, {Policy: &policy.Policy{}}})
			}
			if got := fmt.Sprint(b.Uncharged()); got != uncharged {
				t.Errorf("uncharged are %s, want %s", got, uncharged)
			}
		}
		end(19, false, "[]")
		end(1, false, "[{mesh chat response_metadata llm:tokens 20}]")
		b.Configure(loadMesh(t, chat+", max_cost: 5"))
		end(5, false, "[{mesh chat response_metadata llm:tokens 25}]")
		end(1, true, "[]")

		end(100, false, "[]") // The backend is down for a moment.
		time.Sleep(30 * time.Second)
		end(1, false, "[{mesh chat response_metadata llm:tokens 101}]")
		b.Configure(loadMesh(t, strings.Replace(chat, "tokens", "total", 1)))
		end(1, false, "[]")

		want(t, reg, map[string]float64{
			`ratelimit_policy_ends_total{domain="mesh",endpoint_id="chat",usage="missing"}`:  127,
			`ratelimit_policy_ends_total{domain="mesh",endpoint_id="chat",usage="reported"}`: 1,
		})
		if text := log.String(); strings.Count(text, "llm:tokens") != 2 || strings.Count(text, "charged again") != 1 || strings.Count(text, "\n") != 3 {
			t.Errorf("the log is\n%s", text)
		}
		b.Configure(loadMesh(t, "endpoint_id: chat, match: {path: /}"))
		if left := samples(t, reg); len(left) > 0 {
			t.Errorf("a policy without usage has the series %v", left)
		}
	})
}
