//go:build wide

package compose_test

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/honestlimit/ratelimit/test/lib/excerpt"
	"github.com/honestlimit/ratelimit/test/lib/kit"
)

// followsThePage pastes the blocks of the manual into one shell, and compares what they print.
func (p *project) followsThePage(t *testing.T) {
	shell := p.newShell(t)
	shell.paste(excerpt.ComposeUp.Text(t))
	shell.wantOutput(excerpt.ComposePause.Text(t))
	p.awaitHealthAndConsole(t)
	// The pages that are used up must outlast new containers.
	shell.paste("docker compose up --detach --force-recreate --no-deps redis </dev/null\n")
	shell.wantOutput("$ ready; pdftalk 15\n429\n")
	// A damaged snapshot keeps Redis from starting, and its deletion resets the quota.
	shell.paste("docker compose stop redis && docker compose run --rm --no-deps --entrypoint sh redis -c 'echo damaged >/data/dump.rdb' </dev/null\n")
	shell.paste("! docker compose run --rm --no-deps redis </dev/null\n")
	shell.paste("{ " + excerpt.ComposeDeleteDump.Text(t) + "} </dev/null && docker compose start redis\n")
	shell.wantOutput("$ ready; pdftalk 15\n200\n")

	shell.paste(excerpt.ComposeSentinels.Text(t))
	began := time.Now()
	shell.wantOutput(excerpt.ComposeFailover.Text(t))
	t.Logf("the block with the failover took %v", time.Since(began).Round(time.Millisecond))
	if switches := kit.Metrics(t, p.admin).Sum("ratelimit_sentinel_master_switches_total"); switches == 0 {
		t.Error("there was no failover")
	}

	for _, command := range []string{"up --detach --force-recreate --no-deps", "restart"} {
		shell.paste("ha " + command + " redis-2 redis-3\n")
		shell.wantOutput("$ ready; pdftalk 1\n429\n")
	}

	shell.paste(excerpt.ComposeDown.Text(t))
	for _, kind := range []string{"/containers/json?all=true&", "/volumes?", "/networks?"} {
		if left := p.engine.list(t, kind, "com.docker.compose.project="+projectName); strings.Contains(left, projectName) {
			t.Errorf("the page leaves %s", left)
		}
	}
}

// shell reads its commands from standard input, so a command that reads that too swallows the rest, as in a terminal.
type shell struct {
	t       *testing.T
	in      io.Writer
	out     *bufio.Reader
	replace *strings.Replacer
}

func (p *project) newShell(t *testing.T) *shell {
	ctx, cancel := context.WithTimeout(t.Context(), 5*wait)
	cmd := exec.CommandContext(ctx, "bash")
	cmd.Dir, cmd.Env, cmd.Stderr, cmd.WaitDelay = p.root, p.env, t.Output(), time.Second
	in, err := cmd.StdinPipe()
	kit.Check(t, err)
	out, w, err := os.Pipe()
	kit.Check(t, err)
	deadline, _ := ctx.Deadline()
	kit.Check(t, out.SetReadDeadline(deadline))
	cmd.Stdout = w
	kit.Check(t, cmd.Start())
	w.Close()
	t.Cleanup(func() {
		cancel()
		_ = cmd.Wait() // It was killed.
		out.Close()
	})
	return &shell{t, in, bufio.NewReader(out), strings.NewReplacer(
		"docker compose", strings.Join(p.command, " "), "localhost:10000", strings.TrimPrefix(p.url, "http://"),
	)}
}

// paste returns the standard output of the commands. The last one must succeed.
func (s *shell) paste(commands string) (output string) {
	s.t.Helper()
	const end = "exit status "
	_, err := io.WriteString(s.in, s.replace.Replace(commands)+"echo "+end+"$?\n")
	kit.Check(s.t, err)
	for {
		line, err := s.out.ReadString('\n')
		switch {
		case line == end+"0\n":
			return output
		case err != nil || strings.HasPrefix(line, end):
			s.t.Fatalf("%s%s%s%v", commands, output, line, err)
		}
		output += line
	}
}

func (s *shell) wantOutput(block string) {
	s.t.Helper()
	got := ""
	for line := range strings.Lines(block) {
		if commands, ok := strings.CutPrefix(line, "$ "); ok {
			got += line
			for command := range strings.SplitAfterSeq(commands, "; ") {
				if command == "resumint\n" {
					got += s.burst(command)
				} else {
					got += s.paste(command)
				}
			}
		}
	}
	if diff := cmp.Diff(block, got); diff != "" {
		s.t.Fatalf("the commands print something else (-page +shell):\n%s", diff)
	}
}

// burst repeats requests to the fallback limiter until they end before its next token is due. With the longer timeout
// of this test, they do that only when the circuit breaker is open.
func (s *shell) burst(command string) (output string) {
	kit.Await(s.t, wait, "a burst that takes less than half a second", func(context.Context) error {
		time.Sleep(time.Second) // The bucket is then full.
		began := time.Now()
		output = s.paste(command)
		if took := time.Since(began); took > time.Second/2 {
			return fmt.Errorf("it took %v", took)
		}
		return nil
	})
	return output
}
