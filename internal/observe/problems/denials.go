package problems

import (
	"slices"

	"github.com/honestlimit/ratelimit/internal/observe/summary"
	"github.com/honestlimit/ratelimit/internal/observe/telemetry"
	"github.com/honestlimit/ratelimit/internal/policy/denial"
)

// Denials are the service's job, so their number proves nothing. But some patterns suggest a fault.

// leastDenied is how many recent denials make a pattern.
const leastDenied = 10

// addSuspectDenials names a policy once, under the pattern that says most about the cause. A notice hides no warning.
func (f *findings) addSuspectDenials(s *Snapshot) {
	isNamed := f.addStuckSlots(s)
	private := summary.Problem{
		Kind: "private_addresses", Title: "a limit by client address denies private addresses",
		Why:    "Either an internal client floods, or all clients share the address of a load balancer.",
		Remedy: "Check Envoy's xff_num_trusted_hops, or the address that an application sends.",
	}
	same := summary.Problem{
		Kind: "same_key", Title: "all requests of a policy have the same key, and most are denied",
		Why:    "Either its only client floods, or a proxy gives all clients the same key.",
		Remedy: "See that key among the most denied clients, and check where it comes from.",
	}
	for _, severity := range []summary.Severity{summary.Warning, summary.Notice} {
		isInnocent := severity == summary.Notice
		unnamed := func(all []summary.Query) (policies []summary.Query) {
			for _, q := range all {
				if !isNamed[q] {
					isNamed[q], policies = true, append(policies, q)
				}
			}
			return policies
		}
		f.addNamed(private, severity, unnamed(s.denyingMost(s.DenyingPrivate, isInnocent)))
		f.addNamed(same, severity, unnamed(s.denyingMost(s.DenyingTheOnlyClient, isInnocent)))
		f.addFewerAllowed(s, severity, unnamed(slices.DeleteFunc(slices.Clone(s.AllowingFewer), func(q summary.Query) bool {
			return s.isBatchOverLimit(q) != isInnocent
		})))
	}
}

// addNamed adds a problem if there are policies that have it.
func (f *findings) addNamed(p summary.Problem, severity summary.Severity, policies []summary.Query) {
	for _, q := range policies {
		p.Details = append(p.Details, policyName(q))
	}
	slices.Sort(p.Details)
	p.Severity, p.Page = severity, problemsPage
	f.addListed(p)
}

func (f *findings) addFewerAllowed(s *Snapshot, severity summary.Severity, policies []summary.Query) {
	p := summary.Problem{
		Kind: "fewer_allowed", Title: "a policy denies much of the traffic that it allowed before",
		Why:    "A limit was lowered or is used up, slots were lost, or clients now share keys, as behind a new CDN.",
		Remedy: "See the most denied clients, and check recent changes of the policy and of the proxies in front.",
	}
	var others []summary.Query
	for _, q := range policies {
		if s.deniesForKey(q) {
			p.Details = append(p.Details, policyName(q)+": most denied requests lack a key")
		} else {
			others = append(others, q)
		}
	}
	const remedy = "Check that every proxy passes the missing key on, and that no filter removes it."
	switch {
	case len(others) == 0:
		p.Why, p.Remedy = "Requests now lack a key of per, as when one of several proxies removes a header.", remedy
	case len(others) < len(policies):
		p.Remedy += " " + remedy
	}
	f.addNamed(p, severity, others)
}

// denyingMost returns the suspects, innocent or not, that deny most of their requests.
func (s *Snapshot) denyingMost(suspects []telemetry.Suspect, isInnocent bool) (policies []summary.Query) {
	for _, suspect := range suspects {
		p := periodOf(s.Traffic.ByPolicy[suspect.Query], 0)
		if suspect.IsInnocent == isInnocent && p.denied >= leastDenied && p.denied > p.allowed {
			policies = append(policies, suspect.Query)
		}
	}
	return policies
}

// isBatchOverLimit tells whether a policy allows fewer requests only because a batch, which is alone, has used up its
// limit.
func (s *Snapshot) isBatchOverLimit(q summary.Query) bool {
	isAlone := slices.Contains(s.DenyingTheOnlyClient, telemetry.Suspect{Query: q, IsInnocent: true})
	return isAlone && !s.deniesForKey(q) && s.since(s.editedAt(q.Domain)) > dropShownFor
}

// deniesForKey tells whether most recent denials of a policy were for a missing key.
func (s *Snapshot) deniesForKey(q summary.Query) bool {
	return 2*s.Traffic.DeniedForKey[q] > periodOf(s.Traffic.ByPolicy[q], 0).denied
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
