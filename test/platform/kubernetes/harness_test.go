//go:build controlplane

// Package kubernetes_test tries what deploy/ has in a real Kubernetes, while clients send requests through an Envoy.
// `make kubernetes` runs it by cluster.sh.
package kubernetes_test

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/honestlimit/ratelimit/test/lib/kit"
)

func TestMain(m *testing.M) {
	if os.Getenv("CONTROL_PLANE") == "" { // Without it, kubectl would reach the cluster of the user.
		fmt.Fprintln(os.Stderr, "these tests need a cluster of their own: run `make kubernetes`")
		os.Exit(1)
	}
	backend, err := net.Listen("tcp", os.Getenv("CONTROL_PLANE")+":8080")
	if err == nil {
		err = os.Chdir("../../..")
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	go func() { _ = http.Serve(backend, http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})) }()
	os.Exit(m.Run())
}

// site is a namespace, and the Envoy in it. If it has the address of a replica, requests go to its HTTP API instead.
type site struct{ namespace, envoy, replica string }

// try runs a script at the root of the repository. There, $NS is the namespace, and k is kubectl for it.
func (s *site) try(ctx context.Context, script string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, 6*time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, "bash", "-euo", "pipefail", "-c", `k() { kubectl --namespace "$NS" "$@"; }; `+script)
	cmd.Env, cmd.WaitDelay = append(os.Environ(), "NS="+s.namespace), time.Second
	out, err := cmd.CombinedOutput()
	return strings.TrimSpace(string(out)), err
}

func (s *site) run(t *testing.T, script string) string {
	t.Helper()
	out, err := s.try(t.Context(), script)
	if err != nil {
		t.Fatalf("%s: %v\n%s", script, err, out)
	}
	return out
}

// await runs a script until it succeeds.
func (s *site) await(t *testing.T, script string) {
	t.Helper()
	s.run(t, "until "+script+"; do sleep 2; done")
}

// client waits longer than all timeouts of Envoy together, so a call or a backend that hangs shows as Envoy's 503 or 504.
var client = &http.Client{Timeout: 30 * time.Second}

// get returns the status of a request, 0 if there is no answer. With the chart, only one of a tenant fails closed.
func (s *site) get(tenant string) int {
	status, _ := s.send(tenant)
	return status
}

// send is like get, but also returns why there is no answer.
func (s *site) send(tenant string) (int, error) {
	if s.replica != "" {
		return s.check(tenant)
	}
	var headers []string
	if tenant != "" {
		headers = append(headers, "x-tenant: "+tenant)
	}
	reply, err := kit.Client{URL: "http://" + s.envoy + ":10000", HTTP: client}.Try(context.Background(), "/", headers...)
	return reply.Status, err
}

// check asks the HTTP API about the descriptor that Envoy would send.
func (s *site) check(tenant string) (int, error) {
	key, value := "tenant", tenant
	if tenant == "" {
		key, value = "remote_address", "192.0.2.1"
	}
	body := fmt.Sprintf(`{"domain": "mesh", "descriptors": [{"entries": [{"key": %q, "value": %q}]}]}`, key, value)
	response, err := client.Post("http://"+s.replica+":8082/v1/check", "application/json", strings.NewReader(body))
	if err != nil {
		return 0, err
	}
	return response.StatusCode, response.Body.Close()
}

// awaitStatus waits until so many requests in a row get a status that they have been at all replicas.
func (s *site) awaitStatus(t *testing.T, tenant func() string, want int) {
	t.Helper()
	awaitInARow(t, 8, fmt.Sprint("status ", want), func() error {
		if got := s.get(tenant()); got != want {
			return fmt.Errorf("status %d", got)
		}
		return nil
	})
}

// awaitInARow waits until check succeeds n times in a row.
func awaitInARow(t *testing.T, n int, what string, check func() error) {
	t.Helper()
	kit.Await(t, 3*time.Minute, what, func(context.Context) error {
		for range n {
			if err := check(); err != nil {
				time.Sleep(interval)
				return err
			}
		}
		return nil
	})
}

func named(tenant string) func() string { return func() string { return tenant } }

func newTenant() string { return fmt.Sprint("tenant-", time.Now().UnixNano()) }

// interval is the time between two requests of a client.
const interval = 100 * time.Millisecond

// A visitor is a client that keeps sending requests. It may get 503 for so long in all, and nothing else but 200.
type visitor struct {
	name        string
	tenant      func() string
	unavailable time.Duration
}

// scene plays while the visitors send requests, and ends when all are served again. Later scenes build on it, so the
// test ends if it fails.
func (s *site) scene(t *testing.T, name string, visitors []visitor, play func(t *testing.T)) {
	t.Helper()
	if t.Run(name, func(t *testing.T) {
		for _, v := range visitors {
			defer s.visit(t, v.name, v.tenant)(v.unavailable)
		}
		play(t)
		for _, v := range visitors {
			s.awaitStatus(t, v.tenant, http.StatusOK)
		}
	}) {
		return
	}
	logs, _ := s.try(t.Context(), `k get pods -o wide; for p in $(k get pods -o name); do k logs $p --all-containers --prefix || true; done`)
	// In the test's output, these would hide the reason of the failure.
	file := ".cache/kubernetes/log/pods-of-" + s.namespace
	kit.Write(t, file, logs)
	t.Fatalf("the scene %s has failed, and later ones build on it. The logs of its pods are in %s", name, file)
}

// visit sends requests at a steady rate, however long they take. The function that it returns stops and judges them.
func (s *site) visit(t *testing.T, name string, tenant func() string) (stop func(unavailable time.Duration)) {
	var requests sync.WaitGroup
	var mu sync.Mutex
	var firstError sync.Once
	var slowest time.Duration
	statuses, tick, done := map[int]int{}, time.Tick(interval), make(chan struct{})
	requests.Go(func() {
		for {
			select {
			case <-done:
				return
			case <-tick:
			}
			requests.Go(func() {
				sent := time.Now()
				status, err := s.send(tenant())
				if err != nil {
					firstError.Do(func() { t.Logf("%s: the first error: %v", name, err) })
				}
				mu.Lock()
				defer mu.Unlock()
				statuses[status]++
				slowest = max(slowest, time.Since(sent))
			})
		}
	})
	return func(unavailable time.Duration) {
		close(done)
		requests.Wait()
		lost := time.Duration(statuses[http.StatusServiceUnavailable]) * interval
		t.Logf("%s: 503 for %v; the slowest took %v; requests by status: %v", name, lost, slowest, statuses)
		delete(statuses, http.StatusOK)
		delete(statuses, http.StatusServiceUnavailable)
		if lost > unavailable || len(statuses) > 0 {
			t.Errorf("%s: want only 200, and 503 for %v at most", name, unavailable)
		}
	}
}
