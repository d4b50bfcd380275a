// Package proxymodel plays an Envoy with generated filters in front of the real evaluator, on a fake clock. It is how
// `ratelimit test` and `ratelimit replay` decide requests.
//
//	proxy.go    the stages of a request, and the response to a denial
//	ends.go     the clock, and the calls at the ends of requests
//	service.go  one replica, and a Redis that can be down
package proxymodel

import (
	"cmp"
	"container/heap"
	"context"
	"net/http"
	"slices"
	"time"

	"github.com/honestlimit/ratelimit/internal/evaluator"
	"github.com/honestlimit/ratelimit/internal/match"
	"github.com/honestlimit/ratelimit/internal/receipt"
	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// Envoy's response code details, which tell the service who has answered a request.
const (
	ByBackend        = "via_upstream"
	ByAuthentication = "jwt_authn_access_denied"
	ByLimit          = "request_rate_limited"
	ByFailClosed     = "rate_limiter_error"
)

// Request is a step of a test or a line of a log. The proxy uses it only during Send.
type Request interface {
	// Describe adds what the filters of r.Stage send, and returns the policies to leave out, by endpoint id.
	Describe(r *match.Request) (skipped map[string]bool)
	// IsRejected tells whether a filter between the stages, such as authentication, answers the request.
	IsRejected() bool
	// Response returns what the request gets unless a policy denies it.
	Response() Response
	// NoteOutcome and NoteVerdict get the results of each stage, which are valid only during the call.
	NoteOutcome(evaluator.Outcome)
	NoteVerdict(*evaluator.Verdict)
}

// Response is how a request ends.
type Response struct {
	Status    int
	Details   string
	IsReached bool // The request has reached a backend.
	// Duration does not include the time for which max_delay makes the request wait.
	Duration time.Duration
	// Entries has the headers and the metadata, with the keys of the request descriptor.
	Entries []policy.Entry
}

// Denial returns the response to a request that a verdict denies.
func Denial(v *evaluator.Verdict) Response {
	if v.Decision.Answer() == failure.Unavailable {
		return Response{Status: http.StatusServiceUnavailable, Details: ByFailClosed}
	}
	return Response{Status: cmp.Or(v.Denial.Status, http.StatusTooManyRequests), Details: ByLimit}
}

// Config describes a proxy.
type Config struct {
	// Domain is that of the filters. It belongs to Set.
	Set    *policy.Set
	Domain *policy.Domain
	// Start is the first time of the clock.
	Start time.Time
	// RetriesTakeTime moves the clock while the service waits for running requests to end. By default, only the caller
	// moves it.
	RetriesTakeTime bool
}

// Proxy is an Envoy whose filters were generated for the policies of a domain, and the service that it calls.
type Proxy struct {
	// Evaluator starts with the guard of a real replica as its Executor, which the caller may replace.
	Evaluator evaluator.Evaluator

	set    *policy.Set
	domain *policy.Domain
	stages []match.Stage
	redis  redis

	now time.Time
	// retryAt is the start of the request that is being decided, plus the pauses before its retries.
	retryAt time.Time
	sent    int
	running ends

	// These are only memory. A request can wait for an end, so each has its own.
	start, end evaluator.Evaluation
	ending     match.Request
}

// New returns a proxy whose buckets are full.
func New(ctx context.Context, cfg Config) *Proxy {
	p := &Proxy{set: cfg.Set, domain: cfg.Domain, stages: []match.Stage{match.Late}, now: cfg.Start}
	isEarly := func(p *policy.Policy) bool { return p.Spec != nil && p.Spec.BeforeAuth }
	if slices.ContainsFunc(cfg.Domain.Policies(), isEarly) {
		p.stages = []match.Stage{match.Early, match.Late}
	}
	p.startService(ctx, cfg.RetriesTakeTime)
	return p
}

// HasEarlyStage tells whether the proxy also calls the service before authentication.
func (p *Proxy) HasEarlyStage() bool { return len(p.stages) > 1 }

// Send advances the clock to the start of a request, passes the request through the filters, and tells whether the
// policies allow it. A request that waits for its turn or has a duration is still running afterwards.
func (p *Proxy) Send(ctx context.Context, at time.Time, r Request) (isAllowed bool) {
	p.Advance(ctx, at)
	p.retryAt = at
	p.sent++
	var receipts []*receipt.Receipt
	var delay time.Duration
	isAllowed = true
	e := &p.start
	for _, stage := range p.stages {
		if !isAllowed || stage == match.Late && r.IsRejected() {
			break
		}
		p.call(ctx, stage, r)
		isAllowed, delay = e.Decision.Allowed, time.Duration(e.DelayMillis())*time.Millisecond
		if due := e.Due(); due != nil {
			receipts = append(receipts, due)
		}
	}
	if len(receipts) == 0 {
		return isAllowed
	}
	next := &end{at: at, order: p.sent, method: e.Request.Method, receipts: receipts}
	if isAllowed {
		next.response = r.Response()
		next.at = at.Add(delay + next.response.Duration) // A request holds its slots while it waits.
	} else {
		next.response = Denial(&e.Verdict)
	}
	heap.Push(&p.running, next)
	p.Advance(ctx, at)
	return isAllowed
}

// call makes the call of one stage, and leaves its answer in p.start.
func (p *Proxy) call(ctx context.Context, stage match.Stage, r Request) {
	e := &p.start
	e.Reset()
	e.Request.Stage = stage
	if stage == match.Late {
		e.Request.Set(match.KeyCanWait, "true")
		if p.HasEarlyStage() {
			e.Request.Set(match.KeyEarly, match.Decided)
		}
	}
	skipped := r.Describe(&e.Request)
	err := p.Evaluator.EvaluateAt(ctx, p.set, p.domain.Name(), p.now, skipped, e)
	for outcome := range e.Outcomes() {
		r.NoteOutcome(outcome)
	}
	if err != nil {
		p.Evaluator.Reject(ctx, p.domain, e, err)
	}
	r.NoteVerdict(&e.Verdict)
	p.redis.sendDeferred()
}
