package arch_test

import (
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// A build tag or a list of packages in the Makefile can drop tests without any failure.
func TestMakefile_ReachesEveryTest(t *testing.T) {
	reached := testFilesOf(t, "test-all")
	for _, target := range []string{"contour", "gateway", "istio", "kubernetes"} {
		for _, file := range testFilesOf(t, target) {
			if filepath.Dir(file) == "test/"+target {
				reached = append(reached, file)
			}
		}
	}
	all := strings.Fields(output(t, "find", ".", "-name", ".?*", "-prune", "-o", "-name", "*_test.go", "-printf", "%P\n"))
	if len(all) == 0 {
		t.Fatal("found no tests")
	}
	for _, file := range all {
		if !slices.Contains(reached, file) {
			t.Errorf("make test-all does not run the tests in %s: use the tag slow, or name the package in the Makefile", file)
		}
	}
}

// testFilesOf returns the files whose tests a target runs without choosing among them by name.
func testFilesOf(t *testing.T, target string) (files []string) {
	const format = `{{range .TestGoFiles}}{{$.ImportPath}}/{{.}} {{end}}{{range .XTestGoFiles}}{{$.ImportPath}}/{{.}} {{end}}`
	for line := range strings.Lines(output(t, "make", "--dry-run", target)) {
		words := strings.Fields(line)
		isTest := strings.Contains(line, "go test ") || strings.Contains(line, "/gotestsum ")
		if !isTest || slices.Contains(words, "-run") || slices.Contains(words, "-skip") {
			continue
		}
		list := []string{"list", "-find", "-f", format}
		if i := slices.Index(words, "-tags"); i >= 0 {
			list = append(list, words[i:i+2]...)
		}
		packages := slices.DeleteFunc(words, func(word string) bool { return !strings.HasPrefix(word, "./") })
		files = append(files, strings.Fields(strings.ReplaceAll(output(t, "go", append(list, packages...)...), module, ""))...)
	}
	return files
}

// output runs a program at the top of the repository.
func output(t *testing.T, program string, args ...string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), program, args...)
	cmd.Dir = root
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%v: %v", cmd, err)
	}
	return string(out)
}
