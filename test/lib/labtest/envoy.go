package labtest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
)

// EnvoyConfig says how to run Envoy. Program, Config and Admin are required.
type EnvoyConfig struct {
	// Program is its path: EnvoyProgram finds it.
	Program string
	// Config is the path of its configuration, and Admin the host:port of the admin listener in it.
	Config, Admin string
	// Concurrency is the number of its worker threads; the default is 1.
	Concurrency int
	// AccessLog receives what it writes to standard output; nil for its log.
	AccessLog io.Writer
	// LogFile is as in lab.Command.
	LogFile string
}

// StartEnvoy runs Envoy and waits until it is ready. The caller must Stop it.
func StartEnvoy(ctx context.Context, cfg EnvoyConfig) (*lab.Process, error) {
	p, err := lab.Start(lab.Command{
		Name: "envoy", Path: cfg.Program, LogFile: cfg.LogFile, Stdout: cfg.AccessLog,
		Args: []string{
			// Hot restart would let two on one machine take each other for the same Envoy.
			"--disable-hot-restart", "--concurrency", fmt.Sprint(max(1, cfg.Concurrency)),
			"--log-level", "warning", "--config-path", cfg.Config,
			// The access log's; the default is 10 s.
			"--file-flush-interval-msec", "20",
		},
	})
	if err != nil {
		return nil, err
	}
	if err := p.AwaitReady(ctx, lab.HTTPOK("http://"+cfg.Admin+"/ready")); err != nil {
		return nil, errors.Join(err, p.Stop())
	}
	return p, nil
}

// EnvoyProgram is the path of an Envoy that envoy/envoy.yaml was tried with. scripts/envoy.sh fetches it on first use.
func EnvoyProgram(ctx context.Context) (string, error) {
	root, err := Root()
	if err != nil {
		return "", err
	}
	var stderr bytes.Buffer
	cmd := exec.CommandContext(ctx, filepath.Join(root, "scripts", "envoy.sh"))
	cmd.Stderr = &stderr
	path, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("labtest: find Envoy: %w\n%s", err, stderr.String())
	}
	return strings.TrimSpace(string(path)), nil
}
