package telemetry

import (
	"context"
	"strings"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/rs/zerolog"

	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/pkg/rls"
)

// Decisions is a Decider that has another one decide, and counts, times and logs what that decides.
type Decisions struct {
	// Traced tells that requests have spans, in which decisions are then described. It must be set before the first one.
	Traced bool

	next rls.Decider
	log  zerolog.Logger

	table                       *seriesTable
	total, requests, tokens     *family
	nearLimit                   *family
	limitDenials, shadowDenials *family
	emergency, emergencyTokens  *family
	latency                     [failure.Unavailable + 1]prometheus.Observer // by answer
	inFlight                    prometheus.Gauge
	endpoints                   atomic.Pointer[map[endpointName]endpointCounters]

	// A History reads these.
	reasons [len(failure.Reasons) + 1]atomic.Int64
	causes  [failure.NumCauses]atomic.Int64 // of decisions without the store

	samples [len(failure.Reasons) + 1]sampler // by reason: a flood of one reason must not hide another
}

type endpointName struct{ domain, id string }

// endpointCounters has the counters of one endpoint that ordinary requests need, so that no labels are looked up.
type endpointCounters struct {
	allowed, limited        *series // decisions
	charged, denied, tokens *series
	nearLimit               *series
	recent                  *recentCounters
}

// recentCounters count the decisions of one endpoint for a History.
type recentCounters struct{ total, denied, withoutRedis atomic.Int64 }

// NewDecisions returns a Decisions that asks next, counts in reg and writes a sample of the denials to log.
func NewDecisions(reg prometheus.Registerer, log zerolog.Logger, next rls.Decider) *Decisions {
	table := new(seriesTable)
	d := &Decisions{
		next: next, log: log, table: table, inFlight: decisionsInFlight.gaugeVec(reg).WithLabelValues(),
		total: table.add(decisionsTotal), requests: table.add(policyRequestsTotal),
		tokens: table.add(policyTokensTotal), emergency: table.add(emergencyTotal),
		emergencyTokens: table.add(emergencyTokensTotal), shadowDenials: table.add(shadowDenialsTotal),
		limitDenials: table.add(limitDenialsTotal), nearLimit: table.add(policyNearLimitTotal),
	}
	reg.MustRegister(table)
	latency := decisionSeconds.histogramVec(reg)
	for _, a := range [...]failure.Answer{failure.OK, failure.OverLimit, failure.Unavailable} {
		d.latency[a] = latency.WithLabelValues(a.String())
	}
	d.endpoints.Store(&map[endpointName]endpointCounters{})
	return d
}

// Decide implements rls.Decider.
func (d *Decisions) Decide(
	ctx context.Context, charges []limit.Charge, results []limit.Result,
) failure.Decision {
	d.inFlight.Inc()
	defer d.inFlight.Dec() // also if next panics
	start := time.Now()
	decided := d.next.Decide(ctx, charges, results)
	latency, seconds := d.latency[decided.Answer()], time.Since(start).Seconds()
	if d.Traced {
		observeTraced(ctx, latency, seconds, charges[decided.Governing].Endpoint, decided)
	} else {
		latency.Observe(seconds)
	}
	if decided.Cause == failure.CauseNone {
		d.countOrdinary(charges, results, decided)
	} else {
		d.countOther(charges, decided)
	}
	switch {
	case !decided.Allowed:
		d.logDecision(&charges[decided.Governing], decided, "request denied")
	case decided.ShadowReason != 0:
		c := &charges[decided.ShadowGoverning]
		d.shadowDenials.with(c.Endpoint.Domain, c.Endpoint.ID, decided.ShadowReason.String()).Add(1)
		tried := decided
		tried.Reason = decided.ShadowReason
		d.logDecision(c, tried, "request would have been denied without shadow mode")
	case decided.Cause == failure.CauseWrongType, decided.Cause == failure.CauseStalled: // no breaker opens and tells
		d.logDecision(&charges[decided.Governing], decided, "request admitted without Redis")
	}
	return decided
}

// countOrdinary counts what the store decided.
func (d *Decisions) countOrdinary(charges []limit.Charge, results []limit.Result, decided failure.Decision) {
	for i := range charges {
		c := d.countersOf(charges[i].Endpoint)
		switch {
		case !results[i].Allowed && charges[i].Shadow:
		case !results[i].Allowed:
			c.denied.Add(1)
			e := charges[i].Endpoint
			if len(e.LimitNames) > 1 || charges[i].IsSlot() && e.LimitNames[0] != e.ID { // The latter stands beside others.
				d.limitDenials.with(e.Domain, e.ID, e.LimitNames[results[i].Limit]).Add(1)
			}
		case decided.Allowed:
			c.charged.Add(1)
			if isNearLimit(&charges[i], results[i]) {
				c.nearLimit.Add(1)
			}
		}
		isCharged := charges[i].IsCharged(decided.Allowed, results[i].Allowed)
		if cost := charges[i].Cost; cost > 0 && !charges[i].IsSlot() && isCharged {
			c.tokens.Add(uint64(cost))
		}
		if i != decided.Governing {
			continue
		}
		d.countRecent(c, decided)
		if decided.Allowed {
			c.allowed.Add(1)
		} else {
			c.limited.Add(1)
		}
	}
}

