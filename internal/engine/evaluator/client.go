package evaluator

import (
	"context"
	"slices"

	"github.com/honestlimit/ratelimit/internal/policy/match"
	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// This file is for the look-up of a client, whose Executor charges nothing.

// DescribeProxied sets e.Request as generated filters would, which can make a request wait for its turn.
func (e *Evaluation) DescribeProxied(d *match.Description) {
	e.Request.Describe(d)
	e.Request.Set(match.KeyCanWait, "true")
}

// EvaluateClient decides a request of which only the descriptors are known. In a policy with match or per, it is the
// cheapest request that the policy covers, so it pays a fixed cost or an estimate. The domain must be configured.
func (ev *Evaluator) EvaluateClient(
	ctx context.Context, set *policy.Set, name string, descriptors [][]policy.Entry, e *Evaluation,
) error {
	domain := set.Domain(name)
	e.DescribeProxied(&match.Description{})
	for _, entries := range descriptors {
		e.derived = append(e.derived[:0], entries...)
		rules, _ := e.resolver.resolve(domain, name, Descriptor{Entries: e.derived}) // Only an Override can fail.
		for i := range rules {
			if routed := domain.Routed(entries); routed != nil {
				e.addDerived(&rules[i], cheapestMatch(pricedFor(routed.Spec, entries), &e.Request), count)
			} else {
				e.transactions.add(&rules[i], Request(1), e.derived)
			}
		}
	}
	return ev.decide(ctx, set, name, e)
}

// pricedFor returns s with the cost that its prices have for a derived descriptor.
func pricedFor(s *match.Spec, entries []policy.Entry) *match.Spec {
	priced := *s
	priced.Cost = *s.CostFor(func(key int) string { return entries[1+key].Value })
	return &priced
}

// cheapestMatch returns the match of the alternative in which r costs the least.
func cheapestMatch(s *match.Spec, r *match.Request) (cheapest *match.Match) {
	for i := range s.Alternatives {
		m := &match.Match{Spec: s, Alternatives: []*match.Alternative{&s.Alternatives[i]}, IsSure: true}
		if cheapest == nil || m.Price(r) < cheapest.Price(r) {
			cheapest = m
		}
	}
	return cheapest
}

// Key is the Outcome.Key of the rule.
func (r *Rule) Key() string { return r.transactionKey() }

// GoverningKey is the Outcome.Key of what has denied the request or has the least left, and "" if nothing has.
func (e *Evaluation) GoverningKey() string {
	if e.governing == nil {
		return ""
	}
	return e.governing.key
}

// Shortages returns the operations for which the store has found no room. They are valid until Reset.
func (e *Evaluation) Shortages() []*failure.Operation {
	return slices.DeleteFunc(slices.Clone(e.plan.Operations), func(op *failure.Operation) bool {
		return e.Decision.Cause != failure.CauseNone || op.Fixed != failure.CauseNone || op.Result.Allowed || op.HadRoom
	})
}
