package problems

import (
	"slices"

	"github.com/honestlimit/ratelimit/internal/observe/summary"
)

// maxProblems keeps a page small, whatever the replicas answer.
const maxProblems = 20

// OfService adds up replicas, combines their problems as Kinds says, and adds those that no single replica can see.
func OfService(answers []summary.Answer[*summary.Summary]) *summary.Service {
	s := summary.Merge(answers)
	answering := slices.DeleteFunc(slices.Clone(s.Members), func(m summary.Member) bool { return m.Err != nil })
	for i := range s.Members {
		m := &s.Members[i]
		if m.Err != nil {
			m.State, m.Severity = "Silent", summary.Warning
			continue
		}
		own := problemsOf(m.Summary, answering)
		s.Problems, s.Notices = joined(s.Problems, own, m.Name), joined(s.Notices, m.Summary.Notices, m.Name)
		switch {
		case m.IsOld():
			m.State, m.Severity = "Older release", summary.Warning
		case len(own) > 0:
			m.State, m.Severity = "Needs attention", own[0].Severity
		default:
			m.State = "Enforcing"
		}
	}
	addDisagreements(s)
	for _, list := range [][]summary.Problem{s.Problems, s.Notices} {
		for i := range list {
			if len(list[i].Replicas) == len(answering) {
				list[i].Replicas = nil
			}
		}
		sortByRank(list)
	}
	return s
}

// problemsOf returns the problems of a replica that are also problems of the service, the worst first.
func problemsOf(replica *summary.Summary, all []summary.Member) []summary.Problem {
	return slices.DeleteFunc(slices.Clone(replica.Problems), func(p summary.Problem) bool {
		return p.Severity == summary.Warning && !kindNamed(p.Kind).Ticket.Needs.isMet(p, all)
	})
}

// isMet tells whether enough replicas have a problem like p. One of them has it.
func (q Quorum) isMet(p summary.Problem, all []summary.Member) bool {
	lacksIt := func(m summary.Member) bool {
		return !slices.ContainsFunc(m.Summary.Problems, func(own summary.Problem) bool {
			return own.Kind == p.Kind && own.Severity == p.Severity
		})
	}
	return q != AllReplicas || !slices.ContainsFunc(all, lacksIt)
}

// joined adds the problems of a replica. It keeps one of each kind, with the details of all replicas.
func joined(all, more []summary.Problem, replica string) []summary.Problem {
	for _, p := range more[:min(len(more), maxProblems)] {
		details := p.Details
		i := slices.IndexFunc(all, func(known summary.Problem) bool { return known.Kind == p.Kind })
		if i < 0 {
			p.Details = nil
			i, all = len(all), append(all, p)
		}
		known := &all[i]
		if p.Severity.Rank() > known.Severity.Rank() {
			known.Severity, known.Title, known.Why, known.Remedy = p.Severity, p.Title, p.Why, p.Remedy
		}
		known.Replicas = append(known.Replicas, replica)
		if !p.Since.IsZero() && p.Since.Before(known.Since) {
			known.Since = p.Since
		}
		for _, line := range details {
			if len(known.Details) <= maxDetails && !slices.Contains(known.Details, line) {
				known.Details = append(known.Details, line)
			}
		}
	}
	return all
}
