package envoyconf

import (
	"cmp"
	"slices"
	"strings"

	"github.com/honestlimit/ratelimit/internal/policy/match"
)

// RouteIndex is the position of a route in its route configuration.
type RouteIndex struct{ Host, Route int }

// DescriptorHeader is a request header that a hand-written ratelimit filter reads on one route.
type DescriptorHeader struct {
	Name, Filter string
	Route        RouteIndex
}

// reading is a header that a filter reads for the limits.
type reading struct {
	header   match.Attribute
	position int
	// hasCopy is true if the filter reads the client's value of a header that is gone.
	hasCopy bool
	isEarly bool
}

// miss is the reason why a reading does not get the value that the file gives its header.
type miss struct {
	// subject is the header, and tells where its value is copied from.
	subject              string
	isRemoved, isCertain bool
	sender, remedy       string
}

// misses groups the findings of many routes and policies.
type misses struct {
	order       []miss
	by, readers map[miss]*textSet
}

func (all *misses) add(m miss, by, reader string) {
	if all.by == nil {
		all.by, all.readers = map[miss]*textSet{}, map[miss]*textSet{}
	}
	if all.by[m] == nil {
		all.order, all.by[m], all.readers[m] = append(all.order, m), &textSet{}, &textSet{}
	}
	all.by[m].add(by)
	all.readers[m].add(reader)
}

func (all *misses) harms() (harms []Harm) {
	for _, m := range all.order {
		verb := " may be "
		if m.isCertain {
			verb = " is "
		}
		by, readers := shortened(all.by[m].all, 3), shortened(all.readers[m].all, 3)
		problem := "set by " + by + " only after the limits have read it, so " + readers + " gets the value that " +
			m.sender + " has sent, or none"
		if m.isRemoved {
			problem = "removed by " + by + " before the limits read it, so " + readers + " lacks its value"
		}
		remedy := m.remedy + ". See " + generateReference + "#headers"
		harms = append(harms, Harm{m.subject + verb + problem, remedy, m.isCertain})
	}
	return harms
}

// MissedHeaders finds the headers that the generated filters read for the policies, and that are set only after that
// or are removed before.
func (c Chain) MissedHeaders() []Harm {
	var found misses
	hosts, upstream := hostsOrAny(c.Routes), c.upstreamFilters()
	for _, r := range c.policyReadings() {
		for _, v := range hosts {
			for _, route := range v.routes.all {
				m, by := c.missOnRoute(r.reading, v, route, upstream)
				if by == "" {
					continue
				}
				if r.policies == nil {
					m.isCertain = false
					found.add(m, by, "a policy")
				}
				for _, p := range r.policies {
					if p.mayCover(v, route) {
						found.add(m, by, "policy "+p.spec.ID)
					}
				}
			}
		}
	}
	return found.harms()
}

// MissedDescriptorHeaders is MissedHeaders for hand-written ratelimit filters.
func (c Chain) MissedDescriptorHeaders(headers []DescriptorHeader) []Harm {
	var found misses
	hosts, upstream := virtualHostsBelow(c.Routes), c.upstreamFilters()
	for _, h := range headers {
		r := reading{header: match.Attribute{Source: match.Header, Field: h.Name}}
		r.position = slices.IndexFunc(c.Filters, func(f *Filter) bool { return f.Name == h.Filter })
		v := hosts[h.Route.Host]
		if m, by := c.missOnRoute(r, v, v.routes.all[h.Route.Route], upstream); by != "" {
			found.add(m, by, "the descriptor of "+h.Filter)
		}
	}
	return found.harms()
}

// OverwrittenHeaders returns those that the policies read, and that have a fixed value on each route that they cover.
func (c Chain) OverwrittenHeaders() (names []string) {
	isOpen := map[string]bool{}
	hosts := hostsOrAny(c.Routes)
	for _, r := range c.policyReadings() {
		names = append(names, r.header.Field)
		for _, v := range hosts {
			for _, route := range v.routes.all {
				isCovered := func(p coverage) bool { return p.mayCover(v, route) }
				if !isOpen[r.header.Field] && route.isProxied() && !c.overwrites(r.reading, v, route) {
					isOpen[r.header.Field] = slices.ContainsFunc(r.policies, isCovered)
				}
			}
		}
	}
	return slices.DeleteFunc(names, func(name string) bool { return isOpen[name] })
}

