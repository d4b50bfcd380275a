package telemetry_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/rs/zerolog"

	"github.com/honestlimit/ratelimit/internal/observe/summary"
	"github.com/honestlimit/ratelimit/internal/observe/telemetry"
	"github.com/honestlimit/ratelimit/internal/redis/cluster"
	"github.com/honestlimit/ratelimit/internal/redis/redisstore"
	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/pkg/limit"
)

// script is a decider that decides as it is told.
type script struct{ next failure.Decision }

func (s *script) Execute(context.Context, *failure.Plan) failure.Decision {
	return s.next
}

var (
	admitted = failure.Decision{Reason: failure.Allowed, Allowed: true}
	timedOut = failure.Decision{Reason: failure.FailClosed, Cause: failure.CauseDeadline}
)

func newHistory(d *telemetry.Decisions) *telemetry.History {
	reg := prometheus.NewRegistry()
	return telemetry.NewHistory(d, telemetry.NewDenials(reg, d), telemetry.NewRequests(reg, nil))
}

// historyTest runs f in a bubble, a second after a History has started.
func historyTest(t *testing.T, f func(h *telemetry.History, decide func(n int, as failure.Decision))) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		s := new(script)
		d := telemetry.NewDecisions(prometheus.NewRegistry(), zerolog.Nop(), s)
		d.Configure([]*limit.Endpoint{ingest()})
		h := newHistory(d)
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		go h.Run(ctx)
		time.Sleep(time.Second)
		f(h, func(n int, as failure.Decision) {
			s.next = as
			for range n {
				execute(t.Context(), d, []limit.Charge{charge(ingest())}, []limit.Result{{Allowed: as.Allowed}})
			}
		})
	})
}

func TestHistory_CountsInSteps(t *testing.T) {
	historyTest(t, func(h *telemetry.History, decide func(int, failure.Decision)) {
		decide(3, admitted)
		time.Sleep(summary.Step)
		decide(1, admitted)
		decide(2, timedOut)
		time.Sleep(summary.Step)
		recent := h.Recent()
		want := summary.Trend{Requests: []int64{3, 3}, Denied: []int64{2}, Failed: []int64{2}}
		if diff := cmp.Diff(want, recent.Trend("mesh", "pdftalk.ingest")); diff != "" {
			t.Errorf("steps (-want +got):\n%s", diff)
		}
		if got, want := recent.LastMinute("mesh", "pdftalk.ingest"), (summary.Counts{Requests: 6, Denied: 2, WithoutRedis: 2, Used: 8}); got != want {
			t.Errorf("LastMinute() = %+v, want %+v", got, want)
		}
	})
}

func TestHistory_LeavesOutClientsThatHangUp(t *testing.T) {
	historyTest(t, func(h *telemetry.History, decide func(int, failure.Decision)) {
		decide(3, admitted)
		decide(5, failure.Decision{Reason: failure.FailClosed, Cause: failure.CauseCanceled})
		time.Sleep(summary.Step)
		recent := h.Recent()
		if got, want := recent.LastMinute("mesh", "pdftalk.ingest"), (summary.Counts{Requests: 3, Used: 6}); got != want {
			t.Errorf("LastMinute() = %+v, want %+v", got, want)
		}
		if got := telemetry.Enforced(nil, recent); got.Enforced != "yes" {
			t.Errorf("the status is %+v, want yes", got)
		}
	})
}

// After a day, a History holds a quarter of an hour.
func TestHistory_Forgets(t *testing.T) {
	historyTest(t, func(h *telemetry.History, decide func(int, failure.Decision)) {
		decide(5, admitted)
		time.Sleep(24 * time.Hour)
		decide(1, admitted)
		time.Sleep(summary.Step)
		recent := h.Recent()
		if n := summary.Sum(recent.Trend("mesh", "pdftalk.ingest").Requests, 1e6); recent.Steps != 180 || n != 1 {
			t.Errorf("there are %d steps with %d requests, want 180 with 1", recent.Steps, n)
		}
		if got := recent.LastMinute("mesh", "pdftalk.ingest").Requests; got != 1 {
			t.Errorf("%d requests in the last minute, want 1", got)
		}
	})
}

