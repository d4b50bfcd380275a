//go:build wide

package main

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/honestlimit/ratelimit/test/lib/kit"
)

func TestFigures_RatioComparesWithinRounds(t *testing.T) {
	mine, peer := figures{p50: {10, 40, 3, 8, 90}}, figures{p50: {10, 20, 1, 2, 10}}
	if got, want := mine.ratio(peer, p50), "3.00 (2.00–4.00)"; got != want {
		t.Errorf("the ratio is %q, want %q", got, want)
	}
	if got := mine.ratio(nil, p50); got != "-" {
		t.Errorf("the ratio without a peer is %q, want a dash", got)
	}
}

func TestRows_ARoundIncludesItsCostliestTurn(t *testing.T) {
	var rounds, turns rows
	turns.row("a")[totalCPU] = []float64{1, 1, 10}
	rounds.addMeans(&turns)
	if got := rounds.row("a")[totalCPU]; !slices.Equal(got, []float64{4}) {
		t.Errorf("the rounds are %v, want one of 4", got)
	}
}

func TestRows_TableShowsMedians(t *testing.T) {
	r := &rows{}
	r.row("one").add("a", 1234.5)
	r.row("two").add("b", 3)
	r.row("two").add("b", 1)
	r.row("two").add("b", 2)
	want := "|  | a | b |\n|---|---|---|\n| one | 1234 | - |\n| two | - | 2 |\n"
	if diff := cmp.Diff(want, r.table("a", "b")); diff != "" {
		t.Errorf("table (-want +got):\n%s", diff)
	}
}

// Every section runs against real programs, and finds its place in the page. PEER adds the peer.
func TestBench_WritesThePage(t *testing.T) {
	root := t.TempDir()
	if err := os.MkdirAll(filepath.Join(root, "docs", "internals"), 0o755); err != nil {
		t.Fatal(err)
	}
	page := filepath.Join(root, "docs", "internals", "benchmarks.md")
	text, err := os.ReadFile("../../docs/internals/benchmarks.md")
	if err != nil {
		t.Fatal(err)
	}
	text = regexp.MustCompile(`(?s)(<!-- (\w+) -->\n).*?(<!-- end of \w+ -->)`).ReplaceAll(text, []byte("${1}nothing\n$3"))
	if err := os.WriteFile(page, text, 0o600); err != nil {
		t.Fatal(err)
	}
	binary := kit.Binary(t)
	var names []string
	for _, s := range sections {
		names = append(names, s.name)
	}
	b := &bench{root: root, binary: binary, release: binary, rounds: 1, duration: 100 * time.Millisecond}
	b.mostOverrides, b.peer = 2000, os.Getenv("PEER")
	if err := b.measure(t.Context(), names); err != nil {
		t.Fatal(err)
	}
	if text, err = os.ReadFile(page); err != nil {
		t.Fatal(err)
	}
	rows := []string{ours.name, "10 rules, drop-in mode", earlier.name + ": through Envoy", "odd paths"}
	isMissing := func(row string) bool { return !strings.Contains(string(text), "| "+row+" |") }
	if strings.Contains(string(text), "nothing\n") || slices.ContainsFunc(rows, isMissing) {
		t.Errorf("the page is\n%s", text)
	}
}
