//go:build slow

package upgrade_test

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/test/lib/draw"
	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
	"github.com/honestlimit/ratelimit/test/lib/standin"
)

// response is what the comparison keeps of an answer.
type response struct {
	status int
	shape  shape
}

// bootstrapFor returns a configuration without rate limits. The keys of its issuer are in a directory.
func bootstrapFor(t *testing.T, admin, edge, backend, keys string) string {
	t.Helper()
	return strings.NewReplacer(
		"$NAME", "on"+kit.Port(edge), "$EDGE", kit.SocketAddress(edge), "$ADMIN", kit.SocketAddress(admin),
		"$BACKEND", kit.SocketAddress(backend), "$JWKS", filepath.Join(keys, standin.KeySetFile),
	).Replace(kit.Read(t, "testdata/compared-envoy.yaml"))
}

// answerAsTold is the backend of workloads.
func answerAsTold(w http.ResponseWriter, r *http.Request) {
	w.Header()["X-Used"], w.Header()["X-Cached"] = r.Header["X-Used"], r.Header["X-Cached"]
	for _, header := range r.Header.Values(replyHeader) {
		name, value, _ := strings.Cut(header, "=")
		w.Header().Add(name, value)
	}
	if status, err := strconv.Atoi(r.Header.Get("X-Status")); err == nil {
		w.WriteHeader(status)
	}
}

// gateway is an Envoy with a listener for each workload, which calls the replica at grpc.
type gateway struct {
	admin, grpc string
	listeners   map[*workload]string
	probe       *workload
	issuer      *standin.Issuer
	tokens      sync.Map // by their claims. A client keeps its JWT, and each signature differs.
}

// startGateway runs what a program generates. It leaves out the workloads for which the program generates nothing.
func startGateway(t *testing.T, program string, workloads []*workload) *gateway {
	t.Helper()
	keys, backend := t.TempDir(), kit.Backend(t, http.HandlerFunc(answerAsTold))
	g := &gateway{
		admin: kit.Address(t), grpc: kit.Address(t), listeners: map[*workload]string{}, probe: workloads[0],
		issuer: kit.Issuer(t, keys),
	}
	var configs []string
	for _, w := range workloads {
		if len(w.requests) == 0 {
			continue
		}
		edge := kit.Address(t)
		args := []string{
			"generate", "envoy", "--policies", w.dir, "--service", g.grpc,
			"--timeout", kit.EnvoyTimeout.String(), "--into", kit.TempFile(t, "base.yaml", bootstrapFor(t, g.admin, edge, backend, keys)),
		}
		if program == thisBuild(t) { // The workloads are those that the release has accepted.
			args = append(args, "--despite-mistakes")
		}
		generated := runCommand(t, program, args...)
		if generated.code == 0 {
			g.listeners[w], configs = edge, append(configs, string(generated.stdout))
		}
	}
	labtest.NewEnvoy(t, labtest.EnvoyConfig{Config: kit.TempFile(t, "envoy.json", kit.MergeListeners(t, configs)), Admin: g.admin})
	return g
}

// awaitHealth waits until the health flags of the replica at an address begin with a text.
func awaitHealth(t *testing.T, admin, grpc, flags string) {
	t.Helper()
	kit.AwaitPage(t, admin, "/clusters", grpc+"::health_flags::"+flags)
}

// send returns the status 0 for a request that net/http cannot send.
func (g *gateway) send(t *testing.T, w *workload, r draw.Request) response {
	headers := append([]string{"host: " + r.Host, "x-forwarded-for: " + r.Address}, r.Headers...)
	if payload := r.Payload(); payload != nil {
		token, err := g.issuer.Sign(payload)
		if err != nil {
			t.Error(err)
		}
		kept, _ := g.tokens.LoadOrStore(fmt.Sprint(payload), token)
		headers = append(headers, fmt.Sprint("x-jwt: ", kept))
	}
	reply, _ := kit.Client{URL: "http://" + g.listeners[w]}.Try(t.Context(), r.Method+" "+r.Target(), headers...)
	names := shape{}
	for name := range reply.Header {
		names[strings.ToLower(name)] = true
	}
	return response{reply.Status, names}
}

func (g *gateway) awaitEnds(t *testing.T) {
	t.Helper()
	kit.AwaitEnds(t, g.admin, g.listeners[g.probe])
}

