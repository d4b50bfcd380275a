package telemetry_test

import (
	"runtime"
	"strconv"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/rs/zerolog"

	"github.com/honestlimit/ratelimit/internal/observe/telemetry"
	"github.com/honestlimit/ratelimit/pkg/limit"
)

func manyEndpoints(n int) (list []*limit.Endpoint) {
	for i := range n {
		e := tailor()
		e.ID = strconv.Itoa(i)
		list = append(list, e)
	}
	return list
}

func liveHeap() int64 {
	var m runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}

func TestConfigure_NeedsLittleMemoryPerPolicy(t *testing.T) {
	const policies = 2000
	reg, endpoints := prometheus.NewRegistry(), manyEndpoints(policies)
	d, before := telemetry.NewDecisions(reg, zerolog.Nop(), deciding{}), liveHeap()
	d.Configure(endpoints)
	if each := (liveHeap() - before) / policies; each > 2000 {
		t.Errorf("%d bytes per policy, want at most 2000", each)
	}
	if n := len(samples(t, reg)); n < 10*policies {
		t.Errorf("%d series, want 10 per policy", n)
	}
	runtime.KeepAlive(d)
	runtime.KeepAlive(endpoints)
}
