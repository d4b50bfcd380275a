package envoyconf

import (
	"cmp"
	"iter"
	"regexp"
	"slices"
	"strings"

	"github.com/honestlimit/ratelimit/internal/policy/match"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// coverage tells which requests a policy applies to.
type coverage struct {
	spec  *match.Spec
	index *match.Index
}

func coverageOf(spec *match.Spec) coverage {
	return coverage{spec, match.NewIndex([]*match.Spec{spec}, nil)}
}

// exceptions has, by the ID of a policy, the requests in which another one certainly replaces it.
type exceptions map[string][]match.Alternative

func exceptionsOf(d *policy.Domain) exceptions {
	all := exceptions{}
	mayBeMissing := func(k match.Key) bool { return !k.IsAlwaysSent() }
	for _, p := range d.Policies() {
		if p.Spec != nil && !p.Shadow && !slices.ContainsFunc(p.Spec.Keys, mayBeMissing) {
			for _, id := range p.Replaces {
				all[id] = append(all[id], p.Spec.Alternatives...)
			}
		}
	}
	return all
}

// added returns the spec of p with the policies that replace it as exceptions. It assumes that a request meets the
// conditions of an exception that names its path, and that a probe comes from an excepted address.
func (all exceptions) added(p *policy.Policy, isForProbes bool) *match.Spec {
	spec := *p.Spec
	spec.Except = slices.Concat(spec.Except, all[p.Endpoint.ID])
	for i, e := range spec.Except {
		spec.Except[i].Conditions = slices.DeleteFunc(slices.Clone(e.Conditions), func(c match.Condition) bool {
			return e.Path.IsSet() || isForProbes && (c.Source == match.ClientAddress || c.Attribute == match.UserAgent)
		})
	}
	return &spec
}

var pathParameter = regexp.MustCompile(`\{[^}]*\}`)

// samples returns requests of a matcher that the policy's match may cover.
func (c coverage) samples(m *matcher, hosts []string) (all []request) {
	scope := m.asAlternative(hosts)
	for _, a := range c.spec.Alternatives {
		for _, part := range a.Within(scope) {
			r := request{method: slices.Concat(part.Methods, []string{"GET"})[0], host: "x.invalid"}
			if part.Hosts != nil {
				r.host = strings.Replace(part.Hosts[0], "*", "x", 1)
			}
			path := pathParameter.ReplaceAllString(part.Path.Text, "x")
			if rest, ok := strings.CutPrefix(path, scope.Path.Text); ok && scope.Path.IsSet() {
				path = m.cleanPath() + rest // Envoy compares braces as they are written.
			}
			for _, r.path = range []string{cmp.Or(path, "/"), path + "/", path + "/x"} {
				if m.matches(r) && (r.path != path+"/" || !m.isPrefix) {
					all = append(all, r)
				}
			}
		}
	}
	return all
}

func (c coverage) applies(sample request) bool {
	var r match.Request
	r.Describe(&match.Description{Method: sample.method, URL: "http://" + sample.host + sample.path})
	matches, _ := c.index.Match(&r) // After an error there are none.
	return len(matches) > 0
}

// place is a route or a rule of jwt_authn, in a virtual host.
type place struct {
	*matcher
	host *virtualHost
	// position is that in the list from which a placeList was made.
	position int
	// key is the start of its paths, in lower case.
	key string
}

// placeList is sorted by key.
type placeList []place

func newPlaceList(places []place) placeList {
	for i := range places {
		places[i].position, places[i].key = i, strings.ToLower(places[i].start())
	}
	slices.SortStableFunc(places, func(a, b place) int { return strings.Compare(a.key, b.key) })
	return places
}

// from returns the places whose key is not less than a text.
func (l placeList) from(text string) placeList {
	i, _ := slices.BinarySearchFunc(l, text, func(p place, text string) int { return strings.Compare(p.key, text) })
	return l[i:]
}

// near returns some places that may have requests for a path: first those above it, the closest first, and then those
// below it.
func (l placeList) near(path *match.Path, most int) (found []place) {
	fixed, _, _ := strings.Cut(strings.ToLower(path.Text), "{")
	add := func(start string, isNear func(key, start string) bool) {
		for _, p := range l.from(start) {
			if len(found) == most || !isNear(p.key, start) {
				return
			}
			found = append(found, p)
		}
	}
	for end := len(fixed) - 1; end >= 0; end-- {
		add(fixed[:end], func(key, start string) bool { return key == start })
	}
	add(fixed, strings.HasPrefix)
	return found
}

// routeIndex finds routes that a policy covers, in a time that does not grow with their number.
type routeIndex struct {
	all placeList
	// byHost has the routes of the virtual hosts with a domain. The key "" has those with a domain such as "*".
	byHost map[string]placeList
	hosts  hostIndex
}

// indexRoutes returns the index of those routes to a backend that keep accepts.
func indexRoutes(hosts []*virtualHost, keep func(*virtualHost, *matcher) bool) routeIndex {
	x := routeIndex{byHost: map[string]placeList{}, hosts: indexHosts(hosts)}
	for _, v := range hosts {
		names := v.hosts
		if names == nil {
			names = []string{""}
		}
		for _, route := range v.routes.all {
			if route.isProxied() && keep(v, route) {
				x.all = append(x.all, place{matcher: route, host: v})
				for _, name := range names {
					x.byHost[name] = append(x.byHost[name], place{matcher: route, host: v})
				}
			}
		}
	}
	x.all = newPlaceList(x.all)
	for name, places := range x.byHost {
		x.byHost[name] = newPlaceList(places)
	}
	return x
}

// mostTries is how many routes an index tries for each path and host of a policy. It can miss a covered route only
// if so many others are as close to that path, and none of them is covered.
const mostTries = 16

// samples yields requests that the policy covers, each with a route of the index that matches it. An earlier route can
// still take the request.
func (x routeIndex) samples(c coverage) iter.Seq2[place, request] {
	return func(yield func(place, request) bool) {
		for _, a := range c.spec.Alternatives {
			one := coverage{&match.Spec{Alternatives: []match.Alternative{a}}, c.index}
			for _, at := range x.near(&a) {
				for _, r := range slices.Concat(one.samples(at.matcher, at.host.hosts), one.hostSamples(at.host)) {
					if at.matches(r) && !x.hosts.isTakenFrom(at.host, r.host) && c.applies(r) && !yield(at, r) {
						return
					}
				}
			}
		}
	}
}

func (x routeIndex) near(a *match.Alternative) (found []place) {
	for _, host := range a.Hosts {
		found = append(found, x.byHost[host].near(&a.Path, mostTries)...)
	}
	if a.Hosts != nil {
		found = append(found, x.byHost[""].near(&a.Path, mostTries)...)
	}
	return append(found, x.all.near(&a.Path, mostTries)...)
}

// firstCovered returns a route of the index that takes requests which the policy covers.
func (x routeIndex) firstCovered(c coverage) (route place, exists bool) {
	for at, r := range x.samples(c) {
		takes := func(r request) bool { return at.host.routes.firstMatch(r, at.matcher) == at.matcher }
		// The request for /api proves nothing, if everything below /api/ has another route.
		below := request{r.method, r.host, strings.TrimSuffix(r.path, "/") + "/x"}
		isException := at.matches(below) && c.applies(below) && !takes(below)
		if takes(r) && !isException {
			return at, true
		}
	}
	return place{}, false
}
