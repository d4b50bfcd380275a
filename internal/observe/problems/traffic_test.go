package problems

import (
	"strings"
	"testing"
	"time"

	"github.com/honestlimit/ratelimit/internal/observe/summary"
	"github.com/honestlimit/ratelimit/internal/observe/telemetry"
	"github.com/honestlimit/ratelimit/internal/policy/denial"
	"github.com/honestlimit/ratelimit/internal/policy/match"
	"github.com/honestlimit/ratelimit/pkg/rls"
)

func TestHasGoneQuiet_OnlyAfterSteadyTraffic(t *testing.T) {
	for history, want := range map[string]bool{
		"xxxxxx........": true, "xxxxxx.......": false, "xxxxx........": false, ".xxxx.xxxxx..........": true,
		"..........xxxxxx........": false, "xxx...xxx...xxx........": false,
	} {
		var trend []int64
		for _, step := range strings.TrimLeft(history, ".") { // A trend has no zeros at its start.
			trend = append(trend, int64(strings.Count(string(step), "x")))
		}
		if got := hasGoneQuiet(trend, len(history)); got != want {
			t.Errorf("%s: got %v, want %v", history, got, want)
		}
	}
}

func TestFindings_WarnOfUndecidedRequestsWhileTheyGoOn(t *testing.T) {
	for name, c := range map[string]struct {
		trend   []int64
		silence time.Duration
		want    int
	}{
		"a scanner":               {[]int64{50, 50, 50, 50}, time.Second, 2},
		"a scanner that has left": {[]int64{50, 50, 0, 0}, 10 * time.Second, 0},
		"a client that pauses":    {[]int64{5, 0, 0, 0, 5, 0, 0, 0}, 19 * time.Second, 2},
	} {
		s := &Snapshot{Now: time.Now(), Traffic: Traffic{Total: summary.Trend{Requests: c.trend, Denied: c.trend}}}
		last := s.Now.Add(-c.silence)
		s.Requests.LastUnmatched = []rls.UnmatchedDescriptor{{Domain: "shop", Last: last}}
		s.Denials = []telemetry.DenialCount{{For: denial.InvalidRequest, Last: last}}
		var f findings
		if f.addUndecided(s); len(f.problems) != c.want || len(f.notices) != 2-c.want {
			t.Errorf("%s: problems are %v, and notices %v", name, f.problems, f.notices)
		}
	}
}

func TestFindings_SayWhatRequestsWithoutAKeyGet(t *testing.T) {
	for isShared, want := range map[bool]string{false: "they share one bucket", true: "they get the default limits"} {
		var f findings
		f.addMissingKeys([]telemetry.MissingKey{{IfMissing: match.MissingShare, IsShared: isShared}})
		if got := f.problems[0].Details[0]; !strings.HasSuffix(got, want) {
			t.Errorf("shared: %v: got %q, want %q", isShared, got, want)
		}
	}
}
