// Package problems finds what needs a person: in a snapshot of one replica, and in the summaries of all.
//
// A replica can work perfectly, and still limit nothing. So it is without problems only if there is evidence that
// callers arrive, take its answers and send their keys, and that Redis keeps what it gets.
//
//	kinds.go      the table that the console and the alerts follow
//	snapshot.go   what a replica knows at one moment
//	problems.go   finds the problems of a replica, with a file for each of its parts
//	service.go    combines the problems of all replicas
//	replicas.go   finds where they disagree
package problems

import (
	"fmt"
	"slices"
	"time"

	"github.com/honestlimit/ratelimit/internal/observe/summary"
	"github.com/honestlimit/ratelimit/internal/observe/telemetry"
)

const (
	// maxDetails is how many lines a problem has. The other fields of /state have all.
	maxDetails = 20
	// recentSteps is the time in which traffic must show something, so that single requests do not.
	recentSteps = summary.MinuteSteps / 2
	// LossShownFor is long enough for an alert that Prometheus evaluates twice a minute.
	LossShownFor = 90 * time.Second

	problemsPage = "alerts.md"
)

// DeniesNothing is what --shadow means.
const DeniesNothing = "no request is denied"

// Report is what is wrong with a replica. Its lists are not nil.
type Report struct {
	Limits   telemetry.Enforcement `json:"limits"`
	Problems []summary.Problem     `json:"problems"`
	Notices  []summary.Problem     `json:"notices"`
}

// OfReplica finds the problems in a snapshot.
func OfReplica(s *Snapshot) Report {
	f, limits := findings{problems: []summary.Problem{}, notices: []summary.Problem{}}, limitsOf(s)
	f.addMode(s, limits)
	f.addStore(s)
	f.addFlapping(s.Traffic.Checks, s.BreakerFlaps)
	f.addMemory(s)
	f.addOpenFiles(s.Resources)
	f.addFiles(s)
	f.addCallers(s)
	f.addProxies(s.Proxies)
	f.addDomains(s)
	f.addMissingKeys(s.MissingKeys)
	f.addUndecided(s)
	f.addRemoved(s)
	f.addQuiet(s)
	f.addSuspectDenials(s)
	f.addInspections(s)
	f.addLosses(s)
	f.addNotices(s)
	sortByRank(f.problems)
	castsDoubt := func(p summary.Problem) bool { return RiskOf(p) == NotEnforced }
	if i := slices.IndexFunc(f.problems, castsDoubt); i >= 0 {
		limits = limits.ConsideringProblem(f.problems[i])
	}
	return Report{Limits: limits, Problems: f.problems, Notices: f.notices}
}

// limitsOf tells whether limits are enforced, by what is certain.
func limitsOf(s *Snapshot) telemetry.Enforcement {
	switch {
	case s.Policies == nil:
		return telemetry.Enforcement{
			Enforced: telemetry.NotAtAll, Text: "no policies are loaded yet: every request gets an error",
			Why: "The control plane has sent no valid ones, or the directory of the rules is empty.",
		}
	case s.IsShadow:
		return telemetry.Enforcement{
			Enforced: telemetry.NotAtAll, Text: DeniesNothing, Why: "The service runs with --shadow.",
		}
	default:
		return s.Counting.Considering(s.Proxies).ConsideringTeams(s.Teams).ConsideringEvictions(s.Evictions, s.Now)
	}
}

// allIsWell is where the judgement of each part begins, so that no problem hides another.
var allIsWell = telemetry.Enforcement{Enforced: telemetry.Fully}

// sortByRank puts the worst first, and keeps the order of the others.
func sortByRank(all []summary.Problem) {
	slices.SortStableFunc(all, func(a, b summary.Problem) int { return b.Severity.Rank() - a.Severity.Rank() })
}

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

func (f *findings) addMode(s *Snapshot, limits telemetry.Enforcement) {
	switch {
	case s.Policies == nil:
		f.add(summary.Problem{
			Kind: "no_policies", Severity: summary.Failure, Title: limits.Text, Why: limits.Why,
			Remedy: "Correct any rejected rules, check the connection to the control plane, or add a rule file.",
		})
	case s.IsShadow:
		f.add(summary.Problem{
			Kind: "shadow_mode", Severity: summary.Warning, Title: limits.Text, Why: limits.Why,
			Remedy: "Start it without --shadow when the shadow denials are as you want them.",
		})
	}
}

func (f *findings) addNotices(s *Snapshot) {
	if !s.Serving {
		f.add(summary.Problem{
			Kind: "not_serving", Severity: summary.Notice, Title: "a replica is starting or shutting down",
			Why: "Envoy sends its requests to others.",
		})
	}
	f.addListed(summary.Problem{
		Kind: "warnings", Severity: summary.Notice, Title: "the active policy files have warnings", Details: s.Warnings,
		Why: "These parts have no effect, or may not do what they seem to.",
	})
	if s.Proxies.Incomplete {
		f.add(summary.Problem{
			Kind: "untracked_proxies", Severity: summary.Notice, Title: "there are too many proxies to track",
			Why: "Stale ones may be missing here.",
		})
	}
}
