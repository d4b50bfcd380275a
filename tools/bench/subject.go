package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	"github.com/prometheus/procfs"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/internal/commands/load"
)

// policies has limits that no measurement reaches.
const policies = `domain: bench
policies:
  - endpoint_id: one
    descriptor: [{key: endpoint_id, value: one}, {key: tenant}]
    fixed_window: {limit: 6000, window: 1min}
    fail_mode: fail_closed
  - endpoint_id: daily
    descriptor: [{key: endpoint_id, value: daily}, {key: tenant}]
    limits: [{token_bucket: {rate: 100/s}}, {fixed_window: {limit: 1000000, window: 1d}}]
    fail_mode: fail_closed
  - endpoint_id: hot
    descriptor: [{key: endpoint_id, value: hot}, {key: tenant}]
    fixed_window: {limit: 1000000000, window: 1h}
    fail_mode: fail_closed
`

// peerConfig has the corresponding limits for envoyproxy/ratelimit.
const peerConfig = `domain: bench
descriptors:
  - key: endpoint_id
    value: one
    descriptors: [{key: tenant, rate_limit: {unit: minute, requests_per_unit: 6000}}]
  - key: endpoint_id
    value: daily
    descriptors: [{key: tenant, rate_limit: {unit: day, requests_per_unit: 1000000}}]
  - key: endpoint_id
    value: hot
    descriptors: [{key: tenant, rate_limit: {unit: hour, requests_per_unit: 1000000000}}]
`

// manyKeys is so large that no key is hot, and every request goes to Redis.
const manyKeys = 10_000

// workload is a policy and the number of keys that requests are spread over.
type workload struct {
	name, endpoint string
	keys           int
}

var (
	oneLimit   = workload{"one limit", "one", manyKeys}
	dailyQuota = workload{"a rate and a daily quota", "daily", manyKeys}
	oneHotKey  = workload{"one hot key", "hot", 1}
)

// descriptors returns those of a request to k. The peer needs one for each limit.
func (w workload) descriptors(k kind) [][]load.Entry {
	const tenant = "t" + load.KeyPlaceholder
	if k.peer && w == dailyQuota {
		return append(descriptor(oneLimit.endpoint, tenant), descriptor(w.endpoint, tenant)...)
	}
	return descriptor(w.endpoint, tenant)
}

// kind is a service to measure.
type kind struct {
	name     string
	peer     bool     // it is envoyproxy/ratelimit
	released bool     // it is an earlier release of our service
	dropIn   bool     // it is our service with the files and descriptors of the peer
	env      []string // environment variables of either service

	extra        extraLimits
	rules        ruleSet // if there are any, it has no other limits
	envoyVersion string  // for the generated filters; empty for the default
}

// extraLimits are those that a flood runs into.
type extraLimits struct {
	policies, peerConfig string                      // They continue the constants with these names.
	filters              func(timeout string) string // Envoy's for peerConfig
}

var (
	ours      = kind{name: "this service"}
	earlier   = kind{name: "earlier release", released: true}
	plainPeer = kind{name: "peer", peer: true}
	tunedPeer = kind{
		name: "tuned peer", peer: true, env: []string{"REDIS_PIPELINE_WINDOW=150us", "REDIS_POOL_SIZE=2", "GOGC=400"},
	}
)

// policies returns the policy file of our service.
func (k kind) policies() string {
	if k.rules.count > 0 {
		return k.rules.policies()
	}
	return policies + k.extra.policies
}

// peerConfig returns the same limits for envoyproxy/ratelimit.
func (k kind) peerConfig() string {
	if k.rules.count > 0 {
		return k.rules.peerConfig()
	}
	return peerConfig + k.extra.peerConfig
}

// withPeer appends the peer, if there is a binary of it.
func (b *bench) withPeer(peer kind, kinds ...kind) []kind {
	if b.peer == "" {
		return kinds
	}
	return append(kinds, peer)
}

// inTurns starts and prepares the services. Then they take turns at being measured, in shuffled order.
func (b *bench) inTurns(
	ctx context.Context, kinds []kind, turns int, prepare, measure func(*subject) error,
) (err error) {
	var subjects []*subject
	defer func() {
		for _, s := range subjects {
			err = errors.Join(err, s.stop())
		}
	}()
	for _, k := range kinds {
		s, err := b.start(ctx, k)
		if err != nil {
			return err
		}
		subjects = append(subjects, s)
		if err := prepare(s); err != nil {
			return errors.Join(fmt.Errorf("%s: %w", s.name, err), s.server.Exited())
		}
	}
	for range turns {
		for _, i := range rand.Perm(len(subjects)) {
			if err := measure(subjects[i]); err != nil {
				return fmt.Errorf("%s: %w", subjects[i].name, err)
			}
		}
	}
	return nil
}

// subject is a running service with its Redis.
type subject struct {
	kind
	addr, admin string
	server      *lab.Process
	redis       *lab.Standalone

	// startEnvoy sets these.
	edge    string
	envoy   *lab.Process
	backend *httptest.Server
}

