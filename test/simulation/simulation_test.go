// Package simulation plays random histories against the whole service, and checks that its counts stay right.
//
// A seed gives a scenario (generator_test.go), package world plays it, and the ledger judges what the clients have seen
// (ledger_test.go). A history with a finding is shrunk and saved. Those in testdata run as tests.
//
//	go test ./test/simulation -run Seeds -seed 176 -seeds 1      play one seed
//	go test ./test/simulation -run Saved -history FILE -v        play a saved history, and show its trace
//	make simulate FOR=10m                                        play new seeds
package simulation

import (
	"cmp"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/honestlimit/ratelimit/test/simulation/world"
)

const (
	defaultSeeds = 696
	// These shares keep a wider tolerance from passing unnoticed.
	leastExactShare         = 0.81
	leastExactShareInOutage = 0.75
)

var (
	firstSeed = flag.Uint64("seed", 1, "the first seed, or 0 for a random one")
	seeds     = flag.Uint64("seeds", defaultSeeds, "how many seeds to play")
	playFor   = flag.Duration("for", 0, "play seeds for this long, in place of -seeds")
	shrinks   = flag.Int("shrink", 2, "how many findings of each rule to shrink")
	findings  = flag.String("findings", "../../.cache/findings", "the directory to which histories with findings are saved")
	histories = flag.String("history", "testdata/*.yaml", "the saved histories to play, as a pattern")
	needed    = flag.Bool("needed", false, "fail unless each tolerance is needed by one of the histories that are played")
	without   = flag.String("without", "", "withhold the tolerance with this name, to see whether it is still needed")
)

func TestMain(m *testing.M) {
	debug.SetGCPercent(800) // The heap is small, and each history starts its replicas anew.
	flag.Parse()
	if names := needs.missing(); *without != "" && !slices.Contains(names, *without) {
		fmt.Printf("-without: there is no tolerance %q. Use one of %s.\n", *without, strings.Join(names, ", "))
		os.Exit(2)
	}
	status := m.Run()
	if unneeded := needs.missing(); *needed && status == 0 && len(unneeded) > 0 {
		fmt.Printf("No history needs the tolerances %s. README.md says what to do.\n", strings.Join(unneeded, ", "))
		status = 1
	}
	os.Exit(status)
}

func TestSaved(t *testing.T) {
	paths, err := filepath.Glob(*histories)
	if err != nil || len(paths) == 0 {
		t.Fatalf("no history matches %s: %v", *histories, err)
	}
	w := world.New(t)
	for _, path := range paths {
		t.Run(strings.TrimSuffix(filepath.Base(path), ".yaml"), func(t *testing.T) {
			s, err := readScenario(path)
			if err != nil {
				t.Fatal(err)
			}
			result, judged := playAndJudge(t, w, s, true)
			for _, f := range judged.findings {
				t.Error(f)
			}
			if t.Failed() || len(paths) == 1 {
				t.Log("\n" + describe(result))
			}
		})
	}
}

func TestSeeds(t *testing.T) {
	s := &search{first: *firstSeed, began: time.Now(), broken: map[string][]uint64{}}
	if s.first == 0 {
		s.first = 1 + rand.Uint64N(1e12)
	}
	t.Run("workers", func(t *testing.T) {
		for worker := range runtime.GOMAXPROCS(0) {
			t.Run(fmt.Sprint(worker), func(t *testing.T) {
				t.Parallel()
				w := world.New(t)
				for seed, ok := s.next(); ok; seed, ok = s.next() {
					t.Run(fmt.Sprint("seed-", seed), func(t *testing.T) { s.play(t, w, seed) })
				}
			})
		}
	})
	fmt.Printf("%d histories from seed %d on, with %d requests, in %v\n", s.played, s.first, s.requests, time.Since(s.began).Round(time.Second))
	fmt.Printf("%.1f %% of the answers were judged exactly, and %.1f %% of the %d in outages\n",
		100*s.all.share(), 100*s.inOutage.share(), s.inOutage.answers)
	isLargeSample := (s.first == 1 || s.played >= 500) && s.played >= defaultSeeds
	if isLargeSample && *without == "" && (s.all.share() < leastExactShare || s.inOutage.share() < leastExactShareInOutage) {
		t.Errorf("the ledger would accept the opposite of too many answers: want at least %.0f %% judged exactly, and %.0f %% in outages",
			100*leastExactShare, 100*leastExactShareInOutage)
	}
	for _, rule := range slices.Sorted(maps.Keys(s.broken)) {
		seeds := s.broken[rule]
		fmt.Printf("%s in %d, such as the seeds %v\n", rule, len(seeds), seeds[:min(len(seeds), 10)])
	}
}

