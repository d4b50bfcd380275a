package server

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/honestlimit/ratelimit/internal/api/manifest"
	"github.com/honestlimit/ratelimit/internal/observe/telemetry"
	"github.com/honestlimit/ratelimit/pkg/failure"
)

func newHealth(t *testing.T) *proxyHealth {
	t.Helper()
	path := filepath.Join(t.TempDir(), "mesh.yaml")
	const text = "{domain: mesh, policies: [{endpoint_id: e, token_bucket: {rate: 1/s}, match: {}, fail_mode: fail_closed}]}"
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	s, err := New(Config{Policies: path})
	if err != nil {
		t.Fatal(err)
	}
	return &proxyHealth{
		HealthServer: s.health, server: s, isOverloaded: func() bool { return false },
		degraded: telemetry.NewDegradedChecks(prometheus.NewRegistry()),
	}
}

// want sends a check with headers, and compares the status and the reason for which the replica is degraded.
func (h *proxyHealth) want(t *testing.T, want string, headers ...string) {
	t.Helper()
	stream := &headerStream{}
	ctx := metadata.NewIncomingContext(grpc.NewContextWithServerTransportStream(t.Context(), stream), metadata.Pairs(headers...))
	out, err := h.Check(ctx, &grpc_health_v1.HealthCheckRequest{})
	if got := fmt.Sprint(out.GetStatus(), " ", stream.header["x-envoy-degraded"]); got != want || err != nil {
		t.Errorf("%q: got %s, %v, want %s", headers, got, err, want)
	}
}

func TestHealth_OnlyAReplicaThatWasReadyIsDegradedWhileItDrains(t *testing.T) {
	for _, c := range []struct {
		wasReady bool
		header   string
		want     string
	}{
		{true, manifest.DegradedHeader, "SERVING [draining]"},
		{true, "other", "NOT_SERVING []"},
		{false, manifest.DegradedHeader, "NOT_SERVING []"},
	} {
		h := newHealth(t)
		h.server.setReady(c.wasReady)
		h.server.stop()
		h.want(t, c.want, c.header, "true")
	}
}

func TestHealth_AReplicaWithoutRedisIsDegradedOnlyForGeneratedClusters(t *testing.T) {
	h := newHealth(t)
	synctest.Test(t, func(t *testing.T) {
		asked, canDecide := 0, false
		h.server.store.canDecide = func() bool { asked++; return canDecide }
		h.want(t, "NOT_SERVING []", manifest.DegradedHeader, "true")
		h.server.setReady(true)
		h.want(t, "SERVING []")
		h.want(t, "SERVING [no_redis]", manifest.DegradedHeader, "true")
		h.want(t, "SERVING [no_redis]", manifest.DegradedHeader, "0.25s")
		if asked != 1 {
			t.Errorf("checks at the same time have asked the store %d times", asked)
		}
		canDecide = true
		time.Sleep(manifest.CheckInterval)
		h.want(t, "SERVING []", manifest.DegradedHeader, "true")
	})
}

// flap reports three outages of one Redis, as its breaker would.
func (h *proxyHealth) flap() {
	for range 3 {
		h.server.flaps.Note(failure.Transition{From: failure.Closed, To: failure.Open})
	}
}

func TestHealth_AReplicaWhoseBreakerFlapsIsDegradedForAWhileAndSaysSo(t *testing.T) {
	h := newHealth(t)
	h.server.setReady(true)
	synctest.Test(t, func(t *testing.T) {
		h.flap()
		for _, step := range []struct {
			after            time.Duration
			health, problems string
		}{
			{29 * time.Second, "SERVING [flapping]", "flapping_redis"},
			{10 * time.Second, "SERVING []", "flapping_redis"},
			{10 * time.Second, "SERVING []", ""},
		} {
			time.Sleep(step.after)
			h.want(t, step.health, manifest.DegradedHeader, "true")
			kinds := ""
			for _, p := range h.server.statePage(h.server.history.Recent()).Problems {
				kinds += p.Kind
			}
			if kinds != step.problems {
				t.Errorf("the problems are %q, want %q", kinds, step.problems)
			}
		}
	})
}

// The other replicas may be degraded for the same flaps, and then "degraded" moves no proxy away.
func TestHealth_ADrainAfterFlapsEndsByFailingTheChecksOfProxies(t *testing.T) {
	h := newHealth(t)
	h.flap()
	h.server.isDraining.Store(true)
	h.want(t, "SERVING [draining]", manifest.DegradedHeader, "true")
	if !h.server.mustLeave.Load() {
		t.Fatal("the replica would close its port while proxies still call it")
	}
	h.server.isLeaving.Store(true)
	h.want(t, "NOT_SERVING []", manifest.DegradedHeader, "true")
}

