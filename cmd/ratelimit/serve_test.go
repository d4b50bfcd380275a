package main

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/signal"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	commonv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/common/ratelimit/v3"
	ratelimitv3 "github.com/envoyproxy/go-control-plane/envoy/service/ratelimit/v3"
	"github.com/rs/zerolog"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/internal/server"
	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

func TestServe_HasNoFlagForThePassword(t *testing.T) {
	t.Parallel()
	got := ratelimit(t, "serve", "--policies", "x", "--redis-password", "s3cret")
	if got.code != 2 || !strings.Contains(got.errOut, "--redis-password") {
		t.Errorf("exit code %d, stderr %q, want the flag to be unknown", got.code, got.errOut)
	}
}

func TestServe_NamesTheFlagAtFault(t *testing.T) {
	t.Parallel()
	policies := policyFile(t, mesh)
	for name, c := range map[string]struct {
		args []string
		code int
		want []string
	}{
		"no policies":      {[]string{}, 2, []string{"--policies"}},
		"no duration":      {[]string{"--policies", policies, "--budget", "20"}, 2, []string{"--budget"}},
		"no such mode":     {[]string{"--policies", policies, "--deny", "maybe"}, 2, []string{"--deny", "over_limit"}},
		"several at once":  {[]string{"--policies", policies, "--budget", "1us", "--redis-connections", "0", "--breaker-failures", "0"}, 2, []string{"--budget", "--redis-connections", "--breaker-failures"}},
		"half a pair":      {[]string{"--policies", policies, "--grpc-cert", "x"}, 2, []string{"--grpc-key"}},
		"redis left out":   {[]string{"--policies", policies, "--redis-username", "x"}, 2, []string{"--redis"}},
		"not a redis URL":  {[]string{"--policies", policies, "--redis", "http://u:s3cret@h"}, 2, []string{"--redis"}},
		"password in URL":  {[]string{"--policies", policies, "--redis", "redis://u:s3cret@h"}, 2, []string{"--redis", "--redis-password-file"}},
		"no such policies": {[]string{"--policies", "/nowhere.yaml"}, 1, []string{"--policies", "/nowhere.yaml"}},
		"no such key":      {[]string{"--policies", policies, "--grpc-cert", "/no.crt", "--grpc-key", "/no.key"}, 1, []string{"--grpc-cert", "/no.crt"}},
		"no such address":  {[]string{"--policies", policies, "--grpc", "127.0.0.1:0", "--admin", "nowhere"}, 1, []string{"--admin"}},
	} {
		got := ratelimit(t, append([]string{"serve"}, c.args...)...)
		if got.code != c.code {
			t.Errorf("%s: exit code %d, want %d", name, got.code, c.code)
		}
		for _, want := range c.want {
			if !strings.Contains(got.errOut, want) {
				t.Errorf("%s: stderr %q does not say %q", name, got.errOut, want)
			}
		}
		if strings.Contains(got.errOut, "s3cret") {
			t.Errorf("%s: stderr %q shows the password", name, got.errOut)
		}
	}
}

func TestServeCmd_Warnings(t *testing.T) {
	quiet := serveCmd{redisFlags: redisFlags{Redis: "redis://h"}, Budget: 20 * time.Millisecond, GRPC: "127.0.0.1:8081", Admin: "localhost:9090"}
	for name, c := range map[string]struct {
		change func(*serveCmd)
		flag   string // "" for none
	}{
		"as it should be":                  {func(*serveCmd) {}, ""},
		"embedded store":                   {func(c *serveCmd) { c.Redis = "" }, "--redis"},
		"budget above the usual":           {func(c *serveCmd) { c.Budget = 40 * time.Millisecond }, "--budget"},
		"plain text for everyone":          {func(c *serveCmd) { c.GRPC = "0.0.0.0:8081" }, "--grpc"},
		"plain text on all addresses":      {func(c *serveCmd) { c.GRPC = ":8081" }, "--grpc"},
		"plain text on a named host":       {func(c *serveCmd) { c.GRPC = "rls.internal:8081" }, "--grpc"},
		"plain text on IPv6 loopback":      {func(c *serveCmd) { c.GRPC = "[::1]:8081" }, ""},
		"plain text on a socket":           {func(c *serveCmd) { c.GRPC = "unix:/run/rls.sock" }, ""},
		"TLS that lets everyone in":        {func(c *serveCmd) { c.GRPC, c.GRPCCert = ":8081", "x" }, "--grpc-client-ca"},
		"mutual TLS":                       {func(c *serveCmd) { c.GRPC, c.GRPCCert, c.GRPCClientCA = ":8081", "x", "y" }, ""},
		"admin port that others can reach": {func(c *serveCmd) { c.Admin = "10.0.0.1:9090" }, "--admin"},
	} {
		flags := quiet
		c.change(&flags)
		got := flags.warnings()
		if c.flag == "" && len(got) > 0 || c.flag != "" && (len(got) != 1 || got[0].Flag != c.flag) {
			t.Errorf("%s: warnings are %v, want %q", name, got, c.flag)
		}
	}
}

