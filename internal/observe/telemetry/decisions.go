package telemetry

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/rs/zerolog"

	"github.com/honestlimit/ratelimit/internal/engine/evaluator"
	"github.com/honestlimit/ratelimit/internal/observe/top"
	"github.com/honestlimit/ratelimit/internal/policy/denial"
	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// Decisions is an Executor that wraps another one, and counts, times and logs its decisions.
type Decisions struct {
	// Traced adds each decision to the span of its request. It must be set before the first request.
	Traced bool
	// Top counts denials by bucket, unless it is nil. It must be set before the first request.
	Top *top.Tracker

	next failure.Executor
	log  zerolog.Logger

	table                       *seriesTable
	total, requests, tokens     *family
	refunded, nearLimit         *family
	limitDenials, shadowDenials *family
	emergency, emergencyTokens  *family
	latency                     [failure.Unavailable + 1]prometheus.Observer // by answer
	delays                      *prometheus.HistogramVec
	inFlight                    prometheus.Gauge
	endpoints                   atomic.Pointer[map[endpointName]endpointCounters]

	// A History reads these.
	checks atomic.Int64
	causes [failure.NumCauses]atomic.Int64 // of decisions without the store

	full fullBuckets

	samples [len(failure.Reasons) + 1][len(denial.Kinds) + 1]sampler // A flood of one cause must not hide another.
}

type endpointName struct{ domain, id string }

// endpointCounters has the counters of one endpoint that ordinary requests need, so that no labels are looked up.
type endpointCounters struct {
	allowed, limited        *series // decisions
	charged, denied, tokens *series
	refunded, nearLimit     *series
	recent                  *recentCounters
}

// recentCounters count the requests of one endpoint for a History and for totals.
type recentCounters struct {
	total, denied, failed, withoutRedis, delayed, waited atomic.Int64
	// degraded is the part of withoutRedis that is the fault of Redis.
	degraded atomic.Int64
	// exempt is the part of total that no policy has counted.
	exempt atomic.Int64
}

// NewDecisions returns a Decisions that asks next, counts in reg and writes a sample of the denials to log.
func NewDecisions(reg prometheus.Registerer, log zerolog.Logger, next failure.Executor) *Decisions {
	table := new(seriesTable)
	d := &Decisions{
		next: next, log: log, table: table, inFlight: decisionsInFlight.gaugeVec(reg).WithLabelValues(),
		total: table.add(decisionsTotal), requests: table.add(policyRequestsTotal),
		tokens: table.add(policyTokensTotal), emergency: table.add(emergencyTotal),
		emergencyTokens: table.add(emergencyTokensTotal), shadowDenials: table.add(shadowDenialsTotal),
		limitDenials: table.add(limitDenialsTotal), nearLimit: table.add(policyNearLimitTotal),
		refunded: table.add(policyRefundedTokensTotal), delays: policyDelaySeconds.histogramVec(reg),
	}
	latency := decisionSeconds.histogramVec(reg)
	for _, a := range [...]failure.Answer{failure.OK, failure.OverLimit, failure.Unavailable} {
		d.latency[a] = latency.WithLabelValues(a.String())
	}
	d.endpoints.Store(&map[endpointName]endpointCounters{})
	reg.MustRegister(table, totals{d})
	return d
}

// Execute implements failure.Executor.
func (d *Decisions) Execute(ctx context.Context, plan *failure.Plan) failure.Decision {
	d.inFlight.Inc()
	defer d.inFlight.Dec() // also if next panics
	start := time.Now()
	decided, ops := d.next.Execute(ctx, plan), plan.Operations
	latency, seconds := d.latency[decided.Answer()], time.Since(start).Seconds()
	if d.Traced {
		observeTraced(ctx, latency, seconds, ops[decided.Governing].Endpoint, decided)
	} else {
		latency.Observe(seconds)
	}
	d.countCall(ops, decided)
	if decided.Cause == failure.CauseCanceled { // The client has hung up. Redis has not failed, and no client is denied.
		return decided
	}
	for i := range ops {
		d.countOperation(start, ops, i, decided)
	}
	switch {
	case !decided.Allowed && decided.Cause == failure.CauseNone && !isRequest(ops[decided.Governing]):
		// A usage report has left its bucket in debt. No client sees that answer.
	case !decided.Allowed:
		d.logDecision(ops[decided.Governing], decided, "request denied")
	case decided.ShadowReason != 0:
		c := ops[decided.ShadowGoverning]
		d.shadowDenials.with(c.Endpoint.Domain, c.Endpoint.ID, decided.ShadowReason.String()).Add(1)
		inShadow := decided
		inShadow.Reason = decided.ShadowReason
		d.logDecision(c, inShadow, "request would have been denied without shadow mode")
	case decided.Cause == failure.CauseWrongType, decided.Cause.IsOverload(): // No breaker logs these.
		d.logDecision(ops[decided.Governing], decided, "request allowed without Redis")
	}
	return decided
}

// Configure sets the endpoints, at the start and after every reload. It creates their series, and deletes the series of
// removed endpoints. It must not be called from two goroutines at once.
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
		if _, stays := now[name]; !stays {
			d.delays.DeleteLabelValues(name.domain, name.id)
		}
	}
	// A request in flight can still count for a removed endpoint, and so create its series again.
	d.table.keepOnly(func(name endpointName) bool {
		_, isConfigured := now[name]
		return isConfigured || name.id == policy.OverrideID
	})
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

		refunded: d.refunded.with(e.Domain, e.ID), nearLimit: d.nearLimit.with(e.Domain, e.ID),
	}
}

func (d *Decisions) decisions(e *limit.Endpoint, decided failure.Decision) *series {
	return d.total.with(
		e.Domain, e.ID, decided.Reason.String(), decided.Cause.String(), decided.Answer().String())
}

// sampler returns that of a reason and a kind of denial, which can be empty.
func (d *Decisions) sampler(reason failure.Reason, kind denial.Kind) *sampler {
	return &d.samples[reason][1+slices.Index(denial.Kinds[:], kind)]
}

func (d *Decisions) logDecision(c *failure.Operation, decided failure.Decision, message string) {
	var kind denial.Kind
	if !decided.Allowed {
		kind = evaluator.DeniedFor(c, decided)
	}
	suppressed, ok := d.sampler(decided.Reason, kind).take(time.Now())
	if !ok {
		return
	}
	line := d.log.Warn().
		Str("domain", c.Endpoint.Domain).
		Str("endpoint_id", c.Endpoint.ID).
		Stringer("reason", decided.Reason).
		Stringer("cause", decided.Cause).
		Stringer("answer", decided.Answer()).
		Str("bucket", top.Hash(c.Key)).
		Int64("cost", c.Cost)
	if kind != "" {
		line = line.Str("denied_for", string(kind))
	}
	if c.IsSlot() { // For other limits, endpoint_id and cost are enough.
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
