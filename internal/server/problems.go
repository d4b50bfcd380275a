package server

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/honestlimit/ratelimit/internal/observe/chart"
	"github.com/honestlimit/ratelimit/internal/observe/proxies"
	"github.com/honestlimit/ratelimit/internal/observe/summary"
	"github.com/honestlimit/ratelimit/internal/observe/telemetry"
	"github.com/honestlimit/ratelimit/internal/redis/sentinel"
	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// maxDetails is how many lines a problem has. The other fields of /state have all.
const maxDetails = 20

// allIsWell is where the judgement of each part begins, so that no problem hides another.
var allIsWell = telemetry.Enforcement{Enforced: "yes"}

// findings collects what is wrong with a replica. It has at most one problem of each kind.
type findings struct{ problems, notices []summary.Problem }

func (f *findings) add(p summary.Problem) {
	if more := len(p.Details) - maxDetails; more > 0 {
		p.Details = append(p.Details[:maxDetails:maxDetails], fmt.Sprintf("and %d more", more))
	}
	if p.Severity == summary.Notice {
		f.notices = append(f.notices, p)
	} else {
		f.problems = append(f.problems, p)
	}
}

// addListed adds a problem if it has details.
func (f *findings) addListed(p summary.Problem) {
	if len(p.Details) > 0 {
		f.add(p)
	}
}

// reportProblems gives Prometheus and the log the same problems as the pages and /state.
func (s *Server) reportProblems() {
	find := func() []summary.Problem { return s.statePage(s.history.Recent()).Problems }
	telemetry.WatchProblems(s.registry, summary.ReplicaKinds, find)
	s.background = append(s.background, func(ctx context.Context) { telemetry.LogProblems(ctx, s.log, find) })
}

// findProblems fills the problems and notices of a page whose other fields are set. Counting judges only the store.
func (s *Server) findProblems(page *statePage, counting telemetry.Enforcement, recent telemetry.Recent) {
	f := findings{problems: []summary.Problem{}, notices: []summary.Problem{}}
	switch {
	case s.Current() == nil:
		f.add(summary.Problem{
			Kind: "no_policies", Severity: summary.Failure, Title: page.Limits.Text, Why: page.Limits.Why,
			Remedy: "Check the connection to the source of the policies.",
		})
	case s.cfg.Shadow:
		f.add(summary.Problem{
			Kind: "shadow_mode", Severity: summary.Warning, Title: page.Limits.Text, Why: page.Limits.Why,
			Remedy: "Start it without that flag when the shadow denials are as you want them.",
		})
	}
	f.addStore(page, counting)
	f.addFlapping(recent.Checks)
	f.addMemory(page, s.policies.Status())
	f.addOpenFiles(page.Resources)
	f.addFiles(s.policies.Status(), page, s.rejectedSince.Load())
	f.addCallers(page, recent)
	f.addProxies(page.Proxies)
	f.addDomains(page)
	f.addMissingKeys(page.Keys)
	f.addUndecided(page, recent, s.Current())
	s.addTraffic(&f, recent, s.Current())
	s.addSuspectDenials(&f, page, recent)
	f.addInspections(page)
	f.addLosses(page)
	f.addNotices(page)
	summary.SortProblems(f.problems)
	page.Problems, page.Notices = f.problems, f.notices
}

func (f *findings) addStore(page *statePage, counting telemetry.Enforcement) {
	if counting.Enforced == "yes" {
		f.addFailover(page)
		return
	}
	p := summary.Problem{
		Kind: "without_redis", Severity: summary.Failure, Title: counting.Text, Why: counting.Why, Since: counting.Since,
		Page: strings.TrimPrefix(counting.Runbook, summary.Docs),
	}
	if counting.Instead != "" {
		p.Why = strings.TrimSpace(p.Why + " Limits are enforced " + counting.Instead + ".")
	}
	switch {
	case counting.IsOverload():
		p.Kind, p.Remedy = "overload", "Redis itself works. Add replicas or CPU."
		if counting.DeniesOnlyLargeCalls {
			p.Severity, p.Remedy = summary.Warning, "If those calls are wanted, add replicas or memory."
		}
	case counting.Cause == failure.CauseWrongType:
		p.Remedy, p.Page = "Redis itself works. Delete that key.", p.Page+"#if-redis-itself-works"
	default:
		p.Remedy = storeRemedy(page)
	}
	for _, server := range page.Servers() {
		if text := server.Store.LastError.Text; text != "" && !counting.IsOverload() {
			p.Details = append(p.Details, text)
		}
	}
	f.add(p)
}

