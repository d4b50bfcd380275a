//go:build timed

package e2e_test

import (
	"context"
	"encoding/hex"
	"io"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/google/go-cmp/cmp"
	collectorpb "go.opentelemetry.io/proto/otlp/collector/trace/v1"
	commonpb "go.opentelemetry.io/proto/otlp/common/v1"
	tracepb "go.opentelemetry.io/proto/otlp/trace/v1"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/honestlimit/ratelimit/test/lib/kit"
	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

// collector is an OpenTelemetry collector that keeps the spans it gets, over HTTP and gRPC.
type collector struct {
	collectorpb.UnimplementedTraceServiceServer
	url string

	mu    sync.Mutex
	spans []span
}

type span struct {
	service string
	*tracepb.Span
}

func newCollector(t *testing.T) *collector {
	t.Helper()
	c := &collector{}
	overGRPC := grpc.NewServer()
	collectorpb.RegisterTraceServiceServer(overGRPC, c)
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.ProtoMajor == 2 {
			overGRPC.ServeHTTP(w, r)
			return
		}
		in := &collectorpb.ExportTraceServiceRequest{}
		body, err := io.ReadAll(r.Body)
		if err != nil || proto.Unmarshal(body, in) != nil || r.URL.Path != "/v1/traces" {
			t.Errorf("the collector got no spans, but %s %s", r.URL, body)
		}
		c.add(in)
	}))
	server.Config.Protocols = new(http.Protocols)
	server.Config.Protocols.SetHTTP1(true)
	server.Config.Protocols.SetUnencryptedHTTP2(true)
	server.Start()
	t.Cleanup(server.Close)
	c.url = server.URL
	return c
}

// Export implements collectorpb.TraceServiceServer.
func (c *collector) Export(
	_ context.Context, in *collectorpb.ExportTraceServiceRequest,
) (*collectorpb.ExportTraceServiceResponse, error) {
	c.add(in)
	return &collectorpb.ExportTraceServiceResponse{}, nil
}

func (c *collector) add(in *collectorpb.ExportTraceServiceRequest) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, r := range in.GetResourceSpans() {
		for _, s := range r.GetScopeSpans() {
			for _, one := range s.GetSpans() {
				c.spans = append(c.spans, span{attributes(r.GetResource().GetAttributes())["service.name"], one})
			}
		}
	}
}

// find returns the first span that is wanted, or one with nothing in it.
func (c *collector) find(wanted func(span) bool) span {
	c.mu.Lock()
	defer c.mu.Unlock()
	if i := slices.IndexFunc(c.spans, wanted); i >= 0 {
		return c.spans[i]
	}
	return span{}
}

// await waits for a span of a trace by its name.
func (c *collector) await(t *testing.T, trace, name string) (found span) {
	t.Helper()
	labtest.Eventually(t, "the span "+name, func() bool {
		found = c.find(func(s span) bool { return string(s.TraceId) == trace && strings.Contains(s.Name, name) })
		return found.Span != nil
	})
	return found
}

func attributes(list []*commonpb.KeyValue) map[string]string {
	all := map[string]string{}
	for _, a := range list {
		all[a.GetKey()] = a.GetValue().GetStringValue()
	}
	return all
}

// withTracing has the minimal Envoy send its spans to the collector.
func (c *collector) withTracing(config string) string {
	return strings.NewReplacer("          stat_prefix: edge\n", `          stat_prefix: edge
          tracing:
            provider:
              name: envoy.tracers.opentelemetry
              typed_config:
                "@type": type.googleapis.com/envoy.config.trace.v3.OpenTelemetryConfig
                service_name: envoy
                http_service: {http_uri: {uri: "`+c.url+`/v1/traces", cluster: collector, timeout: 1s}}
`, "  clusters:\n", `  clusters:
  - name: collector
    load_assignment: {cluster_name: collector, endpoints: [{lb_endpoints: [{endpoint: {address: {socket_address: `+
		kit.SocketAddress(strings.TrimPrefix(c.url, "http://"))+`}}}]}]}
`).Replace(config) + "layered_runtime: {layers: [{name: test, static_layer: {tracing.opentelemetry.min_flush_spans: 1}}]}\n"
}

