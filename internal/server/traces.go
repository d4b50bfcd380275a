package server

import (
	"context"
	"fmt"

	"github.com/rs/zerolog"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracegrpc"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracehttp"
	"go.opentelemetry.io/otel/sdk/resource"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"

	"github.com/honestlimit/ratelimit/internal/observe/telemetry"
)

// TracesConfig says whether and how traces are sent. OpenTelemetry reads its other variables itself.
type TracesConfig struct {
	// Exporter is otlp or none. Default none.
	Exporter string
	// Protocol is http/protobuf, http/json or grpc. Default http/protobuf.
	Protocol string
	// SamplingRate is the fraction of calls without a parent span that are traced. Default: as OTEL_TRACES_SAMPLER says.
	SamplingRate *float64
	// Resource has attributes that take precedence over OTEL_SERVICE_NAME and OTEL_RESOURCE_ATTRIBUTES. If there are any,
	// invalid entries of the latter are skipped and do not turn tracing off. Default: none.
	Resource map[string]string
}

// openTraces returns nil unless cfg turns tracing on, and an error if it cannot be.
func openTraces(cfg TracesConfig, version string, log zerolog.Logger) (*telemetry.Traces, error) {
	switch cfg.Exporter {
	case "", "none":
		return nil, nil
	case "otlp":
	default:
		return nil, fmt.Errorf("OTEL_TRACES_EXPORTER: is %q, must be otlp or none", cfg.Exporter)
	}
	telemetry.LogOpenTelemetry(log)
	var client otlptrace.Client
	switch cfg.Protocol {
	case "", "http/protobuf", "http/json":
		client = otlptracehttp.NewClient()
	case "grpc":
		client = otlptracegrpc.NewClient()
	default:
		return nil, fmt.Errorf("OTEL_EXPORTER_OTLP_PROTOCOL: is %q, must be http/protobuf, http/json or grpc", cfg.Protocol)
	}
	ctx := context.Background()
	exporter, err := otlptrace.New(ctx, client) // It connects when there is something to send.
	if err != nil {
		return nil, fmt.Errorf("OTEL_EXPORTER_OTLP_...: %w", err)
	}
	var overrides []attribute.KeyValue
	for key, value := range cfg.Resource {
		overrides = append(overrides, attribute.String(key, value))
	}
	self, err := resource.New(ctx, resource.WithTelemetrySDK(), resource.WithAttributes(
		attribute.String("service.name", "ratelimit"), attribute.String("service.version", version),
	), resource.WithFromEnv(), resource.WithAttributes(overrides...))
	if err != nil && len(overrides) == 0 {
		return nil, fmt.Errorf("OTEL_RESOURCE_ATTRIBUTES: must be like a=1,b=2: %w", err)
	}
	// A span that finds the queue full is dropped.
	options := []sdktrace.TracerProviderOption{sdktrace.WithBatcher(exporter), sdktrace.WithResource(self)}
	if cfg.SamplingRate != nil {
		options = append(options, sdktrace.WithSampler(sdktrace.ParentBased(sdktrace.TraceIDRatioBased(*cfg.SamplingRate))))
	}
	return telemetry.NewTraces(sdktrace.NewTracerProvider(options...)), nil
}
