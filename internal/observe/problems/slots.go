package problems

import (
	"slices"

	"github.com/honestlimit/ratelimit/internal/observe/summary"
	"github.com/honestlimit/ratelimit/internal/policy/denial"
)

// addStuckSlots adds the policies whose concurrency limit denies all requests, and returns them.
func (f *findings) addStuckSlots(s *Snapshot) map[summary.Query]bool {
	stuck := summary.Problem{
		Kind: "stuck_slots", Severity: summary.Warning, Title: "a concurrency limit denies all requests", Page: problemsPage,
		Why:    "Either its requests still run, or their ends were lost, as when Envoy is killed or the service is down.",
		Remedy: "Look up a denied client. If it runs no request, reset its bucket, or wait for for_at_most.",
	}
	isNamed := map[summary.Query]bool{}
	for _, q := range s.denying(denial.ConcurrencyLimit) {
		if last := periodOf(s.Traffic.ByPolicy[q], 0); last.denied >= leastDenied && last.allowed <= 0 {
			isNamed[q], stuck.Details = true, append(stuck.Details, policyName(q))
		}
	}
	slices.Sort(stuck.Details)
	f.addListed(stuck)
	return isNamed
}
