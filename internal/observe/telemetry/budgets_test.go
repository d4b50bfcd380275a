package telemetry_test

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/rs/zerolog"

	"github.com/honestlimit/ratelimit/internal/engine/evaluator"
	"github.com/honestlimit/ratelimit/internal/observe/telemetry"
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
		end(1, false, "[chat in mesh: the last 20 requests have ended without response_metadata llm:tokens]")
		b.Configure(loadMesh(t, chat+", max_cost: 5"))
		end(5, false, "[chat in mesh: the last 25 requests have ended without response_metadata llm:tokens]")
		end(1, true, "[]")

		end(100, false, "[]") // The backend is down for a moment.
		time.Sleep(30 * time.Second)
		end(1, false, "[chat in mesh: the last 101 requests have ended without response_metadata llm:tokens]")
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

func TestBudgets_NamesEveryNumberOfASumAndTheLikelyCause(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		cost, source string
		namesStreams bool
	}{
		{"response_metadata: {'llm:in': 3, 'llm:cached': 0}", "response_metadata llm:cached or llm:in", true},
		{"response_metadata: 'llm:tokens'", "response_metadata llm:tokens", true},
		{"response_header: {x-in: 1, x-out: 5}", "response_header x-in or x-out", false},
	} {
		var log strings.Builder
		b := telemetry.NewBudgets(prometheus.NewRegistry(), zerolog.New(&log))
		set := loadMesh(t, "endpoint_id: chat, cost: {"+c.cost+"}")
		b.Configure(set)
		for range 20 {
			b.Count([]evaluator.End{{Policy: set.Domain("mesh").Policies()[0]}})
		}
		uncharged := b.Uncharged()
		for _, text := range []string{log.String(), fmt.Sprint(uncharged, telemetry.UnchargedRemedy(uncharged...))} {
			if !strings.Contains(text, c.source) || strings.Contains(text, "stream_options.include_usage") != c.namesStreams {
				t.Errorf("got %s, want %q, and include_usage: %t", text, c.source, c.namesStreams)
			}
		}
	}
}

func TestBudgets_NoticesALargeShareOfResponsesWithoutUsage(t *testing.T) {
	t.Parallel()
	// A phase has one end per second. Those for which missing is true have no usage.
	type phase struct {
		seconds, clients int
		missing          func(i int) bool
		areErrors        bool
		want             string // "" for no problem at the end of the phase
	}
	percent := func(n int) func(int) bool { return func(i int) bool { return i*n%100 < n } }
	const recent = "of the recent successful responses"
	for name, c := range map[string]struct {
		phases  []phase
		changes int
	}{
		"nearly all":           {[]phase{{200, 1, func(i int) bool { return i%50 != 10 }, false, "98% " + recent + " (196 of 200)"}}, 1},
		"half of many clients": {[]phase{{200, 25, percent(50), false, "50% " + recent + " (100 of 200)"}}, 1},
		"a few odd responses":  {[]phase{{38, 1, percent(50), false, ""}, {3600, 1, percent(0), false, ""}}, 0},
		"a small share":        {[]phase{{3600, 7, percent(15), false, ""}}, 0},
		"errors":               {[]phase{{3600, 7, percent(90), true, ""}}, 0},
		"one busy client":      {[]phase{{3600, 0, percent(50), false, ""}}, 0},
		"near the bound": {[]phase{
			{600, 1, percent(30), false, recent}, {900, 1, percent(15), false, recent}, {900, 1, percent(30), false, recent},
		}, 1},
		"mended":          {[]phase{{900, 7, percent(80), false, recent}, {600, 7, percent(0), false, ""}}, 2},
		"no more traffic": {[]phase{{900, 7, percent(80), false, recent}, {600, 7, nil, false, ""}}, 2},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				var log strings.Builder
				b, set := telemetry.NewBudgets(prometheus.NewRegistry(), zerolog.New(&log)), loadMesh(t, chat)
				b.Configure(set)
				for n, p := range c.phases {
					for i := range p.seconds {
						if time.Sleep(time.Second); p.missing == nil {
							continue
						}
						end := evaluator.End{Policy: set.Domain("mesh").Policies()[0], HasUsage: !p.missing(i)}
						end.IsFullResponse = end.HasUsage || !p.areErrors
						if p.clients > 0 {
							end.Key = fmt.Sprint("client", i%p.clients)
						} else if end.HasUsage { // All that miss usage are of one client.
							end.Key = fmt.Sprint("client", i%40)
						}
						b.Count([]evaluator.End{end})
					}
					if got := b.Uncharged(); (len(got) == 0) != (p.want == "") || !strings.Contains(fmt.Sprint(got), p.want) {
						t.Errorf("after phase %d: got %v, want %q", n, got, p.want)
					}
				}
				if strings.Count(log.String(), "\n") != c.changes {
					t.Errorf("want %d changes, but the log is\n%s", c.changes, &log)
				}
			})
		})
	}
}