func TestHealth_ADrainWithoutRedisEndsByFailingTheChecksOfProxies(t *testing.T) {
	const second = time.Second
	for name, c := range map[string]struct {
		delay     time.Duration
		header    string
		canDecide bool
		want      string // a letter for each second of the drain: d if degraded, x if the check fails
	}{
		"0.6.0":          {5 * second, "true", false, "dddddxxx"},
		"with Redis":     {5 * second, "true", true, "ddddd"},
		"retries":        {5 * second, "0.25s", false, "dddddxxx"},
		"short":          {second, "true", false, "dxxx"},
		"short, Redis":   {second, "true", true, "d"},
		"short, retries": {second, "0.25s", false, "dxxx"},
		"no delay":       {0, "true", false, ""},
	} {
		h := newHealth(t)
		h.server.cfg.DrainDelay = c.delay
		h.server.store.canDecide = func() bool { return c.canDecide }
		h.server.isDraining.Store(true)
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				began, took := time.Now(), make(chan time.Duration)
				go func() {
					h.server.awaitProxies(t.Context())
					took <- time.Since(began)
				}()
				for _, letter := range c.want {
					time.Sleep(second / 2)
					h.want(t, map[rune]string{'d': "SERVING [draining]", 'x': "NOT_SERVING []"}[letter],
						manifest.DegradedHeader, c.header)
					time.Sleep(second / 2)
				}
				if got, want := <-took, time.Duration(len(c.want))*second; got != want {
					t.Errorf("the drain takes %v, want %v", got, want)
				}
			})
		})
	}
}

func TestHealth_ALeavingReplicaClosesOnlyTheDirectChecksOfProxies(t *testing.T) {
	s := newHealth(t).server
	s.cfg.GRPC, s.cfg.Admin = "127.0.0.1:0", "127.0.0.1:0"
	s.store.canDecide = func() bool { return false }
	port, admin, err := s.listen()
	if err != nil {
		t.Fatal(err)
	}
	defer admin[0].Close()
	s.port = port
	s.isDraining.Store(true)
	s.isLeaving.Store(true)
	go func() { _ = s.grpc.Serve(port) }()
	defer s.grpc.Stop()
	for _, c := range []struct {
		headers []string
		want    string
	}{
		{[]string{manifest.DegradedHeader, "true"}, "UNKNOWN Unavailable"},
		{[]string{manifest.DegradedHeader, "true", "x-forwarded-proto", "http"}, "SERVING OK"},
		{[]string{manifest.DegradedHeader, "0.25s"}, "UNKNOWN Unavailable"},
		{nil, "NOT_SERVING OK"},
	} {
		conn, err := grpc.NewClient(port.Addr().String(), grpc.WithTransportCredentials(insecure.NewCredentials()))
		if err != nil {
			t.Fatal(err)
		}
		ctx := metadata.AppendToOutgoingContext(t.Context(), c.headers...)
		out, err := grpc_health_v1.NewHealthClient(conn).Check(ctx, &grpc_health_v1.HealthCheckRequest{})
		if got := fmt.Sprint(out.GetStatus(), " ", status.Code(err)); got != c.want {
			t.Errorf("%q: got %s, want %s", c.headers, got, c.want)
		}
		conn.Close()
	}
}

func TestHealth_ASlowReplicaIsDegradedUnlessItIsOverloaded(t *testing.T) {
	const ms, well, slow = time.Millisecond, "SERVING []", "SERVING [slow]"
	for name, c := range map[string]struct {
		timeout      string
		isOverloaded bool
		roundTrips   []time.Duration // between the checks
		want         string          // a letter for each check after the first: s if slow
	}{
		"slow, and well again":          {"0.25s", false, []time.Duration{330 * ms, 330 * ms, 0, 0, 0, 0, 0}, ".sssss."},
		"overloaded":                    {"0.25s", true, []time.Duration{330 * ms, 330 * ms, 330 * ms}, "..."},
		"within the timeout":            {"0.25s", false, []time.Duration{240 * ms, 240 * ms, 240 * ms}, "..."},
		"single stalls":                 {"0.25s", false, []time.Duration{330 * ms, 0, 330 * ms, 0}, "...."},
		"delayed timers":                {"0.02s", false, []time.Duration{50 * ms, 50 * ms, 50 * ms}, "..."},
		"every other check":             {"0.25s", false, []time.Duration{time.Second, time.Second, time.Second}, "..."},
		"a proxy that sends no timeout": {"true", false, []time.Duration{330 * ms, 330 * ms, 330 * ms}, "..."},
	} {
		h := newHealth(t)
		h.server.setReady(true)
		h.isOverloaded = func() bool { return c.isOverloaded }
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				h.want(t, well, manifest.DegradedHeader, c.timeout, manifest.NameHeader, "far")
				for i, took := range c.roundTrips {
					time.Sleep(manifest.CheckInterval + took)
					h.want(t, map[byte]string{'.': well, 's': slow}[c.want[i]], manifest.DegradedHeader, c.timeout, manifest.NameHeader, "far")
					h.want(t, well, manifest.DegradedHeader, "0.45s", manifest.NameHeader, "patient")
				}
			})
		})
	}
}

// headerStream keeps the headers of a response.
type headerStream struct {
	grpc.ServerTransportStream
	header metadata.MD
}

func (s *headerStream) SetHeader(header metadata.MD) error {
	s.header = header
	return nil
}