// overwrites is false for a format, because Envoy keeps the client's value if that comes out empty.
func (c Chain) overwrites(r reading, v *virtualHost, route *matcher) bool {
	return !slices.ContainsFunc(v.ways(route, nil), func(w way) bool {
		before, _ := c.trail(r.header, w, r.position)
		last := lastOf(before)
		return !last.isCertain || !last.overwrites || last.value == "" || strings.Contains(last.value, "%")
	})
}

func lastOf(changes []change) change {
	if len(changes) == 0 {
		return change{}
	}
	return changes[len(changes)-1]
}

// policyReading has no policies if they are not known.
type policyReading struct {
	reading
	policies []coverage
}

func (c Chain) policyReadings() (all []policyReading) {
	var stages []int
	for i, f := range c.Filters {
		if f.isStage {
			stages = append(stages, i)
		}
	}
	if stages == nil {
		return nil
	}
	early, late := stages[0], stages[len(stages)-1]
	if c.Domain == nil {
		for _, name := range HeaderNames(FindAll(c.Filters[late].Node, "request_headers"), "header_name") {
			all = append(all, policyReading{reading: c.readingAt(late, match.Attribute{Source: match.Header, Field: name})})
		}
		return all
	}
	responseReader := slices.IndexFunc(c.Filters, func(f *Filter) bool { return f.Name == Generated+".response" })
	for _, p := range c.Domain.Policies() {
		if p.Spec == nil {
			continue
		}
		for _, a := range p.Spec.Attributes() {
			var r reading
			switch {
			case a.Source == match.ResponseHeader && responseReader >= 0:
				r = reading{header: a, position: responseReader}
			case a.Source != match.Header:
				continue
			case p.Spec.BeforeAuth:
				r = c.readingAt(early, a)
				r.isEarly = early != late
			default:
				r = c.readingAt(late, a)
			}
			i := slices.IndexFunc(all, func(other policyReading) bool { return other.reading == r })
			if i < 0 {
				i, all = len(all), append(all, policyReading{reading: r})
			}
			all[i].policies = append(all[i].policies, routeCoverage(p.Spec))
		}
	}
	return all
}

func (c Chain) readingAt(stage int, header match.Attribute) reading {
	hasCopy := hasValue(c.Filters[stage].Node, header.As(match.SentFirstValue).Key())
	return reading{header: header, position: stage, hasCopy: hasCopy}
}

// routeCoverage returns the coverage of a policy for requests that meet its conditions, and those of no exception.
func routeCoverage(s *match.Spec) coverage {
	spec := &match.Spec{ID: s.ID, Alternatives: slices.Clone(s.Alternatives)}
	for i := range spec.Alternatives {
		spec.Alternatives[i].Conditions = nil
	}
	spec.Except = slices.DeleteFunc(slices.Clone(s.Except), func(a match.Alternative) bool { return a.Conditions != nil })
	return coverage{spec, match.NewIndex([]*match.Spec{spec}, nil)}
}

// mayCover tells whether a sample of the route's requests, or of the policy's, belongs to both.
func (c coverage) mayCover(v *virtualHost, route *matcher) bool {
	samples := slices.Concat(c.samples(route, v.hosts), c.samples(&matcher{path: "/", isPrefix: true}, v.hosts))
	return slices.ContainsFunc(samples, func(r request) bool {
		return v.routes.firstMatch(r, route) == route && c.applies(r)
	})
}

// missOnRoute also returns who causes the miss, which is "" if there is none.
func (c Chain) missOnRoute(r reading, v *virtualHost, route *matcher, upstream map[string][]*Filter) (miss, string) {
	for _, w := range v.ways(route, upstream) {
		if _, isOn := w.settings(c.Filters[r.position]); !isOn || !route.isProxied() {
			continue
		}
		if m, by := c.missOn(r, w); by != "" {
			return m, by
		}
	}
	return miss{}, ""
}

