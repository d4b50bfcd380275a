package evaluator

import (
	"slices"

	"github.com/honestlimit/ratelimit/internal/policy/match"
)

// quotaRole is how the quota of a described request counts beside the others.
type quotaRole struct {
	// spec has matched the request. isPartial is true if it covers only some readings.
	spec      *match.Spec
	isPartial bool
	// group joins the buckets that one policy has for several values, if they have no group of quota_by.
	group string
	// isRequired makes the quota an ordinary limit, which no other quota can stand in for.
	isRequired bool
}

func (tx *transaction) isQuota() bool {
	return tx.Policy.Quota && tx.isRequest() && (tx.hasTokens() || tx.hasSlots())
}

// confineQuotas keeps a client from finding a quota with room by making its request ambiguous. A quota needs room for
// all values of its keys. It is an alternative to the others only if every reading that has a quota can use it.
func (txs *transactions) confineQuotas() {
	isUnsure := func(tx *transaction) bool { return tx.mayNotApply }
	if !slices.ContainsFunc(txs.all, isUnsure) || !slices.ContainsFunc(txs.all, (*transaction).isQuota) {
		return
	}
	var (
		quotas        []*transaction
		groups        = map[*match.Spec]string{}
		coverages     = map[string]bool{}      // Quotas with the same match and except cover the same readings.
		valuesDiffer  = map[*match.Spec]bool{} // One value is exempt, or is in another group of quota_by.
		mayBeReplaced = map[string]bool{}      // by endpoint id
	)
	for _, tx := range txs.all {
		spec := tx.quota.spec
		if spec == nil || tx.Mode == DryRun {
			continue
		}
		for _, id := range tx.Policy.Replaces {
			mayBeReplaced[id] = mayBeReplaced[id] || tx.mayNotApply
		}
		if !tx.isQuota() {
			valuesDiffer[spec] = true
			continue
		}
		quotas = append(quotas, tx)
		if group, isKnown := groups[spec]; !isKnown {
			groups[spec], coverages[spec.String()] = tx.group, true
		} else if group != tx.group {
			valuesDiffer[spec] = true
		}
	}
	for _, tx := range quotas {
		q := &tx.quota
		missesReadings := q.isPartial && len(coverages) > 1
		q.group = q.spec.ID
		q.isRequired = missesReadings || valuesDiffer[q.spec] || mayBeReplaced[tx.Policy.Endpoint.ID]
	}
}
