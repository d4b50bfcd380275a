package proxies

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/honestlimit/ratelimit/pkg/policy"
)

// State says how a proxy relates to the current policies. A larger one is worse.
type State uint8

// The states.
const (
	Current State = 1 + iota
	// OldOutageRules is a proxy that would follow older policies while the service is down.
	OldOutageRules
	// IgnoresStatuses is a proxy that answers 429 where a policy has chosen another status.
	IgnoresStatuses
	// Unverified is a proxy that was generated for other policies, and whose manifest is not known.
	Unverified
	// DerivedDescriptors is a proxy that matches requests itself, and sends the descriptors of policies with match.
	DerivedDescriptors
	// CannotEnforce is a proxy with a Gap.
	CannotEnforce
	// UnknownDomain is a proxy whose domain is not configured.
	UnknownDomain
)

// String returns the word that /state and the metrics use.
func (s State) String() string {
	switch s {
	case Current:
		return "current"
	case OldOutageRules:
		return "old_outage_rules"
	case IgnoresStatuses:
		return "ignores_statuses"
	case Unverified:
		return "unverified"
	case DerivedDescriptors:
		return "derived_descriptors"
	case CannotEnforce:
		return "cannot_enforce"
	case UnknownDomain:
		return "unknown_domain"
	default:
		return fmt.Sprintf("state(%d)", uint8(s))
	}
}

// MarshalText makes JSON show the word.
func (s State) MarshalText() ([]byte, error) { return []byte(s.String()), nil }

// MissesLimits tells whether some policy is not enforced now. The other states are notices.
func (s State) MissesLimits() bool { return s == CannotEnforce || s == UnknownDomain }

// Regenerate is the remedy for a stale proxy.
const Regenerate = "run ratelimit generate with the current policies, and apply its output"

// explain says what a state means, and what to do about it.
func (s State) explain() (text, remedy string) {
	switch s {
	case OldOutageRules:
		return "follows older policies while the service is down", Regenerate
	case IgnoresStatuses:
		return "answers 429 where a policy has chosen another status", Regenerate
	case Unverified:
		return "may not enforce all policies: it was generated for others, and no health check tells for which",
			Regenerate + ", both the filters and the cluster"
	case DerivedDescriptors:
		return "matches requests itself, so edits of match, per and cost do not reach it", Regenerate
	case CannotEnforce:
		return "cannot enforce some policies", Regenerate
	case UnknownDomain:
		return "uses a domain that is not configured, so its requests pass without a limit",
			"load the policies of that domain, or " + Regenerate
	default:
		return "", ""
	}
}

// Bounds of a Status.
const (
	maxGroupsShown  = 50
	maxProxiesShown = 100 // of a group
	maxGapsShown    = 10  // of a group
)

// Status is what a Tracker knows. A proxy with several domains counts once for each.
type Status struct {
	Current int `json:"current"`
	// Stale has the other proxies, the worst first. MoreStale counts those whose groups are left out.
	Stale     []Group `json:"stale"`
	MoreStale int     `json:"more_stale,omitempty"`
	// Incomplete is true if there are more proxies or manifests than the tracker keeps.
	Incomplete bool `json:"incomplete,omitempty"`
	// Unused has the domains that nothing uses, although there are proxies.
	Unused []Unused `json:"unused_domains,omitempty"`
	// Gone has the domains whose proxies have all stopped their health checks and their calls.
	Gone []string `json:"domains_without_proxies,omitempty"`
	// Undescribed has the domains with policies with match or per, whose callers have only sent descriptors.
	Undescribed []string `json:"undescribed_domains,omitempty"`
	// Counts has the states that the proxies of each configured domain can have, and of policy.OtherDomain.
	Counts map[Count]int `json:"-"`
}

// Count names a number of proxies.
type Count struct {
	Domain string
	State  State
}

// MissingLimits counts the proxies that do not enforce some policy.
func (s Status) MissingLimits() (count int) {
	for c, n := range s.Counts {
		if c.State.MissesLimits() {
			count += n
		}
	}
	return count
}

// Group is the proxies that are stale in the same way.
type Group struct {
	// Domain is empty if it is not known. One that is not configured is text from a proxy.
	Domain string `json:"domain"`
	State  State  `json:"state"`
	// Text completes the sentence "The proxy ...".
	Text   string `json:"text"`
	Remedy string `json:"remedy"`
	// Gaps has the first policies that the proxies cannot enforce, and MoreGaps counts the others.
	Gaps     []Gap `json:"gaps,omitempty"`
	MoreGaps int   `json:"more_gaps,omitempty"`
	// Count is the number of proxies, of which Proxies has the first.
	Count   int     `json:"count"`
	Proxies []Proxy `json:"proxies"`

	key string
}

