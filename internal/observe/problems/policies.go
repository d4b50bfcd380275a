package problems

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize"

	"github.com/honestlimit/ratelimit/internal/observe/proxies"
	"github.com/honestlimit/ratelimit/internal/observe/summary"
	"github.com/honestlimit/ratelimit/internal/observe/telemetry"
)

func (f *findings) addFiles(s *Snapshot) {
	const remedy = "Correct the files. The service loads them again on its own."
	rejected := summary.Problem{
		Kind: "rejected_edit", Severity: summary.Warning, Title: "an edit of the policies was rejected",
		Why: "The last valid version stays active.", Details: telemetry.PlatformFaults(s.Files), Remedy: remedy,
		Page: "reference/policy-files.md#hot-reload", Since: s.RejectedSince,
	}
	if why, isHarmful := s.rejectedDomain(); isHarmful {
		rejected.Severity, rejected.Why = summary.Failure, why
	} else if why != "" {
		rejected.Why = why
	}
	f.addListed(rejected)

	teams := summary.Problem{
		Kind: "invalid_teams", Severity: summary.Warning, Title: "the files of a team have errors", Remedy: remedy,
		Page: "guides/teams.md#errors-in-a-teams-files",
	}
	if e := allIsWell.ConsideringTeams(s.Teams); e.Enforced != telemetry.Fully {
		teams.Severity, teams.Title = summary.Failure, e.Text
	}
	var faults []string
	for _, t := range s.Teams {
		if !t.IsValid() {
			teams.Details = append(teams.Details, fmt.Sprintf("Team %s in domain %s: %s.", t.Name, t.Domain, t.Text))
			faults = append(faults, strings.Split(strings.TrimSpace(t.LastError), "\n")...)
		}
	}
	teams.Details = append(teams.Details, faults...)
	f.addListed(teams)
}

// rejectedDomain says what it means that a domain has no valid version, and is empty if all have one. That harms
// nothing until somebody uses the domain.
func (s *Snapshot) rejectedDomain() (why string, isHarmful bool) {
	if s.Policies == nil {
		return "There is no valid version yet.", false // The problem no_policies tells the harm.
	}
	const harm = "Domain %s has no policies: " + proxies.WithoutDomain + "."
	called, checked := s.unknownDomains()
	for _, d := range s.Files.Domains {
		switch {
		case d.Version != "":
		case slices.Contains(called, d.Name) || slices.Contains(checked, d.Name):
			return fmt.Sprintf(harm, d.Name), true
		case why == "":
			why = fmt.Sprintf("Domain %s has no policies, and no caller or proxy has named it yet.", d.Name)
		}
	}
	if why != "" && len(called) > 0 { // The name in the rejected file may be misspelt too.
		return fmt.Sprintf(harm, called[0]) + " The rejected files may be meant for it.", true
	}
	return why, false
}

// unknownDomains returns the domains without policies that calls have named since the files were rejected, and those
// that health checks name.
func (s *Snapshot) unknownDomains() (called, checked []string) {
	for _, u := range s.Requests.LastUnmatched {
		if s.Policies != nil && s.Policies.Domain(u.Domain) == nil && !u.Last.Before(s.RejectedSince) {
			called = append(called, u.Domain)
		}
	}
	for _, g := range s.Proxies.Stale {
		if g.State == proxies.UnknownDomain {
			checked = append(checked, g.Domain)
		}
	}
	slices.Sort(called)
	return called, checked
}

// addLosses adds what makes a policy count too little.
func (f *findings) addLosses(s *Snapshot) {
	evictions := summary.Problem{
		Kind: "evictions", Severity: summary.Notice, Title: "buckets were evicted earlier",
		Why: "An evicted bucket starts full, so its client can exceed the limit.", Page: "operate/sizing.md#eviction",
	}
	if e := allIsWell.ConsideringEvictions(s.Evictions, s.Now); e.Enforced != telemetry.Fully {
		evictions.Severity, evictions.Title = summary.Failure, e.Text
	}
	for _, e := range s.Evictions {
		evictions.Remedy = cmp.Or(evictions.Remedy, e.Remedy)
		evictions.Details = append(evictions.Details, fmt.Sprintf("%s in %s: %s buckets of the %s store, the last at %s UTC",
			e.EndpointID, e.Domain, humanize.Comma(e.Buckets), e.Store, e.Last.Format(time.DateTime)))
	}
	f.addListed(evictions)
	budgets := summary.Problem{
		Kind: "uncharged_budgets", Severity: summary.Warning, Title: "some token budgets are not charged",
		Remedy: telemetry.UnchargedRemedy(s.Uncharged...), Page: "guides/llm-budgets.md",
	}
	for _, b := range s.Uncharged {
		budgets.Details = append(budgets.Details, b.String())
	}
	f.addListed(budgets)
	f.addListed(summary.Problem{
		Kind: "quotas", Severity: summary.Warning, Title: "some RLQS assignments have failed", Details: s.Quotas.Problems,
		Remedy: "Change the policy as the message says, or use RLS for it.", Page: "reference/rlqs.md",
	})
}

func (f *findings) addRemoved(s *Snapshot) {
	if s.Policies == nil || s.since(s.Removal.At) >= LossShownFor {
		return
	}
	removed := summary.Problem{
		Kind: "removed_policies", Severity: summary.Warning, Title: "an edit has removed policies that were in use",
		Remedy: "If that was not intended, restore the files.", Page: problemsPage,
	}
	var lostDomains []string
	hasOthers := false
	for _, q := range s.Removal.Policies {
		domain := s.Policies.Domain(q.Domain)
		if domain.Policy(q.Policy) != nil {
			continue
		}
		removed.Details = append(removed.Details, policyName(q))
		if domain != nil || s.IsShadow { // With --shadow, the requests of a lost domain pass too.
			hasOthers = true
		} else if !slices.Contains(lostDomains, q.Domain) {
			lostDomains = append(lostDomains, q.Domain)
		}
	}
	removed.Why = "They no longer limit their requests."
	if lostDomains != nil {
		removed.Why = fmt.Sprintf("The files no longer have the domain %s. For its requests, %s.",
			strings.Join(lostDomains, " or "), proxies.WithoutDomain)
		removed.Remedy = "If that was not intended, correct domain in the files, or restore them."
		if hasOthers {
			removed.Why += " The policies of other domains no longer limit their requests."
		}
	}
	f.addListed(removed)
}
