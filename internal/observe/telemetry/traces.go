package telemetry

import (
	"context"
	"strings"
	"time"

	"github.com/go-logr/logr/funcr"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/rs/zerolog"
	"go.opentelemetry.io/contrib/propagators/b3"
	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/propagation"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/trace"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/pkg/rls"
)

// Traces makes OpenTelemetry spans: one for each request, in the trace of Envoy, and one for its round trip to Redis.
type Traces struct {
	provider *sdktrace.TracerProvider
	tracer   trace.Tracer
}

// NewTraces returns a Traces whose spans go to provider.
func NewTraces(provider *sdktrace.TracerProvider) *Traces {
	return &Traces{provider, provider.Tracer("github.com/honestlimit/ratelimit")}
}

// Close sends the last spans. Those that the collector has not taken by the timeout are lost.
func (t *Traces) Close(timeout time.Duration) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	if err := t.provider.Shutdown(ctx); err != nil {
		otel.Handle(err)
	}
}

// Unary makes the span of a request. Decisions.Execute adds the result to the span.
func (t *Traces) Unary(
	ctx context.Context, req any, _ *grpc.UnaryServerInfo, handler grpc.UnaryHandler,
) (any, error) {
	if rls.EncodedRequest(req) == "" { // a health check
		return handler(ctx, req)
	}
	ctx, span := t.tracer.Start(withParent(ctx), "ShouldRateLimit", trace.WithSpanKind(trace.SpanKindServer))
	defer span.End()
	resp, err := handler(ctx, req)
	if err != nil {
		span.SetStatus(codes.Error, err.Error())
	}
	return resp, err
}

// withParent returns a context with the span in which Envoy asks. Its tracer for Zipkin sends B3 headers.
func withParent(ctx context.Context) context.Context {
	// Envoy passes on tracestate and baggage, too. They may have anything that a client sent.
	sent := propagation.MapCarrier{}
	for _, name := range [...]string{"traceparent", "b3", "x-b3-traceid", "x-b3-spanid", "x-b3-sampled"} {
		sent[name] = strings.Join(metadata.ValueFromIncomingContext(ctx, name), "")
	}
	return propagation.TraceContext{}.Extract(b3.New().Extract(ctx, sent), sent)
}

// RoundTrip makes the span of a round trip to Redis (redisstore.Hooks.Traced).
func (t *Traces) RoundTrip(ctx context.Context, address string, sent time.Time, took time.Duration, c failure.Cause) {
	if !trace.SpanContextFromContext(ctx).IsSampled() {
		return
	}
	_, span := t.tracer.Start(ctx, "EVALSHA", trace.WithSpanKind(trace.SpanKindClient), trace.WithTimestamp(sent),
		trace.WithAttributes(attribute.String("db.system.name", "redis"), attribute.String("server.address", address)))
	if c != failure.CauseNone {
		span.SetStatus(codes.Error, c.String())
	}
	span.End(trace.WithTimestamp(sent.Add(took)))
}

// observeTraced describes a decision in the span of its request. The trace becomes the exemplar of its latency.
func observeTraced(
	ctx context.Context, latency prometheus.Observer, seconds float64, e *limit.Endpoint, decided failure.Decision,
) {
	span := trace.SpanFromContext(ctx)
	if !span.IsRecording() {
		latency.Observe(seconds)
		return
	}
	latency.(prometheus.ExemplarObserver).ObserveWithExemplar(
		seconds, prometheus.Labels{"trace_id": span.SpanContext().TraceID().String()})
	span.SetAttributes(
		attribute.String("ratelimit.domain", e.Domain),
		attribute.String("ratelimit.endpoint_id", e.ID),
		attribute.Stringer("ratelimit.reason", decided.Reason),
		attribute.Stringer("ratelimit.cause", decided.Cause),
	)
}

// LogOpenTelemetry has its library complain in log. It would write to standard error itself.
func LogOpenTelemetry(log zerolog.Logger) {
	var lines sampler
	complain := func(text string) {
		if _, ok := lines.take(time.Now()); ok {
			// The text may have the whole page that a server answered, which is no collector.
			log.Warn().Str("error", text[:min(len(text), 500)]).Msg("traces are lost, or a variable OTEL_... is wrong")
		}
	}
	otel.SetErrorHandler(otel.ErrorHandlerFunc(func(err error) { complain(err.Error()) }))
	otel.SetLogger(funcr.New(func(_, text string) { complain(text) }, funcr.Options{Verbosity: 1}))
}
