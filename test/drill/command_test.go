//go:build wide

package drill_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/honestlimit/ratelimit/internal/commands/drill"
	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/test/lib/kit"
)

// testTimeout is how long a condition may take to come true that needs seconds.
const testTimeout = 2 * time.Minute

// command is a running `ratelimit drill`.
type command struct {
	*lab.Process
	t *testing.T
	// dir has its JSON and its HTML.
	dir string
}

// start runs the binary. If stdout is nil, the text goes to the log of the process.
func start(t *testing.T, stdout io.Writer, args ...string) command {
	t.Helper()
	dir := t.TempDir()
	p, err := lab.Start(lab.Command{Path: kit.Binary(t), Stdout: stdout, Args: append([]string{
		"drill", "--evidence", t.ArtifactDir(), "--json", dir + "/json", "--html", dir + "/html",
	}, args...)})
	kit.Check(t, err)
	t.Cleanup(func() { kit.Check(t, p.Kill()) })
	return command{p, t, dir}
}

// await waits until the drill has printed the text so many times.
func (c command) await(text string, times int) {
	c.t.Helper()
	kit.Await(c.t, testTimeout, text, func(context.Context) error {
		if strings.Count(c.Log(), text) < times {
			return errors.New(c.Tail())
		}
		return nil
	})
}

// files waits for the end, and wants the same verdict in the JSON, the HTML and the exit code.
func (c command) files() (passed bool, reports []drill.Report) {
	c.t.Helper()
	select {
	case <-c.Done():
	case <-time.After(testTimeout):
		c.t.Fatalf("the drill does not end:\n%s", c.Tail())
	}
	c.t.Log("\n" + c.Log())
	var file struct {
		Passed  bool
		Reports []drill.Report
	}
	kit.Check(c.t, json.Unmarshal([]byte(kit.Read(c.t, c.dir+"/json")), &file))
	if status := map[bool]string{true: "exit status 0", false: "exit status 1"}[file.Passed]; !strings.Contains(strings.SplitN(c.Exited().Error(), "\n", 2)[0], status) {
		c.t.Errorf("the JSON says passed: %v, but %v", file.Passed, c.Exited())
	}
	c.wantVerdicts(file.Reports, `class="pill \w+">(PASS|FAIL)`, kit.Read(c.t, c.dir+"/html"))
	return file.Passed, file.Reports
}

// result is like files, and looks at the text too.
func (c command) result() (passed bool, reports []drill.Report) {
	c.t.Helper()
	passed, reports = c.files()
	c.wantVerdicts(reports, `(?m)^(PASS|FAIL)  `, c.Log())
	return passed, reports
}

func (c command) wantVerdicts(reports []drill.Report, pattern, text string) {
	c.t.Helper()
	found := regexp.MustCompile(pattern).FindAllStringSubmatch(text, -1)
	if len(found) != len(reports) || len(found) == 0 {
		c.t.Fatalf("the JSON has %d reports, but the verdicts are %q", len(reports), found)
	}
	for i, r := range reports {
		if (found[i][1] == "PASS") != r.Passed {
			c.t.Errorf("the JSON says passed: %v, but the verdict is %q", r.Passed, found[i][0])
		}
	}
}

func TestCommand_FailsAndLeavesNothingRunningWhenInterrupted(t *testing.T) {
	t.Parallel()
	c := start(t, nil, append(lenient(), "all")...)
	c.await("offering", 2)
	started := c.servers()
	kit.Check(t, c.Signal(os.Interrupt))
	if passed, reports := c.result(); passed || len(reports) != 2 || !reports[0].Passed || reports[1].Passed {
		t.Errorf("passed: %v, with %d reports; want the first to pass, and the second and the whole to fail", passed, len(reports))
	}
	c.await("stopped early", 1)
	wantGone(t, started)
}

func TestCommand_StopsAndLeavesNothingRunningWhenItsReaderExits(t *testing.T) {
	t.Parallel()
	reader, writer, err := os.Pipe()
	kit.Check(t, err)
	c := start(t, writer, append(lenient(), "all")...)
	c.await("offering", 1)
	started := c.servers()
	kit.Check(t, errors.Join(reader.Close(), writer.Close()))
	if passed, reports := c.files(); passed || len(reports) != 1 {
		t.Errorf("passed: %v, with %d reports; want a failure after the first", passed, len(reports))
	}
	wantGone(t, started)
}

func TestCommand_LeavesNothingRunningWhenItsTerminalCloses(t *testing.T) {
	t.Parallel()
	for _, output := range []string{"", " 2>&1 | cat"} {
		term := kit.NewTerminal(t, "ratelimit drill master-crash --before 1h --json report.json"+output)
		term.Await("offering")
		term.Close()
		term.AwaitEnd()
		if report := kit.Read(t, term.Dir+"/report.json"); !strings.Contains(report, `"passed": false`) {
			t.Errorf("want a drill that has failed:\n%s", report)
		}
	}
}

func wantGone(t *testing.T, pids []int) {
	t.Helper()
	for _, pid := range pids {
		if err := syscall.Kill(pid, 0); !errors.Is(err, syscall.ESRCH) {
			t.Errorf("process %d still runs (%v)", pid, err)
		}
	}
}

// servers returns the processes of a drill with Sentinels.
func (c command) servers() (pids []int) {
	c.t.Helper()
	files, err := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/children", c.PID()))
	kit.Check(c.t, err)
	for _, f := range files {
		for word := range strings.FieldsSeq(kit.Read(c.t, f)) {
			pid, err := strconv.Atoi(word)
			kit.Check(c.t, err)
			pids = append(pids, pid)
		}
	}
	if len(pids) != 7 {
		c.t.Fatalf("%d processes run, want 3 data nodes, 3 Sentinels and the service", len(pids))
	}
	return pids
}