func TestEnforced_TellsWhatRedisDoes(t *testing.T) {
	at := time.Date(2026, 5, 4, 3, 2, 1, 0, time.UTC)
	good := cluster.ShardStats{
		Breaker: failure.Snapshot{State: failure.Closed, Since: at}, Store: redisstore.Stats{Connected: 2},
	}
	bad := cluster.ShardStats{Breaker: failure.Snapshot{
		State: failure.Open, DownSince: at, LastCause: failure.CauseReset, LastFailure: at,
	}}
	loading := bad
	loading.Store.LastError = redisstore.LastError{Cause: failure.CauseLoading, At: at.Add(time.Second)}
	refusing := bad
	refusing.Breaker.LastCause = failure.CauseClusterDown
	for name, c := range map[string]struct {
		servers []cluster.ShardStats
		want    telemetry.Enforcement
	}{
		"in memory": {nil, telemetry.Enforcement{Enforced: "yes", Text: "limits are enforced"}},
		"by Redis":  {[]cluster.ShardStats{good}, telemetry.Enforcement{Enforced: "yes", Text: "limits are enforced", Since: at}},
		"no Redis": {[]cluster.ShardStats{bad}, telemetry.Enforcement{
			Enforced: "no", Text: "Redis is unavailable: each policy follows its fail mode", Since: at,
			Cause: failure.CauseReset, Why: failure.CauseReset.Meaning(), Runbook: telemetry.Runbook,
			Trouble: telemetry.RedisFails,
		}},
		"a newer error": {[]cluster.ShardStats{loading}, telemetry.Enforcement{
			Enforced: "no", Text: "Redis is unavailable: each policy follows its fail mode", Since: at,
			Cause: failure.CauseLoading, Why: failure.CauseLoading.Meaning(), Runbook: telemetry.Runbook,
			Trouble: telemetry.RedisFails,
		}},
		"a Cluster without one of its masters": {[]cluster.ShardStats{refusing, refusing, bad}, telemetry.Enforcement{
			Enforced: "no", Text: "Redis is unavailable: each policy follows its fail mode", Since: at,
			Cause: failure.CauseClusterDown, Why: failure.CauseClusterDown.Meaning(), Runbook: telemetry.Runbook,
			Trouble: telemetry.RedisFails,
		}},
		"a part of a Cluster": {[]cluster.ShardStats{good, bad, good}, telemetry.Enforcement{
			Enforced: "partly", Since: at, Cause: failure.CauseReset, Why: failure.CauseReset.Meaning(), Runbook: telemetry.Runbook,
			Trouble: telemetry.RedisFails,
			Text:    "unavailable masters: 1 of 3. For their buckets, each policy follows its fail mode",
		}},
	} {
		if diff := cmp.Diff(c.want, telemetry.Enforced(c.servers, telemetry.Recent{})); diff != "" {
			t.Errorf("%s (-want +got):\n%s", name, diff)
		}
	}
}

// A Redis that often answers too late does not open the circuit breaker, but limits are not what they should be.
func TestEnforced_NoticesTimeouts(t *testing.T) {
	historyTest(t, func(h *telemetry.History, decide func(int, failure.Decision)) {
		decide(99, admitted)
		decide(1, timedOut)
		time.Sleep(summary.Step)
		if got := telemetry.Enforced(nil, h.Recent()); got.Enforced != "yes" {
			t.Errorf("one timeout in a hundred: %+v", got)
		}
		decide(18, admitted)
		decide(2, timedOut)
		time.Sleep(summary.Step)
		got := telemetry.Enforced(nil, h.Recent())
		if got.Enforced != "partly" || got.Text != "2 of the last 20 requests were decided without Redis" ||
			got.Cause != failure.CauseDeadline {
			t.Errorf("one timeout in ten: %+v", got)
		}
		back := []cluster.ShardStats{{
			Breaker: failure.Snapshot{State: failure.Closed, Since: time.Now().Add(-time.Second)}, Store: redisstore.Stats{Connected: 1},
		}}
		if got := telemetry.Enforced(back, h.Recent()); got.Enforced != "yes" || got.Since != back[0].Breaker.Since {
			t.Errorf("Redis is back for a second: %+v", got)
		}
	})
}

// One customer is refused for good, which is worth a word however few requests that is.
func TestEnforced_NoticesAKeyOfAnotherType(t *testing.T) {
	historyTest(t, func(h *telemetry.History, decide func(int, failure.Decision)) {
		refused := failure.Decision{Reason: failure.FailClosed, Cause: failure.CauseWrongType}
		decide(999, admitted)
		decide(1, refused)
		time.Sleep(summary.Step)
		if got := telemetry.Enforced(nil, h.Recent()); got.Enforced != "partly" || got.Why != failure.CauseWrongType.Meaning() {
			t.Errorf("one request in a thousand: %+v", got)
		}
		decide(3, refused)
		time.Sleep(summary.Step)
		if got := telemetry.Enforced(nil, h.Recent()); got.Enforced != "no" {
			t.Errorf("every request: %+v", got)
		}
	})
}
