package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log"
	"net"
	"net/http"
	"os/signal"
	"sync"
	"syscall"
	"time"

	"github.com/rs/zerolog"

	"github.com/honestlimit/ratelimit/internal/engine/usage"
	"github.com/honestlimit/ratelimit/internal/explain/console"
	"github.com/honestlimit/ratelimit/internal/observe/problems"
	"github.com/honestlimit/ratelimit/internal/observe/summary"
	"github.com/honestlimit/ratelimit/internal/observe/telemetry"
	"github.com/honestlimit/ratelimit/internal/server"
	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// maxLookups is how many look-ups can wait for Redis at a time.
const maxLookups = 16

type consoleCmd struct {
	Replicas []string `arg:"" name:"ADMIN" help:"Admin address of the replicas: host:port, unix:PATH or a URL. A DNS name stands for all its addresses."`

	Listen    string   `default:"127.0.0.1:9091" placeholder:"ADDRESS" help:"Address of the pages, which have no login (${default})."`
	AdminName []string `placeholder:"HOST" help:"Public DNS name under which the pages are reached. May be repeated."`
	Metrics   string   `placeholder:"ADDRESS" help:"Address for Prometheus. It has only /metrics, with the problems that no single replica can see."`
	Policies  []string `sep:"none" placeholder:"PATH" help:"Policy file or directory that the replicas run with, for look-ups and names. Repeatable."`
	Names     string   `placeholder:"FILE" help:"Clients to show by name, one per line, or by a label after a tab. Needs --policies."`
	redisFlags
}

// Help implements kong.HelpProvider.
func (consoleCmd) Help() string {
	return `Serves read-only pages for all replicas: whether limits are enforced, what needs a person, who is denied, and
why. With --policies and --redis, a look-up shows each limit of a client with its usage.

  ratelimit console ratelimit:9090
  ratelimit console 10.0.0.1:9090 10.0.0.2:9090 --policies policies/ --redis redis://redis:6379 --names tenants.txt

The replicas list clients only if they run with --top. The names are hashed here, and never sent.`
}

// Run serves the pages until a signal arrives.
func (c *consoleCmd) Run(s *streams, env environment) error {
	redis, err := c.deployment(env)
	hasPolicies := cmp.Or(c.Policies...) != ""
	if err := errors.Join(err, refuse(c.Names != "" && !hasPolicies, "--names: needs --policies")); err != nil {
		return &usageError{command: "console", err: err}
	}
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	cfg := console.Config{Read: console.Replicas(c.Replicas), Policies: func() *policy.Set { return nil }}
	if hasPolicies {
		source, err := loadForConsole(s, c.Policies)
		if err != nil {
			return fmt.Errorf("--policies: %w", err)
		}
		go source.Watch(ctx)
		cfg.Policies = source.Current
		cfg.Files = console.PolicyFiles{Format: limitFiles(), Paths: c.Policies, Status: source.Status}
	}
	if c.Names != "" {
		if cfg.Names, err = console.OpenNames(c.Names); err != nil {
			return fmt.Errorf("--names: %w", err)
		}
		if warning := cfg.Names.Warning(nil, nil); warning != "" {
			fmt.Fprintln(s.err, "warning:", warning)
		}
	}
	if c.Redis != "" {
		store, closeStore, err := server.OpenStore(server.StoreConfig{
			Redis: redis, Connections: 1, Budget: time.Second, DryRun: true, Breaker: failure.BreakerConfig{NoEarlyEnd: true},
		})
		if err != nil {
			return fmt.Errorf("--redis: %w", err)
		}
		defer closeStore()
		cfg.Keyspace, cfg.KeyPrefix = redis.Keyspace(), redis.KeyPrefix
		cfg.Usage = &usage.Reader{Store: store, Timeout: time.Second, Throttle: usage.NewThrottle(maxLookups)}
	}
	stopReports, err := c.reportProblems(ctx, cfg.Read)
	if err != nil {
		return err
	}
	defer stopReports()
	return c.serve(ctx, s, console.New(cfg))
}

// loadForConsole accepts files with errors, because the console is needed most after a bad edit.
func loadForConsole(s *streams, paths []string) (*policy.Source, error) {
	source, err := policy.NewSourceOf(limitFiles(), paths, nil)
	if err != nil {
		return nil, err
	}
	err = source.Load()
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, fs.ErrPermission) {
		return nil, err
	} else if err != nil {
		fmt.Fprintf(s.err, "warning: --policies: look-ups and names wait until these errors are corrected:\n%v\n", err)
		source.Reload() // It loads the other domains.
	}
	return source, nil
}

// reportProblems gives the log and Prometheus the problems of the first page, until stop is called.
func (c *consoleCmd) reportProblems(
	ctx context.Context, read func(context.Context, summary.Query) *summary.Service,
) (stop func(), err error) {
	ctx, cancel := context.WithCancel(ctx)
	find := func() []summary.Problem { return read(ctx, summary.Query{}).Problems }
	var workers sync.WaitGroup
	if c.Metrics != "" {
		l, err := new(net.ListenConfig).Listen(ctx, "tcp", c.Metrics)
		if err != nil {
			cancel()
			return nil, fmt.Errorf("--metrics: %w", err)
		}
		mux := http.NewServeMux()
		mux.Handle("GET /metrics", telemetry.ConsoleMetrics(problems.ConsoleSeries(), find))
		workers.Go(func() { _ = serveHTTP(ctx, l, mux) }) // Prometheus notices if that fails.
	}
	out := telemetry.NewLogWriter(separateStderr())
	workers.Go(func() { telemetry.LogProblems(ctx, telemetry.NewLogger(out, "auto", zerolog.InfoLevel), find) })
	return func() { cancel(); workers.Wait(); out.Close(time.Second) }, nil
}

func (c *consoleCmd) serve(ctx context.Context, s *streams, pages http.Handler) error {
	l, err := new(net.ListenConfig).Listen(ctx, "tcp", c.Listen)
	if err != nil {
		return fmt.Errorf("--listen: %w", err)
	}
	if at, ok := l.Addr().(*net.TCPAddr); ok && !at.IP.IsLoopback() {
		fmt.Fprintln(s.err, "warning: the console has no login, so anyone who can reach --listen can read every page")
	}
	fmt.Fprintf(s.out, "The console is at http://%s/\n", l.Addr())
	names := append(c.AdminName, c.Listen)
	err = serveHTTP(ctx, l, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.URL.Path == "/healthz":
			fmt.Fprintln(w, "alive")
		case console.IsOwnName(r.Host, names):
			pages.ServeHTTP(w, r)
		default:
			http.Error(w, "Unknown host name. Use the IP address of the console, or start it with --admin-name.",
				http.StatusMisdirectedRequest)
		}
	}))
	if err != nil {
		return fmt.Errorf("--listen: %w", err)
	}
	return nil
}

// serveHTTP returns nil when ctx ends.
func serveHTTP(ctx context.Context, l net.Listener, handler http.Handler) error {
	web := &http.Server{
		Handler:     handler,
		ReadTimeout: 10 * time.Second, WriteTimeout: 30 * time.Second, IdleTimeout: time.Minute, MaxHeaderBytes: 16 << 10,
		ErrorLog: log.New(io.Discard, "", 0), // It would name the addresses of visitors.
	}
	defer context.AfterFunc(ctx, func() { web.Close() })()
	if err := web.Serve(l); !errors.Is(err, http.ErrServerClosed) {
		return err
	}
	return nil
}
