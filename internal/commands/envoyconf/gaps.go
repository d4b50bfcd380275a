package envoyconf

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/honestlimit/ratelimit/internal/commands/report"
	"github.com/honestlimit/ratelimit/internal/policy/match"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// This file finds the ways around a policy that the user's filters and routes leave open.

// stages returns the positions of the first and the last stage, which are equal if there is only one.
func (c Chain) stages() (early, late int, exist bool) {
	for i, f := range c.Filters {
		if f.isStage && !exist {
			early, exist = i, true
		}
		if f.isStage {
			late = i
		}
	}
	return early, late, exist
}

// gapCheck has what the checks of this file share.
type gapCheck struct {
	Chain
	early, late int
	hosts       []*virtualHost
	exceptions  exceptions
}

// newGapCheck also returns the policies that can deny a request, and that isConcerned accepts.
func (c Chain) newGapCheck(isConcerned func(*policy.Policy) bool) (g gapCheck, policies []*policy.Policy) {
	early, late, exist := c.stages()
	if !exist || c.Domain == nil || c.IsForUpgrades {
		return g, nil
	}
	for _, p := range c.Domain.Policies() {
		if p.Spec != nil && !p.Shadow && p.Kind() != policy.Admitting && isConcerned(p) {
			policies = append(policies, p)
		}
	}
	if policies == nil {
		return g, nil
	}
	return gapCheck{c, early, late, hostsOrAny(c.Routes), exceptionsOf(c.Domain)}, policies
}

// spec returns that of a policy for requests which meet the conditions of its match.
func (g gapCheck) spec(p *policy.Policy) *match.Spec {
	spec := g.exceptions.added(p, false)
	spec.Alternatives = slices.Clone(spec.Alternatives)
	for i := range spec.Alternatives {
		spec.Alternatives[i].Conditions = nil
	}
	return spec
}

// runs tells whether a filter is on for a route, at least for one of its clusters.
func (v *virtualHost) runs(route *matcher, f *Filter) bool {
	return slices.ContainsFunc(v.ways(route, nil), func(w way) bool {
		_, isOn := w.settings(f)
		return isOn
	})
}

// Locate names a policy and where it is written.
func Locate(p *policy.Policy) string { return fmt.Sprintf("%s:%d: %s", p.File, p.Line, p.Endpoint.ID) }

// LateLimit is a limit by address that could run before authentication, and does not say whether it should.
type LateLimit struct {
	*policy.Policy
	// replacers has, by the ID of any policy, those that replace it.
	replacers map[string][]*policy.Policy
}

// AwaitingBeforeAuth returns such limits. A limit cannot run earlier if it reads what authentication finds out, or if
// a policy that replaces it cannot.
func AwaitingBeforeAuth(policies []*policy.Policy) (found []LateLimit) {
	policies = slices.DeleteFunc(slices.Clone(policies), func(p *policy.Policy) bool { return p.Spec == nil })
	replacers, replaced := map[string][]*policy.Policy{}, map[string][]string{}
	var pending []string
	for _, p := range policies {
		replaced[p.Endpoint.ID] = p.Replaces
		for _, id := range p.Replaces {
			replacers[id] = append(replacers[id], p)
		}
		if slices.ContainsFunc(p.Spec.Attributes(), match.Attribute.NeedsAuth) {
			pending = append(pending, p.Endpoint.ID)
		}
	}
	mustFollow := map[string]bool{}
	for i := 0; i < len(pending); i++ {
		if id := pending[i]; !mustFollow[id] {
			mustFollow[id], pending = true, append(pending, replaced[id]...)
		}
	}
	for _, p := range policies {
		limitsAddresses := p.Kind() != policy.Admitting && p.Spec.HasKey(match.ClientAddress)
		if limitsAddresses && !p.Spec.SaysBeforeAuth && !mustFollow[p.Endpoint.ID] {
			found = append(found, LateLimit{p, replacers})
		}
	}
	return found
}

// Remedy also names the policies that replace the limit, or replace one of those. They must not run later than it.
func (l LateLimit) Remedy() string {
	ids, isListed := []string{l.Endpoint.ID}, map[*policy.Policy]bool{l.Policy: true}
	for i := 0; i < len(ids); i++ {
		for _, p := range l.replacers[ids[i]] {
			if !isListed[p] && !p.Spec.BeforeAuth {
				isListed[p], ids = true, append(ids, p.Endpoint.ID)
			}
		}
	}
	if len(ids) == 1 {
		return "write before_auth: true to count them, or before_auth: false"
	}
	return fmt.Sprintf("write before_auth: true in %s and in what replaces it (%s) to count them, "+
		"or before_auth: false in %[1]s", ids[0], strings.Join(ids[1:], ", "))
}

// UncountedRejections describes the limit behind a filter that may authenticate. IsShown is true if that filter
// checks passwords or keys in requests which the limit covers.
func (l LateLimit) UncountedRejections(filter string, isShown bool) Harm {
	h := Harm{
		Problem: fmt.Sprintf("%s does not count requests that the filter %s rejects, such as wrong passwords",
			Locate(l.Policy), filter),
		Remedy: l.Remedy(), Certainty: Suspected, hasConfirmation: true,
	}
	if isShown {
		h.Certainty = mistakeOf(l.Policy)
	}
	return h
}

