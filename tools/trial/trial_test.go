//go:build wide

package main

import (
	"bytes"
	"context"
	"fmt"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/test/lib/kit"
)

// The examples that are printed show what they say.
func TestTrial_Examples(t *testing.T) {
	for name, redis := range map[string]bool{"embedded store": false, "redis": true} {
		t.Run(name, func(t *testing.T) {
			decisions := new(buffer)
			cfg := testConfig(t, redis, decisions)
			if redis { // Without Redis the examples stop the service, and Envoy must not wait long for that.
				cfg.RedisTimeout = 500 * time.Millisecond
			}
			s := startTrial(t, cfg)
			examples, err := s.examples()
			if err != nil {
				t.Fatal(err)
			}
			shows(t, examples[0], `HTTP/1.1 200 `, `x-ratelimit-remaining: 12`)
			shows(t, examples[0], `HTTP/1.1 200 `, `x-ratelimit-remaining: 4`)
			shows(t, examples[0], `HTTP/1.1 429 `, `retry-after: \d+`, `"rate limit exceeded"`)
			shows(t, examples[1], `HTTP/1.1 200 `, `read 8 page`)
			shows(t, examples[2], `^429 200 200 200 \n$`)
			shows(t, examples[3], `^(200 ){10}`, `429`)
			shows(t, examples[4], `HTTP/1.1 503 `, `\{"detail": "rate limiter unavailable"\}`)
			shows(t, examples[5], `^200 `, `429`)
			shows(t, examples[6], `HTTP/1.1 200 `, `x-ratelimit-remaining`)
			decisions.await(t, "RATE_LIMITED", "/pdftalk/ingest 503", "/resumint/tailor 200")
		})
	}
}

func TestTrial_ExamplesWithQuotas(t *testing.T) {
	cfg := testConfig(t, false, new(buffer))
	cfg.Quotas = "../../deploy/envoy/quotas.yaml"
	s := startTrial(t, cfg)
	examples, err := s.examples()
	if err != nil {
		t.Fatal(err)
	}
	shows(t, examples[0], `HTTP/1.1 200 `, `x-ratelimit-remaining: 12`)
	shows(t, examples[1], `^200 \n(200 ){10}`, `429`)
	shows(t, examples[2], `\n(200 ){5}.*429`)
	shows(t, examples[3], `HTTP/1.1 503 `)
	shows(t, examples[4], `HTTP/1.1 200 `)
	nobody, err := s.headerFile("")
	if err != nil {
		t.Fatal(err)
	}
	for _, path := range []string{"/resumint/tailor", "/pdftalk/ingest"} {
		shows(t, example{"without a tenant", "curl -i http://" + s.Addresses.Edge + path + " -H @" + nobody}, `HTTP/1.1 403 `)
	}
}

func TestTrial_StopLeavesNothing(t *testing.T) {
	s := newTrial(t, true, new(buffer))
	if err := s.stop(); err != nil {
		t.Error(err)
	}
	a := s.Addresses
	for _, addr := range []string{a.Edge, a.EnvoyAdmin, a.GRPC, a.Admin, a.Redis, a.PDFTalk, a.Resumint} {
		if lab.Listens("tcp", addr)(t.Context()) == nil {
			t.Errorf("something still listens on %s", addr)
		}
	}
}

func TestTrial_LeavesNothingRunningWhenItsTerminalCloses(t *testing.T) {
	program, cfg := filepath.Join(t.TempDir(), "trial"), testConfig(t, true, nil)
	kit.Output(t, "go", "build", "-o", program, ".")
	for _, command := range []string{"run --redis", "run --sentinel", "try --redis"} {
		for _, output := range []string{"", " 2>&1 | cat"} {
			policies := cfg.Policies
			if strings.HasPrefix(command, "try") {
				policies = filepath.Join(kit.Root(t), "docs/guides/per-user.yaml")
			}
			term := kit.NewTerminal(t, fmt.Sprintf("cd %q && %q %s --ratelimit %q --policies %q --dir %q%s",
				kit.Root(t), program, command, cfg.RateLimit, policies, t.TempDir(), output))
			term.Await("Ctrl-C")
			term.Close()
			term.AwaitEnd()
		}
	}
}

// A trial that cannot start says why, in the words of the program that failed, and leaves nothing behind.
func TestStart_TellsWhatFailed(t *testing.T) {
	cfg := testConfig(t, false, new(buffer))
	cfg.Policies = filepath.Join(t.TempDir(), "absent.yaml")
	s, err := start(t.Context(), cfg)
	if err == nil {
		t.Fatal(s.stop(), "a trial without policies starts")
	}
	for _, want := range []string{"ratelimit", "absent.yaml"} {
		if !strings.Contains(err.Error(), want) {
			t.Errorf("the error does not say %q: %v", want, err)
		}
	}
}

func TestTrial_WaitTellsWhoDied(t *testing.T) {
	s := newTrial(t, false, new(buffer))
	if err := s.service.Kill(); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), startTimeout)
	defer cancel()
	if err := s.wait(ctx); err == nil || !strings.Contains(err.Error(), "ratelimit") {
		t.Errorf("wait = %v, want an error that names ratelimit", err)
	}
}

func newTrial(t *testing.T, redis bool, decisions *buffer) *trial {
	t.Helper()
	return startTrial(t, testConfig(t, redis, decisions))
}

func startTrial(t *testing.T, cfg config) *trial {
	t.Helper()
	s, err := start(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := s.stop(); err != nil {
			t.Error(err)
		}
	})
	return s
}

func testConfig(t *testing.T, redis bool, decisions *buffer) config {
	t.Helper()
	root := kit.Root(t)
	envoy := kit.EnvoyBinary(t)
	program := kit.Binary(t)
	return config{
		Dir: filepath.Join(t.TempDir(), "My Projects", "größe"), Envoy: envoy, RateLimit: program, Redis: redis,
		Policies: filepath.Join(root, "envoy", "policies"), Decisions: decisions,
	}
}

// shows runs the command of an example in a shell, and looks for the patterns in what it prints.
func shows(t *testing.T, e example, patterns ...string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	out, err := exec.CommandContext(ctx, "sh", "-c", e.command).CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", e.command, err, out)
	}
	for _, pattern := range patterns {
		if !regexp.MustCompile(pattern).Match(out) {
			t.Errorf("%s\nwas to show %s, showed %q\n%s", e.shows, pattern, pattern, out)
		}
	}
}

// buffer is a bytes.Buffer that a child may still write to while the test reads.
type buffer struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (b *buffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.b.Write(p)
}

func (b *buffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.b.String()
}

// await waits until every text of wants was written.
func (b *buffer) await(t *testing.T, wants ...string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), startTimeout)
	defer cancel()
	err := lab.Await(ctx, "decisions to be shown", func(context.Context) error {
		for _, want := range wants {
			if !strings.Contains(b.String(), want) {
				return fmt.Errorf("no %q in:\n%s", want, b)
			}
		}
		return nil
	})
	if err != nil {
		t.Error(err)
	}
}
