package problems

import (
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/internal/observe/telemetry"
	"github.com/honestlimit/ratelimit/internal/redis/sentinel"
	"github.com/honestlimit/ratelimit/pkg/failure"
)

func TestFindings_TellAFlappingRedisFromOneOutage(t *testing.T) {
	for name, c := range map[string]struct {
		failedOf1000 []int64 // in each step
		want         bool
	}{
		"stalls":          {[]int64{200, 0, 150, 300, 0, 0}, true},
		"one outage":      {[]int64{0, 400, 1000, 1000, 600, 0}, false},
		"single requests": {[]int64{10, 10, 10, 10, 10, 10}, false},
	} {
		var f findings
		var steps []Checks
		for _, failed := range c.failedOf1000 {
			steps = append(steps, Checks{All: 1000, WithoutRedis: failed})
		}
		f.addFlapping(steps, false)
		if got := len(f.problems) == 1; got != c.want {
			t.Errorf("%s: got %v", name, f.problems)
		}
	}
}

func TestFindings_AdviseMoreReplicasOnlyIfRedisHasRoom(t *testing.T) {
	for trouble, want := range map[telemetry.Trouble]bool{telemetry.Overloaded: true, telemetry.RedisSaturated: false} {
		var f findings
		f.addStore(&Snapshot{Counting: telemetry.Enforcement{Enforced: telemetry.Partly, Trouble: trouble}})
		p := f.problems[0]
		if p.Kind != "overload" || strings.Contains(p.Remedy, "Add replicas") != want || !strings.Contains(p.Remedy, "--budget") {
			t.Errorf("%s: got %+v", trouble, p)
		}
	}
}

func TestFindings_AdviseWaitingOnlyIfAFailoverCanHelp(t *testing.T) {
	for cause, want := range map[failure.Cause]bool{
		failure.CauseDial: true, failure.CauseNoReplicas: false, failure.CauseOOM: false, failure.CauseAuth: false,
	} {
		var f findings
		f.addStore(&Snapshot{
			Counting:  telemetry.Enforcement{Enforced: telemetry.Partly, Trouble: telemetry.RedisFails, Cause: cause},
			Sentinels: &sentinel.Stats{Master: "10.0.0.1:6379", Reachable: 3, Quorum: sentinel.Quorum{OK: true}},
		})
		if got := f.problems[0].Remedy; strings.HasPrefix(got, "Wait") != want {
			t.Errorf("%v: the remedy is %q", cause, got)
		}
	}
}

func TestAddStore_NamesTheBudgetOnlyAfterTimeouts(t *testing.T) {
	for cause, want := range map[failure.Cause]bool{failure.CauseDeadline: true, failure.CauseOOM: false} {
		var f findings
		f.addStore(&Snapshot{Counting: telemetry.Enforcement{Enforced: telemetry.Partly, Cause: cause}})
		if p := f.problems[0]; strings.Contains(p.Remedy, "--budget") != want {
			t.Errorf("%s: got %+v", cause, p)
		}
	}
}