// start starts a service and returns when it allows calls. One with rules gets an Envoy, and may not be ready yet.
func (b *bench) start(ctx context.Context, k kind) (_ *subject, err error) {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	addrs, err := lab.FreeAddresses(2)
	if err != nil {
		return nil, err
	}
	s := &subject{kind: k, addr: addrs[0], admin: addrs[1]}
	defer func() {
		if err != nil {
			err = errors.Join(fmt.Errorf("%s: %w", k.name, err), s.stop())
		}
	}()
	dir, err := os.MkdirTemp(b.dir, "redis")
	if err != nil {
		return nil, err
	}
	s.redis, err = lab.StartStandalone(ctx, lab.Config{Dir: dir, Server: b.redis, RedisLines: []string{"maxmemory 0"}})
	if errors.Is(err, exec.ErrNotFound) {
		return nil, fmt.Errorf("%w (scripts/needs.sh redis-server installs it)", err)
	}
	if err != nil {
		return nil, err
	}
	if k.peer || k.dropIn {
		err = b.startWithPeerFiles(s)
	} else {
		err = b.startService(ctx, s)
	}
	if err != nil {
		return nil, err
	}
	if k.rules.count > 0 {
		return s, b.startEnvoy(ctx, s, "5s")
	}
	return s, lab.Await(ctx, k.name+" to decide", func(ctx context.Context) error {
		report, err := load.Run(ctx, load.Config{
			Target: s.addr, Connections: 1, Streams: 1, Requests: 1, Timeout: time.Second,
			Domain: "bench", Descriptors: descriptor(oneLimit.endpoint, "first"),
		})
		if err == nil && (report.All.Admitted != 1 || report.All.Degraded != 0) {
			err = fmt.Errorf("it answers %+v", report.All.Answers)
		}
		return err
	})
}

// program returns the binary of a service.
func (b *bench) program(k kind) string {
	if k.peer {
		return b.peer
	}
	if k.released {
		return b.release
	}
	return b.binary
}

func (b *bench) startService(ctx context.Context, s *subject) error {
	dir, err := os.MkdirTemp(b.dir, "service")
	if err != nil {
		return err
	}
	service, err := lab.StartService(ctx, lab.ServiceConfig{
		Program: b.program(s.kind), GRPC: s.addr, Admin: s.admin, Policies: s.policies(), Dir: dir,
		Flags: []string{"--log-level", "error", "--redis", s.redis.URL()}, Env: s.env,
	})
	if err == nil {
		s.server = service.Process
	}
	return err
}

// process is one whose CPU time is measured, and the column for that.
type process struct {
	column string
	pid    int
}

// cpuTimes returns what the processes have used so far, by their columns. It adds up the schedstat of their threads,
// because the stat of a process counts in steps of 10 ms.
func cpuTimes(processes []process) (map[string]time.Duration, error) {
	times := map[string]time.Duration{}
	for _, p := range processes {
		threads, err := procfs.AllThreads(p.pid)
		if err != nil {
			return nil, err
		}
		for _, thread := range threads {
			stat, err := thread.Schedstat()
			if err != nil {
				return nil, err
			}
			times[p.column] += time.Duration(stat.RunningNanoseconds)
		}
	}
	return times, nil
}

// recordCPU calls send, and adds the CPU time that each process has used for one request, and their sum.
func (s *subject) recordCPU(f figures, send func() (requests int, err error)) error {
	processes := []process{{serviceCPU, s.server.PID()}, {redisCPU, s.redis.Data().PID()}}
	if s.envoy != nil {
		processes = append(processes, process{envoyCPU, s.envoy.PID()})
	}
	before, err := cpuTimes(processes)
	if err != nil {
		return err
	}
	requests, err := send()
	if err != nil {
		return err
	}
	after, err := cpuTimes(processes)
	if err != nil {
		return err
	}
	total := 0.0
	for column := range after {
		each := 1e6 * (after[column] - before[column]).Seconds() / float64(requests)
		f.add(column, each)
		total += each
	}
	f.add(totalCPU, total)
	return nil
}

// stop ends all processes. The service is killed, because one that waits for a dead Redis may never end by itself.
func (s *subject) stop() error {
	var errs []error
	if s.envoy != nil {
		errs = append(errs, s.envoy.Kill())
	}
	if s.backend != nil {
		s.backend.Close()
	}
	if s.server != nil {
		errs = append(errs, s.server.Kill())
	}
	if s.redis != nil {
		errs = append(errs, s.redis.Close())
	}
	return errors.Join(errs...)
}

func descriptor(endpoint, tenant string) [][]load.Entry {
	return [][]load.Entry{{{Key: "endpoint_id", Value: endpoint}, {Key: "tenant", Value: tenant}}}
}

// startWithPeerFiles starts the peer, or our service in drop-in mode.
func (b *bench) startWithPeerFiles(s *subject) error {
	root, err := os.MkdirTemp(b.dir, "runtime")
	if err != nil {
		return err
	}
	dir := filepath.Join(root, "peer", "config")
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	if err := os.WriteFile(filepath.Join(dir, "bench.yaml"), []byte(s.peerConfig()), 0o600); err != nil {
		return err
	}
	httpAddr, err := lab.FreeAddresses(1)
	if err != nil {
		return err
	}
	env := append([]string{
		"GRPC_HOST=127.0.0.1", "GRPC_PORT=" + port(s.addr), "HOST=127.0.0.1", "PORT=" + port(httpAddr[0]),
		"DEBUG_HOST=127.0.0.1", "DEBUG_PORT=" + port(s.admin),
		"REDIS_SOCKET_TYPE=tcp", "REDIS_URL=" + s.redis.Data().Addr(), "REDIS_TIMEOUT=20ms",
		"RUNTIME_ROOT=" + root, "RUNTIME_SUBDIRECTORY=peer", "RUNTIME_WATCH_ROOT=false",
		"USE_STATSD=false", "DISABLE_STATS=true", "LOG_LEVEL=error",
	}, s.env...)
	s.server, err = lab.Start(lab.Command{Name: s.name, Path: b.program(s.kind), Env: env, Drop: "RATELIMIT_"})
	return err
}
