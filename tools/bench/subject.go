package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"runtime/debug"
	"time"

	rls "github.com/envoyproxy/go-control-plane/envoy/service/ratelimit/v3"
	"google.golang.org/grpc"

	"github.com/honestlimit/ratelimit/internal/intake"
	"github.com/honestlimit/ratelimit/internal/lab"
	"github.com/honestlimit/ratelimit/internal/server"
	"github.com/honestlimit/ratelimit/internal/tools/load"
)

// policies has limits that no measurement reaches, except for flood.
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
  - endpoint_id: flood
    descriptor: [{key: endpoint_id, value: flood}, {key: tenant}]
    token_bucket: {rate: 100/s, burst: 100}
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
	oneLimit   = workload{"One limit, 10,000 keys", "one", manyKeys}
	dailyQuota = workload{"A rate and a daily quota, 10,000 keys", "daily", manyKeys}
	oneHotKey  = workload{"One limit, one hot key", "hot", 1}
	overLimit  = workload{"One hot key over its limit", "flood", 1}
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
	redis    bool     // it keeps its limits there
	peer     bool     // it is envoyproxy/ratelimit
	released bool     // it is an earlier release of our service
	matched  int      // its policies with match, for which Envoy's configuration is generated
	settings []string // flags of our service, or environment variables of the peer
	flooded  bool     // it also has the limits of flood.go
	env      []string // environment variables of either service
}

var (
	constant  = kind{name: "constant answer"}
	inMemory  = kind{name: "this service, in memory"}
	ours      = kind{name: "this service, Redis", redis: true}
	earlier   = kind{name: "earlier release, Redis", redis: true, released: true}
	plainPeer = kind{name: "envoyproxy/ratelimit", redis: true, peer: true}
	tunedPeer = kind{
		name: "envoyproxy/ratelimit, tuned", redis: true, peer: true,
		settings: []string{"REDIS_PIPELINE_WINDOW=150us", "REDIS_POOL_SIZE=2", "GOGC=400"},
	}
)

// withPeers adds both settings of the peer, if there is one.
func (b *bench) withPeers(kinds ...kind) []kind {
	if b.peer == "" {
		return kinds
	}
	return append(kinds, plainPeer, tunedPeer)
}

// subject is a running service with its Redis.
type subject struct {
	kind
	addr, admin string
	server      *lab.Process
	redis       *lab.Standalone // nil if it needs none
}

// start starts a service and returns when it admits requests.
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
	if k.redis {
		dir, err := os.MkdirTemp(b.dir, "redis")
		if err != nil {
			return nil, err
		}
		s.redis, err = lab.StartStandalone(ctx, lab.Config{Dir: dir, RedisLines: []string{"maxmemory 0"}})
		if errors.Is(err, exec.ErrNotFound) {
			return nil, fmt.Errorf("%w (scripts/needs.sh redis-server installs it)", err)
		}
		if err != nil {
			return nil, err
		}
	}
	switch {
	case k.name == constant.name:
		err = s.startConstant()
	case k.peer:
		err = b.startPeer(s)
	default:
		err = b.startService(ctx, s)
	}
	if err != nil {
		return nil, err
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

// program returns the binary of our service.
func (b *bench) program(k kind) string {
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
	flags := append([]string{"--log-level", "error"}, s.settings...)
	if s.redis != nil {
		flags = append(flags, "--redis", s.redis.URL())
	}
	service, err := lab.StartService(ctx, lab.ServiceConfig{
		Program: b.program(s.kind), GRPC: s.addr, Admin: s.admin, Policies: s.policies(), Dir: dir,
		Flags: flags, Env: s.env,
	})
	if err == nil {
		s.server = service.Process
	}
	return err
}

func (s *subject) startConstant() error {
	self, err := os.Executable()
	if err == nil {
		s.server, err = lab.Start(lab.Command{Name: s.name, Path: self, Args: []string{"constant", s.addr}})
	}
	return err
}

// process is one whose CPU time is measured, and the column for that.
type process struct {
	column string
	pid    int
}

// processes returns the service, and its Redis if it runs.
func (s *subject) processes() []process {
	list := []process{{serviceCPU, s.server.PID()}}
	if s.redis != nil && s.redis.Data().Running() {
		list = append(list, process{redisCPU, s.redis.Data().PID()})
	}
	return list
}

// stop ends both processes. The service is killed, because one that waits for a dead Redis may never end by itself.
func (s *subject) stop() error {
	var errs []error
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

// constantServer allows every request.
type constantServer struct {
	rls.UnimplementedRateLimitServiceServer
}

func (constantServer) ShouldRateLimit(context.Context, *rls.RateLimitRequest) (*rls.RateLimitResponse, error) {
	return &rls.RateLimitResponse{OverallCode: rls.RateLimitResponse_OK}, nil
}

// serveConstant runs in a process of its own, so that its CPU time can be told from the load generator's.
func serveConstant(ctx context.Context, addr string) error {
	listener, err := net.Listen("tcp", addr)
	if err != nil {
		return err
	}
	if os.Getenv("GOGC") == "" {
		debug.SetGCPercent(400) // paceCollector in cmd/ratelimit sets this for a small heap.
	}
	srv := grpc.NewServer(server.GRPCOptions(intake.Config{}, nil)...)
	rls.RegisterRateLimitServiceServer(srv, constantServer{})
	defer context.AfterFunc(ctx, srv.Stop)()
	return srv.Serve(listener)
}

func (b *bench) startPeer(s *subject) error {
	dir := filepath.Join(b.dir, "peer", "config")
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	config := peerConfig
	if s.flooded {
		config += peerFloodConfig
	}
	if err := os.WriteFile(filepath.Join(dir, "bench.yaml"), []byte(config), 0o600); err != nil {
		return err
	}
	host, port, err := net.SplitHostPort(s.addr)
	if err != nil {
		return err
	}
	env := append([]string{
		"GRPC_HOST=" + host, "GRPC_PORT=" + port, "HOST=" + host, "PORT=0", "DEBUG_HOST=" + host, "DEBUG_PORT=0",
		"REDIS_SOCKET_TYPE=tcp", "REDIS_URL=" + s.redis.Data().Addr(), "REDIS_TIMEOUT=20ms",
		"RUNTIME_ROOT=" + b.dir, "RUNTIME_SUBDIRECTORY=peer", "RUNTIME_WATCH_ROOT=false",
		"USE_STATSD=false", "DISABLE_STATS=true", "LOG_LEVEL=error",
	}, s.settings...)
	s.server, err = lab.Start(lab.Command{Name: s.name, Path: "env", Args: append(env, b.peer), Env: s.env})
	return err
}
