// Package agree_test compares what the tools say, and what the outage rules do, with a real Envoy and service. Package
// draw gives it a policy set and requests for each seed.
//
//	agree_test.go    the seeds, and the report
//	harness_test.go  runs many cases in one Envoy
//	tools_test.go    the checks of lint, test, explain and replay
//	outage_test.go   the check with the service stopped, and its excuses
//	shrink_test.go   makes a case that fails small
//	claims_test.go   a new condition on a claim, behind a proxy that sends the claim only as a key
//	edits_test.go    the order that check --against prints for an edit
//
// These files check that the generated filters change nothing else:
//
//	neighbors_test.go     serves a listener with and without them, and compares
//	neighborhood_test.go  draws that listener
//	visits_test.go        draws and sends its requests
//	witness_test.go       the servers behind it, which note what they get
//
// This runs one check on 200 cases:
//
//	go test ./test/agree -v -run Seeds//outage -seed 1000 -seeds 200
package agree_test

import (
	"flag"
	"fmt"
	"maps"
	"runtime/debug"
	"slices"
	"testing"

	"github.com/honestlimit/ratelimit/test/lib/draw"
)

var (
	firstSeed = flag.Uint64("seed", 1, "the first seed")
	seedCount = flag.Uint64("seeds", 16, "the number of seeds")
	toShrink  = flag.Int("shrink", 1, "the number of failures to make small, which takes some seconds for each")
)

// batchSize is the number of cases in one Envoy.
const batchSize = 50

// finding is a disagreement.
type finding struct {
	// kind stays the same while a case is made small.
	kind, text string
	// request is the index of the last request that matters.
	request int
}

// check returns the first finding in a trial, or nil.
type check struct {
	name  string
	judge func(*testing.T, *trial) *finding
	// knowsNoProxy is true for a tool that cannot know which headers Envoy removes.
	knowsNoProxy bool
}

// The last check stops the service.
var checks = []check{
	{"lint", checkLint, false},
	{"test", checkTest, true},
	{"explain", checkExplain, true},
	{"replay", checkReplay, true},
	{"outage", checkOutage, false},
}

// tally counts what the checks have compared and what they have left out.
type tally map[string]int

func TestSeeds(t *testing.T) {
	if testing.Short() {
		t.Skip("needs Envoy and Redis")
	}
	defer debug.SetGCPercent(debug.SetGCPercent(400)) // The tools make much garbage, and keep little.
	total, shrunk := tally{}, 0
	for first, end := *firstSeed, *firstSeed+*seedCount; first < end; first += batchSize {
		t.Run(fmt.Sprint(first), func(t *testing.T) {
			var cases []*draw.Case
			for seed := first; seed < min(first+batchSize, end); seed++ {
				if seed%3 == 0 {
					cases = append(cases, draw.NewUntidy(t, seed))
				} else {
					cases = append(cases, draw.New(t, seed))
				}
			}
			trials := play(t, cases, total)
			if i := slices.Index(trials, nil); i >= 0 {
				t.Fatalf("generate rejects seed %d:\n%v", first+uint64(i), cases[i])
			}
			for _, c := range checks {
				t.Run(c.name, func(t *testing.T) {
					for i, f := range c.run(t, trials) {
						if f == nil {
							continue
						}
						small := ""
						if shrunk++; shrunk <= *toShrink {
							small, f = shrink(t, c, cases[i], f)
						}
						t.Errorf("-seed %d -seeds 1: %s: %s\n%s", first+uint64(i), f.kind, f.text, small)
					}
				})
			}
		})
	}
	total.log(t)
}

// run returns a finding or nil for each trial, which can be nil too.
func (c check) run(t *testing.T, trials []*trial) []*finding {
	findings := make([]*finding, len(trials))
	for i, tr := range trials {
		switch {
		case tr == nil:
		case c.knowsNoProxy && tr.losesExemptions():
			tr.tally[c.name+": sets excused by an announcement"]++
		default:
			findings[i] = c.judge(t, tr)
		}
	}
	return findings
}

func (counts tally) log(t *testing.T) {
	for _, name := range slices.Sorted(maps.Keys(counts)) {
		t.Logf("%7d %s", counts[name], name)
	}
	if sets := counts[outageSets]; sets > 0 {
		t.Logf("generate has announced an inexact rule for %.1f %% of the sets",
			100*float64(counts[announcedSets])/float64(sets))
	}
}