// Key is the same for groups that differ only in their proxies.
func (g *Group) Key() string { return g.key }

// Proxy is a proxy as the service sees it.
type Proxy struct {
	// Name is the host name in its health checks, if it is known.
	Name string `json:"name,omitempty"`
	// Address is where its connections come from. It is not valid for a Unix socket.
	Address netip.Addr `json:"address,omitzero"`
}

// String shows the proxy, as in "edge-1 (10.0.0.7)".
func (p Proxy) String() string {
	switch {
	case !p.Address.IsValid():
		return cmp.Or(p.Name, "local")
	case p.Name == "":
		return p.Address.String()
	default:
		return p.Name + " (" + p.Address.String() + ")"
	}
}

// verdict is a Group without its proxies.
type verdict Group

func newVerdict(domain string, state State, gaps []Gap) *verdict {
	shown := min(len(gaps), maxGapsShown)
	v := &verdict{Domain: domain, State: state, Gaps: slices.Clone(gaps[:shown]), MoreGaps: len(gaps) - shown}
	v.Text, v.Remedy = state.explain()
	v.key = fmt.Sprintf("%q %v %q %d", v.Domain, v.State, v.Gaps, v.MoreGaps)
	return v
}

// judge compares a manifest with the policies, once for each version of its domain. An expiry can make a stale proxy
// current, so that is compared again every minute.
func (m *manifest) judge(set *policy.Set, now time.Time) *verdict {
	d := set.Domain(m.Domain)
	if m.judged != nil && m.judgedFor == d && (m.judged.State == Current || now.Sub(m.judgedAt) < time.Minute) {
		return m.judged
	}
	switch {
	case m.Domain == "":
		m.judged = newVerdict("", Unverified, nil)
	case d == nil:
		m.judged = newVerdict(printable(m.Domain), UnknownDomain, nil)
	default:
		r := m.Compare(d, now)
		m.judged = newVerdict(m.Domain, r.state(), r.Gaps)
	}
	m.judgedFor, m.judgedAt = d, now
	return m.judged
}

func (r Report) state() State {
	switch {
	case len(r.Gaps) > 0:
		return CannotEnforce
	case r.IgnoresStatuses:
		return IgnoresStatuses
	case r.HasOldOutageRules:
		return OldOutageRules
	default:
		return Current
	}
}

// Status compares the proxies with the current policies. It also forgets those that have gone, so it must be called
// regularly, and after each reload.
func (t *Tracker) Status() Status {
	t.judging.Lock()
	defer t.judging.Unlock()
	s := &survey{
		view: t.refresh(), now: time.Now(), worst: map[member]*verdict{}, lastChecks: map[origin]check{},
		names: map[host]string{}, plain: map[Count]*verdict{},
	}
	s.seen = t.expire(s.now)
	for c, last := range s.checks {
		s.addCheck(c, last)
	}
	for o, c := range s.calls {
		s.addCalls(o, c)
	}
	status := s.status()
	status.Unused = t.unused(s)
	status.Gone, status.Undescribed = s.unserved()
	return status
}

// survey is one run of Tracker.Status.
type survey struct {
	*view
	seen
	now time.Time

	worst map[member]*verdict
	// lastChecks has the newest health check with each hash, also of a cluster that has another one now.
	lastChecks map[origin]check
	// names has the name of the proxy at each address, "" if there are several.
	names map[host]string
	// plain has the verdicts without gaps, which many proxies share.
	plain map[Count]*verdict
}

// host is an address that has proxies of a domain.
type host struct {
	address netip.Addr
	domain  string
}

// member is a proxy in one of its domains.
type member struct {
	Proxy
	domain string
}

func (s *survey) add(p Proxy, v *verdict) {
	m := member{p, v.Domain}
	// The key breaks ties, so that the result does not depend on the order of a map.
	if old := s.worst[m]; old == nil || cmp.Or(cmp.Compare(v.State, old.State), cmp.Compare(v.key, old.key)) > 0 {
		s.worst[m] = v
	}
}

