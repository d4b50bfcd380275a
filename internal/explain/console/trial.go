package console

import (
	"context"
	"slices"

	"github.com/honestlimit/ratelimit/internal/engine/evaluator"
	"github.com/honestlimit/ratelimit/internal/engine/usage"
	"github.com/honestlimit/ratelimit/internal/explain/lookup"
	"github.com/honestlimit/ratelimit/internal/policy/match"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// inquiry is what a question asks of the evaluator.
type inquiry struct {
	calls []call
	// undecided has the policies whose limits depend on a key that is not given.
	undecided []dependency
	// unjudged has the descriptors of the client's own buckets in those policies.
	unjudged [][]policy.Entry
	// unchecked has sentences about what else the question leaves open.
	unchecked []string
	// explanation is what ratelimit explain prints. A client has none.
	explanation string
}

// dependency is a policy, and a key that it needs.
type dependency struct {
	policy *policy.Policy
	key    string
}

// call is one call to the service. It has a request or descriptors.
type call struct {
	request     *match.Description
	descriptors [][]policy.Entry
	// isOfClient is true if the descriptors stand for any request that has them, and false if a caller sends them.
	isOfClient bool
	// isNamed is true if a key of the client selects the policy, even if that has only one bucket.
	isNamed bool
	// alternatives has the quotas that might allow the call, but lack a key.
	alternatives []dependency
}

// cover returns the policies that decide c.
func (c call) cover(domain *policy.Domain) (covered []evaluator.Coverage) {
	if c.request != nil {
		var e evaluator.Evaluation
		e.Request.Describe(c.request)
		covered, _ = e.Cover(domain) // The decision has the same error.
	}
	for _, entries := range c.descriptors {
		missing := evaluator.MissingKeys(domain.Routed(entries), entries)
		for _, r := range evaluator.Lookup(domain, entries) {
			covered = append(covered, evaluator.Coverage{Rule: r, Entries: entries, MissingKeys: missing})
		}
	}
	return covered
}

// decider has the evaluator decide calls, without observers and without charging them.
type decider struct {
	set    *policy.Set
	domain string
	dryRun usage.DryRun
	// isShadow is true if the replicas run every policy in shadow mode.
	isShadow bool
}

// trial is a call and its decision.
type trial struct {
	call
	*evaluator.Evaluation
	covered []evaluator.Coverage
}

func (d decider) try(ctx context.Context, c call) trial {
	ev := evaluator.Evaluator{Executor: d.dryRun, Unmatched: func(string, bool, []policy.Entry) {}, Shadow: d.isShadow}
	domain, e := d.set.Domain(d.domain), new(evaluator.Evaluation)
	var err error
	switch {
	case c.request != nil:
		e.DescribeProxied(c.request)
		err = ev.EvaluateRequest(ctx, d.set, d.domain, e)
	case c.isOfClient:
		err = ev.EvaluateClient(ctx, d.set, d.domain, c.descriptors, e)
	default:
		descriptor := evaluator.Descriptor{Entries: slices.Clone(c.descriptors[0])}
		err = ev.Evaluate(ctx, d.set, d.domain, []evaluator.Item{{Descriptor: descriptor, Intent: evaluator.Request(1)}}, e)
	}
	if err != nil {
		ev.Reject(ctx, domain, e, err)
	}
	return trial{call: c, Evaluation: e, covered: c.cover(domain)}
}

// passes tells whether the store has decided the call, and has allowed it.
func (t trial) passes() bool { return t.Decision.Allowed && !t.Decision.Degraded() }

// denier returns what has denied the call. It is nil if the call is allowed, or is invalid.
func (t trial) denier() *evaluator.Coverage {
	for i := range t.covered {
		c := &t.covered[i]
		lacksKey := t.GoverningKey() == "" && c.Missing != nil && c.Policy == t.Policy
		if !t.Decision.Allowed && !c.IsSkipped && (lacksKey || c.Key() == t.GoverningKey()) {
			return c
		}
	}
	return nil
}

// isOwn tells whether only the client that is asked for uses the buckets of c.
func (t trial) isOwn(c *evaluator.Coverage) bool {
	_, open := entriesOf(c.Policy)
	return (len(open) > 0 || t.isNamed && !c.Policy.Quota) && lookup.WhyShared(c) == ""
}

// lacking returns the keys without which the decision on t is not that on the client's real requests.
func (t trial) lacking() (all []dependency) {
	if !t.Decision.Allowed && t.Policy != nil && t.Policy.Quota && t.denier() != nil && t.denier().Listed() == "" {
		all = slices.Clone(t.alternatives)
	}
	if t.request == nil {
		return all
	}
	for _, c := range t.covered { // Every real request has an address.
		isOfAddress := func(k match.Key) bool { return k.Source == match.ClientAddress }
		matters := t.Decision.Allowed && !c.Policy.Shadow || c.Policy == t.Policy
		if matters && slices.ContainsFunc(c.MissingKeys, isOfAddress) {
			all = append(all, dependency{c.Policy, addressField})
		}
	}
	return all
}

// addressField stands for the field of the form in a dependency.
const addressField = "the client address"
