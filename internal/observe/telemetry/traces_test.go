package telemetry

import (
	"testing"

	"go.opentelemetry.io/otel/trace"
	"google.golang.org/grpc/metadata"
)

func TestWithParent_ReadsTheHeadersOfEnvoysTracers(t *testing.T) {
	const (
		id, span  = "463ac35c9f6413ad48485a3953bb6124", "a2fb4a1d1a96d312"
		otherSpan = "b7ad6b7169203331"
	)
	for name, c := range map[string]struct {
		sent    []string
		span    string
		sampled bool
	}{
		"OpenTelemetry":             {[]string{"traceparent", "00-" + id + "-" + span + "-01"}, span, true},
		"Zipkin":                    {[]string{"x-b3-traceid", id, "x-b3-spanid", span, "x-b3-sampled", "1"}, span, true},
		"Zipkin, not sampled":       {[]string{"x-b3-traceid", id, "x-b3-spanid", span, "x-b3-sampled", "0"}, span, false},
		"Zipkin, in one header":     {[]string{"b3", id + "-" + span + "-1"}, span, true},
		"both, of which W3C counts": {[]string{"b3", id + "-" + otherSpan + "-0", "traceparent", "00-" + id + "-" + span + "-01"}, span, true},
	} {
		ctx := metadata.NewIncomingContext(t.Context(), metadata.Pairs(c.sent...))
		got := trace.SpanContextFromContext(withParent(ctx))
		if got.TraceID().String() != id || got.SpanID().String() != c.span || got.IsSampled() != c.sampled || !got.IsRemote() {
			t.Errorf("%s: parent %+v, want span %s of trace %s, sampled: %v", name, got, c.span, id, c.sampled)
		}
	}
	if got := trace.SpanContextFromContext(withParent(t.Context())); got.IsValid() {
		t.Errorf("without headers: parent %+v", got)
	}
}