// awaitService waits until Envoy calls the service. Its worker can hear of that a second after its admin port.
func (g *gateway) awaitService(t *testing.T) {
	t.Helper()
	awaitHealth(t, g.admin, g.grpc, "healthy")
	labtest.Eventually(t, "Envoy to call the service", func() bool {
		return g.send(t, g.probe, g.probe.requests[0]).status == http.StatusOK
	})
}

// server is a replica with its HTTP API. It has the bucket cache, as it does for users.
type server struct {
	*lab.Service
	api string
}

func startServer(t *testing.T, program, grpc, redis string, workloads []*workload, flags ...string) server {
	t.Helper()
	api := kit.Address(t)
	flags = append(flags, "--redis", redis, "--redis-connections", "1", kit.Budget(kit.RedisTimeout), "--http", api)
	for _, w := range workloads {
		flags = append(flags, "--policies", w.dir)
	}
	s := server{labtest.NewService(t, lab.ServiceConfig{Program: program, GRPC: grpc, Flags: flags}), api}
	kit.AwaitPage(t, s.Admin, "/metrics", "\nratelimit_store_connections_ready 1\n")
	return s
}

// call returns the status and the body of an operation of the HTTP API.
func (s server) call(t *testing.T, operation string, body map[string]any) (int, []byte) {
	text, _ := json.Marshal(body) // It has only strings, numbers, maps and lists.
	ctx, cancel := context.WithTimeout(t.Context(), labtest.Timeout)
	defer cancel()
	request, _ := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+s.api+"/v1/"+operation, strings.NewReader(string(text)))
	reply, err := http.DefaultClient.Do(request)
	if err != nil {
		t.Error(err)
		return 0, nil
	}
	defer reply.Body.Close()
	if text, err = io.ReadAll(reply.Body); err != nil {
		t.Error(err)
	}
	return reply.StatusCode, text
}

// checkBody describes a step of a workload to the HTTP API.
func (w *workload) checkBody(step int) map[string]any {
	if len(w.descriptors) > 0 {
		return map[string]any{"domain": w.domain, "descriptors": w.descriptors[step]}
	}
	r := w.requests[step]
	headers := map[string][]string{"host": {r.Host}}
	for _, header := range r.Headers {
		name, value, _ := strings.Cut(header, ": ")
		headers[name] = append(headers[name], value)
	}
	return map[string]any{"domain": w.domain, "request": map[string]any{
		"method": r.Method, "url": r.Target(), "headers": headers, "claims": r.Payload(),
		"client_address": r.Address, "mtls_identity": r.Identity,
	}}
}

// check sends a step to the HTTP API, and finishes it as an application would.
func (s server) check(t *testing.T, w *workload, step int) response {
	status, body := s.call(t, "check", w.checkBody(step))
	var verdict struct{ Receipt string }
	if json.Unmarshal(body, &verdict) == nil && verdict.Receipt != "" {
		s.call(t, "finish", map[string]any{"domain": w.domain, "receipt": verdict.Receipt, "status": 200 + 201*(step%2), "usage": step % 3})
	}
	return response{status, shapeOf(body)}
}

// usage returns what is left of each limit that covers a check, like "api.daily: 3 left, debt 0".
func (s server) usage(t *testing.T, check map[string]any) (left string) {
	var usage struct {
		Descriptors []struct {
			Policies []struct {
				Policy string
				Limits []struct {
					Name            string
					Remaining, Debt int
				}
			}
		}
	}
	labtest.Eventually(t, "a turn to read usage", func() bool {
		status, body := s.call(t, "usage", check)
		return status != http.StatusServiceUnavailable && json.Unmarshal(body, &usage) == nil
	})
	for _, d := range usage.Descriptors {
		for _, p := range d.Policies {
			for _, l := range p.Limits {
				left += fmt.Sprintf("%s.%s: %d left, debt %d; ", p.Policy, l.Name, l.Remaining, l.Debt)
			}
		}
	}
	return left
}

// inStep sends the steps of all workloads side by side, so that they share the wait after each step. Within a
// workload, the requests are sequential.
func inStep(workloads []*workload, send func(w *workload, step int) response, afterStep func(step int)) map[*workload][]response {
	responses, steps := map[*workload][]response{}, 0
	for _, w := range workloads {
		responses[w], steps = make([]response, w.steps()), max(steps, w.steps())
	}
	for step := range steps {
		var sending sync.WaitGroup
		for w, all := range responses {
			if step < len(all) {
				sending.Go(func() { all[step] = send(w, step) })
			}
		}
		sending.Wait()
		afterStep(step)
	}
	return responses
}