// Goroutines that wake in the same instant run in any order, so a few histories can differ. The requests of a burst are
// moved apart, because they often arrive in the same instant, and then race for the last token.
func TestHistories_Repeat(t *testing.T) {
	const played, mayDiffer, apart = 20, 3, 731 * time.Microsecond
	w, differing := world.New(t), []uint64{}
	for seed := uint64(0); seed < 3*played; seed += 3 {
		h := draw(seed).history()
		slices.SortStableFunc(h.Requests, func(a, b world.Request) int { return cmp.Compare(a.At, b.At) })
		for i := 1; i < len(h.Requests); i++ {
			h.Requests[i].At = max(h.Requests[i].At, h.Requests[i-1].At+apart)
		}
		isSame := func(a, b world.Record) bool { return a.Answer == b.Answer && a.Degraded == b.Degraded }
		if !slices.EqualFunc(w.Play(t, h, false).Records, w.Play(t, h, false).Records, isSame) {
			differing = append(differing, seed)
		}
	}
	if t.Logf("the seeds %v differ", differing); len(differing) > mayDiffer {
		t.Errorf("that is more than %d of %d: look for a new random call in the service", mayDiffer, played)
	}
}

// playAndJudge plays a scenario. The cache of a replica places its keys at random, and two hardly ever share a place.
// If that can explain the findings, a second run decides.
func playAndJudge(t *testing.T, w *world.World, s scenario, withTrace bool) (world.Result, judgement) {
	result := w.Play(t, s.history(), withTrace)
	judged := judge(s, result, *without)
	evicting := s
	evicting.mayEvict = true
	if len(judged.findings) > 0 && len(judge(evicting, result, *without).findings) == 0 {
		result = w.Play(t, s.history(), withTrace)
		judged = judge(s, result, *without)
	}
	if *needed && len(judged.findings) == 0 {
		needs.note(s, result)
	}
	return result, judged
}

// search hands out seeds to the workers, and collects what they find.
type search struct {
	first uint64
	began time.Time

	mu       sync.Mutex
	played   uint64
	requests int
	// all and inOutage add up those of the judgements.
	all, inOutage exactness
	broken        map[string][]uint64 // the seeds, by rule
}

func (s *search) next() (seed uint64, ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if *playFor > 0 && time.Since(s.began) > *playFor || *playFor == 0 && s.played == *seeds {
		return 0, false
	}
	s.played++
	return s.first + s.played - 1, true
}

// note counts a history, and returns one finding for each rule that it breaks.
func (s *search) note(seed uint64, requests int, j judgement) (toShrink, others []finding) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.requests += requests
	s.all.add(j.all)
	s.inOutage.add(j.inOutage)
	for _, f := range j.findings {
		if slices.Contains(s.broken[f.rule], seed) {
			continue
		}
		if s.broken[f.rule] = append(s.broken[f.rule], seed); len(s.broken[f.rule]) <= *shrinks {
			toShrink = append(toShrink, f)
		} else {
			others = append(others, f)
		}
	}
	return toShrink, others
}

