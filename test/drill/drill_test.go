//go:build wide

// Package drill_test plays the drills with real processes: redis-server, redis-sentinel and the binary as users build
// it. What a drill asserts is asserted here, with margins that a busy machine does not break.
package drill_test

import (
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/honestlimit/ratelimit/internal/commands/drill"
	"github.com/honestlimit/ratelimit/test/lib/kit"
)

// Bounds that hold on a machine that is busy with other things. The goals are those of docs/operate/drills.md.
const (
	margin       = 200 * time.Millisecond
	decideWithin = 1500 * time.Millisecond
	budget       = 40 * time.Millisecond
)

// lenient returns the flags for these bounds, and for a short drill.
func lenient() []string {
	return []string{
		"--rate=300/s", kit.Budget(budget), "--margin", margin.String(), "--decide-within", decideWithin.String(),
		"--down-after=1500ms", "--before=2s", "--outage=1500ms", "--fast-sentinels",
	}
}

// played are the drills whose marks must all be seen, and those that have not all of them: a Cluster elects no leader.
var played = map[string]bool{
	"master-exit/stop": true, "master-crash/kill": true, "master-crash/freeze": true, "partition/master": true,
	"replica-lag/freeze": true, "sentinel-loss/two": false,
	"cluster/kill": false, "cluster/freeze": false, "cluster/migrate": false, "cluster/reshard": false,
}

// The drills run side by side: most of the time, they wait for Redis.
func TestDrills(t *testing.T) {
	t.Parallel()
	var mu sync.Mutex
	var afterSwitch []drill.Time
	t.Cleanup(func() { checkSwitches(t, afterSwitch) })
	for _, d := range drill.Commands() {
		marks, chosen := played[d.Command]
		if !chosen {
			continue
		}
		t.Run(d.Command, func(t *testing.T) {
			t.Parallel()
			passed, reports := start(t, nil, append(lenient(), d.Category, "--variant", d.Variant)...).result()
			if !passed {
				t.Error("a check failed")
			}
			report := reports[0]
			if report.AfterSwitch != drill.Never {
				mu.Lock()
				afterSwitch = append(afterSwitch, report.AfterSwitch)
				mu.Unlock()
			}
			for _, m := range report.Marks.List() {
				if marks && m.At == drill.Never {
					t.Errorf("%s (%s) was never seen", m.Short, m.Long)
				}
			}
		})
	}
}

// checkSwitches looks at how long each service took to decide after it was told of another master.
func checkSwitches(t *testing.T, afterSwitch []drill.Time) {
	t.Helper()
	if len(afterSwitch) == 0 {
		return
	}
	slices.Sort(afterSwitch)
	median := afterSwitch[len(afterSwitch)/2]
	t.Logf("T5 after +switch-master: %v, median %v, goal 150 ms", afterSwitch, median)
	if median > drill.Time(decideWithin) {
		t.Errorf("median of T5 after +switch-master = %v, want at most %v", median, decideWithin)
	}
}
