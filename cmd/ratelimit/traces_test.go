package main

import (
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/honestlimit/ratelimit/test/lib/labtest"
)

// The variables may be there for every program of a machine, and may be meant for others.
func TestServe_StartsWithoutTracesThatItCannotSend(t *testing.T) {
	t.Parallel()
	for _, variable := range []string{
		"OTEL_TRACES_EXPORTER=console", "OTEL_TRACES_EXPORTER=jaeger", "OTEL_EXPORTER_OTLP_PROTOCOL=udp",
		"OTEL_RESOURCE_ATTRIBUTES=zone",
	} {
		t.Run(variable, func(t *testing.T) {
			s := startServe(t, []string{"OTEL_TRACES_EXPORTER=otlp", variable}, "--policies", policyFile(t, mesh))
			line := s.awaitLog(t, map[string]any{"level": "warn", "message": "no traces are sent"})
			name, _, _ := strings.Cut(variable, "=")
			if text, _ := line["error"].(string); !strings.HasPrefix(text, name+": ") {
				t.Errorf("the log does not name %s: %v", name, line)
			}
			mustDecide(t, dial(t, s.GRPC, nil), "resumint.tailor", tenant, "ALLOWED")
		})
	}
}

func TestServe_PrefersTheTracingVariablesOfThePeer(t *testing.T) {
	t.Parallel()
	var exported atomic.Value
	collector := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		if body, err := io.ReadAll(r.Body); err == nil {
			exported.Store(string(body))
		}
	}))
	t.Cleanup(collector.Close)
	s, _ := startWithEveryKey(t, "USE_STATSD=false", "OTEL_EXPORTER_OTLP_ENDPOINT="+collector.URL, "OTEL_BSP_SCHEDULE_DELAY=10",
		"TRACING_ENABLED=true", "TRACING_SERVICE_NAME=peer-name", "TRACING_SERVICE_NAMESPACE=peer,namespace",
		"OTEL_TRACES_EXPORTER=none", "OTEL_TRACES_SAMPLER=always_off", "OTEL_EXPORTER_OTLP_TRACES_PROTOCOL=grpc",
		"OTEL_SERVICE_NAME=overridden", "OTEL_RESOURCE_ATTRIBUTES=,zone=zone-1,service.namespace=overridden")
	if _, err := ask(t.Context(), dial(t, s.GRPC, nil), "elsewhere", tenant); err != nil {
		t.Fatal(err)
	}
	labtest.Eventually(t, "a span is exported", func() bool { return exported.Load() != nil })
	for text, want := range map[string]bool{"peer-name": true, "peer,namespace": true, "zone-1": true, "overridden": false} {
		if got := strings.Contains(exported.Load().(string), text); got != want {
			t.Errorf("the export contains %q: %v, want %v", text, got, want)
		}
	}
}
