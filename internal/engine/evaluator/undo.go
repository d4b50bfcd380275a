package evaluator

import (
	"context"
	"strings"

	"github.com/honestlimit/ratelimit/internal/engine/receipt"
	"github.com/honestlimit/ratelimit/internal/policy/match"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// Undo returns a function that gives back the slots and estimates which a call has taken, or nil if it has taken none.
// It is for a caller that has not read the verdict, and so will not report the end. The function does not refer to e.
func (ev *Evaluator) Undo(set *policy.Set, domain string, e *Evaluation) func() {
	if !e.Decision.Allowed || e.Receipt == "" && !e.HoldsSlot {
		return nil
	}
	var lines []receipt.Line
	for _, tx := range e.transactions.all {
		line := e.receiptLine(tx)
		if !line.Usage.IsSet() || line.Charged == 0 {
			line.Tokens, line.Usage, line.Refund = receipt.Bucket{}, match.Usage{}, match.Attribute{}
		}
		if line.NeedsEnd() {
			lines = append(lines, line)
		}
	}
	if lines == nil {
		return nil
	}
	r := receipt.Receipt{Domain: strings.Clone(domain), Slot: e.plan.slot, Lines: lines}
	return func() {
		unobserved := *ev // No proxy has called, and no usage is reported.
		unobserved.Observe = nil
		end := new(Evaluation)
		end.addReceipt(set.Domain(r.Domain), &r, unused{})
		_ = unobserved.decide(context.Background(), set, r.Domain, end) // Only a request can be invalid.
	}
}

// unused is the Ending of a request that has not run.
type unused struct{}

func (unused) Used(*match.Usage) (uint64, bool) { return 0, true }

func (unused) IsFullResponse(*match.Usage) bool { return false }

func (unused) Resets(*match.Usage) bool { return false }

func (unused) Unused(match.Attribute) uint64 { return 0 }
