package labtest

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

const testThatBuilds = `package labtest

import "testing"

func TestBuild(t *testing.T) {
	if _, err := BuildService(); err != nil {
		t.Fatal(err)
	}
}`

// The test runs in a small checkout, which has checkout.go in the main module and in another one.
func TestBuildService_AnEditInvalidatesCachedResults(t *testing.T) {
	root := t.TempDir()
	write := func(name, text string) {
		path := filepath.Join(root, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	for _, source := range sources {
		if !strings.HasPrefix(source, "go.") {
			source += "/empty"
		}
		write(source, "")
	}
	write("go.mod", "module product\ngo 1.26")
	write("tools/go.mod", "module tools\ngo 1.26")
	write("cmd/ratelimit/main.go", "package main\nfunc main() {}")
	code, err := os.ReadFile("checkout.go")
	if err != nil {
		t.Fatal(err)
	}
	for _, dir := range []string{"test/suite", "tools/suite"} {
		write(dir+"/checkout.go", string(code))
		write(dir+"/build_test.go", testThatBuilds)
		isCached := func() bool {
			out, err := exec.CommandContext(t.Context(), "go", "-C", filepath.Join(root, dir), "test", "-vet=off", ".").CombinedOutput()
			if err != nil {
				t.Fatalf("%v: %s", err, out)
			}
			return strings.Contains(string(out), "(cached)")
		}
		Eventually(t, "a cached result in "+dir, isCached)
		write("internal/empty", dir)
		if isCached() {
			t.Errorf("%s passes from the cache after an edit", dir)
		}
	}
}
