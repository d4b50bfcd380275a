//go:build slow

package generate_test

import (
	"context"
	"net/http"
	"net/http/httptrace"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

const (
	burstSize = 3000
	// burstTimeout is Envoy's. A burst takes seconds of CPU time, which a busy machine stretches beyond kit.EnvoyTimeout.
	burstTimeout = "--timeout=5m"
)

func TestBurst_EveryRequestIsDecided(t *testing.T) {
	s := newSite(t, file(everyRequest+daily(1)))
	s.serve(bootstrapOf("", httpListener{}), burstTimeout)
	s.await("200 0", "/")
	if diff := cmp.Diff(map[int]int{http.StatusTooManyRequests: burstSize}, s.burst()); diff != "" {
		t.Errorf("requests by status (-want +got):\n%s", diff)
	}
	if n := s.failedCalls(); n > 0 {
		t.Errorf("Envoy counts %d resets and overflows, want none", n)
	}
}

// With its defaults, Envoy closes a connection to which it writes 10,000 frames at once, and a call has two.
func TestBurst_ThatEnvoyReadsAtOnceIsDecided(t *testing.T) {
	const size = 6000
	s := newSite(t, file(everyRequest+daily(1)))
	s.into("envoy.yaml", bootstrapOf("", httpListener{}), burstTimeout)
	envoy := s.boot("envoy.yaml")
	s.await("200 0", "/")
	var written atomic.Int64
	ctx := httptrace.WithClientTrace(t.Context(), &httptrace.ClientTrace{WroteHeaders: func() { written.Add(1) }})
	kit.Check(t, envoy.Freeze())
	wait := s.startBurst(ctx, size)
	labtest.Eventually(t, "all requests to be written", func() bool { return written.Load() >= size })
	kit.Check(t, envoy.Thaw())
	if diff := cmp.Diff(map[int]int{http.StatusTooManyRequests: size}, wait()); diff != "" {
		t.Errorf("requests by status (-want +got):\n%s", diff)
	}
}

func TestBurst_ExceedsTheDefaultCircuitBreakersAsLintSays(t *testing.T) {
	s := newSite(t, file(everyRequest+daily(1)))
	s.into("envoy.yaml", bootstrapOf("", httpListener{}), burstTimeout)
	config := regexp.MustCompile(` *circuit_breakers: .*\n`).ReplaceAllString(kit.Read(t, filepath.Join(s.dir, "envoy.yaml")), "")
	path := s.write("envoy.yaml", strings.ReplaceAll(config, "ratelimit.generated", "ratelimit.own"))
	if out, _, _ := s.run("lint", path); !strings.Contains(out, "circuit-breakers") {
		t.Errorf("lint does not note the circuit breakers:\n%s", out)
	}
	s.boot("envoy.yaml")
	s.await("200 0", "/")
	if got := s.burst(); got[http.StatusServiceUnavailable] == 0 || kit.Stat(t, s.envoyAdmin, clusterStats+".*overflow") == 0 {
		t.Errorf("requests by status: %v, want an overflow and 503s", got)
	}
}

// burst sends burstSize requests, and counts their statuses. The service is frozen until Envoy has made all calls or
// one has failed, so that they are concurrent on any machine.
func (s *site) burst() map[int]int {
	s.t.Helper()
	kit.Check(s.t, s.service.Freeze())
	wait := s.startBurst(s.t.Context(), burstSize)
	labtest.Eventually(s.t, "Envoy to make all calls", func() bool {
		return kit.Stat(s.t, s.envoyAdmin, clusterStats+"upstream_rq_active") == burstSize || s.failedCalls() > 0
	})
	kit.Check(s.t, s.service.Thaw())
	return wait()
}

// startBurst sends concurrent requests that have no timeout. Wait counts their statuses, with 0 for an error.
func (s *site) startBurst(ctx context.Context, size int) (wait func() map[int]int) {
	const streams = 100 // on each connection
	statuses := make([]int, size)
	var clients sync.WaitGroup
	for first := 0; first < size; first += streams {
		transport := &http.Transport{Protocols: new(http.Protocols), MaxConnsPerHost: 1}
		transport.Protocols.SetUnencryptedHTTP2(true)
		s.t.Cleanup(transport.CloseIdleConnections)
		for i := range streams {
			clients.Go(func() {
				request := must(http.NewRequestWithContext(ctx, http.MethodGet, "http://"+s.addr, nil))
				if response, err := transport.RoundTrip(request); err == nil {
					response.Body.Close()
					statuses[first+i] = response.StatusCode
				}
			})
		}
	}
	return func() map[int]int {
		clients.Wait()
		counts := map[int]int{}
		for _, status := range statuses {
			counts[status]++
		}
		return counts
	}
}

func (s *site) failedCalls() int {
	return kit.Stat(s.t, s.envoyAdmin, clusterStats+".*(overflow|rx_reset|tx_reset)")
}
