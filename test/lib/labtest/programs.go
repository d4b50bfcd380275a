package labtest

import (
	"context"
	"testing"
	"time"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
)

// startTimeout is longer than Timeout, because thousands of policies take seconds of CPU time to load.
const startTimeout = 5 * time.Minute

// NewService is lab.StartService for a test. The default of Program is what BuildService makes.
func NewService(t testing.TB, cfg lab.ServiceConfig) *lab.Service {
	t.Helper()
	if cfg.Dir == "" {
		cfg.Dir = t.TempDir()
	}
	if cfg.Program == "" {
		var err error
		if cfg.Program, err = BuildService(); err != nil { // which may take longer than a start
			t.Fatal(err)
		}
	}
	ctx, cancel := context.WithTimeout(t.Context(), startTimeout)
	defer cancel()
	s, err := lab.StartService(ctx, cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { stop(t, s.Process) })
	return s
}

// stop ends the process, and shows the end of its log if the test has failed.
func stop(t testing.TB, p *lab.Process) {
	t.Helper()
	if err := p.Stop(); err != nil {
		t.Error(err)
	}
	if t.Failed() {
		t.Logf("the log of %s ends with:\n%s", p.Name(), p.Tail())
	}
}

// NewEnvoy is StartEnvoy for a test, which finds Program itself.
func NewEnvoy(t testing.TB, cfg EnvoyConfig) *lab.Process {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), startTimeout)
	defer cancel()
	path, err := EnvoyProgram(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	cfg.Program = path
	p, err := StartEnvoy(ctx, cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { stop(t, p) })
	return p
}
