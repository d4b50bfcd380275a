package summary

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/honestlimit/ratelimit/internal/observe/top"
)

// Bounds of what is kept, so that a page stays small whatever the replicas answer.
const (
	maxProblems = 20
	maxDetails  = 20
	// TopBuckets is the length of each list in Summary.Top.
	TopBuckets = 32
)

// Service is the sum of all replicas.
type Service struct {
	Summary
	Members []Member
	// Counted is how many of the members have their traffic in the numbers.
	Counted int
}

// Member is one replica of a Service.
type Member struct {
	Name, Version, PolicyVersion string
	// State is a few words, and Severity is empty if that is fine.
	State    string
	Severity Severity
	// Requests are those of the last minute, of which the replica has counted so many Steps.
	Requests int64
	Steps    int
}

// Merge adds up replicas. Counts are added, and the worst state wins.
func Merge(answers []Answer[*Summary]) *Service {
	s := &Service{Summary: Summary{Latency: map[int64]int64{}}}
	var silent, old []string
	var counted []*Summary
	answers = excuseIdleReplicas(answers)
	for _, a := range answers {
		m := Member{Name: a.Port.Name, State: "Silent", Severity: Warning}
		switch {
		case errors.Is(a.Err, context.DeadlineExceeded):
			silent = append(silent, m.Name+": no answer in time")
		case a.Err != nil:
			silent = append(silent, fmt.Sprintf("%s: %v", m.Name, a.Err))
		case a.Value.Replica.ID == "":
			m.State, old = "Older release", append(old, m.Name)
			s.addProblems(a.Value, m.Name)
		case slices.ContainsFunc(counted, func(c *Summary) bool { return c.Replica.ID == a.Value.Replica.ID }):
			continue
		default:
			m = memberOf(a.Value, a.Port.Name)
			counted = append(counted, new(*a.Value))
			counted[len(counted)-1].Replica.Host = m.Name // Replicas can share a host.
			s.addProblems(a.Value, m.Name)
			s.addState(a.Value)
		}
		s.Members = append(s.Members, m)
	}
	s.Counted = len(counted)
	s.addTraffic(counted)
	s.addDisagreements(counted, silent, old)
	for _, list := range []*[]Problem{&s.Problems, &s.Notices} {
		for i := range *list {
			if p := &(*list)[i]; len(p.Replicas) == len(s.Members)-len(silent) {
				p.Replicas = nil
			}
		}
		SortProblems(*list)
	}
	return s
}

// excuseIdleReplicas drops the problem NoCallers, unless all replicas that answer have it.
func excuseIdleReplicas(answers []Answer[*Summary]) []Answer[*Summary] {
	isIdle := func(p Problem) bool { return p.Kind == NoCallers }
	if !slices.ContainsFunc(answers, func(a Answer[*Summary]) bool {
		return a.Err == nil && !slices.ContainsFunc(a.Value.Problems, isIdle)
	}) {
		return answers
	}
	answers = slices.Clone(answers)
	for i, a := range answers {
		if a.Err == nil {
			answers[i].Value = new(*a.Value)
			answers[i].Value.Problems = slices.DeleteFunc(slices.Clone(a.Value.Problems), isIdle)
		}
	}
	return answers
}

// SortProblems puts the worst first, and keeps the order of the others.
func SortProblems(all []Problem) {
	slices.SortStableFunc(all, func(a, b Problem) int { return b.Severity.rank() - a.Severity.rank() })
}

// rank is higher for what is worse. A severity of a newer release counts as a failure.
func (s Severity) rank() int {
	if i := slices.Index([]Severity{"", Notice, Warning}, s); i >= 0 {
		return i
	}
	return 3
}

func memberOf(s *Summary, address string) Member {
	m := Member{
		Name: s.Replica.Host, Version: s.Replica.Version, State: "Enforcing",
		Requests: Sum(s.Trend.Requests, MinuteSteps), Steps: min(s.Steps, MinuteSteps), PolicyVersion: s.PolicyVersion,
	}
	if address != "" {
		m.Name = fmt.Sprintf("%s (%s)", m.Name, address)
	}
	if len(s.Problems) > 0 {
		m.State, m.Severity = "Needs attention", s.Problems[0].Severity
	}
	return m
}

