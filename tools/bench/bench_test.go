//go:build slow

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

	"github.com/honestlimit/ratelimit/test/kit"
)

func TestRows_RatiosUseTheBetterPeerAndMarkLosses(t *testing.T) {
	r := &rows{by: map[string]figures{
		ours.name:      {perSecond: {30, 40, 90}, p50: {3, 3, 3}, redisCPU: {0, 0, 0}},
		plainPeer.name: {perSecond: {10, 10, 10}, p50: {1, 2, 3}, redisCPU: {0, 0, 0}},
		tunedPeer.name: {perSecond: {20, 10, 30}, p50: {4, 4, 4}, redisCPU: {0, 0, 0}},
	}}
	want := []string{"2.00 (1.50–4.00)", "**1.50 (1.00–3.00), worse**", "-"}
	if diff := cmp.Diff(want, r.ratios(toPeer, []string{perSecond, p50, redisCPU})[1:]); diff != "" {
		t.Errorf("ratios (-want +got):\n%s", diff)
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

func TestHeadline_RepeatsCellsOfTheOtherTables(t *testing.T) {
	table := func(requests float64) string {
		r := &rows{comparisons: []comparison{{toPeer.title, ours, []kind{plainPeer}}}}
		r.row(ours.name).add(perSecond, requests)
		r.row(plainPeer.name).add(perSecond, 10)
		return r.table(perSecond)
	}
	got := headline("<!-- throughput -->\n" + table(20) + "\n" + table(30) + "<!-- end of throughput -->\n" + table(40))
	want := "|  | ratio to the peer | better is |\n|---|---|---|\n" +
		"| throughput of gRPC calls | 2.00 (2.00–2.00); 3.00 (3.00–3.00) | higher |\n"
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("table (-want +got):\n%s", diff)
	}
}

// Every section runs against real programs, and finds its place in the page.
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
	b.mostOverrides = 2000
	if err := b.measure(t.Context(), names); err != nil {
		t.Fatal(err)
	}
	if text, err = os.ReadFile(page); err != nil {
		t.Fatal(err)
	}
	rows := []string{
		ours.name, "ratio of 1,000 policies to hand-written",
		earlier.name + ": through Envoy", "odd paths: " + earlier.name,
	}
	isMissing := func(row string) bool { return !strings.Contains(string(text), "| "+row+" |") }
	if strings.Contains(string(text), "nothing\n") || slices.ContainsFunc(rows, isMissing) {
		t.Errorf("the page is\n%s", text)
	}
	if _, err := os.Stat(filepath.Join(root, "docs", "internals", "outage.png")); err != nil {
		t.Error(err)
	}
}

// TestMain serves the constant answer when the test binary is started for that.
func TestMain(m *testing.M) {
	if len(os.Args) == 3 && os.Args[1] == "constant" {
		main()
		return
	}
	os.Exit(m.Run())
}
