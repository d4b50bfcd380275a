package problems

import (
	"strings"
	"testing"
	"time"

	"github.com/honestlimit/ratelimit/internal/observe/summary"
)

func TestGauge_IsScarceOnlyIfThatLasts(t *testing.T) {
	for name, c := range map[string]struct {
		limit   int64
		samples []int64
		want    string // x for each sample after which the resource is scarce
	}{
		"high, but steady":     {100, []int64{80, 80, 80}, "..."},
		"single peaks":         {100, []int64{99, 50, 99, 50}, "...."},
		"around the threshold": {100, []int64{81, 81, 71, 71, 71, 71, 71, 71, 71, 81}, ".xxxxxxxxx"},
		"bursts":               {100, []int64{90, 90, 10, 10, 90, 10, 10, 10, 10, 10, 10}, ".xxxxxxxxx."},
		"no limit":             {0, []int64{99, 99}, ".."},
	} {
		var g Gauge
		var got strings.Builder
		now := time.Now()
		for _, used := range c.samples {
			now = now.Add(summary.Step)
			g.Record(now, used, c.limit)
			got.WriteString(map[bool]string{true: ".", false: "x"}[g.scarceSince.IsZero()])
		}
		if got.String() != c.want {
			t.Errorf("%s: got %s, want %s", name, &got, c.want)
		}
	}
}

func TestOpenFiles_OneFullMomentEndsBeforeItPages(t *testing.T) {
	now := time.Now()
	for ago, want := range map[time.Duration]int{0: 1, 30 * time.Second: 0} {
		var f findings
		if f.addOpenFiles(Resources{SampledAt: now, LastFull: now.Add(-ago)}); len(f.problems) != want {
			t.Errorf("%v after the port was full, the problems are %v", ago, f.problems)
		}
	}
}
