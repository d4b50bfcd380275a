package generate_test

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"sync"
	"testing"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/net/http2"

	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

func TestRestart_AnEnvoyThatStopsFreesItsSlots(t *testing.T) {
	t.Parallel()
	const users = 300
	s := newSite(t, file(everyRequest+"per: {user: {header: x-user}}, running: {limit: 1, for_at_most: 12h}, fail_mode: fail_closed"))
	s.into("envoy.yaml", bootstrapOf("", httpListener{}))
	envoy := s.boot("envoy.yaml")
	s.await("200", "/", "x-user: first")
	for i := range users {
		s.want("200", "/", "x-hold: 1", fmt.Sprint("x-user: ", i))
	}
	s.want("429", "/", "x-user: 0")
	kit.Check(t, envoy.Stop())
	s.boot("envoy.yaml")
	for i := range users {
		s.await("200", "/", fmt.Sprint("x-user: ", i))
	}
}

// goingAway stands in front of the service. The first connection after arm gets a GOAWAY when it has so many calls,
// which refuses them all. Other connections reach the service.
type goingAway struct {
	service string
	calls   int

	mu      sync.Mutex
	isArmed bool
}

func (g *goingAway) arm() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.isArmed = true
}

func (g *goingAway) serve(listener net.Listener) {
	for client, err := listener.Accept(); err == nil; client, err = listener.Accept() {
		g.mu.Lock()
		if g.isArmed {
			go g.refuse(client)
		} else {
			go relay(client, g.service, io.Discard)
		}
		g.isArmed = false
		g.mu.Unlock()
	}
}

func (g *goingAway) refuse(client net.Conn) {
	defer client.Close()
	_, _ = io.CopyN(io.Discard, client, int64(len(http2.ClientPreface))) // ReadFrame reports a broken connection.
	framer, calls := http2.NewFramer(client, client), 0
	for frame, err := framer.ReadFrame(); err == nil; frame, err = framer.ReadFrame() {
		if frame.Header().Type == http2.FrameHeaders {
			if calls++; calls == g.calls {
				_, _ = framer.WriteSettings(), framer.WriteGoAway(0, http2.ErrCodeNo, nil)
			}
		}
	}
}

func TestRestart_AGoAwayFailsNoRequestAndCountsEachOnce(t *testing.T) {
	t.Parallel()
	const requests = 20 // Envoy's default allows 3 concurrent retries.
	s := newSite(t, file(everyRequest+daily(requests+1)))
	listener := must(net.Listen("tcp", "127.0.0.1:0"))
	t.Cleanup(func() { listener.Close() })
	front := &goingAway{service: s.service.GRPC, calls: requests}
	go front.serve(listener)
	s.service.GRPC = listener.Addr().String()
	s.serve(bootstrapOf("", httpListener{}))
	labtest.Eventually(t, "a health check", func() bool { return kit.Stat(t, s.envoyAdmin, clusterStats+"health_check.success") > 0 })
	front.arm()
	got, want := make([]int, requests), slices.Repeat([]int{http.StatusOK}, requests)
	var clients sync.WaitGroup
	for i := range got {
		clients.Go(func() {
			reply, _ := kit.Client{URL: "http://" + s.addr}.Try(t.Context(), "/") // An error is the status 0.
			got[i] = reply.Status
		})
	}
	clients.Wait()
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("statuses (-want +got):\n%s", diff)
	}
	if n := kit.Stat(t, s.envoyAdmin, clusterStats+"upstream_rq_retry"); n != requests {
		t.Errorf("Envoy has repeated %d calls, want %d", n, requests)
	}
	s.want("200 0, 429", "/")
}