// CountsEachAddress tells whether a policy is an enforced limit with a bucket for each address.
func CountsEachAddress(p *policy.Policy) bool {
	return p.Kind() == policy.Counting && !p.Shadow && slices.ContainsFunc(p.Spec.Keys, func(k match.Key) bool {
		return k.Source == match.ClientAddress && !k.Shared
	})
}

// UncountedGuesses finds the limits that run behind a filter which checks passwords or keys on one of their routes. A
// JWT cannot be guessed, so other filters do not count here.
func (c Chain) UncountedGuesses() (harms []Harm) {
	g, policies := c.newGapCheck(CountsEachAddress)
	if policies == nil {
		return nil
	}
	limits, isReported := AwaitingBeforeAuth(c.Domain.Policies()), map[*policy.Policy]bool{}
	for _, f := range c.Filters[:g.late] {
		if !f.checksSecrets() {
			continue
		}
		routes := indexRoutes(g.hosts, func(v *virtualHost, route *matcher) bool {
			return route.node != nil && v.runs(route, f) && v.runs(route, c.Filters[g.late])
		})
		for _, l := range limits {
			// A policy that also counts by the filter's result is meant to run behind it.
			needsFilter := func(k match.Key) bool { return f.mayProvide(k.Attribute) }
			if isReported[l.Policy] || !CountsEachAddress(l.Policy) || slices.ContainsFunc(l.Spec.Keys, needsFilter) {
				continue
			}
			if _, isCovered := routes.firstCovered(coverageOf(g.spec(l.Policy))); isCovered {
				harms, isReported[l.Policy] = append(harms, l.UncountedRejections(f.Name, true)), true
			}
		}
	}
	return harms
}

// checksSecrets tells whether a filter rejects wrong passwords or keys on each route where it is on.
func (f *Filter) checksSecrets() bool {
	isOptional := Get(f.own.Fields, "filter_enabled") != nil || Get(f.own.Fields, "filter_enabled_metadata") != nil ||
		IsTrue(f.own.Fields, "shadow_mode")
	return slices.Contains([]string{"api_key_auth", "basic_auth", "ext_authz"}, f.own.Kind) && !isOptional
}

var contentLength = match.Attribute{Source: match.Header, Field: "content-length"}

// ChargingByLength returns the limits whose cost is content-length. It returns none if a policy has a condition on that
// header, because the user has then decided about the requests without it.
func ChargingByLength(policies []*policy.Policy) (found []*policy.Policy) {
	testsLength := func(a match.Alternative) bool {
		return slices.ContainsFunc(a.Conditions, func(c match.Condition) bool { return c.Attribute == contentLength })
	}
	for _, p := range policies {
		switch {
		case p.Spec == nil || p.Shadow:
		case slices.ContainsFunc(slices.Concat(p.Spec.Alternatives, p.Spec.Except), testsLength):
			return nil
		case p.Spec.Cost.Header == contentLength && uploadsOf(p.Spec.Alternatives) != nil:
			found = append(found, p)
		}
	}
	return found
}

// uploadsOf returns the alternatives that have no cost of their own, with only their methods that have a body.
func uploadsOf(alternatives []match.Alternative) (uploads []match.Alternative) {
	for _, a := range alternatives {
		a.Methods = slices.DeleteFunc([]string{"POST", "PUT", "PATCH"}, func(method string) bool {
			return a.Methods != nil && !slices.Contains(a.Methods, method)
		})
		if len(a.Methods) > 0 && a.Cost == 0 {
			uploads = append(uploads, a)
		}
	}
	return uploads
}

// UnmeasuredUpload describes such a policy. IsShown is true if nothing ahead of it can set or demand the header.
func UnmeasuredUpload(p *policy.Policy, isShown bool) Harm {
	h := Harm{
		Problem: Locate(p) + " charges 1 for an upload without content-length, such as a chunked one",
		Remedy: "deny such uploads with a policy, or buffer them ahead of the limit, as in " + report.Docs +
			"guides/uploads.md",
		Certainty: Suspected,
	}
	if isShown {
		h.Certainty = mistakeOf(p)
	}
	return h
}

// UnmeasuredUploads finds such policies that cover a route without a buffer filter ahead of them.
func (c Chain) UnmeasuredUploads() (harms []Harm) {
	g, policies := c.newGapCheck(func(p *policy.Policy) bool { return p.Spec.Cost.Header == contentLength })
	if policies == nil {
		return nil
	}
	policies = ChargingByLength(c.Domain.Policies())
	for _, isEarly := range []bool{true, false} {
		stage := g.late
		if isEarly {
			stage = g.early
		}
		ahead := usersFilters(c.Filters[:stage])
		routes := indexRoutes(g.hosts, func(v *virtualHost, route *matcher) bool {
			buffers := func(f *Filter) bool { return f.Buffers && v.runs(route, f) }
			return v.runs(route, c.Filters[stage]) && !slices.ContainsFunc(ahead, buffers)
		})
		mayHaveLength := c.mayHandleLength(ahead)
		for _, p := range policies {
			if p.Spec.BeforeAuth != isEarly {
				continue
			}
			spec := g.spec(p)
			spec.Alternatives = uploadsOf(spec.Alternatives)
			if route, isCovered := routes.firstCovered(coverageOf(spec)); isCovered {
				h := UnmeasuredUpload(p, route.node != nil && !mayHaveLength)
				if route.node != nil {
					h.Problem += ", on " + route.name
				}
				harms = append(harms, h)
			}
		}
	}
	return harms
}

