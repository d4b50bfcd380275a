//go:build slow

package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// The image is built without a repository to read the version from, so that the Dockerfile must pass it on.
func TestVersion_IsTheOneThatTheImageIsBuiltWith(t *testing.T) {
	t.Parallel()
	dockerfile, err := os.ReadFile("../../Dockerfile")
	if err != nil {
		t.Fatal(err)
	}
	flags := regexp.MustCompile(`-ldflags "(.*?)" -o /out/ratelimit`).FindSubmatch(dockerfile)
	if flags == nil {
		t.Fatal("the Dockerfile does not build the service")
	}
	program := filepath.Join(t.TempDir(), "ratelimit")
	build := exec.CommandContext(t.Context(), "go", "build", "-buildvcs=false", "-o", program,
		"-ldflags", strings.ReplaceAll(string(flags[1]), "${VERSION}", "v1.2.3"), ".")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	got, err := exec.CommandContext(t.Context(), program, "version").Output()
	if err != nil || !strings.HasPrefix(string(got), "ratelimit v1.2.3 (") {
		t.Errorf("ratelimit version says %q, %v", got, err)
	}
}
