package evaluator

import (
	"slices"

	"github.com/honestlimit/ratelimit/internal/policy/match"
	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// Coverage is a policy that covers a request, with the buckets that the request would charge.
type Coverage struct {
	// Rule has no buckets if a missing key denies the request or skips the policy.
	Rule
	// Entries are the derived descriptor. A list for the whole request has none.
	Entries []policy.Entry
	// MissingKeys are the keys of per that the request lacks, whatever their if_missing says.
	MissingKeys []match.Key
	// IsSkipped is true if the policy does not apply for lack of such a key.
	IsSkipped bool
	// CostTooHigh is the cost of the request, if the policy never allows that much.
	CostTooHigh int64
}

// Cover returns the policies and lists that decide e.Request, and charges nothing. A policy that another one replaces
// is left out, and one for whose keys the request has several values is there for each of its buckets.
func (e *Evaluation) Cover(domain *policy.Domain) ([]Coverage, error) {
	x, err := e.Explain(domain)
	if err != nil {
		return nil, err
	}
	var all []Coverage
	isDone := map[*transaction]bool{}
	for _, entries := range x.Descriptors {
		p := domain.Routed(entries)
		c := Coverage{Entries: entries, MissingKeys: MissingKeys(p, entries)}
		if key := Normalize(p.Spec, slices.Clone(entries)); key != nil && !deniesWithout(p, key) {
			skipped := c
			skipped.Rule, skipped.IsSkipped = Rule{Policy: p}, true
			all = append(all, skipped)
		}
		for _, r := range Lookup(domain, entries) {
			tx := e.transactions.find(r.transactionKey())
			if tx == nil || isDone[tx] || tx.Policy.Endpoint.ID == policy.OverrideID || tx.isReplaced && !tx.isDenylisted() {
				continue
			}
			isDone[tx] = true
			c.Rule, c.CostTooHigh = tx.Rule, x.CostTooHigh[tx.Policy.Endpoint.ID]
			if tx.Missing != nil {
				c.Tokens, c.Slots = limit.Bucket{}, limit.Bucket{}
			}
			all = append(all, c)
		}
	}
	if x.List != nil {
		all = append(all, Coverage{Rule: e.transactions.find(policy.OverrideID).Rule})
	}
	return all, nil
}

// MissingKeys returns the keys without a value in a descriptor that is derived from p, which can be nil.
func MissingKeys(p *policy.Policy, entries []policy.Entry) (missing []match.Key) {
	if p == nil {
		return nil
	}
	for i, key := range p.Spec.Keys {
		if entries[1+i].Value == "" {
			missing = append(missing, key)
		}
	}
	return missing
}
