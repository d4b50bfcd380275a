//go:build slow

package upgrade_test

import (
	_ "embed"
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime/debug"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

//go:embed released.txt
var released string

var firstSeed = flag.Uint64("seed", 1, "of the edits in the life cycle of a proxy, and of the compared traffic")

// release is a version that users may run. Its files are as they were then.
type release struct {
	name    string // the beginning of the commit
	dir     string
	program string
}

// releases are set by TestMain.
var releases []release

// since returns the release with this name and all later ones.
func since(name string) []release {
	return releases[slices.IndexFunc(releases, func(r release) bool { return r.name == name }):]
}

func TestMain(m *testing.M) {
	flag.Parse()
	_ = flag.Set("test.parallel", "5") // most of the time, the tests wait
	if err := findReleases(); err != nil {
		fmt.Fprintln(os.Stderr, "upgrade:", err)
		os.Exit(1)
	}
	os.Exit(m.Run())
}

// needsAllReleases tells whether this test program was built with the tag wide. The other tests need only the last two.
func needsAllReleases() bool {
	info, _ := debug.ReadBuildInfo() // Every program of a module has it.
	return slices.ContainsFunc(info.Settings, func(s debug.BuildSetting) bool {
		return s.Key == "-tags" && strings.Contains(s.Value, "wide")
	})
}

// findReleases builds the releases that no earlier run has built, which takes some minutes.
func findReleases() error {
	root, err := labtest.Root()
	if err != nil {
		return err
	}
	cache := filepath.Join(root, ".cache", "released")
	if err := os.MkdirAll(cache, 0o755); err != nil {
		return err
	}
	lock, err := os.Open(cache)
	if err != nil {
		return err
	}
	defer lock.Close()
	if err := syscall.Flock(int(lock.Fd()), syscall.LOCK_EX); err != nil {
		return fmt.Errorf("wait for another build of the releases: %w", err)
	}
	commits := regexp.MustCompile(`(?m)^\w+`).FindAllString(released, -1)
	if !needsAllReleases() {
		commits = commits[len(commits)-2:]
	}
	for _, commit := range commits {
		r := release{name: commit[:7], dir: filepath.Join(cache, commit)}
		r.program = filepath.Join(r.dir, "ratelimit")
		if _, err := os.Stat(r.program); errors.Is(err, fs.ErrNotExist) {
			err = build(root, commit, r.dir)
			if err != nil {
				return err
			}
		}
		releases = append(releases, r)
	}
	return nil
}

// build puts the files of the commit and its program into dir.
func build(root, commit, dir string) error {
	if err := exec.Command("git", "-C", root, "cat-file", "-e", commit+"^{commit}").Run(); err != nil {
		shallow, _ := exec.Command("git", "-C", root, "rev-parse", "--is-shallow-repository").Output()
		if strings.TrimSpace(string(shallow)) == "true" {
			return fmt.Errorf("the released commit %s is missing, because this clone is shallow: run git fetch --unshallow", commit)
		}
		return fmt.Errorf("the released commit %s of test/upgrade/released.txt is not in the history: %w", commit, err)
	}
	// Go's build cache knows a package by its directory too, so every release is built in the same one.
	unfinished := filepath.Join(filepath.Dir(dir), "unfinished")
	defer os.RemoveAll(unfinished)
	// The files are inside another repository, whose version is not theirs. They compile much sooner unoptimized.
	const script = `rm -rf "$3" && mkdir "$3" && git -C "$1" archive "$2" | tar -x -C "$3" && cd "$3" &&
		go build -buildvcs=false -gcflags './...=-N -l -dwarf=false' -ldflags '-s -w' -o ratelimit ./cmd/ratelimit`
	if out, err := exec.Command("sh", "-c", script, "sh", root, commit, unfinished).CombinedOutput(); err != nil {
		return fmt.Errorf("build the released commit %s: %w\n%s", commit, err, out)
	}
	return os.Rename(unfinished, dir)
}

// read is the text of a file of the release.
func (r release) read(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(r.dir, path))
	earlier := map[string]string{flagsPage: "docs/configuration.md", metricsPage: "docs/metrics.md"}
	if os.IsNotExist(err) && earlier[path] != "" {
		text, err = os.ReadFile(filepath.Join(r.dir, earlier[path]))
	}
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

const (
	flagsPage   = "docs/reference/flags.md"
	metricsPage = "docs/reference/metrics.md"
)