// tenant is an identity; nothing the service says may show it.
const tenant = "tenant-Zx81"

// search looks for identities and secrets in everything that the service says.
func (s *service) search(t *testing.T, secrets ...string) {
	t.Helper()
	kit.WantNotLogged(t, s.Process, secrets...)
	for _, page := range []string{"/", "/metrics", "/policies", "/state"} {
		_, text := s.get(t, page)
		for _, secret := range secrets {
			if strings.Contains(text, secret) {
				t.Errorf("%s shows %q", page, secret)
			}
		}
	}
}

func TestServe_DecidesOnTheEmbeddedStore(t *testing.T) {
	t.Parallel()
	s := startServe(t, nil, "--policies", policyFile(t, mesh))
	conn := dial(t, s.GRPC, nil)
	for range 2 {
		mustDecide(t, conn, "pdftalk.ingest", tenant, "ALLOWED")
	}
	got := mustDecide(t, conn, "pdftalk.ingest", tenant, "RATE_LIMITED")
	if got.GetOverallCode() != ratelimitv3.RateLimitResponse_OVER_LIMIT {
		t.Errorf("the third request is answered %v, want OVER_LIMIT", got.GetOverallCode())
	}
	mustDecide(t, conn, "elsewhere", tenant, "ALLOWED") // unmatched
	s.awaitLog(t, map[string]any{
		"level": "warn", "message": "request denied", "endpoint_id": "pdftalk.ingest", "reason": "RATE_LIMITED",
	})
	if _, text := s.get(t, "/metrics"); !strings.Contains(text, `ratelimit_decisions_total{answer="ok",cause="none",`+
		`domain="mesh",endpoint_id="pdftalk.ingest",reason="ALLOWED"} 2`) ||
		!strings.Contains(text, `ratelimit_unmatched_total{domain="mesh"} 1`) {
		t.Errorf("metrics do not count the requests:\n%s", text)
	}
	if _, text := s.get(t, "/state"); !strings.Contains(strings.Join(strings.Fields(text), ""),
		`"last_unmatched":[{"domain":"mesh","keys":["endpoint_id","tenant"],"last":`) {
		t.Errorf("/state does not show the unmatched descriptor:\n%s", text)
	}
	s.search(t, tenant)
}

func TestServe_TellsWhatItEnforcesAndWarns(t *testing.T) {
	t.Parallel()
	s := startServe(t, nil, "--policies", policyFile(t, mesh))
	s.awaitLog(t, map[string]any{
		"message": "policy", "endpoint_id": "resumint.tailor", "limit": "1 per hour, burst 5",
		"without_redis": "the fallback limiter allows a total of 3 per hour in each service replica", "descriptor": "endpoint_id=resumint.tailor, tenant=*",
	})
	s.awaitLog(t, map[string]any{"message": "enforcing", "domain": "mesh", "policies": 2.0})
	s.awaitLog(t, map[string]any{"level": "warn", "flag": "--redis"})
	if line := s.awaitLog(t, map[string]any{"message": "serving"}); line["store"] != "memory of this process" ||
		line["budget"] != "20ms" {
		t.Errorf("the first line is %v", line)
	}
}

func TestServe_ShowsItselfOnTheAdminPort(t *testing.T) {
	t.Parallel()
	s := startServe(t, nil, "--policies", policyFile(t, mesh))
	for path, want := range map[string]int{
		"/healthz": 200, "/readyz": 200, "/metrics": 200, "/policies": 200, "/state": 200, "/": 200, "/other": 404, "/debug/pprof/": 404,
	} {
		if code, body := s.get(t, path); code != want {
			t.Errorf("GET %s = %d, want %d: %s", path, code, want, body)
		}
	}
	if resp, err := http.Post("http://"+s.Admin+"/policies", "", nil); err != nil || resp.StatusCode != http.StatusMethodNotAllowed {
		t.Errorf("POST /policies = %v, %v, want 405", resp, err)
	}
	var page struct {
		Version string
		Domains []struct {
			Name, Version string
			Policies      []struct {
				EndpointID string `json:"endpoint_id"`
				Limit      string
				FailMode   string `json:"fail_mode"`
				Fallback   string `json:"fallback_rate_per_process"`
			}
		}
	}
	_, body := s.get(t, "/policies")
	if err := json.Unmarshal([]byte(body), &page); err != nil {
		t.Fatal(err)
	}
	if len(page.Domains) != 1 || len(page.Domains[0].Policies) != 2 || page.Domains[0].Version == "" {
		t.Fatalf("/policies = %s", body)
	}
	if p := page.Domains[0].Policies[1]; p.EndpointID != "resumint.tailor" || p.Limit != "1 per hour, burst 5" ||
		p.FailMode != "fail_open" || p.Fallback != "3/h" {
		t.Errorf("/policies = %s", body)
	}
	var state map[string]any
	_, body = s.get(t, "/state")
	if err := json.Unmarshal([]byte(body), &state); err != nil || state["serving"] != true || state["memory"] == nil {
		t.Errorf("/state = %s, %v", body, err)
	}
}

