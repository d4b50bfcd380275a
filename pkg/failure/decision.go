package failure

import (
	"time"

	"github.com/honestlimit/ratelimit/pkg/limit"
)

// Decision is how a request was decided.
type Decision struct {
	// Reason is one of the eight.
	Reason Reason
	// Cause says what kept the store from deciding, CauseNone if it decided.
	Cause Cause
	// Allowed tells whether the request may pass.
	Allowed bool
	// RetryAfter is how long the caller should wait before it asks again: exact from the store, an estimate from the
	// emergency limiter, 0 if nothing can be promised.
	RetryAfter time.Duration
	// Governing is the index of the charge that decided: the one that denied, or the one with the least remaining.
	Governing int
	// ShadowReason is why the request would have been denied if the policies in shadow mode were enforced, and 0 if it
	// would not. ShadowGoverning is then the index of the charge that would have denied it.
	ShadowReason    Reason
	ShadowGoverning int
}

// Reason is why a request was decided as it was.
type Reason uint8

// The reasons. There are no others: dashboards and Envoy configurations rely on them.
const (
	// Allowed: the store admitted the request.
	Allowed Reason = 1 + iota
	// RateLimited: the store denied the request, or it costs too much.
	RateLimited
	// FailClosed: the store gave no answer and an endpoint of the request fails closed.
	FailClosed
	// CircuitOpen: the breaker kept the request from the store.
	CircuitOpen
	// RedisTimeout: no answer within the budget. The emergency limiter admitted the request.
	RedisTimeout
	// RedisConnectionError: the store failed. The emergency limiter admitted the request.
	RedisConnectionError
	// RedisNoScriptRetry: Redis had lost the script and did not keep it. The emergency limiter admitted the request.
	RedisNoScriptRetry
	// EmergencyLocalLimit: the store gave no answer and the emergency limiter denied the request.
	EmergencyLocalLimit
)

// Reasons lists every reason, in order.
var Reasons = [...]Reason{
	Allowed, RateLimited, FailClosed, CircuitOpen, RedisTimeout, RedisConnectionError, RedisNoScriptRetry,
	EmergencyLocalLimit,
}

var reasonNames = [...]string{
	Allowed: "ALLOWED", RateLimited: "RATE_LIMITED", FailClosed: "FAIL_CLOSED", CircuitOpen: "CIRCUIT_OPEN",
	RedisTimeout: "REDIS_TIMEOUT", RedisConnectionError: "REDIS_CONNECTION_ERROR",
	RedisNoScriptRetry: "REDIS_NOSCRIPT_RETRY", EmergencyLocalLimit: "EMERGENCY_LOCAL_LIMIT",
}

// String is the reason as metrics, logs and metadata show it.
func (r Reason) String() string { return reasonNames[r] }

// Outcome is what came of asking the store: a row of the decision table.
type Outcome uint8

// The outcomes.
const (
	Success Outcome = 1 + iota
	Timeout
	ConnectionError
	NoScript
	BreakerOpen
)

var outcomeNames = [...]string{
	Success: "success", Timeout: "timeout (budget spent)", ConnectionError: "connection error",
	NoScript: "NOSCRIPT, re-load exhausted", BreakerOpen: "breaker OPEN",
}

// String names the outcome as the documentation does.
func (o Outcome) String() string { return outcomeNames[o] }

// Table is the decision table: the reason of a request that the store did not decide. An endpoint that fails closed
// denies such a request. One that fails open asks the emergency limiter: the reason is that under FailOpen if it admits
// the request, and else EmergencyLocalLimit.
var Table = [...]struct {
	Outcome              Outcome
	FailOpen, FailClosed Reason
}{
	{Timeout, RedisTimeout, FailClosed},
	{ConnectionError, RedisConnectionError, FailClosed},
	{NoScript, RedisNoScriptRetry, FailClosed},
	{BreakerOpen, CircuitOpen, CircuitOpen},
}

// ReasonWithoutStore looks a cause up in the table.
func ReasonWithoutStore(c Cause, mode limit.FailMode) Reason {
	row := Table[0]
	for _, r := range Table {
		if r.Outcome == c.Outcome() {
			row = r
		}
	}
	if mode == limit.FailOpen {
		return row.FailOpen
	}
	return row.FailClosed
}

// Degraded tells whether the store did not make this decision.
func (d Decision) Degraded() bool { return d.Cause.Outcome() != Success }

// Answer is what the caller is told.
type Answer uint8

// The answers.
const (
	// OK lets the request pass.
	OK Answer = 1 + iota
	// OverLimit is a 429.
	OverLimit
	// Unavailable is a 503.
	Unavailable
)

var answerNames = [...]string{OK: "ok", OverLimit: "over_limit", Unavailable: "unavailable"}

// String names the answer as metrics do.
func (a Answer) String() string { return answerNames[a] }

// Answer returns what the caller is told.
func (d Decision) Answer() Answer {
	switch {
	case d.Allowed:
		return OK
	case d.Reason == RateLimited || d.Reason == EmergencyLocalLimit:
		return OverLimit
	default:
		return Unavailable
	}
}
