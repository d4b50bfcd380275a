package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	commonv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/common/ratelimit/v3"
	ratelimitv3 "github.com/envoyproxy/go-control-plane/envoy/service/ratelimit/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

// asProgram in the environment makes the test binary run as the program under test. It is built only once, with the race
// detector if the tests are.
const asProgram = "TEST_BINARY_IS_RATELIMIT"

// program is the environment that it takes. The race detector makes every exit wait for a second unless told not to.
func program() []string { return []string{asProgram + "=1", "GORACE=atexit_sleep_ms=0"} }

// openFiles in the environment is how many files the program may open.
const openFiles = "TEST_OPEN_FILES"

func TestMain(m *testing.M) {
	if os.Getenv(asProgram) != "" {
		if n, err := strconv.ParseUint(os.Getenv(openFiles), 10, 64); err == nil {
			if err := syscall.Setrlimit(syscall.RLIMIT_NOFILE, &syscall.Rlimit{Cur: n, Max: n}); err != nil {
				panic(err)
			}
		}
		main()
	}
	os.Exit(m.Run())
}

// testTimeout is how long a condition may take to come true. A healthy machine needs milliseconds.
const testTimeout = labtest.Timeout

// mesh is the policy file that the tests serve.
const mesh = `domain: mesh
policies:
  - endpoint_id: pdftalk.ingest
    descriptor: [{key: endpoint_id, value: pdftalk.ingest}, {key: tenant}]
    sliding_window: {limit: 2, window: 1h}
    fail_mode: fail_closed
    policy_version: 1
  - endpoint_id: resumint.tailor
    descriptor: [{key: endpoint_id, value: resumint.tailor}, {key: tenant}]
    token_bucket: {rate: 1/h, burst: 5}
    fail_mode: fail_open
    fallback_rate_per_process: 3/h
    policy_version: 1
`

func policyFile(t *testing.T, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "mesh.yaml")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// result is what one run of the program left behind.
type result struct {
	code        int
	out, errOut string
}

// inProcess are the commands that only read files and print, so they need no process of their own. The others handle
// signals, change settings of the runtime or wait for the network.
var inProcess = []string{"check", "explain", "generate", "lint", "test", "version"}

func ratelimit(t *testing.T, args ...string) result {
	t.Helper()
	var out, errOut bytes.Buffer
	if len(args) > 0 && slices.Contains(inProcess, args[0]) {
		code := run(args, &out, &errOut)
		return result{code, out.String(), errOut.String()}
	}
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, os.Args[0], args...)
	cmd.Env = append(os.Environ(), program()...)
	cmd.Stdout, cmd.Stderr = &out, &errOut
	err := cmd.Run()
	var exit *exec.ExitError
	if err != nil && !errors.As(err, &exit) {
		t.Fatal(err)
	}
	return result{cmd.ProcessState.ExitCode(), out.String(), errOut.String()}
}

// service is a running serve.
type service struct{ *lab.Service }

// startServe starts serve on free ports, unless flags say otherwise, and waits until it is ready.
func startServe(t *testing.T, env []string, flags ...string) *service {
	t.Helper()
	s := &service{labtest.NewService(t, lab.ServiceConfig{
		Program: os.Args[0], Env: append(env, program()...), Flags: append([]string{"--log-level", "debug"}, flags...),
	})}
	t.Cleanup(func() {
		if strings.Contains(s.Log(), "DATA RACE") {
			t.Error("the server has a data race")
		}
	})
	return s
}

func (s *service) awaitLog(t *testing.T, fields map[string]any) map[string]any {
	t.Helper()
	var found []map[string]any
	s.await(t, fmt.Sprintf("a line with %v", fields), func(context.Context) error {
		if found = s.Lines(fields); len(found) == 0 {
			return errors.New("no such line")
		}
		return nil
	})
	return found[0]
}

// awaitMetric waits until a metric is at least as high. The name includes its labels.
func (s *service) awaitMetric(t *testing.T, name string, least float64) {
	t.Helper()
	s.await(t, name, func(context.Context) error {
		_, text := s.get(t, "/metrics")
		for line := range strings.Lines(text) {
			rest, ok := strings.CutPrefix(line, name+" ")
			if value, err := strconv.ParseFloat(strings.TrimSpace(rest), 64); ok && err == nil && value >= least {
				return nil
			}
		}
		return fmt.Errorf("%s is below %v", name, least)
	})
}

func (s *service) await(t *testing.T, what string, check func(context.Context) error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	if err := s.AwaitReady(ctx, check); err != nil {
		t.Fatalf("waiting for %s: %v", what, err)
	}
}

// exited waits until the server has ended, and checks its exit code.
func (s *service) exited(t *testing.T) {
	t.Helper()
	select {
	case <-s.Done():
	case <-time.After(testTimeout):
		t.Fatal("the server does not stop")
	}
	if err := s.Exited(); !strings.Contains(err.Error(), "exit status 0") {
		t.Error(err)
	}
}

// get fetches a page of the admin port.
func (s *service) get(t *testing.T, path string) (code int, body string) {
	t.Helper()
	return fetch(t, http.MethodGet, "http://"+s.Admin+path, "")
}

func fetch(t *testing.T, method, url, sent string) (code int, body string) {
	t.Helper()
	r, err := http.NewRequestWithContext(t.Context(), method, url, strings.NewReader(sent))
	if err != nil {
		t.Fatal(err)
	}
	resp, err := http.DefaultClient.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	return resp.StatusCode, string(text)
}

// dial opens a connection as Envoy would. target is an address, or unix:PATH.
func dial(t *testing.T, target string, creds credentials.TransportCredentials) *grpc.ClientConn {
	t.Helper()
	if creds == nil {
		creds = insecure.NewCredentials()
	}
	conn, err := grpc.NewClient(target, grpc.WithTransportCredentials(creds))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	return conn
}

// request is what Envoy sends for a request of tenant to endpoint.
func request(endpoint, tenant string) []*commonv3.RateLimitDescriptor {
	return []*commonv3.RateLimitDescriptor{{Entries: []*commonv3.RateLimitDescriptor_Entry{
		{Key: "endpoint_id", Value: endpoint}, {Key: "tenant", Value: tenant},
	}}}
}

func ask(ctx context.Context, conn *grpc.ClientConn, endpoint, tenant string) (*ratelimitv3.RateLimitResponse, error) {
	return ratelimitv3.NewRateLimitServiceClient(conn).ShouldRateLimit(ctx,
		&ratelimitv3.RateLimitRequest{Domain: "mesh", Descriptors: request(endpoint, tenant)})
}

func decision(r *ratelimitv3.RateLimitResponse) any {
	return r.GetDynamicMetadata().AsMap()["decision"]
}

// mustDecide asks once, and checks the reason.
func mustDecide(t *testing.T, conn *grpc.ClientConn, endpoint, tenant, reason string) *ratelimitv3.RateLimitResponse {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	got, err := ask(ctx, conn, endpoint, tenant)
	if err != nil {
		t.Fatal(err)
	}
	if decision(got) != reason {
		t.Errorf("%s is decided %v, want %s", endpoint, decision(got), reason)
	}
	return got
}