func (s *survey) addCheck(c check, last time.Time) {
	o := c.origin()
	if s.set.Domain(o.domain) == nil {
		s.noteCheck(origin{address: o.address, hash: o.hash}, c) // Its calls do not tell the domain.
	}
	s.noteCheck(o, c)
	if s.now.Sub(last) > checkTTL {
		return
	}
	s.add(Proxy{c.name, c.address}, c.manifest.judge(s.set, s.now))
	h := host{c.address, o.domain}
	if name, hasOne := s.names[h]; hasOne && name != c.name {
		s.names[h] = ""
	} else {
		s.names[h] = c.name
	}
}

func (s *survey) noteCheck(o origin, c check) {
	if s.checks[c].After(s.checks[s.lastChecks[o]]) {
		s.lastChecks[o] = c
	}
}

// addCalls adds what calls show beyond the health checks.
func (s *survey) addCalls(o origin, c calls) {
	p, d := Proxy{s.names[host{o.address, o.domain}], o.address}, s.set.Domain(o.domain)
	var v *verdict
	switch last, hasManifest := s.lastChecks[o]; {
	case hasManifest:
		checkedAt := s.checks[last]
		if s.now.Sub(checkedAt) > checkTTL && c.last.Sub(checkedAt) <= lastCalls {
			return // The proxy has stopped, or has got another configuration.
		}
		p.Name, v = last.name, last.manifest.judge(s.set, s.now)
	case d == nil:
		v = s.plainVerdict(o.domain, UnknownDomain)
	case o.isDerived:
		v = s.plainVerdict(o.domain, DerivedDescriptors)
	case o.allowsOnError && s.failsClosed[d]:
		v = s.plainVerdict(o.domain, OldOutageRules)
	case o.hash != "" && o.hash != s.hashes[d]:
		v = s.plainVerdict(o.domain, Unverified)
	}
	hasUnsent := d != nil && len(c.unsent) > 0 && s.now.Sub(c.unsentAt) <= callTTL
	if hasUnsent && (v == nil || !v.State.MissesLimits()) {
		gaps := slices.SortedFunc(slices.Values(c.unsent), func(a, b Gap) int { return cmp.Compare(a.Policy, b.Policy) })
		v = newVerdict(o.domain, CannotEnforce, gaps)
		if o.isPlain {
			v.Remedy, v.key = PlainRemedy, v.key+" plain"
		}
	}
	if v != nil {
		s.add(p, v)
	}
}

func (s *survey) plainVerdict(domain string, state State) *verdict {
	key := Count{domain, state}
	if s.plain[key] == nil {
		s.plain[key] = newVerdict(domain, state, nil)
	}
	return s.plain[key]
}

// status groups the proxies by their verdicts.
func (s *survey) status() Status {
	status := Status{Stale: []Group{}, Incomplete: s.isIncomplete, Counts: s.zeroCounts()}
	members := map[string][]Proxy{}
	for m, v := range s.worst {
		count := Count{v.Domain, v.State}
		if _, isConfigured := status.Counts[count]; !isConfigured {
			count.Domain = policy.OtherDomain
		}
		status.Counts[count]++
		if v.State == Current {
			status.Current++
			continue
		}
		if members[v.key] == nil {
			status.Stale = append(status.Stale, Group(*v))
		}
		members[v.key] = append(members[v.key], m.Proxy)
	}
	slices.SortFunc(status.Stale, func(a, b Group) int {
		return cmp.Or(cmp.Compare(b.State, a.State), cmp.Compare(a.key, b.key))
	})
	for i := range status.Stale {
		g := &status.Stale[i]
		all := members[g.key]
		slices.SortFunc(all, func(a, b Proxy) int {
			return cmp.Or(cmp.Compare(a.Name, b.Name), a.Address.Compare(b.Address))
		})
		g.Count, g.Proxies = len(all), all[:min(len(all), maxProxiesShown)]
		if i >= maxGroupsShown {
			status.MoreStale += g.Count
		}
	}
	status.Stale = status.Stale[:min(len(status.Stale), maxGroupsShown)]
	return status
}

func (s *survey) zeroCounts() map[Count]int {
	counts := map[Count]int{{policy.OtherDomain, Unverified}: 0, {policy.OtherDomain, UnknownDomain}: 0}
	for d := range s.hashes {
		for state := Current; state < UnknownDomain; state++ {
			counts[Count{d.Name(), state}] = 0
		}
	}
	return counts
}