// The spans of Envoy and of the service are one trace. They tell how a request was decided, and not whose it was.
func TestTraces(t *testing.T) {
	c, redis := newCollector(t), kit.Redis(t)
	policy, config := readExample(t, "minimal-policy"), readExample(t, "minimal-envoy")
	for _, protocol := range []string{"grpc", "http/protobuf", "off"} {
		t.Run(protocol, func(t *testing.T) {
			t.Setenv("OTEL_EXPORTER_OTLP_ENDPOINT", c.url)
			t.Setenv("OTEL_BSP_SCHEDULE_DELAY", "20")
			if protocol != "off" {
				t.Setenv("OTEL_TRACES_EXPORTER", "otlp")
				t.Setenv("OTEL_EXPORTER_OTLP_PROTOCOL", protocol)
			}
			e := runEnvoy(t, policy, c.withTracing(config), "--redis", redis.URL(), "--redis-key-prefix", protocol)
			trace := strings.Repeat(protocol[:1], 16)
			const client = "b7ad6b7169203331"
			e.get(t, ask{want: 200, headers: "traceparent: 00-" + hex.EncodeToString([]byte(trace)) + "-" + client + "-01\ntracestate: name=alice\nbaggage: name=alice"})
			asked := c.await(t, trace, "ShouldRateLimit egress")
			if protocol == "off" {
				return
			}
			var request span
			labtest.Eventually(t, "the span of the request, which ends later", func() bool {
				request = c.find(func(s span) bool { return string(s.SpanId) == string(asked.ParentSpanId) })
				return request.Span != nil
			})
			if asked.service != "envoy" || hex.EncodeToString(request.ParentSpanId) != client {
				t.Fatalf("Envoy asks in %v, and that belongs to %v", asked, request)
			}
			var decided, trip span
			labtest.Eventually(t, "both spans of the service", func() bool {
				decided = c.find(func(s span) bool { return string(s.ParentSpanId) == string(asked.SpanId) })
				trip = c.find(func(s span) bool { return decided.Span != nil && string(s.ParentSpanId) == string(decided.SpanId) })
				return trip.Span != nil
			})
			want := []map[string]string{
				{
					"ratelimit.domain": "mesh", "ratelimit.endpoint_id": "pdftalk.ingest", "ratelimit.reason": "ALLOWED",
					"ratelimit.cause": "none",
				},
				{"db.system.name": "redis", "server.address": strings.TrimPrefix(redis.URL(), "redis://")},
			}
			if diff := cmp.Diff(want, []map[string]string{attributes(decided.Attributes), attributes(trip.Attributes)}); diff != "" {
				t.Errorf("the attributes of both spans differ (-want +got):\n%s", diff)
			}
			if decided.service != "ratelimit" || decided.TraceState+trip.TraceState != "" {
				t.Errorf("the service says %v", decided)
			}
			if protocol == "grpc" {
				e.checkExemplar(t, hex.EncodeToString([]byte(trace)))
			}
		})
	}
	// The service has stopped, which sends the last spans.
	off := strings.Repeat("o", 16)
	if s := c.find(func(s span) bool { return s.service != "envoy" && string(s.TraceId) == off }); s.Span != nil {
		t.Errorf("tracing is off, but there is %v", s)
	}
}

// With Envoy's tracer for Zipkin, the spans of the service are in the trace of the request, if Envoy samples that.
func TestTraces_Zipkin(t *testing.T) {
	c, policy, config := newCollector(t), readExample(t, "minimal-policy"), readExample(t, "minimal-envoy")
	t.Setenv("OTEL_EXPORTER_OTLP_ENDPOINT", c.url)
	t.Setenv("OTEL_BSP_SCHEDULE_DELAY", "20")
	t.Setenv("OTEL_TRACES_EXPORTER", "otlp")
	e := runEnvoy(t, policy, strings.Replace(config, "          stat_prefix: edge\n", `          stat_prefix: edge
          tracing:
            provider:
              name: envoy.tracers.zipkin
              typed_config:
                "@type": type.googleapis.com/envoy.config.trace.v3.ZipkinConfig
                collector_cluster: pdftalk
                collector_endpoint: /api/v2/spans
                collector_endpoint_version: HTTP_JSON
`, 1))
	for _, sampled := range []string{"0", "1"} {
		trace := strings.Repeat(sampled, 16)
		e.get(t, ask{want: 200, headers: "x-b3-traceid: " + hex.EncodeToString([]byte(trace)) + "\nx-b3-spanid: b7ad6b7169203331\nx-b3-sampled: " + sampled})
	}
	c.await(t, strings.Repeat("1", 16), "ShouldRateLimit")
	if other := c.find(func(s span) bool { return string(s.TraceId) != strings.Repeat("1", 16) }); other.Span != nil {
		t.Errorf("a request that Envoy does not sample has %v", other)
	}
}

// checkExemplar checks that the latency histogram leads to the trace.
func (r *running) checkExemplar(t *testing.T, trace string) {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+r.service.Admin+"/metrics", nil)
	if err != nil {
		t.Fatal(err)
	}
	req.Header.Set("Accept", "application/openmetrics-text")
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	exemplar := regexp.MustCompile(`ratelimit_decision_seconds_bucket{.*} 1 # {trace_id="` + trace + `"}`)
	if !exemplar.Match(text) {
		t.Errorf("no bucket of the latency has the trace %s as its exemplar", trace)
	}
}

// When Redis hangs, the request does not wait for it. Its trace shows how long Redis took nevertheless.
func TestTraces_OfATimeout(t *testing.T) {
	c, redis := newCollector(t), kit.Redis(t)
	t.Setenv("OTEL_EXPORTER_OTLP_ENDPOINT", c.url)
	t.Setenv("OTEL_TRACES_EXPORTER", "otlp")
	t.Setenv("OTEL_BSP_SCHEDULE_DELAY", "20")
	e := runEnvoy(t, readExample(t, "minimal-policy"), readExample(t, "minimal-envoy"), "--redis", redis.URL(), shortBudget)
	e.get(t, ask{})
	redis.Freeze()
	e.get(t, ask{})
	redis.Thaw()
	var decided, trip span
	labtest.Eventually(t, "a decision without Redis", func() bool {
		decided = c.find(func(s span) bool { return attributes(s.Attributes)["ratelimit.reason"] == "FAIL_CLOSED" })
		trip = c.find(func(s span) bool { return decided.Span != nil && string(s.ParentSpanId) == string(decided.SpanId) })
		return trip.Span != nil
	})
	if decided.Status.GetCode() != tracepb.Status_STATUS_CODE_ERROR || !isTimeout(attributes(decided.Attributes)["ratelimit.cause"]) {
		t.Errorf("the decision is %v", decided)
	}
	if trip.EndTimeUnixNano <= decided.EndTimeUnixNano {
		t.Errorf("Redis had answered by the end of the decision: %v", trip)
	}
}
