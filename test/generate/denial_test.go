package generate_test

import (
	"context"
	"fmt"
	"io"
	"net"
	"os/exec"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracegrpc"
	collectorv1 "go.opentelemetry.io/proto/otlp/collector/trace/v1"
	tracev1 "go.opentelemetry.io/proto/otlp/trace/v1"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

func TestAPolicyChoosesItsDenialByHotReload(t *testing.T) {
	t.Parallel()
	const quota = "endpoint_id: quota, " + perTenant + "sliding_window: {limit: 1, window: 1h}"
	s := start(t, file(quota))
	s.want("200 0, 429", "/", acme)

	const link = `</plans?a=%REQ(x-tenant)%>; rel="help"`
	s.reload(file(quota+fmt.Sprintf(`, response: {status: 402, jitter: 1h, body: "{}",
  add_headers: {Link: %q, content-type: application/problem+json}}`, link)) + `
overrides:
- {when: {tenant: banned}, always: deny, response: {status: 403, body: banned, add_headers: {}}}
- {policy: quota, when: {tenant: banned}, limits: {quota: 5}, response: {status: 429}}
- {policy: quota, when: {tenant: guest}, limits: {quota: 0}, response: {status: 401}}`)
	waits := map[string]bool{}
	for range 5 {
		r := s.want("402", "/", acme)
		wait, reset := must(strconv.Atoi(r.header.Get("Retry-After"))), must(strconv.Atoi(r.header.Get("X-Ratelimit-Reset")))
		if wait < reset || wait > reset+3600 || reset > 3600 {
			t.Errorf("retry-after is %d, and the bucket has room in %d s", wait, reset)
		}
		waits[strconv.Itoa(wait-reset)] = true
		if got := r.header.Get("Link") + r.header.Get("Content-Type") + r.text(); got != link+"application/problem+json{}" {
			t.Errorf("got %s", got)
		}
	}
	if len(waits) == 1 {
		t.Errorf("five denials have the same jitter: %v", waits)
	}
	if r := s.want("403", "/", "x-tenant: banned"); r.header.Get("Link")+r.header.Get("Retry-After")+r.text() != "banned" {
		t.Errorf("the denylist has the headers %v", r.header)
	}
	s.want("401", "/", "x-tenant: guest")
	s.want("200 0", "/", other)
	s.want("429", "/") // It has no key.
	s.awaitProxies("mesh", "current", 1)
}

func (r reply) text() string { return string(must(io.ReadAll(r.body))) }

func TestAUsersMapperKeepsAllOtherReplies(t *testing.T) {
	t.Parallel()
	s, at := startAlone(t, file("endpoint_id: paid, match: {path: /paid}, always: deny, response: {status: 402}",
		"endpoint_id: plain, match: {path: /plain}, always: deny")), kit.Addresses(t, 3)
	base := strings.Replace(kit.Bootstrap(at[0], at[1], at[2]), "stat_prefix: edge", `stat_prefix: edge
          local_reply_config:
            mappers: [{filter: {status_code_filter: {comparison: {op: GE, value: {default_value: 400, runtime_key: a}}}}, status_code: 418}]`, 1)
	kit.Envoy(t, at[0], kit.Generate(t, kit.Binary(t), s.policies, s.service.GRPC, base))
	s.addr = at[1]
	s.want("402", "/paid")
	s.want("418", "/plain")
	s.want("418", "/no-backend")
}

func TestAnotherPolicysDenialIsNoFailedLogin(t *testing.T) {
	t.Parallel()
	s := start(t, file("endpoint_id: login, before_auth: true, cost: {response_status: [401], estimate: 1}, "+perAddress+daily(1),
		"endpoint_id: closed, match: {path: /closed}, always: deny, response: {status: 401}"))
	s.want("401", "/closed")
	s.await("200 0", "/")
}

func TestOutageRulesCoverTheLargestPlan(t *testing.T) {
	t.Parallel()
	const plans = "endpoint_id: api, " + perTenant + "limits: [{name: rate, sliding_window: {limit: 2, window: 1h}}, " +
		"{name: monthly, fixed_window: {limit: 1, window: 1mo}}]" + failOpen
	withPlan := func(limit int) string {
		return file(plans) + fmt.Sprintf("\noverrides: [{policy: api, when: {tenant: acme}, limits: {rate: %d, monthly: 1000}}]", limit)
	}
	s := start(t, withPlan(6))
	s.reload(withPlan(5))
	s.awaitProxies("mesh", "current", 1)
	s.reload(withPlan(7))
	s.awaitProxies("mesh", "old_outage_rules", 1)
	s.killService()
	if r := s.want("200, 200, 200, 200, 200, 200, 429", "/", acme); r.header.Get("Retry-After") != "60" {
		t.Errorf("retry-after is %q, want the minute after which the service may be back", r.header.Get("Retry-After"))
	}
	s.want("200", "/", other)
}

func TestOutageRulesTellTheWaitOfTheRequestsOwnBuckets(t *testing.T) {
	t.Parallel()
	slow := func(id string, seconds int) string {
		return fmt.Sprintf("endpoint_id: %s, match: {path: /%[1]s}, token_bucket: {rate: 1/%ds, burst: 1}%s", id, seconds, failOpen)
	}
	s := start(t, file(slow("a", 40), slow("b", 50), "endpoint_id: monthly, match: {}, fixed_window: {limit: 10000, window: 1mo}"+failOpen,
		"endpoint_id: zero, match: {path: /zero}, "+daily(0)+failOpen))
	s.killService()
	for path, want := range map[string]string{"/a": "40", "/b": "50", "/zero": ""} {
		s.send(path)
		if r := s.want("429", path); r.header.Get("Retry-After") != want || r.header.Get("Grpc-Retry-Pushback-Ms") != "" {
			t.Errorf("%s has the headers %v, want retry-after %q", path, r.header, want)
		}
	}
}

// collector is a gRPC backend that counts its calls. It holds a call with x-hold until that is cancelled.
type collector struct {
	collectorv1.UnimplementedTraceServiceServer
	calls atomic.Int64
}

func (c *collector) Export(ctx context.Context, _ *collectorv1.ExportTraceServiceRequest) (*collectorv1.ExportTraceServiceResponse, error) {
	c.calls.Add(1)
	if metadata.ValueFromIncomingContext(ctx, "x-hold") != nil {
		<-ctx.Done()
	}
	return &collectorv1.ExportTraceServiceResponse{}, nil
}

// startCollector runs a collector behind Envoy, and returns the address of that.
func startCollector(t *testing.T, policies string) (backend *collector, service *lab.Service, edge string) {
	s, at, listener := startAlone(t, policies), kit.Addresses(t, 2), must(net.Listen("tcp", "127.0.0.1:0"))
	backend, server := &collector{}, grpc.NewServer()
	collectorv1.RegisterTraceServiceServer(server, backend)
	go func() { _ = server.Serve(listener) }() // It ends with Stop.
	t.Cleanup(server.Stop)
	base := kit.Bootstrap(at[0], at[1], listener.Addr().String()) + `    typed_extension_protocol_options:
      envoy.extensions.upstreams.http.v3.HttpProtocolOptions:
        "@type": type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions
        explicit_http_config: {http2_protocol_options: {}}
`
	kit.Envoy(t, at[0], kit.Generate(t, kit.Binary(t), s.policies, s.service.GRPC, base))
	return backend, s.service, at[1]
}

// retrying returns a gRPC call with a retry policy that tries once more, and by itself would do that too early.
func retrying(t *testing.T, edge string) func(tenant string) (metadata.MD, *status.Status) {
	conn := must(grpc.NewClient(edge, grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithDefaultServiceConfig(`{"methodConfig": [{"name": [{}], "retryPolicy": {"maxAttempts": 2, "initialBackoff": "0.001s",
			"maxBackoff": "0.001s", "backoffMultiplier": 1, "retryableStatusCodes": ["RESOURCE_EXHAUSTED"]}}]}`)))
	t.Cleanup(func() { conn.Close() })
	return func(tenant string) (trailers metadata.MD, _ *status.Status) {
		ctx, cancel := context.WithTimeout(metadata.AppendToOutgoingContext(t.Context(), "x-tenant", tenant), labtest.Timeout)
		defer cancel()
		_, err := collectorv1.NewTraceServiceClient(conn).Export(ctx, &collectorv1.ExportTraceServiceRequest{}, grpc.Trailer(&trailers))
		return trailers, status.Convert(err)
	}
}

const everyTwoSeconds = "endpoint_id: slow, " + perTenant + "token_bucket: {rate: 1/2s, burst: 1}" + failOpen

// Each client can retry only once, so it gets through only if it is told a wait that is long enough.
func TestClientsThatObeyGetThrough(t *testing.T) {
	t.Parallel()
	clients := map[string]func(t *testing.T, edge string) error{
		"a gRPC retry policy": func(t *testing.T, edge string) error {
			_, result := retrying(t, edge)("acme")
			return result.Err()
		},
		"the OTLP exporter": func(t *testing.T, edge string) error {
			exporter := otlptracegrpc.NewClient(otlptracegrpc.WithEndpoint(edge), otlptracegrpc.WithInsecure(),
				otlptracegrpc.WithTimeout(labtest.Timeout), otlptracegrpc.WithHeaders(map[string]string{"x-tenant": "acme"}),
				otlptracegrpc.WithRetry(otlptracegrpc.RetryConfig{Enabled: true, InitialInterval: time.Millisecond, MaxInterval: time.Millisecond}))
			kit.Check(t, exporter.Start(t.Context()))
			defer func() { kit.Check(t, exporter.Stop(t.Context())) }()
			return exporter.UploadTraces(t.Context(), []*tracev1.ResourceSpans{{}})
		},
		"curl": func(t *testing.T, edge string) error { // By itself, it waits for one second.
			out, err := exec.CommandContext(t.Context(), "curl", "-sS", "--retry", "1", "-w", "%{http_code}", "-H", acme, edge).CombinedOutput()
			if err != nil || !strings.HasSuffix(string(out), "415") { // That is the collector's answer to plain HTTP.
				return fmt.Errorf("%s: %w", out, err)
			}
			return nil
		},
	}
	for _, isServiceDown := range []bool{false, true} {
		for name, send := range clients {
			t.Run(fmt.Sprint(name, ", service down: ", isServiceDown), func(t *testing.T) {
				t.Parallel()
				_, service, edge := startCollector(t, file(everyTwoSeconds))
				if isServiceDown {
					kit.Check(t, service.Kill())
				}
				for range 2 {
					kit.Check(t, send(t, edge))
				}
			})
		}
	}
}

func TestAGRPCDenialHasItsStatusAndSaysWhetherToRetry(t *testing.T) {
	t.Parallel()
	backend, _, edge := startCollector(t, file("endpoint_id: p, "+perTenant+daily(1)+", response: {body: no more}")+`
overrides:
- {when: {tenant: banned}, always: deny, response: {status: 403}}
- {when: {tenant: guest}, always: deny, response: {status: 401}}
- {policy: p, when: {tenant: free}, limits: {p: 0}, response: {status: 402}}`)
	call := retrying(t, edge)
	call("acme")
	for tenant, want := range map[string]codes.Code{
		"acme": codes.ResourceExhausted, "banned": codes.PermissionDenied, "guest": codes.Unauthenticated, "free": codes.ResourceExhausted,
	} {
		trailers, got := call(tenant)
		pushback := strings.Join(trailers.Get("grpc-retry-pushback-ms"), ",")
		if got.Code() != want || !strings.HasSuffix(got.Message(), "no more") || pushback != "-1" || len(got.Details()) > 0 {
			t.Errorf("%s: got %v with %v and the pushback %q, want %v without a retry", tenant, got, got.Details(), pushback, want)
		}
	}
	if n := backend.calls.Load(); n != 1 {
		t.Errorf("the backend has got %d calls", n)
	}
}

func TestAGRPCDenialHasTheSameWaitForBothKindsOfClient(t *testing.T) {
	t.Parallel()
	_, _, edge := startCollector(t, file("endpoint_id: p, match: {}, sliding_window: {limit: 1, window: 59s}, response: {body: wait}"))
	client := collectorv1.NewTraceServiceClient(must(grpc.NewClient(edge, grpc.WithTransportCredentials(insecure.NewCredentials()))))
	var trailers metadata.MD
	var err error
	for range 2 {
		_, err = client.Export(t.Context(), &collectorv1.ExportTraceServiceRequest{}, grpc.Trailer(&trailers))
	}
	got := status.Convert(err)
	if len(got.Details()) != 1 || got.Message() != "wait" {
		t.Fatalf("got %v with %v", got, got.Details())
	}
	wait := got.Details()[0].(*errdetails.RetryInfo).GetRetryDelay().AsDuration()
	pushback := must(time.ParseDuration(trailers.Get("grpc-retry-pushback-ms")[0] + "ms"))
	if wait <= 0 || wait > 59*time.Second || pushback < wait || pushback >= wait+time.Millisecond {
		t.Errorf("RetryInfo has %v, and the pushback %v", wait, pushback)
	}
}

func TestAGRPCDenialByAConcurrencyLimitHasTheJitterAsItsWait(t *testing.T) {
	t.Parallel()
	backend, _, edge := startCollector(t, file("endpoint_id: p, match: {}, running: {limit: 1, for_at_most: 1h}, response: {jitter: 30s}"))
	conn := must(grpc.NewClient(edge, grpc.WithTransportCredentials(insecure.NewCredentials())))
	defer conn.Close()
	client := collectorv1.NewTraceServiceClient(conn)
	ctx, cancel := context.WithCancel(metadata.AppendToOutgoingContext(t.Context(), "x-hold", "true"))
	var holder sync.WaitGroup
	defer holder.Wait()
	defer cancel()
	holder.Go(func() { _, _ = client.Export(ctx, &collectorv1.ExportTraceServiceRequest{}) })
	labtest.Eventually(t, "the first call to hold the slot", func() bool { return backend.calls.Load() == 1 })

	var trailers metadata.MD
	_, err := client.Export(t.Context(), &collectorv1.ExportTraceServiceRequest{}, grpc.Trailer(&trailers))
	details, pushback := status.Convert(err).Details(), trailers.Get("grpc-retry-pushback-ms")
	if len(details) != 1 || len(pushback) != 1 {
		t.Fatalf("got %v with %v", err, trailers)
	}
	wait := details[0].(*errdetails.RetryInfo).GetRetryDelay().AsDuration()
	if wait < time.Second || wait > 30*time.Second || (must(time.ParseDuration(pushback[0]+"ms"))-wait).Abs() >= time.Millisecond {
		t.Errorf("RetryInfo has %v, and the pushback %s ms", wait, pushback[0])
	}
}
