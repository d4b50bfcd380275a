//go:build wide

package main

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

var (
	// pagePart matches a fenced block, or a sentence that quotes the console.
	pagePart = regexp.MustCompile("(?s)```(\\w+)\n(.*?)```|[Tt]he console says \"(.*?)\"(?: and \"(.*?)\")?")
	// inContainers matches the section that test/platform/compose follows.
	inContainers = regexp.MustCompile(`(?s)## In containers\n.*?\n## `)
	// logLine matches the part of a line of the access log that the page shows.
	logLine = regexp.MustCompile(`/\S+ \d{3} decision=\S+ `)
	status  = regexp.MustCompile(`\b\d{3}\b`)
)

// The test follows pdftalk-and-resumint.md from top to bottom. It compares what the commands print, Envoy's access log
// and the console with what the page shows.
func TestFaultsPage_ShowsWhatHappens(t *testing.T) {
	r := newReader(t)
	page := kit.Read(t, filepath.Join(kit.Root(t), faultsPage))
	for _, part := range pagePart.FindAllStringSubmatch(inContainers.ReplaceAllString(page, ""), -1) {
		switch language, block := part[1], part[2]; language {
		case "sh":
			r.functions += block
		case "console":
			r.wantOutput(block)
		case "text":
			r.wantLog(block)
		case "":
			kit.AwaitPage(t, r.Addresses.Console, "/", "<h1>"+part[3]+"</h1>")
			kit.AwaitPage(t, r.Addresses.Console, "/", part[4])
		default:
			t.Fatalf("nothing checks a block of %s", language)
		}
	}
	if r.service.Exited() == nil {
		t.Error("the page has not reached its last fault")
	}
}

// reader has the two terminals of the page.
type reader struct {
	*trial
	t         *testing.T
	checkout  string
	functions string // what the page has defined so far
	accessLog *buffer
	requests  int      // how many were sent
	logged    []string // the lines of the access log for the last console block
}

func newReader(t *testing.T) *reader {
	r := &reader{t: t, checkout: t.TempDir(), accessLog: new(buffer)}
	cfg := testConfig(t, false, r.accessLog)
	cfg.Dir, cfg.Sentinel, cfg.RedisTimeout = filepath.Join(r.checkout, ".cache", "trial"), true, 3*time.Second
	r.trial = startTrial(t, cfg)
	_, err := r.guide()
	kit.Check(t, err)
	r.supervise(t)
	// A busy machine could miss the seconds of the failover, so that begins only when the page waits for its end.
	labtest.SetDownAfter(t, r.sentinel, time.Hour)
	kit.AwaitPage(t, r.Addresses.Console, "/", "Nothing needs you")
	return r
}

// supervise does what `trial run` does after the start. The trial must last until the test ends.
func (t *trial) supervise(tb testing.TB) {
	ended := make(chan error, 1)
	go func() { ended <- t.wait(tb.Context()) }()
	tb.Cleanup(func() { kit.Check(tb, <-ended) })
}

func (r *reader) wantOutput(block string) {
	r.logged = nil
	var got strings.Builder
	for line := range strings.Lines(block) {
		if commands, ok := strings.CutPrefix(line, "$ "); ok {
			got.WriteString(line)
			for command := range strings.SplitSeq(strings.TrimSpace(commands), "; ") {
				got.WriteString(r.run(command))
			}
		}
	}
	if diff := cmp.Diff(block, got.String()); diff != "" {
		r.t.Fatalf("the commands print something else (-page +shell):\n%s\n%s", diff, r.accessLog)
	}
}

func (r *reader) wantLog(block string) {
	if diff := cmp.Diff(strings.Split(strings.TrimSpace(block), "\n"), r.logged); diff != "" {
		r.t.Fatalf("Envoy logs something else (-page +log):\n%s\n%s", diff, r.accessLog)
	}
}

// run returns what one command prints, and notes the access log of its requests.
func (r *reader) run(command string) (output string) {
	var logged []string
	switch {
	case strings.HasPrefix(command, "pdftalk "):
		output = r.shell(command)
		logged = r.awaitLog(output)
	case strings.HasPrefix(command, "resumint "):
		// The fallback bucket fills in a second. A burst has an exact result only if it ends before the next token is due.
		labtest.Eventually(r.t, "a burst that takes less than half a second", func() bool {
			time.Sleep(time.Second)
			began := time.Now()
			output = r.shell(command)
			took := time.Since(began)
			logged = r.awaitLog(output)
			return took < time.Second/2
		})
	case command == "breaker closed":
		labtest.SetDownAfter(r.t, r.sentinel, downAfter)
		output = r.shell(command)
	default:
		output = r.shell(command)
	}
	r.logged = append(r.logged, logged...)
	return output
}

// awaitLog returns the next line of the access log for each status in the output.
func (r *reader) awaitLog(output string) (lines []string) {
	first := r.requests
	r.requests += len(status.FindAllString(output, -1))
	var all []string
	labtest.Eventually(r.t, "the access log for "+output, func() bool {
		all = logLine.FindAllString(r.accessLog.String(), -1)
		return len(all) == r.requests
	})
	for _, line := range all[first:] {
		lines = append(lines, strings.TrimSpace(line))
	}
	return lines
}

func (r *reader) shell(command string) string {
	ctx, cancel := context.WithTimeout(r.t.Context(), labtest.Timeout)
	defer cancel()
	usual := usualAddresses()
	script := strings.NewReplacer(
		"localhost:"+kit.Port(usual.Edge), r.Addresses.Edge, "localhost:"+kit.Port(usual.Admin), r.Addresses.Admin,
	).Replace(r.functions + command)
	if strings.Contains(script, "localhost") {
		r.t.Fatalf("the page uses a port that the trial does not have:\n%s", script)
	}
	sh := exec.CommandContext(ctx, "sh", "-c", script)
	sh.Dir, sh.Env = r.checkout, []string{"PATH=" + os.Getenv("PATH"), "HOME=" + r.checkout} // no proxy and no .curlrc
	output, err := sh.CombinedOutput()
	if err != nil {
		r.t.Fatalf("%s: %v\n%s", command, err, output)
	}
	return string(output)
}
