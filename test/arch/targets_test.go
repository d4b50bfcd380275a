package arch_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/honestlimit/ratelimit/test/lib/kit"
)

// A build tag or a list of packages in the Makefile can drop tests without any failure.
func TestMakefile_ReachesEveryTest(t *testing.T) {
	gate, wide := runsOf(t, stepsOf(t, "gate")), runsOf(t, stepsOf(t, "wide"))
	files := strings.Fields(output(t, "find", ".", "-name", ".?*", "-prune", "-o", "-name", "*_test.go", "-printf", "%P\n"))
	if len(files) == 0 {
		t.Fatal("found no tests")
	}
	for _, file := range files {
		for _, test := range testsIn(t, file) {
			isWide := test.tag == "wide" || test.tag == "controlplane"
			inGate := slices.DeleteFunc(slices.Clone(gate[test]), func(r run) bool { return r.has("-race") })
			switch {
			case isWide && (len(wide[test]) == 0 || len(gate[test]) > 0):
				t.Errorf("%v must run in make wide, and not in the gate: give its package a step in WIDE", test)
			case !isWide && len(inGate) == 0:
				t.Errorf("no step of the gate runs %v: give its file exactly one of the tags in CONTRIBUTING.md, or none", test)
			case len(inGate) > 1:
				t.Errorf("the steps %v all run %v: give its file the tag of the other tests in its folder", inGate, test)
			}
			for _, r := range slices.Concat(gate[test], wide[test]) {
				if test.tag == "timed" && !r.has("-p 1 -parallel 1") {
					t.Errorf("make %v runs %v beside other tests", r, test)
				}
			}
		}
	}
}

func TestMakefile_HasGroupsThatDoNotOverlap(t *testing.T) {
	groups := slices.Concat(stepsOf(t, "compute"), stepsOf(t, "programs"), stepsOf(t, "timed"))
	if gate, ci := stepsOf(t, "gate"), stepsOf(t, "ci"); !slices.Equal(ci, groups) || !slices.Equal(gate, append([]string{"test"}, ci...)) {
		t.Errorf("make gate has %v and make ci %v, but the workflow runs make test and %v", gate, ci, groups)
	}
	for _, step := range stepsOf(t, "wide") {
		if slices.Contains(groups, step) {
			t.Errorf("%s is in two groups", step)
		}
	}
}

func TestMakefile_GivesTheGateNoNewInputs(t *testing.T) {
	const drawn = "987654321"
	commands := output(t, "make", append([]string{"--dry-run", "SEED=" + drawn}, stepsOf(t, "gate")...)...)
	if found := regexp.MustCompile(drawn + `|-shuffle[= ]on|-seed 0|fuzz\.sh|-fuzz\b`).FindString(commands); found != "" {
		t.Errorf("a step of the gate has %q: move it to WIDE", found)
	}
}

// stepsOf returns the arguments that a target gives to scripts/steps.sh.
func stepsOf(t *testing.T, target string) []string {
	return strings.Fields(output(t, "make", "--dry-run", target))[1:]
}

// testFunc is a test, a fuzz target or an example.
type testFunc struct{ file, name, tag string }

func (f testFunc) String() string { return f.name + " of " + f.file }

var (
	testFunction = regexp.MustCompile(`(?m)^func ((?:Test|Fuzz|Example)\w*)\((?:\w* ?\*testing\.[TF]|\))`)
	selection    = regexp.MustCompile(` -(run|skip)='(\S+)'`)
)

func testsIn(t *testing.T, file string) (tests []testFunc) {
	source, tag := read(t, root+file), ""
	if rest, isTagged := strings.CutPrefix(source, "//go:build "); isTagged {
		tag, _, _ = strings.Cut(rest, "\n")
	}
	for _, m := range testFunction.FindAllStringSubmatch(source, -1) {
		tests = append(tests, testFunc{file, m[1], tag})
	}
	return tests
}

// run is a command of a step that runs tests.
type run struct{ step, line string }

func (r run) String() string { return r.step }

func (r run) has(flags string) bool { return strings.Contains(r.line, " "+flags+" ") }

// runsOf returns the commands that run each test whole. Those have no -run and -skip, or write them as -run='PATTERN'.
func runsOf(t *testing.T, steps []string) map[testFunc][]run {
	runs := map[testFunc][]run{}
	for _, step := range steps {
		for line := range strings.Lines(output(t, "make", "--dry-run", step)) {
			if r := (run{step, line}); strings.Contains(line, "/gotestsum ") && !r.has("-run") && !r.has("-skip") {
				for _, test := range r.tests(t) {
					runs[test] = append(runs[test], r)
				}
			}
		}
	}
	return runs
}

func (r run) tests(t *testing.T) (tests []testFunc) {
	const format = `{{range .TestGoFiles}}{{$.ImportPath}}/{{.}} {{end}}{{range .XTestGoFiles}}{{$.ImportPath}}/{{.}} {{end}}`
	words, list := strings.Fields(r.line), []string{"list", "-find", "-f", format}
	if words[0] == "cd" {
		list = append([]string{"-C", words[1]}, list...)
	}
	if i := slices.Index(words, "-tags"); i >= 0 {
		list = append(list, words[i:i+2]...)
	}
	packages := slices.DeleteFunc(words, func(word string) bool { return !strings.HasPrefix(word, "./") })
	for _, file := range strings.Fields(strings.ReplaceAll(output(t, "go", append(list, packages...)...), module, "")) {
		tests = append(tests, testsIn(t, file)...)
	}
	for _, m := range selection.FindAllStringSubmatch(r.line, -1) {
		pattern, skips := regexp.MustCompile(m[2]), m[1] == "skip"
		tests = slices.DeleteFunc(tests, func(f testFunc) bool { return pattern.MatchString(f.name) == skips })
	}
	return tests
}

// output runs a program at the top of the repository.
func output(t *testing.T, program string, args ...string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), program, args...)
	cmd.Dir = kit.Root(t)
	cmd.Env = append(os.Environ(), "MAKEFLAGS=--no-print-directory") // in place of those of a make that runs this test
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
