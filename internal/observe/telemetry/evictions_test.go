package telemetry_test

import (
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/honestlimit/ratelimit/internal/observe/telemetry"
	"github.com/honestlimit/ratelimit/pkg/memstore"
)

func TestEvictions_LatestIsInTheStatusForFiveMinutes(t *testing.T) {
	last, reg := time.Now(), prometheus.NewRegistry()
	list := telemetry.NewEvictions(reg, nil, func() []memstore.Eviction {
		return []memstore.Eviction{
			{Domain: "site", EndpointID: "api", Buckets: 1, Last: last.Add(-time.Hour)},
			{Domain: "site", EndpointID: "daily", Buckets: 7, Last: last},
		}
	}).List()
	want(t, reg, map[string]float64{
		`ratelimit_evicted_buckets_total{domain="site",endpoint_id="api",store="fallback"}`:   1,
		`ratelimit_evicted_buckets_total{domain="site",endpoint_id="daily",store="fallback"}`: 7,
	})
	well, down := telemetry.Enforcement{Enforced: "yes"}, telemetry.Enforcement{Enforced: "no"}
	e := well.ConsideringEvictions(list, last.Add(299*time.Second))
	if e.Enforced != "partly" || !strings.Contains(e.Text, "policy daily") || !strings.Contains(e.Why, "fallback_rate_per_process") {
		t.Errorf("after an eviction: %+v", e)
	}
	if e := well.ConsideringEvictions(list, last.Add(5*time.Minute)); e != well {
		t.Errorf("five minutes later: %+v", e)
	}
	if e := down.ConsideringEvictions(list, last); e != down {
		t.Errorf("while Redis is down: %+v", e)
	}
}
