//go:build timed

// Package hostile_test attacks the service: with a Redis and a Sentinel that answer what no Redis would, with gRPC
// clients that take what they can get, with a log that nobody reads, and with signals. It runs the real binary. After
// each attack, an honest client must be answered within the budget, /healthz must answer, and the process must never have
// needed much memory.
//
// The tests run side by side, because most of the time they wait: for attacks to last, and for timeouts of the service.
//
// Run it with -program to attack another binary, such as one of an older version.
package hostile_test

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	commonv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/common/ratelimit/v3"
	ratelimitv3 "github.com/envoyproxy/go-control-plane/envoy/service/ratelimit/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

var program = flag.String("program", "", "the ratelimit binary to attack; the default is built from this checkout")

const (
	// inTime is the budget of the service, and what a busy machine and gRPC add to it.
	inTime = 20*time.Millisecond + 30*time.Millisecond
	// recovery is how long an attack may keep honest clients out, and the service from its end.
	recovery = 15 * time.Second
)

// policies admit every honest request, whether the store decides or not.
const policies = `domain: honest
policies:
  - endpoint_id: honest
    descriptor: [{key: client}]
    token_bucket: {rate: 100000/s}
    fail_mode: fail_open
    fallback_rate_per_process: 100000/s
`

// victim is the service under attack.
type victim struct {
	*lab.Service
	// maxMemory is the most that the process may ever have had, in bytes. It usually needs 30 MB.
	maxMemory int
}

// start runs the service. A shell command may come before it, in which "$0" "$@" stands for the service.
func start(t *testing.T, shell string, flags ...string) *victim {
	t.Helper()
	path := *program
	if path == "" {
		path = kit.Binary(t)
	}
	cfg := lab.ServiceConfig{Program: path, Policies: policies, Flags: flags}
	if shell != "" {
		cfg.Program, cfg.Args = "sh", []string{"-c", shell, path}
	}
	return &victim{Service: labtest.NewService(t, cfg), maxMemory: 100 << 20}
}

// mustHold checks everything that an attack must not take away.
func (v *victim) mustHold(t *testing.T) {
	t.Helper()
	v.within(t, recovery, "an honest client is answered in time, 20 times in a row", v.serves)
	v.within(t, recovery, "/healthz answers", lab.HTTPOK("http://"+v.Admin+"/healthz"))
	v.checkMemory(t)
}

func (v *victim) within(t *testing.T, limit time.Duration, what string, check func(context.Context) error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), limit)
	defer cancel()
	if err := v.AwaitReady(ctx, check); err != nil {
		t.Fatalf("%s: %v", what, err)
	}
}

// serves asks 20 times on a new connection, as an Envoy does that has just started.
func (v *victim) serves(ctx context.Context) error {
	conn, err := grpc.NewClient(v.GRPC, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		return err
	}
	defer conn.Close()
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	for i := range 21 {
		began := time.Now()
		got, err := ratelimitv3.NewRateLimitServiceClient(conn).ShouldRateLimit(ctx, honest)
		if err != nil {
			return err
		}
		if got.GetOverallCode() != ratelimitv3.RateLimitResponse_OK {
			return fmt.Errorf("an honest request is answered %v", got)
		}
		if took := time.Since(began); i > 0 && took > inTime { // the first one connects
			return fmt.Errorf("an answer took %v", took)
		}
	}
	return nil
}

var honest = &ratelimitv3.RateLimitRequest{Domain: "honest", Descriptors: []*commonv3.RateLimitDescriptor{{
	Entries: []*commonv3.RateLimitDescriptor_Entry{{Key: "client", Value: "honest"}},
}}}

// checkMemory checks the most memory that the process ever had.
func (v *victim) checkMemory(t *testing.T) {
	t.Helper()
	peak, err := peakMemory(v.PID())
	if err != nil {
		t.Fatal(err)
	}
	if peak > v.maxMemory {
		t.Errorf("the service needed %d MB, more than %d", peak>>20, v.maxMemory>>20)
	}
}

func peakMemory(pid int) (int, error) {
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	if err != nil {
		return 0, err
	}
	_, rest, found := strings.Cut(string(status), "VmHWM:")
	if !found {
		return 0, errors.New("the system does not tell the peak")
	}
	kilobytes, err := strconv.Atoi(strings.Fields(rest)[0])
	return kilobytes << 10, err
}

// attack lets the attack go on for a while, but ends early once the process is dead or has taken too much memory: the
// machine has other uses for it.
func (v *victim) attack(t *testing.T, length time.Duration) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), length)
	defer cancel()
	err := v.AwaitReady(ctx, func(ctx context.Context) error {
		_ = v.serves(ctx) // has it ask its store
		if peak, err := peakMemory(v.PID()); err == nil && peak > v.maxMemory {
			return nil
		}
		return errors.New("it holds")
	})
	if v.Exited() != nil {
		t.Fatalf("the attack has killed the service: %v", err)
	}
	if v.checkMemory(t); t.Failed() {
		_ = v.Kill() // the cleanup tells if it still runs
		t.FailNow()
	}
}
