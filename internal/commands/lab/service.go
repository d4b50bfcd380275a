package lab

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"syscall"
)

// ServiceConfig says how to run `ratelimit serve`.
type ServiceConfig struct {
	// Program is the path of ratelimit, and is required. Args come before "serve".
	Program string
	Args    []string
	// GRPC and Admin are the host:port where it listens; the default is free ports of 127.0.0.1.
	GRPC, Admin string
	// Policies is the text of its policy file, which is put into Dir. Leave it empty if Flags name one.
	Policies, Dir string
	// Flags are further flags of serve; they override those that StartService sets.
	Flags []string
	// Env are variables, name=value. Those of the caller that begin with RATELIMIT_ are for another service, and dropped.
	Env []string
	// LogFile is as in Command.
	LogFile string
}

// Service is a running `ratelimit serve`.
type Service struct {
	*Process
	// GRPC is the host:port that Envoy asks, Admin that of /metrics, /state and so on.
	GRPC, Admin string
}

// StartService runs the service and waits until it is ready. The caller must Stop it.
func StartService(ctx context.Context, cfg ServiceConfig) (*Service, error) {
	addrs, err := FreeAddresses(2)
	if err != nil {
		return nil, err
	}
	s := &Service{GRPC: cmp.Or(cfg.GRPC, addrs[0]), Admin: cmp.Or(cfg.Admin, addrs[1])}
	// Nobody has to be told first that this replica is going.
	args := append(cfg.Args, "serve", "--grpc", s.GRPC, "--admin", s.Admin, "--drain-delay", "0s")
	if cfg.Policies != "" {
		path := filepath.Join(cfg.Dir, "policies.yaml")
		if err := os.WriteFile(path, []byte(cfg.Policies), 0o600); err != nil {
			return nil, fmt.Errorf("lab: %w", err)
		}
		args = append(args, "--policies", path)
	}
	s.Process, err = Start(Command{
		Name: "ratelimit serve", Path: cfg.Program, Args: append(args, cfg.Flags...), Env: cfg.Env, Drop: "RATELIMIT_",
		LogFile: cfg.LogFile,
	})
	if err != nil {
		return nil, err
	}
	if err := s.AwaitReady(ctx, HTTPOK("http://"+s.Admin+"/readyz")); err != nil {
		return nil, errors.Join(err, s.Stop())
	}
	return s, nil
}

// BuildService builds the service from this checkout, once for each process, and returns its path. Test programs that
// run at the same time share the file, which the go command leaves alone while it is up to date.
var BuildService = sync.OnceValues(func() (string, error) {
	root, err := Root()
	if err != nil {
		return "", err
	}
	dir := filepath.Join(root, ".cache", "test")
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return "", fmt.Errorf("lab: %w", err)
	}
	lock, err := os.Create(filepath.Join(dir, "lock"))
	if err != nil {
		return "", fmt.Errorf("lab: %w", err)
	}
	defer lock.Close()
	if err := syscall.Flock(int(lock.Fd()), syscall.LOCK_EX); err != nil {
		return "", fmt.Errorf("lab: wait for another build: %w", err)
	}
	path := filepath.Join(dir, "ratelimit")
	cmd := exec.Command("go", "build", "-o", path, "./cmd/ratelimit")
	cmd.Dir = root
	if out, err := cmd.CombinedOutput(); err != nil {
		return "", fmt.Errorf("lab: build the service: %w\n%s", err, out)
	}
	return path, nil
})
