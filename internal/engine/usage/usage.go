// Package usage reads what is left of limits without charging them, for the HTTP API, `ratelimit bucket` and the
// console. DryRun gives the console whole decisions in the same way.
package usage

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/honestlimit/ratelimit/internal/engine/evaluator"
	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// Descriptor is the usage of one descriptor: that of the active policy, and then that of the shadow policy. For
// a request, it has every policy that covers it.
type Descriptor struct {
	Policies []Policy `json:"policies"`
}

// Policy is the usage of a descriptor in one policy.
type Policy struct {
	ID     string `json:"policy"`
	Shadow bool   `json:"shadow"`
	// Always is set if requests get this answer whatever is left.
	Always policy.Always `json:"always,omitempty"`
	// Limits has the rate limits in the order of the policy, and then the concurrency limit.
	Limits []Limit `json:"limits"`
	// BlockedSeconds is how long block_for still denies the descriptor, rounded up.
	BlockedSeconds int64 `json:"blocked_seconds,omitempty"`
	// MissingKeys names the keys of per that a request lacks.
	MissingKeys []string `json:"missing_keys,omitempty"`
	// CostTooHigh is the cost of a request, if the policy never allows that much.
	CostTooHigh int64 `json:"cost_too_high,omitempty"`
}

// Limit is the usage of one limit, in tokens or concurrency slots.
type Limit struct {
	Name      string `json:"name"`
	Algorithm string `json:"algorithm"`
	Limit     int64  `json:"limit"`
	Remaining int64  `json:"remaining"`
	Debt      int64  `json:"debt"`
	// ResetSeconds is Reset, rounded up.
	ResetSeconds int64 `json:"reset_seconds"`

	// Reset is the time until more is left.
	Reset time.Duration `json:"-"`
	// Key names the bucket, and Definition is the limit with all overrides applied.
	Key        string      `json:"-"`
	Definition limit.Limit `json:"-"`
}

// Reader reads usage from a store. It never uses the fallback limiter, which knows only one replica's requests.
type Reader struct {
	Store failure.Store
	// Breaker is nil if the store has none.
	Breaker *failure.Breaker
	// Timeout bounds one call of Submit.
	Timeout time.Duration
	// Throttle divides a Read into several calls of Submit, unless it is nil.
	Throttle *Throttle
}

// Read returns the usage for the matches of each descriptor, or the cause for which the store did not answer.
func (r Reader) Read(ctx context.Context, descriptors ...[]evaluator.Rule) ([]Descriptor, failure.Cause) {
	var reads []limit.Charge
	for _, matches := range descriptors {
		for _, m := range matches {
			for _, b := range m.Buckets() {
				for i := range b.Limits {
					reads = append(reads, b.Read(i).WithQueue(m.Policy.MaxDelay(), true))
				}
			}
			if block := m.Block(); block.Key != "" {
				reads = append(reads, block.Read(0))
			}
		}
	}
	submit := r.Submit
	if r.Throttle != nil {
		submit = r.submitInSteps
	}
	results, cause := submit(ctx, reads)
	if cause != failure.CauseNone {
		return nil, cause
	}
	for i := range reads {
		results[i], _ = reads[i].QueueResult(results[i])
	}
	all := make([]Descriptor, len(descriptors))
	for i, matches := range descriptors {
		all[i].Policies = make([]Policy, len(matches))
		for j := range matches {
			p := newPolicy(&matches[j], results)
			results = results[len(p.Limits):]
			if matches[j].Block().Key != "" {
				p.BlockedSeconds, results = Seconds(results[0].RetryAfter), results[1:]
			}
			all[i].Policies[j] = p
		}
	}
	return all, failure.CauseNone
}