// countOther counts what was decided without the store.
func (d *Decisions) countOther(charges []limit.Charge, decided failure.Decision) {
	governing := charges[decided.Governing].Endpoint
	d.decisions(governing, decided).Add(1)
	c := d.countersOf(governing)
	d.countRecent(c, decided)
	switch {
	case decided.Cause == failure.CauseCostAboveMax || decided.Cause == failure.CauseBlocked:
		c.denied.Add(1)
	case decided.Cause == failure.CauseCanceled, decided.Cause == failure.CauseExempt: // no limiter was asked
	case decided.Reason == failure.EmergencyLocalLimit:
		d.emergency.with(governing.Domain, governing.ID, "denied").Add(1)
	case decided.Allowed:
		for i := range charges {
			e := charges[i].Endpoint
			if charges[i].Shadow {
				continue
			}
			d.emergency.with(e.Domain, e.ID, "admitted").Add(1)
			d.emergencyTokens.with(e.Domain, e.ID).Add(uint64(max(charges[i].Cost, 0)))
		}
	}
}

// isNearLimit tells whether less than a fifth of the limit was left before the charge.
func isNearLimit(c *limit.Charge, r limit.Result) bool {
	if r.Limit >= len(c.Limits) {
		return false
	}
	l, charged := &c.Limits[r.Limit], c.Cost
	if l.CountsRequests {
		charged = c.Requests
	}
	return 5*(r.Remaining+charged) < l.Tokens()
}

func (d *Decisions) countRecent(c endpointCounters, decided failure.Decision) {
	d.reasons[decided.Reason].Add(1)
	c.recent.total.Add(1)
	if !decided.Allowed {
		c.recent.denied.Add(1)
	}
	if decided.Degraded() {
		c.recent.withoutRedis.Add(1)
		d.causes[decided.Cause].Add(1)
	}
}

// Configure tells which endpoints there are, at the start and after every reload. They have series from then on, and
// those of endpoints that are gone disappear. It must not be called from two goroutines at once.
func (d *Decisions) Configure(endpoints []*limit.Endpoint) {
	now, before := make(map[endpointName]endpointCounters, len(endpoints)), *d.endpoints.Load()
	for _, e := range endpoints {
		name, c := endpointName{e.Domain, e.ID}, d.newCounters(e)
		if old, ok := before[name]; ok {
			c.recent = old.recent
		}
		now[name] = c
		d.shadowDenials.with(e.Domain, e.ID, failure.RateLimited.String())
		if len(e.LimitNames) > 1 {
			for _, name := range e.LimitNames {
				d.limitDenials.with(e.Domain, e.ID, name)
			}
		}
		if e.FailMode == limit.FailOpen {
			d.emergency.with(e.Domain, e.ID, "admitted")
			d.emergency.with(e.Domain, e.ID, "denied")
			d.emergencyTokens.with(e.Domain, e.ID)
		}
	}
	d.endpoints.Store(&now)
	for name := range before {
		if _, still := now[name]; !still {
			d.table.endpoints.Delete(name)
		}
	}
}

func (d *Decisions) countersOf(e *limit.Endpoint) endpointCounters {
	if c, ok := (*d.endpoints.Load())[endpointName{e.Domain, e.ID}]; ok {
		return c
	}
	return d.newCounters(e)
}

func (d *Decisions) newCounters(e *limit.Endpoint) endpointCounters {
	return endpointCounters{
		allowed: d.decisions(e, failure.Decision{Reason: failure.Allowed, Allowed: true}),
		limited: d.decisions(e, failure.Decision{Reason: failure.RateLimited}),
		charged: d.requests.with(e.Domain, e.ID, "charged"),
		denied:  d.requests.with(e.Domain, e.ID, "denied"),
		tokens:  d.tokens.with(e.Domain, e.ID),
		recent:  new(recentCounters),

		nearLimit: d.nearLimit.with(e.Domain, e.ID),
	}
}

func (d *Decisions) decisions(e *limit.Endpoint, decided failure.Decision) *series {
	return d.total.with(
		e.Domain, e.ID, decided.Reason.String(), decided.Cause.String(), decided.Answer().String())
}

func (d *Decisions) logDecision(c *limit.Charge, decided failure.Decision, message string) {
	suppressed, ok := d.samples[decided.Reason].take(time.Now())
	if !ok {
		return
	}
	line := d.log.Warn().
		Str("domain", c.Endpoint.Domain).
		Str("endpoint_id", c.Endpoint.ID).
		Stringer("reason", decided.Reason).
		Stringer("cause", decided.Cause).
		Stringer("answer", decided.Answer()).
		Str("bucket", bucketHash(c.Key)).
		Int64("cost", c.Cost)
	if c.IsSlot() { // else endpoint_id and cost tell enough
		line = line.Stringer("limit", c.Limits[0])
	}
	if why := decided.Cause.Meaning(); why != "" {
		line = line.Str("why", why)
	}
	if decided.RetryAfter > 0 {
		line = line.Dur("retry_after_ms", decided.RetryAfter)
	}
	if suppressed > 0 {
		line = line.Int("suppressed", suppressed)
	}
	line.Msg(message)
}

// bucketHash is the hashed part of a bucket's key, rl:v1:{<hash>}<more>:<endpoint_id>:<policy_version>: enough to tell
// callers apart, and nothing that says who they are. There is more only with shard_by.
func bucketHash(key string) string {
	_, rest, _ := strings.Cut(key, "{")
	hash, rest, _ := strings.Cut(rest, "}")
	more, _, _ := strings.Cut(rest, ":")
	return hash + more
}
