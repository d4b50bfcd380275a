package failure

import (
	"cmp"
	"slices"

	"github.com/honestlimit/ratelimit/pkg/limit"
)

// The results of a call combine by three rules:
//
//   - If an ordinary bucket has no room, the request is denied. The longest wait counts.
//   - Quotas are alternatives. They deny only if each Operation.QuotaGroup has one that denies, and then the group
//     that has room first counts. A quota without a group is a group by itself.
//   - Shadow policies never change the decision. The decision only notes what they would have decided.

// combine returns the decision for operations that have their results.
func combine(ops []*Operation) Decision {
	d := tally(ops, isEnforced)
	if d.Allowed && slices.ContainsFunc(ops, isShadow) {
		withShadows := tally(ops, isAny)
		noteShadow(&d, withShadows)
		if !slices.ContainsFunc(ops, isEnforced) {
			d.Governing = withShadows.Governing
		}
	}
	return d
}

// Summarize is for a fallback limiter. It makes one decision of the results of the operations, among which those in
// shadow mode count like all others.
func (p *Plan) Summarize() Decision { return tally(p.Operations, isAny) }

func isEnforced(op *Operation) bool { return !op.Shadow }

func isShadow(op *Operation) bool { return op.Shadow }

func isAny(*Operation) bool { return true }

// noteShadow records what would have been decided if the shadow policies were enforced.
func noteShadow(d *Decision, shadow Decision) {
	if !shadow.Allowed {
		d.ShadowReason, d.ShadowGoverning = shadow.Reason, shadow.Governing
	}
}

// tally decides by the tightest result among the operations that count.
func tally(ops []*Operation, counts func(*Operation) bool) Decision {
	d := Decision{Reason: Allowed, Allowed: true}
	quota := bestQuota(ops, counts)
	var tightest *Operation
	for i, op := range ops {
		hasAlternative := op.Quota && !op.Result.Allowed && op != quota
		if counts(op) && !hasAlternative && (tightest == nil || op.Result.Tighter(tightest.Result)) {
			tightest, d.Governing = op, i
		}
	}
	if tightest == nil || tightest.Result.Allowed {
		return d
	}
	d.Reason, d.Allowed = RateLimited, false
	if tightest.Result.RetryAfter == limit.Never {
		d.Cause = cmp.Or(tightest.Fixed, CauseCostAboveMax)
	} else {
		d.RetryAfter = tightest.Result.RetryAfter
	}
	return d
}

// bestQuota returns the tightest quota of the group that is furthest from denying, nil if there is no quota.
func bestQuota(ops []*Operation, counts func(*Operation) bool) (best *Operation) {
	tightest := map[string]*Operation{} // by group
	for _, op := range ops {
		if op.Quota && op.QuotaGroup != "" && counts(op) {
			if known := tightest[op.QuotaGroup]; known == nil || op.Result.Tighter(known.Result) {
				tightest[op.QuotaGroup] = op
			}
		}
	}
	for _, op := range ops {
		if !op.Quota || !counts(op) {
			continue
		}
		speaksForGroup := op.QuotaGroup == "" || tightest[op.QuotaGroup] == op
		if speaksForGroup && (best == nil || best.Result.Tighter(op.Result)) {
			best = op
		}
	}
	return best
}

// certainDenial looks for an operation that denies the request whatever the buckets hold, such as a limit of 0. A quota
// does that only if no other group of quotas can allow the request.
func certainDenial(ops []*Operation, counts func(*Operation) bool) (index int, found bool) {
	if !slices.ContainsFunc(ops, func(op *Operation) bool { return counts(op) && op.neverFits() }) {
		return 0, false
	}
	hasAlternative := slices.ContainsFunc(ops, func(op *Operation) bool {
		return counts(op) && op.Quota && !isHopeless(op, ops, counts)
	})
	index = slices.IndexFunc(ops, func(op *Operation) bool {
		return counts(op) && op.neverFits() && (!op.Quota || !hasAlternative)
	})
	return index, index >= 0
}

// isHopeless tells whether op, or another quota of its group, can never allow the request.
func isHopeless(op *Operation, ops []*Operation, counts func(*Operation) bool) bool {
	if op.QuotaGroup == "" {
		return op.neverFits()
	}
	return slices.ContainsFunc(ops, func(other *Operation) bool {
		return other.neverFits() && other.QuotaGroup == op.QuotaGroup && counts(other)
	})
}
