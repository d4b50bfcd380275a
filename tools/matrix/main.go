// Command matrix plays every fault of internal/commands/drill on every topology that has it, one after the other, and
// writes what became of the answers into docs/internals/failure-matrix.md.
//
//	matrix [flags]    plays the faults, keeps their reports in .cache/matrix/results.json, and renders
//	matrix render     renders from those reports again
//
// The exit code is 1 if any check of a drill failed. The document marks it.
package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/honestlimit/ratelimit/internal/commands/drill"
	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
	"github.com/honestlimit/ratelimit/tools/pages"
)

// results are the last reports, by topology/fault.
type results map[string]result

// result is a row.
type result struct {
	*drill.Report
	// Setup says on what machine and how the row was measured.
	Setup string
}

func main() {
	ctx, stop := lab.UntilInterrupted()
	defer stop()
	if err := run(ctx, os.Args[1:]); err != nil && !errors.Is(err, flag.ErrHelp) {
		fmt.Fprintln(os.Stderr, "matrix:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, args []string) error {
	root, err := labtest.Root()
	if err != nil {
		return err
	}
	m := matrix{results: results{}, root: root, cache: filepath.Join(root, ".cache", "matrix")}
	text, err := os.ReadFile(m.file())
	if err == nil {
		err = json.Unmarshal(text, &m.results)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if slices.Equal(args, []string{"render"}) {
		return m.write(root)
	}
	only, list := "", false
	flags := flag.NewFlagSet("matrix", flag.ContinueOnError)
	flags.StringVar(&m.binary, "binary", filepath.Join(root, ".cache/bin/ratelimit"), "the ratelimit to put through it")
	flags.StringVar(&m.server, "redis-server", "redis-server", "the Redis to break")
	flags.Float64Var(&m.rate, "rate", 1250, "requests per second: two fifths to each fail mode, the rest to one bucket")
	flags.BoolVar(&m.keep, "keep", false, "leave logs and answers of every run in .cache/matrix, not of failures alone")
	flags.StringVar(&only, "only", "", "faults, topologies or topology/fault to play, with commas between (all)")
	flags.BoolVar(&list, "list", false, "show what there is to play")
	if err := flags.Parse(args); err != nil {
		return err
	}
	drills, err := choose(only)
	if err != nil {
		return err
	}
	if list {
		for _, d := range drills {
			fmt.Printf("%-26s %s\n", key(d), d.Does)
		}
		return nil
	}
	err = m.play(ctx, drills)
	if missing := len(allDrills()) - len(m.results); missing > 0 {
		return errors.Join(err, fmt.Errorf("the document stays as it is: %d rows have no figures yet", missing))
	}
	return errors.Join(err, m.write(root))
}

// matrix is a run of this program.
type matrix struct {
	results
	root, cache    string
	binary, server string
	rate           float64
	keep           bool
}

func (m matrix) file() string { return filepath.Join(m.cache, "results.json") }

// play plays the drills and keeps their results. Its error names every check that failed.
func (m matrix) play(ctx context.Context, drills []drill.Drill) error {
	// Sentinels and Clusters are more patient in production; how long they take is theirs. The margins are wider than
	// those of `ratelimit drill`, since a machine that is busy must not fail.
	cfg := drill.Config{
		Program: m.binary, Server: m.server, Rate: m.rate, Budget: 20 * time.Millisecond, Margin: 250 * time.Millisecond,
		DownAfter: 1500 * time.Millisecond, Before: 2 * time.Second, Outage: 2 * time.Second, FastSentinels: true,
		DecideWithin: time.Second, Evidence: m.cache, Keep: m.keep,
	}
	errs := []error{os.MkdirAll(m.cache, 0o755)}
	for _, d := range drills {
		report, err := once(ctx, cfg, d)
		if ctx.Err() != nil {
			return errors.Join(append(errs, err)...)
		}
		if err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", key(d), err))
			continue // the row keeps its last figures
		}
		report.Events = nil // they are most of a report, and no table has them
		r := result{Report: report, Setup: setup(cfg)}
		m.results[key(d)] = r
		fmt.Fprintf(os.Stderr, "%-26s %s\n", key(d), r.brief(d))
		for _, c := range r.Checks {
			if !c.Passed {
				errs = append(errs, fmt.Errorf("%s: %s: %s, want %s", key(d), c.Name, c.Got, c.Want))
			}
		}
		text, err := json.Marshal(m.results)
		errs = append(errs, err, os.WriteFile(m.file(), text, 0o644))
	}
	return errors.Join(errs...)
}

// key names a row.
func key(d drill.Drill) string { return d.On.String() + "/" + d.Name }

// choose returns the drills that -only names.
func choose(only string) ([]drill.Drill, error) {
	if only == "" {
		return allDrills(), nil
	}
	var chosen []drill.Drill
	for name := range strings.SplitSeq(only, ",") {
		before := len(chosen)
		for _, d := range allDrills() {
			if name == d.Name || name == d.On.String() || name == key(d) {
				chosen = append(chosen, d)
			}
		}
		if len(chosen) == before {
			return nil, fmt.Errorf("-only: nothing is called %s; see -list", name)
		}
	}
	return chosen, nil
}

// busy is for how long the load generator may have waited for a processor in a run that counts. The checks of a drill
// excuse what was answered slowly or without Redis meanwhile, but a table would show it as if the fault had caused it.
const busy = drill.Time(50 * time.Millisecond)

// once plays a drill, and again, at most twice, if this machine was busy with something else.
func once(ctx context.Context, cfg drill.Config, d drill.Drill) (*drill.Report, error) {
	var longest drill.Time
	for range 3 {
		report, err := drill.Run(ctx, cfg, d)
		if err != nil || report.Stall < busy {
			return report, err
		}
		longest = max(longest, report.Stall)
	}
	return nil, fmt.Errorf("not counted, since this machine was busy for up to %v in three runs", longest)
}

func setup(cfg drill.Config) string {
	return fmt.Sprintf("%s; %d cores of %s, %s, Redis %s; %.0f requests per second, Redis timeout %v, down-after %v.",
		time.Now().UTC().Format(time.DateOnly), runtime.NumCPU(), pages.CPU(), runtime.Version(),
		cmp.Or(pages.Redis(cfg.Server), "of unknown version"), cfg.Rate, cfg.Budget, cfg.DownAfter)
}

// allDrills returns every fault on every topology that has it.
func allDrills() (all []drill.Drill) {
	for _, on := range drill.Topologies {
		for _, f := range drill.Faults {
			if slices.Contains(f.On, on) {
				all = append(all, drill.Drill{Fault: f, On: on, Category: on.String(), Variant: f.Name})
			}
		}
	}
	return all
}
