package main

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestWriteOverlay_ReplacesOnlyATextThatStandsOnce(t *testing.T) {
	file := filepath.Join(t.TempDir(), "limit.go")
	if err := os.WriteFile(file, []byte("a <= b && b <= c"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, right := range []string{"<=", ">="} {
		if _, err := (fault{File: file, Right: right}).writeOverlay(t.TempDir()); err == nil || !strings.Contains(err.Error(), file) {
			t.Errorf("%s: got %v, want an error that names the file", right, err)
		}
	}
	path, err := fault{File: file, Right: "b <= c", Wrong: "b < c"}.writeOverlay(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	var overlay struct{ Replace map[string]string }
	if text, err := os.ReadFile(path); err != nil || json.Unmarshal(text, &overlay) != nil {
		t.Fatalf("the overlay is %s: %v", text, err)
	}
	for path, want := range map[string]string{overlay.Replace[file]: "a <= b && b < c", file: "a <= b && b <= c"} {
		if got, err := os.ReadFile(path); string(got) != want {
			t.Errorf("%s has %q, want %q: %v", path, got, want, err)
		}
	}
}

func TestFirstFinding_IsNoOtherFailure(t *testing.T) {
	const found = "9 histories from seed 1 on, with 700 requests, in 2s\nover-limit in 1, such as the seeds [8]\nFAIL\n"
	if got, err := firstFinding(found); got != "over-limit, in seed 8" || err != nil {
		t.Errorf("got %q and %v", got, err)
	}
	if got, err := firstFinding("--- FAIL: TestSeeds\n    redis-server is not installed\nFAIL\n"); err == nil {
		t.Errorf("got the finding %q", got)
	}
}
