package problems

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/honestlimit/ratelimit/internal/observe/summary"
	"github.com/honestlimit/ratelimit/internal/observe/telemetry"
	"github.com/honestlimit/ratelimit/internal/policy/denial"
	"github.com/honestlimit/ratelimit/internal/policy/match"
)

// Some faults of a route, a proxy or a file look like valid configuration, and only change the traffic.

// A policy has gone quiet if it has had no request for quietSteps, after at least steadySteps of steady traffic.
const (
	quietSteps  = 8
	steadySteps = 6
)

func (f *findings) addMissingKeys(keys []telemetry.MissingKey) {
	p := summary.Problem{
		Kind: "missing_keys", Severity: summary.Warning, Title: "requests lack a key of their policy",
		Why:    "Either only anonymous clients call, or the key does not arrive.",
		Remedy: "Check its spelling in per, and the filter that should provide it.", Page: problemsPage,
	}
	for _, k := range keys {
		result := map[match.IfMissing]string{
			match.MissingShare: "they share one bucket", match.MissingSkip: "the policy does not apply to them",
		}[k.IfMissing]
		which := "all"
		if k.HasArrived {
			which = "the last"
		}
		p.Details = append(p.Details, fmt.Sprintf("%s in %s: %s requests had no %s, so %s",
			k.EndpointID, k.Domain, which, k.Source, cmp.Or(result, "they are denied")))
	}
	f.addListed(p)
}

// addUndecided adds the requests that no policy decides. Some are normal, so it warns only if they are nearly all.
func (f *findings) addUndecided(s *Snapshot) {
	const recently, leastRequests = time.Duration(recentSteps) * summary.Step, 5
	trend := s.Traffic.Total
	requests, denied := summary.Sum(trend.Requests, recentSteps), summary.Sum(trend.Denied, recentSteps)
	hasChecks := slices.ContainsFunc(s.Traffic.Checks, func(c Checks) bool { return c.All > 0 })
	unmatched := summary.Problem{
		Kind: "unmatched", Severity: summary.Notice, Title: "some descriptors match no policy",
		Why:    "Their requests are not limited. Often a key or the domain is misspelt.",
		Remedy: "Compare them with the policies: ratelimit explain says what differs.", Page: problemsPage,
	}
	for _, u := range s.Requests.LastUnmatched {
		if s.since(u.Last) < time.Duration(summary.TrendSteps)*summary.Step {
			unmatched.Details = append(unmatched.Details, u.Domain+": "+strings.Join(u.Keys, ", "))
		}
		isUnknownDomain := s.Policies != nil && s.Policies.Domain(u.Domain) == nil
		if s.since(u.Last) < recently && (isUnknownDomain || !hasChecks && requests >= leastRequests) {
			unmatched.Severity = summary.Warning
		}
	}
	f.addListed(unmatched)

	i := slices.IndexFunc(s.Denials, func(d telemetry.DenialCount) bool {
		return d.For == denial.InvalidRequest && s.since(d.Last) < recently
	})
	if i >= 0 && requests >= leastRequests && 10*denied > 9*requests {
		f.add(summary.Problem{
			Kind: "invalid_requests", Severity: summary.Warning, Title: "nearly all requests are denied, and some are invalid",
			Why: "Either a client sends them, or a proxy is misconfigured.", Details: []string{s.Denials[i].Detail},
			Remedy: "Run ratelimit lint on the configuration of the proxy.", Page: problemsPage,
		})
	}
}

func (f *findings) addQuiet(s *Snapshot) {
	quiet := summary.Problem{
		Kind: "quiet_policies", Severity: summary.Warning, Title: "the steady traffic of a policy has stopped",
		Why:    "Other requests go on. Either its clients have finished, or their requests no longer reach it.",
		Remedy: "Check recent changes of its match, of the paths, and of Envoy's routes.", Page: problemsPage,
	}
	othersGoOn := summary.Sum(s.Traffic.Total.Requests, quietSteps/2) > 0
	for q, trend := range s.Traffic.ByPolicy {
		if othersGoOn && hasGoneQuiet(trend.Requests, s.Traffic.Steps) {
			quiet.Details = append(quiet.Details, policyName(q))
		}
	}
	slices.Sort(quiet.Details)
	f.addListed(quiet)
}

// hasGoneQuiet tells whether a trend had requests in nearly all the steps of the history, until they stopped. That is
// not so for a client that comes and goes.
func hasGoneQuiet(trend []int64, steps int) bool {
	quiet, busy := 0, 0
	for _, requests := range trend {
		if quiet++; requests > 0 {
			quiet, busy = 0, busy+1
		}
	}
	return quiet >= quietSteps && busy >= steadySteps && 5*busy >= 4*(steps-quiet)
}
