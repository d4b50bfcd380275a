package server

import (
	"slices"
	"time"

	"github.com/honestlimit/ratelimit/internal/observe/summary"
	"github.com/honestlimit/ratelimit/internal/observe/telemetry"
	"github.com/honestlimit/ratelimit/internal/policy/denial"
)

// Denials are the service's job, so their number proves nothing. But some patterns suggest a fault.

// leastDenied is how many recent denials make a pattern.
const leastDenied = 10

// addSuspectDenials names a policy once, under the pattern that says most about the cause.
func (s *Server) addSuspectDenials(f *findings, page *statePage, recent telemetry.Recent) {
	isNamed := map[summary.Query]bool{}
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
	last := func(q summary.Query) period { return periodOf(recent.Trend(q.Domain, q.Policy), 0) }
	deniesAll := func(q summary.Query) bool { p := last(q); return p.denied >= leastDenied && p.allowed <= 0 }
	deniesMost := func(q summary.Query) bool { p := last(q); return p.denied >= leastDenied && p.denied > p.allowed }
	var lackingSlots, limiting []summary.Query
	for _, d := range page.Denials {
		q, isCurrent := summary.Query{Domain: d.Domain, Policy: d.EndpointID}, time.Since(d.Last) < 2*summary.Step
		if isCurrent && d.For == denial.ConcurrencyLimit {
			lackingSlots = append(lackingSlots, q)
		}
		if isCurrent && (d.For == denial.ConcurrencyLimit || d.For == denial.RateLimit || d.For == denial.BlockFor) {
			limiting = append(limiting, q)
		}
	}
	add(summary.Problem{
		Kind: "stuck_slots", Title: "a concurrency limit denies all requests",
		Why:    "Either its requests still run, or their ends were lost, as when Envoy is killed or the service is down.",
		Remedy: "Look up a denied client. If it runs no request, reset its bucket, or wait for for_at_most.",
	}, lackingSlots, deniesAll)
	add(summary.Problem{
		Kind: "private_addresses", Title: "a limit by client address denies private addresses",
		Why:    "Either an internal client floods, or all clients share the address of a load balancer.",
		Remedy: "Check Envoy's xff_num_trusted_hops, or the address that an application sends.",
	}, s.keys.DenyingPrivate(), deniesMost)
	add(summary.Problem{
		Kind: "same_key", Title: "all requests of a policy have the same key, and most are denied",
		Why:    "Either its only client floods, or a proxy gives all clients the same key.",
		Remedy: "See that key among the most denied clients, and check where it comes from.",
	}, s.keys.DenyingTheOnlyClient(), deniesMost)
	add(summary.Problem{
		Kind: "fewer_allowed", Title: "a policy denies much of the traffic that it allowed before",
		Why:    "A limit was lowered or is used up, slots were lost, or clients now share keys, as behind a new CDN.",
		Remedy: "See the most denied clients, and check recent changes of the policy and of the proxies in front.",
	}, limiting, func(q summary.Query) bool {
		return s.drops.allowsFewer(q, recent.Trend(q.Domain, q.Policy), recent.Steps)
	})
}