// A web page may have its own host name resolve to the admin port, but then asks for that name.
func TestServe_AnswersOnlyForItsOwnNames(t *testing.T) {
	t.Parallel()
	s := startServe(t, nil, "--policies", policyFile(t, mesh), "--admin-name", "limits.example.com")
	status := func(host, path string) int {
		t.Helper()
		req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+s.Admin+path, nil)
		if err != nil {
			t.Fatal(err)
		}
		req.Host = host
		resp, err := http.DefaultClient.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		resp.Body.Close()
		return resp.StatusCode
	}
	for _, host := range []string{
		"localhost:9090", "127.0.0.1:9090", "10.1.2.3", "[fd00::1]:9090", "[::1]", "ratelimit:9090",
		"ratelimit.mesh.svc.cluster.local:9090", "ratelimit.mesh.svc:9090", "ratelimit.mesh:9090", "Limits.Example.Com.:9090",
	} {
		if got := status(host, "/state"); got != http.StatusOK {
			t.Errorf("GET /state of %s = %d, want 200", host, got)
		}
	}
	for _, path := range []string{"/", "/policies", "/state"} {
		for _, host := range []string{"evil.com", "evil.com:9090", "127.0.0.1.evil.com", "localhost.evil.github.io"} {
			if got := status(host, path); got != http.StatusMisdirectedRequest {
				t.Errorf("GET %s of %s = %d, want 421", path, host, got)
			}
		}
	}
	for _, path := range []string{"/healthz", "/readyz", "/metrics"} {
		if got := status("evil.com", path); got != http.StatusOK {
			t.Errorf("GET %s of another name = %d, want 200: whoever asks may use any, and learns nothing", path, got)
		}
	}
}

func TestServe_ReadsFlagsFromTheEnvironment(t *testing.T) {
	t.Parallel()
	s := startServe(t, []string{"RATELIMIT_POLICIES=" + policyFile(t, mesh), "RATELIMIT_BUDGET=7ms", "RATELIMIT_DENY=over_limit"})
	if line := s.awaitLog(t, map[string]any{"message": "serving"}); line["budget"] != "7ms" || line["deny"] != "over_limit" {
		t.Errorf("the first line is %v", line)
	}
}

