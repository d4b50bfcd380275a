package problems

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/honestlimit/ratelimit/internal/observe/proxies"
	"github.com/honestlimit/ratelimit/internal/observe/summary"
	"github.com/honestlimit/ratelimit/internal/observe/telemetry"
	"github.com/honestlimit/ratelimit/internal/policy/denial"
	"github.com/honestlimit/ratelimit/internal/policy/match"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// Some faults of a route, a proxy or a file look like valid configuration, and only change the traffic.

// A policy has gone quiet if it has had no request for quietSteps, after at least steadySteps of steady traffic.
const (
	quietSteps  = 8
	steadySteps = 6
	// editedWithin is how close an edit must be to the stop, to be its likely cause.
	editedWithin = 2 * time.Minute
)

// addMissingKeys warns only while such requests go on, so that a scanner that has left opens no ticket.
func (f *findings) addMissingKeys(keys []telemetry.MissingKey) {
	p := summary.Problem{
		Kind: "missing_keys", Severity: summary.Warning, Title: "requests lack a key of their policy",
		Why:    "Either only anonymous clients call, or the key does not arrive.",
		Remedy: "Check its spelling in per, and the filter that should provide it.", Page: problemsPage,
	}
	ended := p
	ended.Severity, ended.Title = summary.Notice, "earlier requests lacked a key of their policy"
	for _, k := range keys {
		result := map[match.IfMissing]string{
			match.MissingShare: "they share one bucket", match.MissingSkip: "the policy does not apply to them",
		}[k.IfMissing]
		if k.IsShared && k.IfMissing == match.MissingShare {
			result = "they get the default limits"
		}
		which := "all"
		if k.HasArrived {
			which = "the last"
		}
		line := fmt.Sprintf("%s in %s: %s requests had no %s, so %s",
			k.EndpointID, k.Domain, which, k.Source, cmp.Or(result, "they are denied"))
		if k.HasEnded {
			ended.Details = append(ended.Details, line)
		} else {
			p.Details = append(p.Details, line)
		}
	}
	f.addListed(p)
	f.addListed(ended)
}

// addUndecided adds the requests that no policy decides. Some are normal, so it warns only if they are nearly all.
func (f *findings) addUndecided(s *Snapshot) {
	const recently, leastRequests = time.Duration(recentSteps) * summary.Step, 5
	trend := s.Traffic.Total
	requests, denied := summary.Sum(trend.Requests, recentSteps), summary.Sum(trend.Denied, recentSteps)
	hasChecks := slices.ContainsFunc(s.Traffic.Checks, func(c Checks) bool { return c.All > 0 })
	unmatched := summary.Problem{
		Kind: "unmatched", Severity: summary.Notice, Title: "some descriptors match no policy",
		Remedy: "Compare them with the policies: ratelimit explain says what differs.", Page: problemsPage,
	}
	var ofKeys, ofDomain string
	for _, u := range s.Requests.LastUnmatched {
		if s.since(u.Last) >= time.Duration(summary.TrendSteps)*summary.Step {
			continue
		}
		unmatched.Details = append(unmatched.Details, u.Domain+": "+strings.Join(u.Keys, ", "))
		isUnknownDomain := s.Policies != nil && s.Policies.Domain(u.Domain) == nil
		if isUnknownDomain {
			ofDomain = "For a domain that is not configured, " + proxies.WithoutDomain + "."
		} else {
			ofKeys = "Their requests are not limited. Often a key is misspelt."
		}
		areAll := !hasChecks && requests >= leastRequests && goesOn(trend.Requests, s.since(u.Last))
		if s.since(u.Last) < recently && (isUnknownDomain || areAll) {
			unmatched.Severity = summary.Warning
		}
	}
	unmatched.Why = strings.TrimSpace(ofKeys + " " + ofDomain)
	f.addListed(unmatched)

	i := slices.IndexFunc(s.Denials, func(d telemetry.DenialCount) bool {
		return d.For == denial.InvalidRequest && s.since(d.Last) < recently
	})
	if i >= 0 && requests >= leastRequests && 10*denied > 9*requests {
		severity := summary.Notice
		if goesOn(trend.Denied, s.since(s.Denials[i].Last)) {
			severity = summary.Warning
		}
		f.add(summary.Problem{
			Kind: "invalid_requests", Severity: severity, Title: "nearly all requests are denied, and some are invalid",
			Why: "Either a client sends them, or a proxy is misconfigured.", Details: []string{s.Denials[i].Detail},
			Remedy: "Run ratelimit lint on the configuration of the proxy.", Page: problemsPage,
		})
	}
}

// goesOn tells whether a silence is usual for the requests of the last minute.
func goesOn(trend []int64, silence time.Duration) bool {
	pause, last := 0, -1
	for i, requests := range trend[max(0, len(trend)-summary.MinuteSteps):] {
		if requests == 0 {
			continue
		}
		if last >= 0 && i-last > 1 {
			pause = max(pause, i-last)
		}
		last = i
	}
	return !telemetry.HaveStopped(silence, time.Duration(pause)*summary.Step)
}