func (c Chain) missOn(r reading, w way) (m miss, by string) {
	before, after := c.trail(r.header, w, r.position)
	m = miss{subject: "the header " + r.header.Field, sender: "the client"}
	if r.header.Source == match.ResponseHeader {
		m.subject, m.sender = "the response header "+r.header.Field, "the backend"
	}
	setsByName := func(made change) bool { return made.sets() && !made.isGuessed }
	setsLate := func(made change) bool { return setsByName(made) && made.source() != r.header.Field }
	last, late := lastOf(before), slices.IndexFunc(after, setsLate)
	switch mayBeSet := slices.ContainsFunc(before, change.sets); {
	case last.sets() && last.isCertain:
		return c.missOfSource(r, w, last)
	case late >= 0 && !slices.ContainsFunc(before, setsByName) && !c.isCredential(r):
		m.isCertain = after[late].isCertain && !mayBeSet && !slices.Contains(usuallySent, r.header.Field)
		m.remedy = r.remedyForLate(after[late])
		return m, after[late].by
	case !last.removes:
		return m, ""
	case slices.ContainsFunc(before, setsByName):
		m.isCertain = last.isCertain
	case r.hasCopy && last.filter != nil:
		if !mayBeSet || last.keep != "" {
			return m, "" // The client's value is the one that the policy means.
		}
	case !mayBeSet && c.isSetOnOtherRoutes(r):
		return m, "" // The filter that sets it is off here. ProbeNotes tells what that means.
	default:
		m.isCertain = last.isCertain
	}
	m.isRemoved, m.remedy = true, r.remedyForRemoval(last)
	return m, last.by
}

// missOfSource follows the header that a filter copies into the one that the limits read.
func (c Chain) missOfSource(r reading, w way, copying change) (m miss, by string) {
	source := copying.source()
	if source == "" || source == r.header.Field || copying.filter == nil || r.header.Source != match.Header {
		return m, ""
	}
	position := slices.Index(c.Filters, copying.filter)
	from := reading{header: match.Attribute{Source: match.Header, Field: source}, position: position}
	setsSourceToo := slices.ContainsFunc(c.changesIn(c.Filters[position:position+1], from.header, w), change.sets)
	if m, by = c.missOn(from, w); by == "" || setsSourceToo {
		return miss{}, ""
	}
	m.subject += ", which " + copying.by + " copies to " + r.header.Field + ","
	m.remedy = "let the policy read " + source + " itself, and run this command again. Or copy it while it has its value"
	return m, by
}

// usuallySent are headers that clients or other proxies send, and that a route often replaces for its backend.
var usuallySent = []string{
	"accept", "accept-encoding", "api-key", "authorization", "content-type", "cookie", "origin", "referer", "user-agent",
	"x-api-key", "x-forwarded-for", "x-forwarded-host", "x-forwarded-proto", "x-request-id",
}

// isCredential tells whether a filter ahead of the reading verifies the header, so that clients must send it.
func (c Chain) isCredential(r reading) bool {
	return slices.ContainsFunc(c.Filters[:r.position], func(f *Filter) bool {
		return f.Is("api_key_auth", "basic_auth", "jwt_authn") && f.mayProvide(r.header)
	})
}

func (c Chain) isSetOnOtherRoutes(r reading) bool {
	effects := EffectsOf(usersFilters(c.Filters[:r.position]), c.Routes, c.Routes != nil)
	return r.header.Source == match.Header && (effects.SetsAny || slices.Contains(effects.Set, r.header.Field))
}

func (r reading) remedyForLate(setter change) string {
	const how = ", and with append_action: OVERWRITE_IF_EXISTS_OR_ADD. Routes configure that filter in " +
		"typed_per_filter_config"
	switch {
	case r.header.Source == match.ResponseHeader:
		return "let that filter write metadata, and read it with response_metadata"
	case setter.filter != nil && r.isEarly:
		return "remove before_auth from the policy, or set the header ahead of authentication"
	case setter.filter != nil:
		return "move that filter ahead of the limits, and of any cache, signer or credential injector"
	case r.isEarly:
		return "set it with a header_mutation filter ahead of authentication" + how
	default:
		return "set it with a header_mutation filter ahead of the limits" + how
	}
}

func (r reading) remedyForRemoval(remover change) string {
	switch {
	case r.header.Source == match.ResponseHeader:
		return "keep the header, or use response_metadata"
	case remover.filter == nil:
		return "keep the header there, or set it again in a filter"
	default:
		return cmp.Or(remover.keep, "remove it with request_headers_to_remove in the route configuration, which applies "+
			"after the limits. To drop a client's forgery, remove it ahead of the filter that sets it")
	}
}
