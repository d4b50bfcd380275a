package arch_test

import (
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/honestlimit/ratelimit/test/lib/kit"
)

// A build tag or a list of packages in the Makefile can drop tests without any failure.
func TestMakefile_ReachesEveryTest(t *testing.T) {
	var reached []string
	for _, step := range strings.Fields(output(t, "make", "--no-print-directory", "--dry-run", "test-all"))[1:] {
		reached = append(reached, testFilesOf(t, step)...)
	}
	for _, target := range []string{"contour", "gateway", "istio", "kubernetes"} {
		for _, file := range testFilesOf(t, target) {
			if filepath.Dir(file) == "test/platform/"+target {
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

func TestMakefile_RunsNoMainTestAgainAsASlowOne(t *testing.T) {
	main := slices.Concat(testFilesOf(t, "test"), testFilesOf(t, "test-long"))
	for _, file := range slices.Concat(testFilesOf(t, "test-slow"), testFilesOf(t, "test-tools")) {
		if slices.Contains(main, file) && testFunction.MatchString(read(t, root+file)) {
			t.Errorf("the gate runs the tests in %s twice", file)
		}
	}
}

var (
	testFunction = regexp.MustCompile(`(?m)^func ((?:Test|Fuzz|Example)\w*)\((?:[tf] \*|\))`)
	// slowTests matches the first argument from scripts/slow.sh.
	slowTests = regexp.MustCompile(`-run='(\S+)'`)
)

// testFilesOf returns the files of which a target runs all tests.
func testFilesOf(t *testing.T, target string) (files []string) {
	const format = `{{range .TestGoFiles}}{{$.ImportPath}}/{{.}} {{end}}{{range .XTestGoFiles}}{{$.ImportPath}}/{{.}} {{end}}`
	for line := range strings.Lines(output(t, "make", "--dry-run", target)) {
		words := strings.Fields(line)
		isTest := strings.Contains(line, "/gotestsum ")
		if !isTest || slices.Contains(words, "-run") || slices.Contains(words, "-skip") {
			continue
		}
		list := []string{"list", "-find", "-f", format}
		if words[0] == "cd" {
			list = append([]string{"-C", words[1]}, list...)
		}
		if i := slices.Index(words, "-tags"); i >= 0 {
			list = append(list, words[i:i+2]...)
		}
		packages := slices.DeleteFunc(words, func(word string) bool { return !strings.HasPrefix(word, "./") })
		for _, file := range strings.Fields(strings.ReplaceAll(output(t, "go", append(list, packages...)...), module, "")) {
			if run := slowTests.FindStringSubmatch(line); run == nil || matchesAllTests(regexp.MustCompile(run[1]), read(t, root+file)) {
				files = append(files, file)
			}
		}
	}
	return files
}

func matchesAllTests(run *regexp.Regexp, source string) bool {
	return !slices.ContainsFunc(testFunction.FindAllStringSubmatch(source, -1), func(m []string) bool { return !run.MatchString(m[1]) })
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

func TestSteps_GoOnAfterAFailureAndEndWithItsReason(t *testing.T) {
	dir := t.TempDir()
	kit.Write(t, filepath.Join(dir, "Makefile"), `
compile:
	@echo 'a.go:1: undefined: x'; false
tests:
	@echo '=== FAIL: pkg TestA'; echo 'got 1, want 2'; seq 1000 2000; echo 'the last words'; false
fine:
	@echo 'has run'
`)
	cmd := exec.CommandContext(t.Context(), filepath.Join(kit.Root(t), "scripts", "steps.sh"), "compile", "tests", "fine")
	cmd.Dir = dir
	out, err := cmd.CombinedOutput()
	_, summary, _ := strings.Cut(string(out), "has run")
	want := regexp.MustCompile(`(?s)undefined: x.*TestA\ngot 1, want 2.*the last words.*` +
		`s  FAILED  make compile\n.*s  FAILED  make tests\n.*s  ok +make fine\n`)
	if err == nil || !want.MatchString(summary) || strings.Contains(summary, "1500") {
		t.Errorf("want a failure and a short summary, got %v:\n%s", err, summary)
	}
}

func TestSteps_RunSomeInTheBackgroundAndReportTheirFailure(t *testing.T) {
	dir := t.TempDir()
	kit.Write(t, filepath.Join(dir, "Makefile"), `
read:
	@cat pipe >received
broken:
	@echo 'broken behind'; false
write:
	@echo sent >pipe
after:
	@grep -q 'broken behind' .cache/steps/broken.log && grep sent received
`)
	if err := syscall.Mkfifo(filepath.Join(dir, "pipe"), 0o600); err != nil {
		t.Fatal(err)
	}
	cmd := exec.CommandContext(t.Context(), filepath.Join(kit.Root(t), "scripts", "steps.sh"), "read broken", "write", "wait", "after")
	cmd.Dir = dir
	out, err := cmd.CombinedOutput()
	want := regexp.MustCompile(`(?s)broken behind.*FAILED  make broken\n.*ok +make after\n.*1 of 4 steps`)
	if err == nil || !want.Match(out) {
		t.Errorf("want one failure and its reason, got %v:\n%s", err, out)
	}
}

// go.mod has the oldest Go that builds the service. A release needs the newest patch of that version.
func TestWorkflows_BuildWithTheNewestPatchOfGo(t *testing.T) {
	version := regexp.MustCompile(`\ngo (\d+\.\d+)`).FindStringSubmatch(read(t, root+"go.mod"))[1]
	workflows, _ := filepath.Glob(root + ".github/workflows/*")
	for _, path := range workflows {
		if want := `go-version: "` + version + `", check-latest: true`; !strings.Contains(read(t, path), want) {
			t.Errorf("%s does not say %s", path, want)
		}
	}
	if want := "FROM golang:" + version + "-"; len(workflows) == 0 || !strings.Contains(read(t, root+"Dockerfile"), want) {
		t.Errorf("there are no workflows, or the Dockerfile does not say %s", want)
	}
}