// addFlapping lasts while a Redis keeps failing briefly. One outage, however long, is partly in only two steps.
func (f *findings) addFlapping(checksIn func(steps int) (all, withoutRedis int64, _ failure.Cause)) {
	var partly int
	var checks, failed int64
	for step := 1; step <= recentSteps; step++ {
		all, without, _ := checksIn(step)
		if n := without - failed; 100*n > all-checks && n < all-checks {
			partly++
		}
		checks, failed = all, without
	}
	if partly > 2 {
		f.add(summary.Problem{
			Kind: "flapping_redis", Severity: summary.Warning, Title: "Redis keeps failing for some requests",
			Why:    fmt.Sprintf("%d of the last %d requests were decided without Redis.", failed, checks),
			Remedy: "Look for slow commands, forks and a lack of CPU in Redis, and for packet loss.", Page: "redis-down.md",
		})
	}
}

func (f *findings) addFailover(page *statePage) {
	s := page.Sentinels
	if s == nil || canFailOver(s) {
		return
	}
	p := summary.Problem{
		Kind: "no_failover", Severity: summary.Warning, Title: "Redis cannot fail over", Why: s.Quorum.Text,
		Remedy: storeRemedy(page), Page: "operate/sentinel.md",
	}
	if s.Quorum.OK && !s.NoReplacement {
		p.Why = "No Redis replica is up, connected to the master, and has a replica-priority above 0."
		p.Remedy = "Start a Redis replica, or correct its settings."
	}
	f.add(p)
}

func canFailOver(s *sentinel.Stats) bool { return s.Quorum.OK && !s.HasNoCandidate() }

func storeRemedy(page *statePage) string {
	switch s := page.Sentinels; {
	case s == nil:
		return "Repair Redis. The service reconnects on its own: do not restart it."
	case s.Master == "":
		return "No Sentinel names a master. The error says why."
	case !s.Quorum.OK:
		return "The Sentinels cannot replace the master. Start those that are missing."
	case s.NoReplacement:
		return "The Sentinels reach no replica that could replace the master. Start the master or a replica. If they " +
			"run with new addresses, send each Sentinel SENTINEL REMOVE, and then SENTINEL MONITOR with the new address."
	default:
		return "Wait a few seconds: if the master does not answer, the Sentinels replace it."
	}
}

func (f *findings) addFiles(status policy.Status, page *statePage, since *time.Time) {
	const remedy = "Correct the files. The service loads them again on its own."
	rejected := summary.Problem{
		Kind: "rejected_edit", Severity: summary.Warning, Title: "an edit of the policies was rejected",
		Why: "The last valid version stays active.", Details: telemetry.PlatformFaults(status), Remedy: remedy,
		Page: "reference/policy-files.md#hot-reload", Since: *cmp.Or(since, &time.Time{}),
	}
	if i := slices.IndexFunc(status.Domains, func(d policy.DomainStatus) bool { return d.Version == "" }); i >= 0 {
		rejected.Severity = summary.Failure
		rejected.Why = fmt.Sprintf("Domain %s has no policies: all its requests are allowed.", status.Domains[i].Name)
	}
	f.addListed(rejected)

	teams := summary.Problem{
		Kind: "invalid_teams", Severity: summary.Warning, Title: "the files of a team have errors", Remedy: remedy,
		Page: "guides/teams.md#errors-in-a-teams-files",
	}
	if e := allIsWell.ConsideringTeams(page.Teams); e.Enforced != "yes" {
		teams.Severity, teams.Title = summary.Failure, e.Text
	}
	var faults []string
	for _, t := range page.Teams {
		if !t.IsValid() {
			teams.Details = append(teams.Details, fmt.Sprintf("Team %s in domain %s: %s.", t.Name, t.Domain, t.Text))
			faults = append(faults, strings.Split(strings.TrimSpace(t.LastError), "\n")...)
		}
	}
	teams.Details = append(teams.Details, faults...)
	f.addListed(teams)
}

