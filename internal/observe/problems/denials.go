package problems

import (
	"slices"

	"github.com/honestlimit/ratelimit/internal/observe/summary"
	"github.com/honestlimit/ratelimit/internal/policy/denial"
)

// Denials are the service's job, so their number proves nothing. But some patterns suggest a fault.

// leastDenied is how many recent denials make a pattern.
const leastDenied = 10

// addSuspectDenials names a policy once, under the pattern that says most about the cause.
func (f *findings) addSuspectDenials(s *Snapshot) {
	isNamed := f.addStuckSlots(s)
	add := func(p summary.Problem, suspects []summary.Query, fits func(summary.Query) bool) {
		for _, q := range suspects {
			if !isNamed[q] && fits(q) {
				isNamed[q], p.Details = true, append(p.Details, policyName(q))
			}
		}
		slices.Sort(p.Details)
		p.Severity, p.Page = summary.Warning, problemsPage
		f.addListed(p)
	}
	deniesMost := func(q summary.Query) bool {
		p := periodOf(s.Traffic.ByPolicy[q], 0)
		return p.denied >= leastDenied && p.denied > p.allowed
	}
	add(summary.Problem{
		Kind: "private_addresses", Title: "a limit by client address denies private addresses",
		Why:    "Either an internal client floods, or all clients share the address of a load balancer.",
		Remedy: "Check Envoy's xff_num_trusted_hops, or the address that an application sends.",
	}, s.DenyingPrivate, deniesMost)
	add(summary.Problem{
		Kind: "same_key", Title: "all requests of a policy have the same key, and most are denied",
		Why:    "Either its only client floods, or a proxy gives all clients the same key.",
		Remedy: "See that key among the most denied clients, and check where it comes from.",
	}, s.DenyingTheOnlyClient, deniesMost)
	add(summary.Problem{
		Kind: "fewer_allowed", Title: "a policy denies much of the traffic that it allowed before",
		Why:    "A limit was lowered or is used up, slots were lost, or clients now share keys, as behind a new CDN.",
		Remedy: "See the most denied clients, and check recent changes of the policy and of the proxies in front.",
	}, s.AllowingFewer, func(summary.Query) bool { return true })
}

// denying returns the policies that have just denied a request for one of these causes.
func (s *Snapshot) denying(causes ...denial.Kind) (policies []summary.Query) {
	for _, d := range s.Denials {
		q := summary.Query{Domain: d.Domain, Policy: d.EndpointID}
		if s.since(d.Last) < 2*summary.Step && slices.Contains(causes, d.For) && !slices.Contains(policies, q) {
			policies = append(policies, q)
		}
	}
	return policies
}
