// Command bench measures what users and operators of the service feel: latency and throughput through Envoy, the cost
// of a decision, an outage of Redis, and floods. It writes the tables of docs/internals/benchmarks.md.
//
//	bench [-only headline,outage] [-rounds 5] [-duration 2s]
//	bench -only flood [-subject this]    the sections bursts, overload and bystander
//
// Load generator, service and Redis share this machine. So services are measured in turns, round after round, and only
// ratios say something about a service. PEER in the environment is the path of an envoyproxy/ratelimit binary to
// compare with, and RELEASE that of an earlier release of this service.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strings"
	"time"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

// bench is one run of this program.
type bench struct {
	mostOverrides int // 200,000 unless a test sets it

	root     string // of the checkout
	dir      string // for temporary files
	binary   string // the ratelimit program
	redis    string // the program that starts Redis, or empty for redis-server
	rounds   int
	duration time.Duration // Each measurement takes a multiple or a fraction of it.
	peer     string        // the envoyproxy/ratelimit binary, or empty
	release  string        // the binary of an earlier release, or empty
	subject  string        // the only service that is flooded, or empty
}

// sections are the parts of docs/internals/benchmarks.md that are measured. Each returns its text.
var sections = []struct {
	name    string
	measure func(*bench, context.Context) (string, error)
}{
	{"headline", (*bench).headline},
	{"throughput", (*bench).throughput},
	{"outage", (*bench).outage},
	{"bursts", (*bench).bursts},
	{"overload", (*bench).overload},
	{"bystander", (*bench).bystander},
	{"overrides", (*bench).overrides},
}

func main() {
	ctx, stop := lab.UntilInterrupted()
	defer stop()
	if err := run(ctx, os.Args[1:]); err != nil && !errors.Is(err, flag.ErrHelp) {
		fmt.Fprintln(os.Stderr, "bench:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, args []string) error {
	debug.SetGCPercent(800) // As in `ratelimit load`, this leaves more CPU to the measured service.
	var names []string
	for _, s := range sections {
		names = append(names, s.name)
	}
	b := &bench{peer: os.Getenv("PEER"), release: os.Getenv("RELEASE")}
	flags := flag.NewFlagSet("bench", flag.ContinueOnError)
	flags.StringVar(&b.binary, "binary", ".cache/bin/ratelimit", "the ratelimit program to measure")
	flags.IntVar(&b.rounds, "rounds", 5, "number of rounds; doubled for headline and throughput, tripled for overload")
	flags.DurationVar(&b.duration, "duration", 2*time.Second, "scales the length of each measurement")
	only := flags.String("only", strings.Join(names, ","), "sections to measure; flood stands for "+floodSections)
	flags.StringVar(&b.subject, "subject", "", "flood only one service (this, peer or release), and leave the page alone")
	if err := flags.Parse(args); err != nil {
		return err
	}
	asked := strings.Split(strings.ReplaceAll(*only, "flood", floodSections), ",")
	for _, name := range asked {
		if !slices.Contains(names, name) {
			return fmt.Errorf("there is no section %q; the sections are %s", name, strings.Join(names, ", "))
		}
	}
	if b.rounds < 1 || b.duration < 100*time.Millisecond || flags.NArg() > 0 {
		return errors.New("-rounds must be at least 1, -duration at least 100ms, and there are no arguments")
	}
	if len(b.floodKinds()) == 0 {
		return errors.New("-subject must be this, peer with PEER in the environment, or release with RELEASE")
	}
	return b.measure(ctx, asked)
}

// measure runs the sections and puts their texts into the page.
func (b *bench) measure(ctx context.Context, asked []string) (err error) {
	if b.root == "" {
		if b.root, err = labtest.Root(); err != nil {
			return err
		}
	}
	if b.binary, err = filepath.Abs(b.binary); err != nil {
		return err
	}
	if b.dir, err = os.MkdirTemp("", "ratelimit-bench-"); err != nil {
		return err
	}
	defer os.RemoveAll(b.dir)
	for _, s := range sections {
		if !slices.Contains(asked, s.name) {
			continue
		}
		fmt.Fprintf(os.Stderr, "measuring %s\n", s.name)
		text, err := s.measure(b, ctx)
		if err != nil {
			return fmt.Errorf("%s: %w", s.name, err)
		}
		text = fmt.Sprintf("%s\n*%s; `-rounds %d -duration %v`; %s.*\n", text, machine(), b.rounds, b.duration,
			time.Now().Format(time.DateOnly))
		fmt.Println(text)
		if b.subject != "" {
			continue
		}
		if err := replaceBlock(filepath.Join(b.root, "docs", "internals", "benchmarks.md"), s.name, text); err != nil {
			return err
		}
	}
	return nil
}

// replaceBlock replaces what stands between <!-- name --> and <!-- end of name --> in a file.
func replaceBlock(path, name, text string) error {
	page, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	begin, end := "<!-- "+name+" -->\n", "<!-- end of "+name+" -->"
	head, rest, found := strings.Cut(string(page), begin)
	_, tail, closed := strings.Cut(rest, end)
	if !found || !closed {
		return fmt.Errorf("%s has no block between %q and %q", path, strings.TrimSpace(begin), end)
	}
	return os.WriteFile(path, []byte(head+begin+text+end+tail), 0o644)
}
