package kit

import (
	"context"
	"fmt"
	"net/http"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

// TrafficPolicy counts the requests of a Traffic, and has room for all of them. It is an item of a list of policies.
const TrafficPolicy = "{endpoint_id: traffic, match: {path_prefix: /traffic}, per: {tenant: {header: x-tenant}}, " +
	"sliding_window: {limit: 1000000, window: 1d}, fail_mode: fail_closed}"

// Traffic is clients that send one request after the other while a test changes their proxy. Half of them keep their
// connections. Each has a bucket of its own, so x-ratelimit-remaining shows it every wrong count.
type Traffic struct {
	clients []*trafficClient
	cancel  context.CancelFunc
	done    sync.WaitGroup
}

type trafficClient struct {
	Client
	tenant string
	// sent and counted are its finished requests, and those of them that the service has counted.
	sent, counted atomic.Int64
	// mustCount is true while a request may not pass uncounted.
	mustCount atomic.Bool

	remaining          int
	failed, miscounted []string
}

// StartTraffic sends requests to the URL of a proxy until Stop.
func StartTraffic(t testing.TB, url string) *Traffic {
	const clients = 8
	ctx, cancel := context.WithCancel(t.Context())
	traffic := &Traffic{cancel: cancel}
	for i := range clients {
		transport := &http.Transport{DisableKeepAlives: i%2 == 0}
		c := &trafficClient{
			Client: Client{URL: url, HTTP: &http.Client{Transport: transport}},
			tenant: fmt.Sprint("x-tenant: ", time.Now().UnixNano(), i), remaining: 1_000_000,
		}
		traffic.clients = append(traffic.clients, c)
		traffic.done.Go(func() {
			defer transport.CloseIdleConnections()
			for ctx.Err() == nil {
				c.send(t.Context())
				time.Sleep(5 * time.Millisecond) // This leaves CPU time for the proxy's updates.
			}
		})
	}
	t.Cleanup(traffic.done.Wait)
	return traffic
}

func (c *trafficClient) send(ctx context.Context) {
	defer c.sent.Add(1)
	reply, err := c.Try(ctx, "POST /traffic", c.tenant) // Go would repeat a GET that has failed.
	remaining, uncounted := strconv.Atoi(reply.Header.Get("X-Ratelimit-Remaining"))
	switch {
	case err != nil || reply.Status != http.StatusOK:
		c.failed = append(c.failed, fmt.Sprint(reply.Status, " ", reply.Body, err))
	case uncounted == nil:
		if remaining != c.remaining-1 {
			c.miscounted = append(c.miscounted, fmt.Sprintf("%d left after %d", remaining, c.remaining))
		}
		c.remaining = remaining
		c.counted.Add(1)
	case c.mustCount.Load():
		c.miscounted = append(c.miscounted, "not counted")
	}
}

// AwaitLimits waits until each client has been counted. From then on, an uncounted request is an error.
func (traffic *Traffic) AwaitLimits(t testing.TB) {
	t.Helper()
	for _, c := range traffic.clients {
		before := c.counted.Load()
		labtest.Eventually(t, "a client to be counted", func() bool { return c.counted.Load() > before })
		c.mustCount.Store(true)
	}
}

// ExpectRemoval lets requests pass uncounted again.
func (traffic *Traffic) ExpectRemoval() {
	for _, c := range traffic.clients {
		c.mustCount.Store(false)
	}
}

// Await waits for so many more requests.
func (traffic *Traffic) Await(t testing.TB, requests int) {
	t.Helper()
	for range 1 + requests/100 { // A busy machine gets the timeout for each hundred.
		goal := traffic.sent() + min(requests, 100)
		labtest.Eventually(t, "more requests", func() bool { return traffic.sent() >= goal })
		requests -= 100
	}
}

func (traffic *Traffic) sent() (sum int) {
	for _, c := range traffic.clients {
		sum += int(c.sent.Load())
	}
	return sum
}

// Stop ends the traffic, and checks that no request has failed or was miscounted.
func (traffic *Traffic) Stop(t testing.TB) {
	t.Helper()
	traffic.cancel()
	traffic.done.Wait()
	var failed, miscounted []string
	for _, c := range traffic.clients {
		failed, miscounted = append(failed, c.failed...), append(miscounted, c.miscounted...)
	}
	t.Logf("of %d requests, %d failed and %d were miscounted", traffic.sent(), len(failed), len(miscounted))
	if len(failed)+len(miscounted) > 0 {
		t.Errorf("the first failures: %q\nthe first wrong counts: %q",
			failed[:min(3, len(failed))], miscounted[:min(3, len(miscounted))])
	}
}
