package policytest

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/honestlimit/ratelimit/internal/base/yamlfile"
	"github.com/honestlimit/ratelimit/internal/explain/lookup"
	"github.com/honestlimit/ratelimit/internal/policy/denial"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// none is shown for something that a reply does not have.
const none = "(none)"

// expectation is the field expect of a step.
type expectation struct {
	checks []check
	// named has the endpoint ids that the checks mention.
	named []string
}

// check is one expected value, and how to read the actual value in the same form.
type check struct {
	field, want string
	read        func(*reply) string
}

func (x *expectation) add(field, want string, read func(*reply) string) {
	x.checks = append(x.checks, check{field, want, read})
}

func (x *expectation) addStatus(status int) {
	x.add("status", strconv.Itoa(status), func(got *reply) string { return strconv.Itoa(got.status) })
}

func (x *expectation) compare(got *reply) (differences []Difference) {
	for _, c := range x.checks {
		if actual := c.read(got); actual != c.want {
			differences = append(differences, Difference{c.field, c.want, actual})
		}
	}
	return differences
}

func (r *reader) expectation(n *yaml.Node, domain *policy.Domain) (x expectation) {
	if n.Kind == yaml.ScalarNode {
		x.addStatus(r.status(n, "expect"))
		return x
	}
	m, ok := yamlfile.NewMapping(&r.Reader, n, "expect", "{status: 429, policy: ocr}")
	if !ok {
		return x
	}
	before := r.Count()
	if m.Has("status") {
		x.addStatus(r.status(m.Get("status"), "status"))
	}
	r.expectPolicies(&x, m, domain)
	if kind := m.Choice("denied_for", denialKinds()...); kind != "" {
		x.add("denied_for", kind, func(got *reply) string { return orNone(string(got.denial.For)) })
	}
	if m.Has("delay") {
		want := yamlfile.Quantity(m, "delay", parseDuration)
		x.add("delay", want.String(), func(got *reply) string { return got.delay.String() })
	}
	if m.Has("body") {
		x.add("body", orNone(m.Text("body")), func(got *reply) string { return orNone(got.denial.Body) })
	}
	r.expectHeaders(&x, m)
	m.Done()
	if len(x.checks) == 0 && r.Count() == before {
		r.Fault(n, "expect is empty: give at least a status, like expect: 200")
	}
	return x
}

// denialKinds leaves out those that no test can cause, because its policies are valid and its proxy is up to date.
func denialKinds() (kinds []string) {
	for _, kind := range denial.Kinds {
		if kind != denial.StaleProxy && kind != denial.InvalidTeam {
			kinds = append(kinds, string(kind))
		}
	}
	return kinds
}

func (r *reader) expectPolicies(x *expectation, m *yamlfile.Mapping, domain *policy.Domain) {
	if m.Has("policy") {
		id := r.endpointID(m.Get("policy"), "policy", domain)
		x.named = append(x.named, id)
		x.add("policy", id, func(got *reply) string {
			deciding := got.applied
			if got.isDenied() {
				deciding = got.deniedBy
			}
			if slices.Contains(deciding, id) {
				return id
			}
			return listText(deciding)
		})
	}
	expectAll := func(field string, read func(*reply) string) {
		if m.Has(field) {
			ids := r.endpointIDs(m.Get(field), field, domain)
			x.named = append(x.named, ids...)
			x.add(field, listText(ids), read)
		}
	}
	expectAll("policies", func(got *reply) string { return listText(got.applied) })
	expectAll("shadow_denied", func(got *reply) string { return listText(got.shadowDeniedBy) })
}

func (r *reader) expectHeaders(x *expectation, m *yamlfile.Mapping) {
	headers := r.headerFields(m)
	for _, name := range slices.Sorted(maps.Keys(headers)) {
		want := ""
		if value := headers[name].Value; !yamlfile.IsNull(value) {
			want, _ = r.TextOf(value, name)
		}
		x.add("headers."+name, orNone(want), func(got *reply) string { return orNone(joined(got.headers(), name)) })
	}
}

// endpointIDs returns a sorted set.
func (r *reader) endpointIDs(n *yaml.Node, field string, domain *policy.Domain) (ids []string) {
	if n.Kind != yaml.SequenceNode {
		r.Fault(n, "%s is %s, want a list of endpoint ids, or [] for none", field, yamlfile.Describe(n))
		return nil
	}
	for _, item := range n.Content {
		ids = append(ids, r.endpointID(item, field, domain))
	}
	slices.Sort(ids)
	return slices.Compact(ids)
}

// endpointID reads the name of a policy. The domain is nil if it has been reported as unknown.
func (r *reader) endpointID(n *yaml.Node, field string, domain *policy.Domain) string {
	switch p := domain.Policy(n.Value); {
	case domain == nil:
	case yamlfile.IsNull(n) || p == nil && n.Value == "none":
		r.Fault(n, "%s is %s: to expect that no policy applies, write policies: []", field, yamlfile.Describe(n))
	case !yamlfile.IsText(n):
		r.Fault(n, "%s is %s, want an endpoint id", field, yamlfile.Describe(n))
	case p == nil:
		var known []string
		for _, p := range domain.Policies() {
			known = append(known, p.Endpoint.ID)
		}
		r.Fault(n, "domain %s has no policy %s: %s", domain.Name(), yamlfile.Quote(n.Value), yamlfile.Suggest(n.Value, known))
	case p.Spec == nil:
		r.Fault(n, "policy %s has a hand-written descriptor, which a test cannot send: use ratelimit explain", n.Value)
	}
	return n.Value
}

func orNone(text string) string {
	if text == "" {
		return none
	}
	return text
}

func listText(ids []string) string { return orNone(strings.Join(ids, ", ")) }

// whyNotApplied explains the policies that x names and that do not cover the request. If x names none and none has
// applied, it explains the first few of the domain.
func (x *expectation) whyNotApplied(domain *policy.Domain, r *request, got *reply) (reasons []string) {
	const maxHints = 5
	explanation, _ := lookup.Explain(domain, &r.Description) // The reply already tells of an invalid request.
	needsHints := len(x.named) == 0 && len(got.applied) == 0 && !got.isDenied()
	for i, m := range explanation.Misses {
		isWanted := slices.Contains(x.named, m.EndpointID) || needsHints && i < maxHints
		if isWanted && !slices.Contains(got.applied, m.EndpointID) {
			reasons = append(reasons, fmt.Sprintf("%s (%s:%d) does not apply: %s", m.EndpointID, m.File, m.Line, m.Reason))
		}
	}
	return reasons
}
