package server

import (
	"runtime"
	"runtime/debug"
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
		var g gauge
		var got strings.Builder
		now := time.Now()
		for _, used := range c.samples {
			now = now.Add(summary.Step)
			g.record(now, used, c.limit)
			got.WriteString(map[bool]string{true: ".", false: "x"}[g.scarceSince.IsZero()])
		}
		if got.String() != c.want {
			t.Errorf("%s: got %s, want %s", name, &got, c.want)
		}
	}
}

func TestMemoryInUse_CountsLiveMemoryAndNoGarbage(t *testing.T) {
	const size = 64 << 20
	defer debug.SetGCPercent(debug.SetGCPercent(-1))
	runtime.GC()
	before := memoryInUse()
	runtime.KeepAlive(make([]byte, size))
	if grown := memoryInUse() - before; grown > size/2 {
		t.Errorf("garbage counts as %d bytes", grown)
	}
	live := make([]byte, size)
	runtime.GC()
	if grown := memoryInUse() - before; grown < size/2 || grown > size*3/2 {
		t.Errorf("%d live bytes count as %d", size, grown)
	}
	runtime.KeepAlive(live)
}

func TestOpenFiles_OneFullMomentEndsBeforeItPages(t *testing.T) {
	now := time.Now()
	for ago, want := range map[time.Duration]int{0: 1, 30 * time.Second: 0} {
		var f findings
		if f.addOpenFiles(resources{sampledAt: now, lastFull: now.Add(-ago)}); len(f.problems) != want {
			t.Errorf("%v after the port was full, the problems are %v", ago, f.problems)
		}
	}
}
