// Package kit has what the tests of whole programs share. It starts the service, Redis and Envoy, sends HTTP requests,
// and reads metrics and files. A function that takes a test ends it on an error, and the test's Cleanup stops what the
// function has started. This is a whole test:
//
//	func TestThirdRequestIsDenied(t *testing.T) {
//		policies := kit.TempFile(t, "policies.yaml", `domain: shop
//	policies:
//	- {endpoint_id: all, per: {user: {header: x-user}}, sliding_window: {limit: 2, window: 1d}, fail_mode: fail_closed}`)
//		service := kit.Service(t, kit.Address(t), policies, kit.Redis(t))
//		admin, edge := kit.Address(t), kit.Address(t)
//		base := kit.Bootstrap(admin, edge, kit.Backend(t, standin.NewBackend(standin.PDFTalk)))
//		kit.Envoy(t, admin, kit.Generate(t, kit.Binary(t), policies, service.GRPC, base))
//
//		kit.Client{URL: "http://" + edge}.Want(t, "200 1, 200 0, 429", "/", "x-user: ada")
//		if got := kit.Metrics(t, service.Admin).Sum("ratelimit_decisions_total", `answer="over_limit"`); got != 1 {
//			t.Errorf("%v denials were counted, want 1", got)
//		}
//	}
//
// The kit is built on test/lib/labtest. Use that package for a service or a Redis with other settings, for Sentinels,
// Clusters and faulty networks, and for labtest.Eventually.
package kit

import (
	"context"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

// The timeouts of a test. They are so long that a busy machine changes no answer.
const (
	// RedisTimeout is the service's --budget, at the highest value that it accepts. Only a test whose subject is time,
	// such as one that waits for a frozen Redis to time out, uses another.
	RedisTimeout = 10 * time.Second
	// EnvoyTimeout is how long Envoy waits for the service. Envoy must not give up before the service does.
	EnvoyTimeout = 3 * RedisTimeout
)

// Budget returns the flag that sets the service's Redis timeout. Of several such flags, the last one counts.
func Budget(timeout time.Duration) string { return "--budget=" + timeout.String() }

// Check ends the test if there is an error.
func Check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// Binary returns the path of ratelimit, built from this checkout.
func Binary(t testing.TB) string {
	t.Helper()
	path, err := labtest.BuildService()
	Check(t, err)
	return path
}

// Redis starts one server without a password.
func Redis(t testing.TB) *labtest.Server {
	t.Helper()
	return labtest.NewServer(t, lab.Config{})
}

// Service starts a replica that listens at grpc and watches a policy file. It asks Redis about every request and waits
// up to RedisTimeout for it.
func Service(t testing.TB, grpc, policyFile string, redis *labtest.Server, flags ...string) *lab.Service {
	t.Helper()
	return labtest.NewService(t, lab.ServiceConfig{GRPC: grpc, Flags: append([]string{
		"--policies", policyFile, "--redis", redis.URL(), Budget(RedisTimeout), "--no-bucket-cache",
	}, flags...)})
}

// Backend serves HTTP at a free address, which it returns.
func Backend(t testing.TB, handler http.Handler) string {
	t.Helper()
	server := httptest.NewServer(handler)
	t.Cleanup(server.Close)
	return server.Listener.Addr().String()
}

// Start runs any program until the test ends. If the test fails, it shows the end of the program's log.
func Start(t testing.TB, c lab.Command) *lab.Process {
	t.Helper()
	p, err := lab.Start(c)
	Check(t, err)
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("the log of %s ends with:\n%s", p.Name(), p.Tail())
		}
		if err := p.Stop(); err != nil {
			t.Error(err)
		}
	})
	return p
}

// WantNotLogged stops a process at the end of the test, and fails if its log has one of the texts. The service writes
// its log in the background, so a line can be missing until it has stopped.
func WantNotLogged(t testing.TB, p *lab.Process, texts ...string) {
	t.Helper()
	t.Cleanup(func() {
		t.Helper()
		Check(t, p.Stop())
		for _, text := range texts {
			if strings.Contains(p.Log(), text) {
				t.Errorf("the log of %s has %q", p.Name(), text)
			}
		}
	})
}

// Output runs a program to its end, which must be a success, and returns its standard output. It also works in a
// Cleanup.
func Output(t testing.TB, program string, args ...string) string {
	t.Helper()
	var stderr strings.Builder
	cmd := exec.Command(program, args...)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s: %v\n%s%s", cmd, err, out, &stderr)
	}
	return string(out)
}

// AwaitReady waits until check returns nil. It ends the test if the process exits first, or after labtest.Timeout.
func AwaitReady(t testing.TB, p *lab.Process, check func(context.Context) error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), labtest.Timeout)
	defer cancel()
	Check(t, p.AwaitReady(ctx, check))
}

// Await waits until check returns nil. After the timeout, it ends the test with the last error.
func Await(t testing.TB, timeout time.Duration, what string, check func(context.Context) error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	Check(t, lab.Await(ctx, what, check))
}

// Addresses returns n loopback addresses, host:port, at which nothing listens.
func Addresses(t testing.TB, n int) []string {
	t.Helper()
	addrs, err := lab.FreeAddresses(n)
	Check(t, err)
	return addrs
}

// Address returns one such address.
func Address(t testing.TB) string {
	t.Helper()
	return Addresses(t, 1)[0]
}

// Port returns the port of host:port.
func Port(addr string) string { return addr[strings.LastIndexByte(addr, ':')+1:] }