// addProblems keeps one problem of each kind, with the details of all replicas.
func (s *Service) addProblems(from *Summary, name string) {
	add := func(all, more []Problem) []Problem {
		for _, p := range more[:min(len(more), maxProblems)] {
			details := p.Details
			i := slices.IndexFunc(all, func(known Problem) bool { return known.Kind == p.Kind })
			if i < 0 {
				p.Details = nil
				i, all = len(all), append(all, p)
			}
			known := &all[i]
			if p.Severity.rank() > known.Severity.rank() {
				known.Severity, known.Title, known.Why, known.Remedy = p.Severity, p.Title, p.Why, p.Remedy
			}
			known.Replicas = append(known.Replicas, name)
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
	s.Problems, s.Notices = add(s.Problems, from.Problems), add(s.Notices, from.Notices)
}

// addState takes the largest numbers of proxies, because each proxy checks every replica.
func (s *Service) addState(from *Summary) {
	s.Proxies = Proxies{max(s.Proxies.Current, from.Proxies.Current), max(s.Proxies.Stale, from.Proxies.Stale)}
	if s.Store.Name == "" || from.Store.Severity.rank() > s.Store.Severity.rank() {
		s.Store = from.Store
	}
	if s.PolicyVersion == "" {
		s.Replica, s.PolicyVersion = from.Replica, from.PolicyVersion
	}
	s.Quotas = append(s.Quotas, from.Quotas...)
}

func (s *Service) addTraffic(replicas []*Summary) {
	var reports []top.Report
	denials := map[Denial]Denial{}
	for _, r := range replicas {
		s.Steps = min(max(s.Steps, r.Steps), TrendSteps)
		s.Trend.add(r.Trend)
		s.Checks, s.WithoutRedis = s.Checks+r.Checks, s.WithoutRedis+r.WithoutRedis
		for bound, n := range r.Latency {
			s.Latency[bound] += n
		}
		for _, d := range r.Denials {
			name := Denial{Domain: d.Domain, EndpointID: d.EndpointID, For: d.For}
			d.Count += denials[name].Count
			denials[name] = d
		}
		if r.Top != nil {
			reports = append(reports, *r.Top)
		}
	}
	s.Denials = slices.SortedFunc(maps.Values(denials), func(a, b Denial) int {
		return cmp.Or(cmp.Compare(b.Count, a.Count), cmp.Compare(a.EndpointID, b.EndpointID), cmp.Compare(a.For, b.For))
	})
	if reports != nil {
		s.Top = new(top.Merge(reports, TopBuckets))
		s.Top.Incomplete = s.Top.Incomplete || len(reports) < len(replicas)
	}
	s.addPolicies(replicas)
}

// addPolicies takes the words from the first replica that has a policy, and adds up its traffic.
func (s *Service) addPolicies(replicas []*Summary) {
	domains, policies := map[string]int{}, map[Query]int{}
	for _, r := range replicas {
		for _, d := range r.Domains {
			if _, isKnown := domains[d.Name]; !isKnown {
				domains[d.Name] = len(s.Domains)
				s.Domains = append(s.Domains, Domain{Name: d.Name, Version: d.Version, LoadedAt: d.LoadedAt, Notes: d.Notes})
			}
			sum := &s.Domains[domains[d.Name]]
			for _, p := range d.Policies {
				i, isKnown := policies[Query{d.Name, p.ID}]
				if !isKnown {
					i = len(sum.Policies)
					policies[Query{d.Name, p.ID}], sum.Policies = i, append(sum.Policies, p)
					sum.Policies[i].Counts, sum.Policies[i].Trend, sum.Policies[i].LimitDenials = Counts{}, Trend{}, nil
				}
				sum.Policies[i].add(&p)
			}
		}
	}
}

func (p *Policy) add(other *Policy) {
	c, o := &p.Counts, other.Counts
	*c = Counts{
		c.Requests + o.Requests, c.Denied + o.Denied, c.WithoutRedis + o.WithoutRedis, c.NearLimit + o.NearLimit,
		c.Used + o.Used, c.Delayed + o.Delayed, c.Waited + o.Waited,
	}
	p.Trend.add(other.Trend)
	for name, n := range other.LimitDenials {
		if p.LimitDenials == nil {
			p.LimitDenials = map[string]int64{}
		}
		p.LimitDenials[name] += n
	}
}

// add aligns the newest steps, so the clocks of the replicas need not agree.
func (t *Trend) add(other Trend) {
	add := func(sum *[]int64, steps []int64) {
		if *sum == nil && len(steps) > 0 {
			*sum = make([]int64, TrendSteps)
		}
		for age := range min(len(steps), TrendSteps) {
			(*sum)[TrendSteps-1-age] += steps[len(steps)-1-age]
		}
	}
	add(&t.Requests, other.Requests)
	add(&t.Denied, other.Denied)
	add(&t.Failed, other.Failed)
}

// addDisagreements adds the problems that no single replica can see.
func (s *Service) addDisagreements(counted []*Summary, silent, old []string) {
	const page = "operate/console.md#replicas"
	add := func(isSo bool, p Problem) {
		if p.Page, p.Severity = page, cmp.Or(p.Severity, Warning); isSo {
			s.Problems = append(s.Problems, p)
		}
	}
	mute := Problem{
		Kind: "silent_replicas", Title: fmt.Sprintf("no answer from %d of %d replicas", len(silent), len(s.Members)),
		Why: "Their traffic and their problems are missing here, so the totals are too low.", Details: silent,
		Remedy: "Check that they run, and that the console can reach their admin port.",
	}
	if len(silent) == len(s.Members) {
		mute.Severity, mute.Title, mute.Why = Failure, "no replica answers", "It is not known whether limits are enforced."
	}
	add(silent != nil, mute)
	add(old != nil, Problem{
		Kind: "old_replicas", Title: fmt.Sprintf("an older release runs on %d of %d replicas", len(old), len(s.Members)),
		Why: "They only tell whether they enforce limits, so the totals are too low.", Details: old,
		Remedy: "Finish the upgrade.",
	})
	versions := differences(counted, func(r *Summary) string { return cmp.Or(r.PolicyVersion, "no policies") })
	add(versions != nil, Problem{
		Kind: "other_policies", Title: "the replicas have different policies", Details: versions,
		Why:    "A client gets other limits from each. That is normal for a minute after an edit.",
		Remedy: "Check that the same files have reached every replica.",
	})
	stores := differences(counted, func(r *Summary) string { return cmp.Or(r.Store.Keyspace, "no Redis") })
	if stores == nil {
		identified := slices.DeleteFunc(slices.Clone(counted), func(r *Summary) bool { return r.Store.ID == "" })
		stores = differences(identified, func(r *Summary) string { return fmt.Sprintf("Redis with ID %.8s", r.Store.ID) })
	}
	if stores == nil {
		stores = copies(counted)
	}
	add(stores != nil, Problem{
		Kind: "other_stores", Severity: Failure, Title: "the replicas do not share their counts", Details: stores,
		Why: "A client gets its limit more than once.", Remedy: "Give them the same --redis and --redis-key-prefix.",
	})
	add(stores == nil && len(counted) > 1 && len(s.Store.Servers) == 0, Problem{
		Kind: "no_shared_store", Title: "each replica counts on its own",
		Why: "A client gets its limit from each of them.", Remedy: "Start the replicas with --redis.",
	})
	if slices.ContainsFunc(counted, func(r *Summary) bool { return s.Steps-r.Steps > MinuteSteps }) {
		s.Notices = append(s.Notices, Problem{
			Kind: "restarted", Severity: Notice, Title: "a replica has started recently",
			Why: "Each replica keeps its own history, so the traffic of one that it has replaced is missing in the charts.",
		})
	}
}

// copies returns a line if two replicas have read different marks in all periods that both know. One period is not
// enough, because a failover can lose a mark.
func copies(replicas []*Summary) (lines []string) {
	for i := 1; i < len(replicas); i++ {
		a, b := replicas[i-1], replicas[i]
		common, same := 0, 0
		for period, mark := range a.Store.Marks {
			if other, isKnown := b.Store.Marks[period]; isKnown {
				if common++; other == mark {
					same++
				}
			}
		}
		if common > 1 && same == 0 {
			return []string{fmt.Sprintf("%s and %s use copies of one Redis, which no longer replicate",
				a.Replica.Host, b.Replica.Host)}
		}
	}
	return nil
}

// differences returns a line for each value with the hosts that have it, and nil if all have the same.
func differences(replicas []*Summary, value func(*Summary) string) (lines []string) {
	hosts := map[string][]string{}
	for _, r := range replicas {
		hosts[value(r)] = append(hosts[value(r)], r.Replica.Host)
	}
	if len(hosts) < 2 {
		return nil
	}
	for _, v := range slices.Sorted(maps.Keys(hosts)) {
		lines = append(lines, v+": "+strings.Join(hosts[v], ", "))
	}
	return lines
}
