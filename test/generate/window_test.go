package generate_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

// These are the defaults of Envoy Gateway.
const maxStreams, streamWindow = 100, 64 << 10

func TestMaxDelay_WaitingUploadsStallTheirConnectionAsLintSays(t *testing.T) {
	t.Parallel()
	c, report := startWaitingUploads(t, 1<<20)
	if !strings.Contains(report, "100 streams need 13 MiB") {
		t.Errorf("lint says:\n%s", report)
	}
	labtest.Eventually(t, "an upload of five bytes that stalls", func() bool {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		return errors.Is(c.upload(ctx, "/free", "other", 5), context.DeadlineExceeded)
	})
}

func TestMaxDelay_WaitingUploadsStallNobodyInTheWindowThatLintNames(t *testing.T) {
	t.Parallel()
	const window = 13 << 20
	c, report := startWaitingUploads(t, window)
	if strings.Contains(report, "connection window") {
		t.Errorf("lint says:\n%s", report)
	}
	ctx, cancel := context.WithTimeout(t.Context(), labtest.Timeout)
	defer cancel()
	kit.Check(t, c.upload(ctx, "/free", "other", 2*window))
}

// sharedConnection is one HTTP/2 connection for all tenants, like that of a load balancer.
type sharedConnection struct {
	transport *http.Transport
	addr      string
}

func (c sharedConnection) upload(ctx context.Context, path, tenant string, size int) error {
	request := must(http.NewRequestWithContext(ctx, http.MethodPost, "http://"+c.addr+path, bytes.NewReader(make([]byte, size))))
	request.Header.Set("X-Tenant", tenant)
	response, err := c.transport.RoundTrip(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return errors.New(response.Status)
	}
	return nil
}

// startWaitingUploads returns a connection on which all streams but one have a waiting upload, and the report of lint.
func startWaitingUploads(t *testing.T, connectionWindow int) (c sharedConnection, report string) {
	policies := kit.TempFile(t, "policies.yaml", pacedFile)
	at, service := kit.Addresses(t, 2), kit.Service(t, kit.Address(t), policies, kit.Redis(t))
	reader := kit.Backend(t, http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { _, _ = io.Copy(io.Discard, r.Body) }))
	options := fmt.Sprintf("http2_protocol_options: {max_concurrent_streams: %d, initial_stream_window_size: %d, "+
		"initial_connection_window_size: %d}", maxStreams, streamWindow, connectionWindow)
	base := strings.Replace(kit.Bootstrap(at[0], at[1], reader), "stat_prefix: ", options+"\n          stat_prefix: ", 1)
	config := kit.Generate(t, kit.Binary(t), policies, service.GRPC, base)
	report = kit.Output(t, kit.Binary(t), "lint", "--policies", policies, kit.TempFile(t, "envoy.yaml", config))
	// Each wait lasts an hour, so that none ends during the test.
	kit.Envoy(t, at[0], config+"\nlayered_runtime: {layers: [{name: a, static_layer: {ratelimit.wait.ms: 3600000}}]}\n")

	c = sharedConnection{&http.Transport{Protocols: new(http.Protocols), MaxConnsPerHost: 1}, at[1]}
	c.transport.Protocols.SetUnencryptedHTTP2(true)
	var uploads sync.WaitGroup
	t.Cleanup(c.transport.CloseIdleConnections)
	t.Cleanup(uploads.Wait)
	for i := range maxStreams - 1 {
		kit.Check(t, c.upload(t.Context(), "/slow", fmt.Sprint(i), 0)) // It takes the tenant's only token.
		uploads.Go(func() { _ = c.upload(t.Context(), "/slow", fmt.Sprint(i), 4*streamWindow) })
	}
	labtest.Eventually(t, "all uploads to wait", func() bool { return kit.Stat(t, at[0], `.*fault\.active_faults`) == maxStreams-1 })
	return c, report
}