func TestServe_ReloadsOnSIGHUP(t *testing.T) {
	t.Parallel()
	path := policyFile(t, mesh)
	s := startServe(t, nil, "--policies", path)
	if err := s.Signal(syscall.SIGHUP); err != nil {
		t.Fatal(err)
	}
	// The file is as it was, so that only the signal can be the reason for a reload.
	s.awaitLog(t, map[string]any{"message": "policies reloaded", "outcome": "unchanged"})

	conn := dial(t, s.GRPC, nil)
	replace := func(text string) {
		t.Helper()
		if err := os.WriteFile(path+".next", []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		if err := os.Rename(path+".next", path); err != nil {
			t.Fatal(err)
		}
		if err := s.Signal(syscall.SIGHUP); err != nil {
			t.Fatal(err)
		}
	}
	replace(strings.ReplaceAll(mesh, "limit: 2", "limit: none"))
	s.awaitLog(t, map[string]any{
		"level": "error", "message": "policies rejected, the last valid ones stay active", "domain": "mesh",
	})
	if _, body := s.get(t, "/policies"); !strings.Contains(body, "last_error") || !strings.Contains(body, "2 per hour, sliding window") {
		t.Errorf("/policies = %s, want the old policies and the fault", body)
	}
	if code, _ := s.get(t, "/readyz"); code != http.StatusOK {
		t.Errorf("GET /readyz = %d with a faulty file, want 200", code)
	}
	mustDecide(t, conn, "pdftalk.ingest", tenant, "ALLOWED")

	replace(strings.ReplaceAll(mesh, "limit: 2", "limit: 1"))
	s.awaitLog(t, map[string]any{"level": "info", "message": "policies reloaded", "outcome": "installed"})
	mustDecide(t, conn, "pdftalk.ingest", tenant, "RATE_LIMITED")
}

// A request above max_cost is denied without Redis. It must be counted and logged like the others.
func TestServe_CountsWhatCostsTooMuch(t *testing.T) {
	t.Parallel()
	s := startServe(t, nil, "--policies", policyFile(t, mesh))
	got, err := ratelimitv3.NewRateLimitServiceClient(dial(t, s.GRPC, nil)).ShouldRateLimit(t.Context(),
		&ratelimitv3.RateLimitRequest{Domain: "mesh", HitsAddend: 3, Descriptors: request("pdftalk.ingest", tenant)})
	if err != nil || decision(got) != "RATE_LIMITED" {
		t.Fatalf("ShouldRateLimit() = %v, %v, want RATE_LIMITED", got, err)
	}
	if _, text := s.get(t, "/metrics"); !strings.Contains(text, `ratelimit_decisions_total{answer="over_limit",`+
		`cause="cost_above_max",domain="mesh",endpoint_id="pdftalk.ingest",reason="RATE_LIMITED"} 1`) ||
		!strings.Contains(text, `ratelimit_rpcs_total{code="OK"} 1`) {
		t.Errorf("metrics do not count the request:\n%s", text)
	}
	s.awaitLog(t, map[string]any{"level": "warn", "message": "request denied", "cause": "cost_above_max"})
}

// Like Envoy, the clients send requests until the health check fails. None of the requests may fail.
func TestServe_LosesNoRequestOnSIGTERM(t *testing.T) {
	t.Parallel()
	s := startServe(t, nil, "--policies", policyFile(t, mesh), "--drain-delay", "1h")
	conn := dial(t, s.GRPC, nil)
	mustDecide(t, conn, "elsewhere", tenant, "ALLOWED")
	draining, stop := context.WithCancel(t.Context())
	var clients sync.WaitGroup
	for range 4 {
		clients.Go(func() {
			for draining.Err() == nil {
				if _, err := ask(context.Background(), conn, "elsewhere", tenant); err != nil {
					t.Errorf("a request is lost: %v", err)
					return
				}
			}
		})
	}
	if err := s.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	health := grpc_health_v1.NewHealthClient(conn)
	s.await(t, "NOT_SERVING", func(ctx context.Context) error {
		got, err := health.Check(ctx, &grpc_health_v1.HealthCheckRequest{})
		if err == nil && got.GetStatus() != grpc_health_v1.HealthCheckResponse_NOT_SERVING {
			err = fmt.Errorf("health is %v", got.GetStatus())
		}
		return err
	})
	if code, _ := s.get(t, "/readyz"); code != http.StatusServiceUnavailable {
		t.Errorf("GET /readyz = %d while draining, want 503", code)
	}
	mustDecide(t, conn, "elsewhere", tenant, "ALLOWED")
	stop()
	clients.Wait()
	kit.Check(t, s.Signal(syscall.SIGTERM)) // The second signal ends the drain delay.
	s.exited(t)
}

// A request that waits for Redis when the signal comes goes on waiting, and is answered. A client that watches the health
// for ever does not delay the stop.
func TestServe_FinishesRequestsInFlight(t *testing.T) {
	t.Parallel()
	silent, err := net.Listen("tcp", "127.0.0.1:0") // connections open, and nobody ever answers
	if err != nil {
		t.Fatal(err)
	}
	defer silent.Close()
	s := startServe(t, nil, "--policies", policyFile(t, mesh), "--redis", "redis://"+silent.Addr().String(),
		kit.Budget(kit.RedisTimeout), "--breaker-failures", "1000000", "--shutdown-timeout", "30s")
	conn := dial(t, s.GRPC, nil)
	watch, err := grpc_health_v1.NewHealthClient(conn).Watch(t.Context(), &grpc_health_v1.HealthCheckRequest{})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := watch.Recv(); err != nil {
		t.Fatal(err)
	}
	answered := make(chan error, 1)
	var asking sync.WaitGroup
	defer asking.Wait()
	asking.Go(func() {
		_, err := ask(context.Background(), conn, "pdftalk.ingest", tenant)
		answered <- err
	})
	s.await(t, "a request in flight", func(context.Context) error {
		if _, body := s.get(t, "/state"); !strings.Contains(body, `"decisions_in_flight": 1`) {
			return fmt.Errorf("/state = %s", body)
		}
		return nil
	})
	kit.Check(t, s.Signal(syscall.SIGTERM))
	labtest.Eventually(t, "the service to refuse new connections", func() bool {
		probe, err := net.Dial("tcp", s.GRPC)
		if err == nil {
			probe.Close()
		}
		return err != nil
	})
	select {
	case err := <-answered:
		t.Fatalf("the request is answered while it should wait for Redis: %v", err)
	default:
	}
	kit.Check(t, silent.Close()) // This resets the connections, which ends the wait.
	if err := <-answered; status.Code(err) != codes.FailedPrecondition {
		t.Errorf("the request in flight is answered %v, want FAILED_PRECONDITION", err)
	}
	s.exited(t)
	if cut := s.Lines(map[string]any{"message": "requests in flight are cut off"}); len(cut) > 0 {
		t.Error("the stop waited for its hard cap")
	}
}

func TestServe_StopsAtOnceOnASecondSignal(t *testing.T) {
	t.Parallel()
	s := startServe(t, nil, "--policies", policyFile(t, mesh), "--drain-delay", "1h")
	if err := s.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	s.awaitLog(t, map[string]any{"message": "draining"})
	if err := s.Signal(syscall.SIGHUP); err != nil { // is not meant to stop anything
		t.Fatal(err)
	}
	if code, _ := s.get(t, "/healthz"); code != http.StatusOK {
		t.Errorf("GET /healthz = %d while draining, want 200", code)
	}
	if err := s.Signal(syscall.SIGINT); err != nil {
		t.Fatal(err)
	}
	s.exited(t)
}

// A load of many policies may take seconds, and must not keep the service from stopping. No file can block a load, so
// the service runs in the test's own process, where a hook can. The signals go to that process, so the test runs alone.
func TestServe_StopsWhileItReloads(t *testing.T) {
	t.Setenv("GOGC", "100") // Then serve leaves the garbage collector alone.
	reloading, release := make(chan struct{}), make(chan struct{})
	defer close(release)
	var hasStarted atomic.Bool
	admin, notifyOnce := kit.Address(t), sync.OnceFunc(func() { close(reloading) })
	srv, err := server.New(server.Config{
		Policies: policyFile(t, mesh), GRPC: "127.0.0.1:0", Admin: admin,
		BeforeReload: func() {
			if hasStarted.Load() { // The first load must pass.
				notifyOnce()
				<-release
			}
		},
	})
	kit.Check(t, err)
	hasStarted.Store(true)
	defer signal.Reset(syscall.SIGHUP, syscall.SIGINT, syscall.SIGTERM)
	stopped := make(chan error, 1)
	go func() { stopped <- serve(srv, zerolog.Nop()) }()
	kit.AwaitPage(t, admin, "/readyz", "") // By now serve handles the signals.

	kit.Check(t, syscall.Kill(os.Getpid(), syscall.SIGHUP))
	select {
	case <-reloading:
	case <-time.After(testTimeout):
		t.Fatal("SIGHUP starts no reload")
	}
	kit.Check(t, syscall.Kill(os.Getpid(), syscall.SIGTERM))
	select {
	case err := <-stopped:
		kit.Check(t, err)
	case <-time.After(testTimeout):
		t.Error("the service does not stop before the load ends")
	}
}

func TestServe_LogsTheUsageThatAStopLoses(t *testing.T) {
	t.Parallel()
	redis := labtest.NewServer(t, lab.Config{})
	s := startServe(t, nil, "--redis", redis.URL(), "--policies", policyFile(t, `{domain: mesh, policies: [{endpoint_id: chat,
descriptor: [{key: tenant}], sliding_window: {limit: 100, window: 1h}, charge: after_response, fail_mode: fail_open}]}`))
	redis.Kill()
	s.awaitLog(t, map[string]any{"level": "error"})
	_, err := ratelimitv3.NewRateLimitServiceClient(dial(t, s.GRPC, nil)).ShouldRateLimit(t.Context(), &ratelimitv3.RateLimitRequest{
		Domain: "mesh", HitsAddend: 30,
		Descriptors: []*commonv3.RateLimitDescriptor{{Entries: []*commonv3.RateLimitDescriptor_Entry{{Key: "tenant", Value: tenant}}}},
	})
	kit.Check(t, err)
	kit.Check(t, s.Signal(syscall.SIGTERM))
	s.exited(t)
	if len(s.Lines(map[string]any{"level": "warn", "lost": 1.0})) != 1 {
		t.Errorf("the log does not say that a report is lost:\n%s", s.Log())
	}
}
