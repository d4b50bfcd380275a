package evaluator

import (
	"context"
	"iter"
	"slices"
	"time"

	"github.com/honestlimit/ratelimit/internal/engine/receipt"
	"github.com/honestlimit/ratelimit/internal/policy/denial"
	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// This file is for deciding the requests of a log, or of a test file.

// EvaluateAt is EvaluateRequest with the overrides of an earlier time, and without the policies that are skipped, by
// their endpoint ids. Outcomes tells the rest, also after an error.
func (ev *Evaluator) EvaluateAt(
	ctx context.Context, set *policy.Set, domain string, at time.Time, skipped map[string]bool, e *Evaluation,
) error {
	e.resolver.at, e.skipped, e.keepsValues = at, skipped, true
	return ev.EvaluateRequest(ctx, set, domain, e)
}

// keepValues gives a transaction the descriptor that is being resolved.
func (e *Evaluation) keepValues(tx *transaction) {
	if e.keepsValues && tx.values == nil {
		start := len(e.values)
		e.values = append(e.values, e.derived...)
		tx.values = e.values[start:]
	}
}

// Outcome is what one bucket of a policy has said about a request.
type Outcome struct {
	Policy *policy.Policy
	// Key tells it from all other buckets, and Entries are its descriptor.
	Key     string
	Entries []policy.Entry
	// IsDenied is true if it has denied the request, or would have but for shadow mode.
	IsDenied bool
	// DelayMillis is how long it has made the request wait, or would have but for shadow mode.
	DelayMillis int64
	// Listed is the answer of an allowlist or denylist that decides in place of the limits. ListedBy is that override.
	Listed   policy.Always
	ListedBy *policy.Override
}

// Outcomes returns those of the policies that have counted the request of EvaluateAt. They are valid until Reset.
func (e *Evaluation) Outcomes() iter.Seq[Outcome] {
	return func(yield func(Outcome) bool) {
		for _, tx := range e.transactions.all {
			if !tx.request.isSet() || tx.isReplaced && !tx.isDenylisted() {
				continue
			}
			outcome := Outcome{
				Policy: tx.Policy, Key: tx.key, Entries: tx.values, IsDenied: e.denies(tx),
				DelayMillis: denial.Millis(e.delayIn(tx)), Listed: tx.Listed(), ListedBy: tx.ListedBy,
			}
			if !yield(outcome) {
				return
			}
		}
	}
}

func (e *Evaluation) denies(tx *transaction) bool {
	if tx.Missing != nil && tx.counts() {
		return true
	}
	wouldDeny := func(op *failure.Operation) bool {
		return op != nil && op.Shadow && e.Decision.Cause == failure.CauseNone && !op.Result.Allowed
	}
	return !e.Decision.Allowed && !e.allows(tx) || wouldDeny(tx.tokens) || wouldDeny(tx.slots) || wouldDeny(tx.denial)
}

// Due returns what Settle needs of an allowed request, nil for nothing. It does not refer to e.
func (e *Evaluation) Due() *receipt.Receipt {
	if e.Receipt == "" {
		return nil
	}
	return &receipt.Receipt{Domain: e.receipt.Domain, Slot: e.receipt.Slot, Lines: slices.Clone(e.receipt.Lines)}
}

// Settle is EvaluateReceipt for a receipt that has not left the process.
func (ev *Evaluator) Settle(ctx context.Context, set *policy.Set, r *receipt.Receipt, end Ending, e *Evaluation) {
	e.addReceipt(set.Domain(r.Domain), r, end)
	_ = ev.decide(ctx, set, r.Domain, e) // Only a request can be invalid.
}