// ReadCovered is Read for the policies that cover a request. The result has one policy for each.
func (r Reader) ReadCovered(ctx context.Context, covered []evaluator.Coverage) (Descriptor, failure.Cause) {
	rules := make([]evaluator.Rule, len(covered))
	for i := range covered {
		rules[i] = covered[i].Rule
	}
	all, cause := r.Read(ctx, rules)
	if cause != failure.CauseNone {
		return Descriptor{}, cause
	}
	for i := range covered {
		c, p := &covered[i], &all[0].Policies[i]
		for _, key := range c.MissingKeys {
			p.MissingKeys = append(p.MissingKeys, key.Name)
		}
		p.CostTooHigh = c.CostTooHigh
		switch {
		case c.IsSkipped: // With the key, the client may well be limited.
			p.Always = ""
		case c.CostTooHigh > 0, c.Missing != nil && c.Listed() == "":
			p.Always = policy.Deny
		}
	}
	return all[0], failure.CauseNone
}

// newPolicy describes a match. Results begins with one result for each of its limits.
func newPolicy(m *evaluator.Rule, results []limit.Result) Policy {
	p := Policy{ID: m.Policy.Endpoint.ID, Shadow: m.Policy.Shadow, Limits: []Limit{}}
	for _, b := range m.Buckets() {
		for i, l := range b.Limits {
			r := results[len(p.Limits)]
			p.Limits = append(p.Limits, Limit{
				Name: cmp.Or(b.Endpoint.LimitNames[i], p.ID), Algorithm: l.Algorithm.String(), Limit: l.Tokens(),
				Remaining: max(r.Remaining, 0), Debt: max(-r.Remaining, 0), ResetSeconds: Seconds(r.ResetAfter),
				Reset: r.ResetAfter, Key: b.Key, Definition: l,
			})
		}
	}
	switch m.Action() {
	case evaluator.Deny:
		p.Always = policy.Deny
	case evaluator.Exempt:
		p.Always = policy.Admit
	case evaluator.Enforce:
	}
	return p
}

// Submit sends each operation as a call of its own, because a call has one result for each bucket. The calls run
// concurrently, so that they can share a round trip.
func (r Reader) Submit(ctx context.Context, operations []limit.Charge) (results []limit.Result, cause failure.Cause) {
	if r.Breaker != nil && len(operations) > 0 {
		permit, refused := r.Breaker.Allow()
		if refused != failure.CauseNone {
			return nil, refused
		}
		defer func() { r.Breaker.Done(permit, cause) }()
	}
	deadline, timeout := time.Now().Add(r.Timeout), time.After(r.Timeout)
	calls := make([]*failure.Call, len(operations))
	for i, c := range operations {
		calls[i] = failure.NewCall([]limit.Charge{c}, deadline)
		r.Store.Submit(calls[i])
	}
	for _, call := range calls {
		if failed := await(ctx, call, timeout); failed != failure.CauseNone {
			return nil, failed
		}
		results = append(results, call.Results[0])
	}
	return results, failure.CauseNone
}

func await(ctx context.Context, call *failure.Call, timeout <-chan time.Time) failure.Cause {
	select {
	case <-call.Done(): // An answer that has arrived counts even if the time is up.
		return call.Cause()
	default:
	}
	select {
	case <-call.Done():
		return call.Cause()
	case <-timeout:
		return failure.CauseDeadline
	case <-ctx.Done():
		return failure.CauseCanceled
	}
}

// Seconds rounds up, so that a client that waits this long finds the bucket ready.
func Seconds(d time.Duration) int64 { return int64((d + time.Second - 1) / time.Second) }

// ParseLimit reads the limit that Envoy sends with a descriptor, written like 100/h or 5/10s. The empty text means
// that there is none. Errors do not quote the text.
func ParseLimit(text string) (evaluator.Override, error) {
	if text == "" {
		return evaluator.Override{}, nil
	}
	count, period, _ := strings.Cut(text, "/")
	if period == "mo" || period == "month" {
		period = "30d" // This is the length of Envoy's unit MONTH.
	}
	requests, err := strconv.ParseUint(count, 10, 32)
	if err != nil {
		return evaluator.Override{}, fmt.Errorf("must be like 100/h, with a whole number up to %d", int64(limit.MaxCapacity))
	}
	rate, err := policy.ParseRate("1/" + period)
	if err != nil || rate.Period%limit.Micro != 0 {
		return evaluator.Override{}, errors.New("must be like 100/h or 5/10s, with whole seconds up to 366 days")
	}
	return evaluator.Override{Set: true, Requests: int64(requests), Seconds: rate.Period / limit.Micro}, nil
}
