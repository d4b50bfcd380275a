package main

import (
	"context"
	"net"
	"strings"
	"sync"
	"testing"

	commonv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/common/ratelimit/v3"
	ratelimitv3 "github.com/envoyproxy/go-control-plane/envoy/service/ratelimit/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

// busyConn holds back what it reads while it is locked, as an Envoy does that is behind.
type busyConn struct {
	net.Conn
	busy *sync.Mutex
}

func (c busyConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	c.busy.Lock()
	defer c.busy.Unlock()
	return n, err
}

func TestServe_GivesBackWhatAnAnswerTookThatItsCallerHasNotRead(t *testing.T) {
	t.Parallel()
	const slot, described = "running: {limit: 1, for_at_most: 1h}", "ratelimit.request=late client_address=192.0.2.1 at_end=response_header.x"
	for name, c := range map[string]struct{ fields, descriptor string }{
		"a slot":                {"match: {}, " + slot, described},
		"a hand-written slot":   {"descriptor: [{key: user}], " + slot, "user=ann"},
		"an estimate of it all": {"cost: {response_header: x, estimate: 100}, sliding_window: {limit: 100, window: 1d}", described},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := startServe(t, nil, "--policies", policyFile(t, "{domain: mesh, policies: [{endpoint_id: p, fail_mode: fail_closed, "+c.fields+"}]}"))
			var busy sync.Mutex
			conn, err := grpc.NewClient(s.GRPC, grpc.WithTransportCredentials(insecure.NewCredentials()),
				grpc.WithContextDialer(func(ctx context.Context, address string) (net.Conn, error) {
					socket, err := new(net.Dialer).DialContext(ctx, "tcp", address)
					return busyConn{socket, &busy}, err
				}))
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close()
			mustDecide(t, conn, "elsewhere", tenant, "ALLOWED")
			descriptor := &commonv3.RateLimitDescriptor{}
			for entry := range strings.FieldsSeq(c.descriptor) {
				key, value, _ := strings.Cut(entry, "=")
				descriptor.Entries = append(descriptor.Entries, &commonv3.RateLimitDescriptor_Entry{Key: key, Value: value})
			}
			isAllowed := func(ctx context.Context) bool {
				got, _ := ratelimitv3.NewRateLimitServiceClient(conn).ShouldRateLimit(ctx,
					&ratelimitv3.RateLimitRequest{Domain: "mesh", Descriptors: []*commonv3.RateLimitDescriptor{descriptor}})
				return decision(got) == "ALLOWED"
			}

			busy.Lock()
			impatient, giveUp := context.WithCancel(t.Context())
			var calling sync.WaitGroup
			calling.Go(func() { isAllowed(impatient) })
			labtest.Eventually(t, "the service to answer", func() bool {
				_, metrics := s.get(t, "/metrics")
				return strings.Contains(metrics, `ratelimit_rpcs_total{code="OK"} 2`)
			})
			giveUp()
			calling.Wait()
			busy.Unlock()

			labtest.Eventually(t, "the next request to be allowed", func() bool { return isAllowed(t.Context()) })
			if isAllowed(t.Context()) {
				t.Error("a request is allowed while the one before it runs")
			}
		})
	}
}