func (f *findings) addProxies(status proxies.Status) {
	const page = "operate/stale-proxies.md"
	lacking := summary.Problem{
		Kind: "stale_proxies", Severity: summary.Failure, Page: page,
		Title: allIsWell.Considering(status).Text,
	}
	older := summary.Problem{
		Kind: "older_proxies", Severity: summary.Notice, Page: page,
		Title: "some proxies were generated by an older release",
	}
	for _, g := range status.Stale {
		p := &older
		if g.State.MissesLimits() {
			p = &lacking
		} else if !g.IsOnlyOlderRelease() {
			older.Title = "some proxies were generated for older policies"
		}
		p.Remedy, p.Details = cmp.Or(p.Remedy, chart.Capital(g.Remedy)+"."), append(p.Details, describeGroup(&g)...)
	}
	f.addListed(lacking)
	f.addListed(older)
	unused := summary.Problem{
		Kind: "unused_domains", Severity: summary.Warning, Title: "some domains are used by no proxy",
		Why: "Their policies have limited nothing yet.", Page: page + "#domains-without-a-proxy",
		Remedy: "Correct the name of the domain, or run ratelimit generate for it and apply the output.",
	}
	for _, u := range status.Unused {
		unused.Details = append(unused.Details, u.Domain+", in "+strings.Join(u.Files, ", "))
	}
	f.addListed(unused)
}

func describeGroup(g *proxies.Group) []string {
	var names []string
	for _, p := range g.Proxies[:min(len(g.Proxies), 5)] {
		names = append(names, p.String())
	}
	if more := g.Count - len(names); more > 0 {
		names = append(names, fmt.Sprintf("and %d more", more))
	}
	lines := []string{fmt.Sprintf("%s, of domain %s: the proxy %s (%v)",
		strings.Join(names, ", "), cmp.Or(g.Domain, "unknown"), g.Text, g.State)}
	for _, gap := range g.Gaps {
		lines = append(lines, fmt.Sprintf("  %s: the proxy %s", gap.Policy, gap.Why))
	}
	return lines
}

// addLosses adds what makes a policy count too little.
func (f *findings) addLosses(page *statePage) {
	evictions := summary.Problem{
		Kind: "evictions", Severity: summary.Notice, Title: "buckets were evicted earlier",
		Why: "An evicted bucket starts full, so its client can exceed the limit.", Page: "operate/sizing.md#eviction",
	}
	if e := allIsWell.ConsideringEvictions(page.Evictions, time.Now()); e.Enforced != "yes" {
		evictions.Severity, evictions.Title = summary.Failure, e.Text
	}
	for _, e := range page.Evictions {
		evictions.Remedy = cmp.Or(evictions.Remedy, e.Remedy)
		evictions.Details = append(evictions.Details, fmt.Sprintf("%s in %s: %s buckets of the %s store, the last at %s UTC",
			e.EndpointID, e.Domain, chart.Grouped(int(e.Buckets)), e.Store, e.Last.Format(time.DateTime)))
	}
	f.addListed(evictions)
	budgets := summary.Problem{
		Kind: "uncharged_budgets", Severity: summary.Warning, Title: "some token budgets are not charged",
		Remedy: "Check that responses have this number, also streams and those of every API, and that cost spells its " +
			"name correctly.",
		Page: "guides/llm-budgets.md",
	}
	for _, b := range page.Uncharged {
		budgets.Details = append(budgets.Details, b.String())
	}
	f.addListed(budgets)
	f.addListed(summary.Problem{
		Kind: "quotas", Severity: summary.Warning, Title: "some RLQS assignments have failed", Details: page.Quotas.Problems,
		Remedy: "Change the policy as the message says, or use RLS for it.", Page: "reference/rlqs.md",
	})
}

func (f *findings) addNotices(page *statePage) {
	if !page.Serving {
		f.add(summary.Problem{
			Kind: "not_serving", Severity: summary.Notice, Title: "a replica is starting or shutting down",
			Why: "Envoy sends its requests to others.",
		})
	}
	f.addListed(summary.Problem{
		Kind: "warnings", Severity: summary.Notice, Title: "the active policy files have warnings", Details: page.Warnings,
		Why: "These parts have no effect, or may not do what they seem to.",
	})
	if page.Proxies.Incomplete {
		f.add(summary.Problem{
			Kind: "untracked_proxies", Severity: summary.Notice, Title: "there are too many proxies to track",
			Why: "Stale ones may be missing here.",
		})
	}
}
