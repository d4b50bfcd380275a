// Package failure decides requests within a time budget, whatever the store does.
//
// A Guard asks a Store, as long as its Breaker allows that. What goes wrong has a Cause, and the decision Table says
// what becomes of the request then. A Redis timeout, for example, is CauseDeadline: if the endpoint fails closed, the
// Reason is FailClosed and the Answer Unavailable, a 503.
//
// This package is for programs that embed the rate limiter. Its types are aliases of those in internal/failure, where
// their fields and methods are documented. All types are safe for concurrent use unless they say otherwise.
package failure

import (
	"time"

	"github.com/honestlimit/ratelimit/internal/failure"
	"github.com/honestlimit/ratelimit/pkg/limit"
)

type (
	// Store decides all charges of a call together: it charges all buckets or none.
	Store = failure.Store
	// Call is one request on its way through a store.
	Call = failure.Call
	// Route is what the store of a Redis Cluster notes about a call.
	Route = failure.Route
	// Server is what a store with a queue knows about the server behind it.
	Server = failure.Server
)

// NewCall returns a call without a Guard, for tests of stores. Done reports its completion.
func NewCall(charges []limit.Charge, deadline time.Time) *Call {
	return failure.NewCall(charges, deadline)
}

// NewPart returns a call that a store makes as a part of another one. When it is complete, done is called on the
// goroutine that completed it, and must not block.
func NewPart(charges []limit.Charge, deadline time.Time, done func(*Call)) *Call {
	return failure.NewPart(charges, deadline, done)
}

type (
	// Decision is how a request was decided.
	Decision = failure.Decision
	// Reason is why a request was decided as it was.
	Reason = failure.Reason
	// Outcome is what came of asking the store: a row of the decision table.
	Outcome = failure.Outcome
	// Answer is what the caller is told.
	Answer = failure.Answer
	// Cause is what exactly went wrong.
	Cause = failure.Cause
)

// The reasons. There are no others: dashboards and Envoy configurations rely on them.
const (
	Allowed              = failure.Allowed
	RateLimited          = failure.RateLimited
	FailClosed           = failure.FailClosed
	CircuitOpen          = failure.CircuitOpen
	RedisTimeout         = failure.RedisTimeout
	RedisConnectionError = failure.RedisConnectionError
	RedisNoScriptRetry   = failure.RedisNoScriptRetry
	EmergencyLocalLimit  = failure.EmergencyLocalLimit
)

// Reasons lists every reason, in order.
var Reasons = failure.Reasons

// The outcomes.
const (
	Success         = failure.Success
	Timeout         = failure.Timeout
	ConnectionError = failure.ConnectionError
	NoScript        = failure.NoScript
	BreakerOpen     = failure.BreakerOpen
)

// Table is the decision table: the reason of a request that the store did not decide, by outcome and fail mode.
var Table = failure.Table

// ReasonWithoutStore looks a cause up in the table.
func ReasonWithoutStore(c Cause, mode limit.FailMode) Reason {
	return failure.ReasonWithoutStore(c, mode)
}

// The answers: pass, 429 and 503.
const (
	OK          = failure.OK
	OverLimit   = failure.OverLimit
	Unavailable = failure.Unavailable
)

// The causes. Cause.Meaning explains those that are failures of Redis.
const (
	CauseNone              = failure.CauseNone
	CauseUnmatched         = failure.CauseUnmatched
	CauseCostAboveMax      = failure.CauseCostAboveMax
	CauseInvalid           = failure.CauseInvalid
	CauseBlocked           = failure.CauseBlocked
	CauseExempt            = failure.CauseExempt
	CauseDeadline          = failure.CauseDeadline
	CauseQueueFull         = failure.CauseQueueFull
	CauseDropped           = failure.CauseDropped
	CauseOverload          = failure.CauseOverload
	CauseIOTimeout         = failure.CauseIOTimeout
	CauseNotConnected      = failure.CauseNotConnected
	CauseDial              = failure.CauseDial
	CauseReset             = failure.CauseReset
	CauseClosed            = failure.CauseClosed
	CauseReadOnly          = failure.CauseReadOnly
	CauseLoading           = failure.CauseLoading
	CauseMasterDown        = failure.CauseMasterDown
	CauseClusterDown       = failure.CauseClusterDown
	CauseMoved             = failure.CauseMoved
	CauseTryAgain          = failure.CauseTryAgain
	CauseNoReplicas        = failure.CauseNoReplicas
	CauseOOM               = failure.CauseOOM
	CauseBusy              = failure.CauseBusy
	CauseMisconf           = failure.CauseMisconf
	CauseAuth              = failure.CauseAuth
	CauseNoPerm            = failure.CauseNoPerm
	CauseMaxClients        = failure.CauseMaxClients
	CauseProtocol          = failure.CauseProtocol
	CauseScript            = failure.CauseScript
	CauseOther             = failure.CauseOther
	CauseNoScript          = failure.CauseNoScript
	CauseBreakerOpen       = failure.CauseBreakerOpen
	CauseProbing           = failure.CauseProbing
	CauseCanceled          = failure.CauseCanceled
	CauseCertificate       = failure.CauseCertificate
	CauseClientCertificate = failure.CauseClientCertificate
	CauseCredentials       = failure.CauseCredentials
	CauseUnknownHost       = failure.CauseUnknownHost
	CauseProtected         = failure.CauseProtected
	CauseSharded           = failure.CauseSharded
	CauseWrongType         = failure.CauseWrongType
	CauseStalled           = failure.CauseStalled
)

// NumCauses is how many causes there are, CauseNone included: the length of an array that a Cause can index.
const NumCauses = failure.NumCauses

// Causes lists every cause, in order.
func Causes() []Cause { return failure.Causes() }

type (
	// Breaker is the circuit breaker of one store.
	Breaker = failure.Breaker
	// BreakerConfig has the settings of a Breaker. Zero values mean the defaults.
	BreakerConfig = failure.BreakerConfig
	// State is the state of a Breaker.
	State = failure.State
	// Trigger is why a Breaker changed its state.
	Trigger = failure.Trigger
	// Transition is a change of the state of a Breaker.
	Transition = failure.Transition
	// Snapshot describes a Breaker at one moment.
	Snapshot = failure.Snapshot
	// Permit is what Breaker.Allow returns and Breaker.Done takes.
	Permit = failure.Permit
	// RoundTrip is what Breaker.Sent returns and Breaker.Answered takes.
	RoundTrip = failure.RoundTrip
)

// NewBreaker returns a closed breaker. Its Run method must be running while it is used.
func NewBreaker(cfg BreakerConfig) (*Breaker, error) { return failure.NewBreaker(cfg) }

// The states of a Breaker.
const (
	Closed   = failure.Closed
	Open     = failure.Open
	HalfOpen = failure.HalfOpen
)

// The triggers.
const (
	TriggerFailures       = failure.TriggerFailures
	TriggerQuarantineOver = failure.TriggerQuarantineOver
	TriggerProof          = failure.TriggerProof
	TriggerMoved          = failure.TriggerMoved
	TriggerProbeFailed    = failure.TriggerProbeFailed
	TriggerSuccess        = failure.TriggerSuccess
)
