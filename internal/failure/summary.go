package failure

import "github.com/honestlimit/ratelimit/pkg/limit"

// Summarize makes one decision of what a store said about each bucket. One that denies denies the request, and the
// caller must wait for the one that takes longest. Quotas deny only if one of each limit.Charge.QuotaGroup does, and
// then the group that has room first counts. Charges in shadow mode count like all others.
func Summarize(charges []limit.Charge, results []limit.Result) Decision {
	return summarize(charges, results, true)
}

func summarize(charges []limit.Charge, results []limit.Result, withShadows bool) Decision {
	hasQuotas := false
	for i := range charges {
		if charges[i].IsSlot() {
			results[i].RetryAfter, results[i].ResetAfter = 0, 0 // Another request can end at any moment.
		}
		hasQuotas = hasQuotas || charges[i].Quota
	}
	quota, governing := -1, -1
	if hasQuotas {
		quota = bestQuota(charges, results, withShadows)
	}
	for i := range charges {
		if charges[i].Shadow && !withShadows || charges[i].Quota && !results[i].Allowed && i != quota {
			continue
		}
		if governing < 0 || results[i].Tighter(results[governing]) {
			governing = i
		}
	}
	switch {
	case governing < 0:
		return Decision{Reason: Allowed, Allowed: true, Governing: Summarize(charges, results).Governing}
	case results[governing].Allowed:
		return Decision{Reason: Allowed, Allowed: true, Governing: governing}
	case results[governing].RetryAfter == limit.Never:
		return Decision{Reason: RateLimited, Cause: CauseCostAboveMax, Governing: governing}
	default:
		return Decision{Reason: RateLimited, RetryAfter: results[governing].RetryAfter, Governing: governing}
	}
}

// bestQuota returns the index of the tightest quota in the group that is furthest from denying, -1 if there is none.
func bestQuota(charges []limit.Charge, results []limit.Result, withShadows bool) int {
	counts := func(c *limit.Charge) bool { return c.Quota && (withShadows || !c.Shadow) }
	tightest := map[string]int{} // by group
	for i := range charges {
		if c := &charges[i]; counts(c) && c.QuotaGroup != "" {
			if at, ok := tightest[c.QuotaGroup]; !ok || results[i].Tighter(results[at]) {
				tightest[c.QuotaGroup] = i
			}
		}
	}
	best := -1
	for i := range charges {
		c := &charges[i]
		if counts(c) && (c.QuotaGroup == "" || tightest[c.QuotaGroup] == i) &&
			(best < 0 || results[best].Tighter(results[i])) {
			best = i
		}
	}
	return best
}

// Vetoed tells whether a bucket has denied that alone can deny the request. If none has, the store has charged the
// request, even if its quotas deny it.
func Vetoed(charges []limit.Charge, results []limit.Result) bool {
	for i := range charges {
		if !results[i].Allowed && charges[i].Votes() {
			return true
		}
	}
	return false
}
