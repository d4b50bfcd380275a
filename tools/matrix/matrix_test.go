//go:build wide

package main

import (
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/honestlimit/ratelimit/internal/commands/drill"
)

// report is the failover that internal/commands/drill tests its analysis with.
func report(t *testing.T) *drill.Report {
	t.Helper()
	text, err := os.ReadFile("../../internal/commands/drill/testdata/report.json")
	if err != nil {
		t.Fatal(err)
	}
	r := new(drill.Report)
	if err := json.Unmarshal(text, r); err != nil {
		t.Fatal(err)
	}
	r.Passed = true
	return r
}

func TestResults_Write(t *testing.T) {
	outage, failed := report(t), report(t)
	outage.Marks.Switch, failed.Passed = drill.Never, false
	outage.Marks.Decided = outage.Marks.Mended + drill.Time(300*time.Millisecond)
	outage.Admissions[0].Over, outage.Admissions[0].MayBeLost = 7, 9
	r := results{
		"standalone/freeze": {Report: outage, Setup: "a machine"},
		"sentinel/freeze":   {Report: report(t), Setup: "a machine"},
		"cluster/reshard":   {Report: report(t), Setup: "another machine"},
	}
	root := t.TempDir()
	if err := os.MkdirAll(filepath.Join(root, "docs", "internals"), 0o755); err != nil {
		t.Fatal(err)
	}
	document := func() string {
		if err := r.write(root); err != nil {
			t.Fatal(err)
		}
		text, err := os.ReadFile(filepath.Join(root, "docs", "internals", "failure-matrix.md"))
		if err != nil {
			t.Fatal(err)
		}
		return string(text)
	}
	text := document()
	for _, want := range []string{
		"**3 drills, 8,550 requests",
		"| Redis hangs | 1.26 s | 1.26 s, failover | - |",
		"| 200 slots move | - | - | not noticed |",
		"| the fault ended | 300 ms | - | - |",
		"| a new master was announced | - | 51 ms | - |",
		"at most 100 ms in 1 of the 2 drills",
		"---|\n| Redis hangs | standalone | 7 | 9 |\n\n",
		"a machine\nanother machine",
	} {
		if !strings.Contains(text, want) {
			t.Errorf("the document does not hold %q:\n%s", want, text)
		}
	}
	r["sentinel/freeze"] = result{Report: failed}
	if text := document(); !strings.Contains(text, "**1 of 3 drills FAILED**") ||
		!strings.Contains(text, "| Redis hangs | 1.26 s | **FAILED** |") {
		t.Errorf("the document hides a failure:\n%s", text)
	}
	if picture, err := os.Stat(filepath.Join(root, "docs", "internals", "failure-matrix.png")); err != nil {
		t.Error(err)
	} else if picture.Size() < 10_000 {
		t.Errorf("the picture has %d bytes", picture.Size())
	}
}

func TestChoose(t *testing.T) {
	for only, want := range map[string][]string{
		"standalone/oom,cluster/kill": {"standalone/oom", "cluster/kill"},
		"migrate":                     {"cluster/migrate"},
		"readonly":                    {"standalone/readonly", "sentinel/readonly"},
	} {
		chosen, err := choose(only)
		var got []string
		for _, d := range chosen {
			got = append(got, key(d))
		}
		if err != nil || !slices.Equal(got, want) {
			t.Errorf("-only %s: %v, %v, want %v", only, got, err, want)
		}
	}
	if all, err := choose(""); err != nil || len(all) < 47 {
		t.Errorf("without -only: %d drills, %v", len(all), err)
	}
	if _, err := choose("stall,nonsense"); err == nil || !strings.Contains(err.Error(), "nonsense") {
		t.Errorf("an unknown name: %v", err)
	}
}
