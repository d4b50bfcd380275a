package evaluator

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"time"

	"github.com/honestlimit/ratelimit/internal/policy/denial"
	"github.com/honestlimit/ratelimit/internal/policy/match"
	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// Denial says why a request is denied. If that is for being over a limit, it also has what the client gets.
type Denial struct {
	// For is empty unless a request is denied.
	For denial.Kind
	// Detail is set if the request could not be decided. It says why, and quotes no value.
	Detail string
	denial.Response
	// Wait is Decision.RetryAfter with the jitter. A concurrency limit has only the jitter.
	Wait time.Duration
}

// Response returns that of the policy, with what its overrides change.
func (r *Rule) Response() denial.Response { return r.Policy.Denial.With(r.response) }

// describeDenial fills e.Denial from the policy that has denied the request, if one has.
func (e *Evaluation) describeDenial() {
	if e.Decision.Allowed {
		return
	}
	op := e.plan.Operations[e.Decision.Governing]
	if e.Denial.For = DeniedFor(op, e.Decision); e.Decision.Answer() != failure.OverLimit {
		return
	}
	e.Denial.Response, e.Denial.Wait = e.governing.Response(), e.Decision.RetryAfter
	lacksSlot := e.Denial.For == denial.ConcurrencyLimit || e.Denial.For == denial.FallbackLimiter && op.IsSlot()
	switch {
	case e.Denial.Jitter == 0:
	case e.Denial.Wait > 0:
		e.Denial.Wait += rand.N(e.Denial.Jitter)
	case lacksSlot: // It is unknown when a slot will be free, so the policy chooses the wait.
		e.Denial.Wait = max(time.Second, rand.N(e.Denial.Jitter))
	}
	// All keys share a fallback rate, so its denial says nothing about this client's plan or rights.
	if e.Decision.Reason == failure.EmergencyLocalLimit && op.Endpoint.Fallback.Period > 0 {
		e.Denial.Status, e.Denial.Headers = 0, nil
	}
}

// DeniedFor returns why an operation has led to a decision that is no admission. It is empty if no client is denied,
// because the call is the end of a request, or the client has hung up.
func DeniedFor(op *failure.Operation, d failure.Decision) denial.Kind {
	switch {
	case op.Returns() || op.Op == limit.Report || d.Cause == failure.CauseCanceled:
		return ""
	case strings.HasSuffix(op.Endpoint.ID, match.InvalidTeamSuffix):
		return denial.InvalidTeam
	case op.Fixed == failure.CauseInvalid:
		return denial.StaleProxy
	case d.Answer() == failure.Unavailable:
		return denial.FailClosed
	case d.Reason == failure.EmergencyLocalLimit:
		return denial.FallbackLimiter
	case IsDenylist(op):
		return denial.Denylist
	case d.Cause == failure.CauseBlocked:
		return denial.AlwaysDeny
	case d.Cause == failure.CauseCostAboveMax:
		return denial.CostTooHigh
	case op.IsSlot():
		return denial.ConcurrencyLimit
	case op.Block.Key != "" && (op.HadRoom || d.RetryAfter > time.Second): // A wait for reserved tokens is shorter.
		return denial.BlockFor
	default:
		return denial.RateLimit
	}
}

// missingKeyError denies a request for lacking a key of a policy.
type missingKeyError struct {
	policy *policy.Policy
	key    *match.Key
}

func (e *missingKeyError) Error() string {
	return fmt.Sprintf("a request for %s has no %v: make sure that it is set, or change if_missing",
		e.policy.Endpoint.ID, e.key)
}

// Reject fills e for a call whose evaluation has failed with err. Its request is denied, because an error would let it
// pass where Envoy's filter has failure_mode_deny: false. The domain is nil if it is not configured.
func (ev *Evaluator) Reject(ctx context.Context, domain *policy.Domain, e *Evaluation, err error) {
	e.Decision = failure.Decision{Reason: failure.RateLimited, Cause: failure.CauseInvalid}
	if ev.Shadow {
		e.Decision.Reason, e.Decision.Allowed = failure.Allowed, true
		return
	}
	e.Denial = Denial{For: denial.InvalidRequest, Detail: err.Error()}
	if missing, ok := errors.AsType[*missingKeyError](err); ok {
		e.Policy, e.Denial.For = missing.policy, denial.MissingKey
	}
	if ev.Observe != nil {
		ev.Observe(ctx, domain, e)
	}
}
