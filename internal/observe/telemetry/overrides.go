package telemetry

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/rs/zerolog"

	"github.com/honestlimit/ratelimit/internal/engine/evaluator"
	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// OverrideCounts are the numbers about the overrides of one domain. Their values are identities, and appear nowhere.
type OverrideCounts struct {
	Active  int `json:"active"`
	Expired int `json:"expired"`
	// Denylisted is the number of requests that an override with always: deny has denied since the start.
	Denylisted int64 `json:"denylisted_requests"`
}

// Overrides counts the overrides of each domain, and the requests that they deny.
type Overrides struct {
	current    func() *policy.Set
	denylisted sync.Map // an *atomic.Int64 by domain
}

// NewOverrides returns an Overrides with metrics in reg. Current returns nil while there are no policies.
func NewOverrides(reg prometheus.Registerer, current func() *policy.Set) *Overrides {
	o := &Overrides{current: current}
	reg.MustRegister(collector(func(emit emit) {
		for domain, counts := range o.Counts() {
			emit(overrideCount, float64(counts.Active), domain, "active")
			emit(overrideCount, float64(counts.Expired), domain, "expired")
			emit(denylistedTotal, float64(counts.Denylisted), domain)
		}
	}))
	return o
}

// Counts returns the numbers of each active domain.
func (o *Overrides) Counts() map[string]OverrideCounts {
	all := map[string]OverrideCounts{}
	set := o.current()
	if set == nil {
		return all
	}
	for _, name := range set.Domains() {
		counts := countOverrides(set.Domain(name))
		counts.Denylisted = o.denylistedIn(name).Load()
		all[name] = counts
	}
	return all
}

// countOverrides counts the overrides of a domain, which can be nil.
func countOverrides(d *policy.Domain) OverrideCounts {
	if d == nil {
		return OverrideCounts{}
	}
	all, expired := d.CountOverrides(time.Now())
	return OverrideCounts{Active: all - expired, Expired: expired}
}

func (o *Overrides) denylistedIn(domain string) *atomic.Int64 {
	count, found := o.denylisted.Load(domain)
	if !found {
		count, _ = o.denylisted.LoadOrStore(domain, new(atomic.Int64))
	}
	return count.(*atomic.Int64)
}

// Counting returns an Executor that wraps next, and counts the requests that a denylist denies.
func (o *Overrides) Counting(next failure.Executor) failure.Executor {
	return denylistCounter{o, next}
}

type denylistCounter struct {
	overrides *Overrides
	next      failure.Executor
}

// Execute implements failure.Executor.
func (c denylistCounter) Execute(ctx context.Context, plan *failure.Plan) failure.Decision {
	decided := c.next.Execute(ctx, plan)
	if decided.Reason == failure.RateLimited && slices.ContainsFunc(plan.Operations, evaluator.IsDenylist) {
		c.overrides.denylistedIn(plan.Operations[decided.Governing].Endpoint.Domain).Add(1)
	}
	return decided
}

// LogOverrides adds the numbers of a domain's overrides to a log line, unless it has none and had none before. Either
// domain can be nil.
func LogOverrides(line *zerolog.Event, before, now *policy.Domain) *zerolog.Event {
	was, is := countOverrides(before), countOverrides(now)
	if was == (OverrideCounts{}) && is == (OverrideCounts{}) {
		return line
	}
	line = line.Int("overrides_active", is.Active).Int("overrides_expired", is.Expired)
	if before != nil {
		line = line.Int("overrides_active_before", was.Active)
	}
	return line
}