// mayHandleLength tells whether a proxy in front, a route or one of some filters may set or demand content-length.
func (c Chain) mayHandleLength(filters []*Filter) bool {
	isLength := func(text string) bool { return text == contentLength.Field }
	return c.IsBehindProxy ||
		slices.ContainsFunc(FindAll(c.Routes, "match"), func(n *yaml.Node) bool { return hasText(n, isLength) }) ||
		slices.ContainsFunc(filters, func(f *Filter) bool {
			return f.runsUnseenCode() || !f.AddsCORS && c.mentions(f, contentLength.Field)
		})
}

// StrippedPrefixes finds the routes that supply a slash which the client has left out. With the prefix /auth and the
// rewrite /, the backend gets /authlogin as /login, although a policy for /auth/login does not cover it.
func (c Chain) StrippedPrefixes() (harms []Harm) {
	g, policies := c.newGapCheck(func(*policy.Policy) bool { return true })
	if policies == nil {
		return nil
	}
	rewrites := rewriters{}
	routes := indexRoutes(g.hosts, func(v *virtualHost, route *matcher) bool {
		rewrites.add(route)
		return rewrites[route] != nil && v.runs(route, c.Filters[g.late])
	})
	if routes.all == nil {
		return nil
	}
	type finding struct {
		route  *matcher
		ofTeam bool
	}
	isReported := map[finding]bool{}
	for _, p := range policies {
		covered := coverageOf(g.spec(p))
		for at, r := range routes.samples(covered) {
			this := finding{at.matcher, p.Spec.Team != ""}
			if isReported[this] {
				continue
			}
			if slash := rewrites.optionalSlash(at, r, covered); slash > 0 {
				harms, isReported[this] = append(harms, strippedPrefix(p, at, r.path, slash)), true
			}
		}
	}
	return harms
}

func strippedPrefix(p *policy.Policy, route place, path string, slash int) Harm {
	h := Harm{
		Problem: fmt.Sprintf("%s rewrites %s as if it were %s, so a client that leaves out the slash avoids the policy %s",
			route.name, path[:slash]+path[slash+1:], path, p.Endpoint.ID),
		Remedy:    fmt.Sprintf("match prefix: %s/ in that route, and path: %[1]s in another", path[:slash]),
		Certainty: mistakeOf(p),
	}
	if route.path != path[:slash] || route.regex != nil {
		h.Remedy = "let its match or its regex_rewrite demand the slash after " + path[:slash]
	}
	return h
}

// rewriters has a function for each route that changes the path for its backend.
type rewriters map[*matcher]func(path string) string

// captureGroup is how RE2 names a group in a substitution.
var captureGroup = regexp.MustCompile(`\\(\d)`)

func (all rewriters) add(route *matcher) {
	action := Get(route.node, "route")
	if prefix := GetText(action, "prefix_rewrite"); prefix != "" {
		all[route] = func(path string) string {
			if !route.isPrefix {
				return prefix
			}
			return prefix + strings.TrimPrefix(path, route.path)
		}
	}
	if rewrite := Get(action, "regex_rewrite"); rewrite != nil {
		template := captureGroup.ReplaceAllString(strings.ReplaceAll(GetText(rewrite, "substitution"), "$", "$$"), "$${$1}")
		if pattern, err := regexp.Compile(fromRE2.Replace(GetText(rewrite, "pattern", "regex"))); err == nil {
			all[route] = func(path string) string { return pattern.ReplaceAllString(path, template) }
		}
	}
}

// optionalSlash returns the position of a slash without which a covered request takes the route, reaches the same
// path of the same backend, and is not covered. It returns 0 if there is none.
func (all rewriters) optionalSlash(at place, r request, covered coverage) int {
	usual := at.host.routes.firstMatch(r, at.matcher)
	if all[usual] == nil || !slices.Equal(usual.clusters(), at.clusters()) {
		return 0
	}
	target := strings.ReplaceAll(all[usual](r.path), "//", "/")
	for i := 1; i < len(r.path)-1; i++ {
		if r.path[i] != '/' {
			continue
		}
		joined := request{r.method, r.host, r.path[:i] + r.path[i+1:]}
		takesRoute := at.host.routes.firstMatch(joined, at.matcher) == at.matcher
		if takesRoute && all[at.matcher](joined.path) == target && !covered.applies(joined) {
			return i
		}
	}
	return 0
}
