package evaluator

import (
	"slices"

	"github.com/honestlimit/ratelimit/internal/policy/match"
	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/pkg/limit"
)

// BeginsRequest tells whether the call is the first one that a proxy or an application makes for a request.
func (e *Evaluation) BeginsRequest() bool {
	switch {
	case e.Request.Stage != "":
		return !e.Request.WasDecidedEarly() && !e.Request.IsRedirected
	case e.Denial.Detail != "":
		return true
	default:
		return !e.isEnd || slices.ContainsFunc(e.transactions.all, func(tx *transaction) bool {
			return tx.request.isSet() && !tx.request.hasEnded && !tx.report.isSet() && !tx.release.isSet()
		})
	}
}

// SentKey is a key of per, and its value in a request. That is "" if it is missing.
type SentKey struct {
	Key   *match.Key
	Value string
}

// noteKeys adds the keys of the descriptor that was just derived from s.
func (e *Evaluation) noteKeys(s *match.Spec) {
	for i := range s.Keys {
		e.SentKeys = append(e.SentKeys, SentKey{Key: &s.Keys[i], Value: e.derived[1+i].Value})
	}
}

// Settlement is what a request has used of a bucket in the end.
type Settlement struct {
	Endpoint *limit.Endpoint
	Key      string
	// Tokens is positive.
	Tokens int64
}

// Settled yields the costs that are final with this call. That of a request with a receipt is final at its end.
// A policy that only has a concurrency limit counts one token for each request that it allows.
func (e *Evaluation) Settled(yield func(Settlement) bool) {
	for _, s := range e.settled {
		if !yield(s) {
			return
		}
	}
	d := e.Decision
	for _, tx := range e.transactions.all {
		op, isFinal := tx.tokens, !tx.isOnReceipt
		if !tx.hasTokens() && tx.needsSlot() {
			op, isFinal = tx.slots, true
		}
		if op == nil || op.Cost <= 0 || op.Fixed != failure.CauseNone || !isFinal || d.Cause == failure.CauseCanceled {
			continue
		}
		fits := op.Result.Allowed || op.HadRoom
		if d.Cause != failure.CauseNone {
			fits = d.Allowed
		}
		if op.IsCharged(d.Allowed, fits) && !yield(Settlement{op.Endpoint, op.Key, op.Cost}) {
			return
		}
	}
}
