package guides_test

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
	"github.com/honestlimit/ratelimit/test/lib/playground"
)

const prompt = "$ "

// transcript runs the commands of a console block against a new playground. It returns them, each with its output.
func transcript(t *testing.T, console string, cfg playground.Config) (text string) {
	checkout := t.TempDir() // The commands may edit the policies.
	kit.Check(t, os.CopyFS(filepath.Join(checkout, "docs"), os.DirFS(root+"docs")))
	term := newTerminal(t, checkout, startPlayground(t, checkout, cfg))
	for line := range strings.Lines(console) {
		if command, ok := strings.CutPrefix(line, prompt); ok {
			text += line + term.run(strings.TrimSpace(command))
		}
	}
	return text
}

func startPlayground(t *testing.T, checkout string, cfg playground.Config) *playground.Playground {
	var warnings strings.Builder
	policies := cfg.Policies
	cfg.Dir, cfg.Policies = filepath.Join(checkout, ".cache/try"), filepath.Join(checkout, policies)
	cfg.Envoy, cfg.RateLimit, cfg.FreePorts, cfg.Warnings = kit.EnvoyBinary(t), kit.Binary(t), true, &warnings
	ctx, cancel := context.WithTimeout(t.Context(), labtest.Timeout)
	defer cancel()
	p, err := playground.Start(ctx, cfg)
	if err != nil {
		t.Fatalf("%v\n%s", err, &warnings)
	}
	t.Cleanup(func() {
		if err := p.Stop(); err != nil {
			t.Error(err)
		}
	})
	if strings.Contains(warnings.String(), policies) {
		t.Errorf("ratelimit generate warns of the policies:\n%s", &warnings)
	}
	if generated, err := os.ReadFile(filepath.Join(cfg.Dir, "envoy.limited.yaml")); err == nil { // RLQS alone needs none.
		kit.Lint(t, cfg.Policies, string(generated))
	}
	return p
}

// shell is one process, so that variables and aliases last from one command to the next.
type shell struct {
	t      *testing.T
	input  io.Writer
	pipe   *os.File
	output *bufio.Reader // reads pipe
}

// newShell starts a command that has the context of the test.
func newShell(t *testing.T, cmd *exec.Cmd) *shell {
	output, writer, err := os.Pipe()
	kit.Check(t, err)
	defer writer.Close()
	t.Cleanup(func() { output.Close() })
	cmd.Stdout, cmd.Stderr = writer, writer
	input, err := cmd.StdinPipe()
	kit.Check(t, err)
	kit.Check(t, cmd.Start())
	t.Cleanup(func() { _ = cmd.Wait() }) // The end of the context has killed it.
	return &shell{t: t, input: input, pipe: output, output: bufio.NewReader(output)}
}

// run returns what commands print, without the carriage returns of HTTP headers. They cannot read the shell's input.
func (s *shell) run(commands string) string {
	const endOfOutput = '\x04'
	kit.Check(s.t, s.pipe.SetReadDeadline(time.Now().Add(2*labtest.Timeout)))
	fmt.Fprintf(s.input, "{ %s\n} </dev/null\nprintf '%c'\n", commands, endOfOutput)
	text, err := s.output.ReadString(endOfOutput)
	if err != nil {
		s.t.Fatalf("%s: %v\n%s", commands, err, text)
	}
	return strings.ReplaceAll(strings.TrimSuffix(text, string(endOfOutput)), "\r", "")
}

// terminal is a shell beside a playground.
type terminal struct {
	*shell
	addresses map[playground.Port]string
	// background counts the commands that were started with & and not killed. Each holds one request open.
	background int
}

func newTerminal(t *testing.T, dir string, p *playground.Playground) *terminal {
	cmd := exec.CommandContext(t.Context(), "sh")
	path := filepath.Dir(kit.Binary(t)) + ":" + os.Getenv("PATH")
	cmd.Dir, cmd.Env = dir, []string{"PATH=" + path, "HOME=" + dir} // no proxy and no .curlrc
	return &terminal{shell: newShell(t, cmd), addresses: p.Addresses}
}

// run returns what a command prints, once the service has answered its calls.
func (term *terminal) run(command string) string {
	text := term.shell.run(term.withAddresses(command))
	switch {
	case strings.HasSuffix(command, "&"):
		term.background++
	case strings.HasPrefix(command, "kill "):
		term.background--
	}
	term.settle()
	return text
}

var localhost = regexp.MustCompile(`(?:localhost|127\.0\.0\.1):(\d+)`)

// withAddresses replaces the ports of the guides by those of this playground.
func (term *terminal) withAddresses(command string) string {
	return localhost.ReplaceAllStringFunc(command, func(written string) string {
		number, _ := strconv.Atoi(localhost.FindStringSubmatch(written)[1])
		address, ok := term.addresses[playground.Port(number)]
		if !ok {
			term.t.Fatalf("%s is no port of the playground", written)
		}
		return address
	})
}

// settle waits until the service has answered every call that the commands have caused so far. A client does not wait
// for the call at the end of its request, but a reader types more slowly than that arrives. Envoy's statistics tell,
// because the service cannot know of a call that is yet to come.
func (term *terminal) settle() {
	labtest.Eventually(term.t, "only background requests to be open, and at the backend", func() bool {
		return term.stat(`http\.(main|cdn|proxy_protocol)\.downstream_rq_active`) == term.background &&
			term.stat(`cluster\.backend\.upstream_rq_active`) == term.background
	})
	term.awaitWorker()
	calls := term.stat(`cluster\.ratelimit_generated\.upstream_rq_total`)
	labtest.Eventually(term.t, fmt.Sprintf("the service to answer %d calls", calls), func() bool {
		return term.stat(`cluster\.ratelimit_generated\.upstream_rq_completed`) == calls
	})
	labtest.Eventually(term.t, "the access log", func() bool { return term.stat(`filesystem\.write_total_buffered`) == 0 })
}

// awaitWorker returns when Envoy's only worker thread has finished the event that it is handling. It counts a request
// as ended just before it calls the service about that.
func (term *terminal) awaitWorker() {
	conn, err := net.Dial("tcp", term.addresses[playground.Main])
	if err != nil {
		term.t.Fatal(err)
	}
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(labtest.Timeout))
	_ = conn.(*net.TCPConn).CloseWrite() // If this fails, so does the read.
	if _, err := io.ReadAll(conn); err != nil {
		term.t.Fatal(err)
	}
}

// stat adds up the statistics of Envoy whose names match a regular expression.
func (term *terminal) stat(name string) int {
	return kit.Stat(term.t, term.addresses[playground.EnvoyAdmin], name)
}
