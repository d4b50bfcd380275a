package telemetry

import (
	"fmt"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/honestlimit/ratelimit/pkg/memstore"
)

// evictionShownFor is how long after an eviction the status says that limits are only partly enforced.
const evictionShownFor = 5 * time.Minute

// Eviction tells that a policy has lost buckets that were not full, in the store "memory" or "fallback".
type Eviction struct {
	Domain     string    `json:"domain"`
	EndpointID string    `json:"endpoint_id"`
	Store      string    `json:"store"`
	Buckets    int64     `json:"buckets"`
	Last       time.Time `json:"last"`
	Remedy     string    `json:"remedy"`
}

// Evictions shows which policies lose buckets in the memory of this process.
type Evictions struct {
	memory   *memstore.Store
	fallback func() []memstore.Eviction
}

// NewEvictions watches the in-memory store, which is nil with Redis, and the fallback limiter.
func NewEvictions(reg prometheus.Registerer, memory *memstore.Store, fallback func() []memstore.Eviction) *Evictions {
	e := &Evictions{memory: memory, fallback: fallback}
	reg.MustRegister(collector(func(emit emit) {
		for _, row := range e.List() {
			emit(evictedBucketsTotal, float64(row.Buckets), row.Domain, row.EndpointID, row.Store)
		}
	}))
	return e
}

// List returns the evictions since the start, the latest first.
func (e *Evictions) List() []Eviction {
	list := []Eviction{}
	add := func(store string, rows []memstore.Eviction, remedy string) {
		for _, row := range rows {
			list = append(list, Eviction{row.Domain, row.EndpointID, store, row.Buckets, row.Last.UTC(), remedy})
		}
	}
	if e.memory != nil {
		add("memory", e.memory.Evictions(),
			"Raise the memory limit of the service, use --redis, or give the policy fewer keys or a shorter window.")
	}
	add("fallback", e.fallback(),
		"Raise the memory limit of the service, or give the policy a fallback_rate_per_process.")
	slices.SortStableFunc(list, func(a, b Eviction) int { return b.Last.Compare(a.Last) })
	return list
}

// ConsideringEvictions also judges by what Evictions.List returns. Every other problem comes first.
func (e Enforcement) ConsideringEvictions(list []Eviction, now time.Time) Enforcement {
	if e.Enforced != Fully || len(list) == 0 || now.Sub(list[0].Last) >= evictionShownFor {
		return e
	}
	latest := list[0]
	return Enforcement{
		Enforced: Partly,
		Text: fmt.Sprintf("buckets are evicted: clients of policy %s in domain %s can exceed its limit",
			latest.EndpointID, latest.Domain),
		Why: "The buckets do not fit in memory, and this policy has used the most. " + latest.Remedy,
	}
}