func (s *search) play(t *testing.T, w *world.World, seed uint64) {
	drawn := draw(seed)
	result, judged := playAndJudge(t, w, drawn, false)
	toShrink, others := s.note(seed, len(drawn.Requests), judged)
	for _, f := range others {
		t.Errorf("%v\n%s", f, save(t, seed, evidence{drawn, result, f}))
	}
	for _, f := range toShrink {
		e := explain(t, w, evidence{drawn, result, f})
		t.Errorf("%v\n%s%s", e.finding, describe(e.result), save(t, seed, e))
	}
}

// evidence is a scenario, and a run of it that has a finding.
type evidence struct {
	scenario scenario
	result   world.Result
	finding  finding
}

// explain shrinks the evidence. The scheduler has no seed, so a finding may not recur. The
// evidence then stays as it is.
func explain(t *testing.T, w *world.World, e evidence) evidence {
	recurs := func(s scenario) bool {
		result := w.Play(t, s.history(), true)
		for _, f := range judge(s, result, *without).findings {
			if f.rule == e.finding.rule && f.user == e.finding.user {
				e = evidence{s, result, f}
				return true
			}
		}
		return false
	}
	for range 5 {
		if recurs(e.scenario) {
			shrink(e.scenario, e.finding.user, recurs)
			return e
		}
	}
	e.finding.text += " (it did not recur)"
	return e
}

// save writes the evidence to a file, with what was seen as a comment, and returns the command that plays it.
func save(t *testing.T, seed uint64, e evidence) string {
	text, err := e.scenario.encode()
	if err != nil {
		t.Fatal(err)
	}
	seen := "# " + strings.ReplaceAll(strings.TrimSpace(describe(e.result)), "\n", "\n# ")
	path, err := filepath.Abs(filepath.Join(*findings, fmt.Sprintf("%s-%d.yaml", e.finding.rule, seed)))
	if err == nil {
		err = os.MkdirAll(*findings, 0o755)
	}
	if err == nil {
		err = os.WriteFile(path, fmt.Appendf(nil, "# %v\n%s\n%s\n", e.finding, text, seen), 0o644)
	}
	if err != nil {
		t.Fatal(err)
	}
	return "go test ./test/simulation -run Saved -v -history " + path
}

// describe returns the records, the stored usage and the trace, for a reader.
func describe(result world.Result) string {
	var b strings.Builder
	for _, r := range result.Records {
		fmt.Fprintf(&b, "%.4f user %d asks replica %d for %s: %s at %.4f", r.At.Seconds(), r.User, r.Replica, r.Path, r.Answer, r.Answered.Seconds())
		if r.Answer == world.Denied {
			fmt.Fprintf(&b, " by %s, retry after %v", r.Policy, r.RetryAfter)
		}
		if limit := r.Headers["x-ratelimit-limit"]; limit != "" {
			fmt.Fprintf(&b, " [%s of %s, reset %s]", r.Headers["x-ratelimit-remaining"], limit, r.Headers["x-ratelimit-reset"])
		}
		if r.Degraded {
			fmt.Fprintf(&b, " without Redis (%s)", r.Cause)
		}
		if r.Answer == world.Allowed && !r.LosesEnd {
			fmt.Fprintf(&b, "; %.4f ends at replica %d with status %d and %d tokens", r.Ended.Seconds(), r.EndReplica, r.Status, r.Tokens)
		}
		if r.EndDegraded {
			fmt.Fprintf(&b, " without Redis (%s)", r.EndCause)
		}
		for _, repeat := range r.Repeats {
			fmt.Fprintf(&b, "; %.4f again at replica %d", repeat.At.Seconds(), repeat.Replica)
		}
		b.WriteString("\n")
	}
	for _, d := range result.Doubts {
		fmt.Fprintf(&b, "doubt: %+v\n", d)
	}
	for _, u := range result.Usage {
		if slices.ContainsFunc(u.Used, func(n int64) bool { return n > 0 }) || u.Running > 0 || u.Blocked {
			fmt.Fprintf(&b, "stored at %v: %+v\n", result.ReadAt, u)
		}
	}
	for _, line := range result.Trace {
		b.WriteString(line + "\n")
	}
	return b.String()
}
