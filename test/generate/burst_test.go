package generate_test

import (
	"net/http"
	"sync"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/honestlimit/ratelimit/internal/lab"
	"github.com/honestlimit/ratelimit/test/kit"
)

func TestBurst_EveryRequestIsDecided(t *testing.T) {
	const (
		connections, streams = 30, 100
		requests             = connections * streams
		cluster              = `cluster\.ratelimit\.generated\.`
	)
	s := newSite(t, file(everyRequest+daily(1)))
	s.serve(bootstrapOf("", httpListener{}))
	s.await("200 0", "/")
	failed := func() int { return kit.Stat(t, s.envoyAdmin, cluster+`.*(overflow|rx_reset|tx_reset)`) }

	// The service is frozen until Envoy has made all calls, so that they are concurrent on any machine.
	kit.Check(t, s.service.Freeze())
	statuses := make([]int, requests)
	var clients sync.WaitGroup
	for c := range connections {
		transport := &http.Transport{Protocols: new(http.Protocols), MaxConnsPerHost: 1}
		transport.Protocols.SetUnencryptedHTTP2(true)
		t.Cleanup(transport.CloseIdleConnections)
		client := kit.Client{URL: "http://" + s.addr, HTTP: &http.Client{Transport: transport}}
		for i := range streams {
			clients.Go(func() {
				reply, _ := client.Try(t.Context(), "/") // An error is the status 0.
				statuses[c*streams+i] = reply.Status
			})
		}
	}
	lab.Eventually(t, "Envoy to make all calls", func() bool {
		return kit.Stat(t, s.envoyAdmin, cluster+"upstream_rq_active") == requests || failed() > 0
	})
	kit.Check(t, s.service.Thaw())
	clients.Wait()

	got := map[int]int{}
	for _, status := range statuses {
		got[status]++
	}
	if diff := cmp.Diff(map[int]int{http.StatusTooManyRequests: requests}, got); diff != "" {
		t.Errorf("requests by status (-want +got):\n%s", diff)
	}
	if n := failed(); n > 0 {
		t.Errorf("Envoy counts %d resets and overflows, want none", n)
	}
	if n := kit.Stat(t, s.envoyAdmin, cluster+"upstream_cx_total"); n*128 < requests {
		t.Errorf("Envoy opened %d connections for %d calls, but released replicas take 128 on each", n, requests)
	}
}