// addExempt adds the domains and policies that count nothing because of an allowlist. It returns those with a warning.
func (f *findings) addExempt(s *Snapshot) map[summary.Query]bool {
	suspect := summary.Problem{
		Kind: "all_exempt", Severity: summary.Warning, Title: "nearly all requests are on an allowlist",
		Why:    "Either only allowlisted clients call, or the list has a load balancer that Envoy takes for the client.",
		Remedy: "Check Envoy's xff_num_trusted_hops, and the addresses of the overrides with always: admit.",
		Page:   "guides/behind-a-proxy.md",
	}
	innocent, isSuspect := suspect, map[summary.Query]bool{}
	innocent.Severity = summary.Notice
	for _, x := range s.Traffic.Exemptions {
		name := "domain " + x.Domain
		if x.Policy != "" {
			name = policyName(x.Query)
		}
		switch {
		case x.Policy != "" && !s.limitsAddresses(x.Query): // Its only client can be exempt on purpose.
		case x.IsInnocent:
			innocent.Details = append(innocent.Details, name)
		default:
			isSuspect[x.Query], suspect.Details = true, append(suspect.Details, name)
		}
	}
	for _, p := range []summary.Problem{suspect, innocent} {
		slices.Sort(p.Details)
		f.addListed(p)
	}
	return isSuspect
}

// limitsAddresses tells whether a policy has a limit by client address.
func (s *Snapshot) limitsAddresses(q summary.Query) bool {
	if s.Policies == nil {
		return false
	}
	switch p := s.Policies.Domain(q.Domain).Policy(q.Policy); {
	case p == nil || p.Kind() != policy.Counting:
		return false
	case p.Spec != nil:
		return slices.ContainsFunc(p.Spec.Keys, func(k match.Key) bool { return k.Source == match.ClientAddress })
	default: // Envoy's descriptors have remote_address or masked_remote_address.
		return slices.ContainsFunc(p.Pattern, func(m policy.Matcher) bool { return strings.HasSuffix(m.Key(), "_address") })
	}
}

// addQuiet adds the policies that no longer count requests, under an allowlist if that explains it.
func (f *findings) addQuiet(s *Snapshot) {
	isExempt := f.addExempt(s)
	if summary.Sum(s.Traffic.Total.Requests, quietSteps/2) == 0 {
		return
	}
	var suspect, closed []summary.Query
	for q, trend := range s.Traffic.ByPolicy {
		quiet := quietFor(trend.Requests)
		stopped := s.Now.Add(-time.Duration(quiet) * summary.Step)
		switch {
		case !hasGoneQuiet(trend.Requests, s.Traffic.Steps), isExempt[q], isExempt[summary.Query{Domain: q.Domain}]:
		case hasMoved(trend.Requests, s.Traffic.Total.Requests), stopped.Sub(s.editedAt(q.Domain)).Abs() < editedWithin:
			suspect = append(suspect, q)
		default:
			closed = append(closed, q)
		}
	}
	p := summary.Problem{
		Kind: "quiet_policies", Title: "the steady traffic of a policy has stopped",
		Why:    "Other requests go on. Either its clients have finished, or their requests no longer reach it.",
		Remedy: "Check recent changes of its match, of the paths, of the allowlists, and of Envoy's routes.",
	}
	f.addNamed(p, summary.Warning, suspect)
	f.addNamed(p, summary.Notice, closed)
}

// editedAt returns when the policies of a domain last changed, and zero if they have not since the start.
func (s *Snapshot) editedAt(domain string) time.Time {
	for _, d := range s.Files.Domains {
		if d.Name == domain && d.Loads[policy.Installed] > 1 {
			return d.LoadedAt
		}
	}
	return time.Time{}
}

// hasMoved tells whether the other requests of a replica have risen by half of what a quiet policy has lost. It
// compares the steps around the stop, so that the answer stays the same.
func hasMoved(trend, total []int64) bool {
	quiet := quietFor(trend)
	before := func(steps []int64) int64 { // The last step with requests had only some.
		return summary.Sum(steps, quiet+steadySteps) - summary.Sum(steps, quiet+1)
	}
	after := total[max(0, len(total)-quiet):]
	for len(after) > 0 && after[0] == 0 { // A proxy may have restarted.
		after = after[1:]
	}
	after = after[:min(len(after), quietSteps)]
	lost, others := before(trend), before(total)-before(trend)
	return 2*summary.Sum(after, len(after))*(steadySteps-1) >= (2*others+lost)*int64(len(after))
}

// quietFor counts the steps since the last request.
func quietFor(trend []int64) (steps int) {
	for steps < len(trend) && trend[len(trend)-1-steps] == 0 {
		steps++
	}
	return steps
}

// hasGoneQuiet tells whether a trend had requests in nearly all the steps of the history, until they stopped. That is
// not so for a client that comes and goes.
func hasGoneQuiet(trend []int64, steps int) bool {
	quiet, busy := quietFor(trend), 0
	for _, requests := range trend {
		if requests > 0 {
			busy++
		}
	}
	return quiet >= quietSteps && busy >= steadySteps && 5*busy >= 4*(steps-quiet)
}
