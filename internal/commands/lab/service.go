package lab

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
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
