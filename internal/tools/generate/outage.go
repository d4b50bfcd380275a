package generate

import (
	"fmt"
	"slices"
	"strings"

	"github.com/honestlimit/ratelimit/internal/match"
	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// The outage filters apply the fail modes to a request that the service has not marked. They test that mark first, so
// they cost almost nothing while the service is up. They cover at least the requests that the service would, and an
// exemption lifts at most what it would there.

// deniesOnError tells whether every request that the stage asks about fails closed, so that failure_mode_deny can make
// the 503.
func (s *stage) deniesOnError() bool {
	if len(s.gateways) > 0 && s.uses(match.MTLSIdentity) {
		return false
	}
	certain := filtered(s.failing(limit.FailClosed), func(r *policy.Policy) bool {
		isLateOnly := !r.Spec.BeforeAuth || s.name == match.Early
		return isLateOnly && len(s.exceptions(r)) == 0
	})
	// coveredBy tells whether a certain rule has nothing but this host or this path.
	coveredBy := func(host string, path pathPattern) bool {
		return slices.ContainsFunc(certain, func(r *policy.Policy) bool {
			return slices.ContainsFunc(r.Spec.Alternatives, func(a match.Alternative) bool { return coversAll(&a, host, path) })
		})
	}
	all := pathPattern{isPrefix: true}
	if s.selection.All {
		return coveredBy("", all)
	}
	return !slices.ContainsFunc(s.selection.Hosts, func(host string) bool { return !coveredBy(host, all) }) &&
		!slices.ContainsFunc(s.selection.Paths, func(p string) bool { return !coveredBy("", pathPattern{p, false}) }) &&
		!slices.ContainsFunc(s.selection.Prefixes, func(p string) bool { return !coveredBy("", pathPattern{p, true}) })
}

// coversAll tells whether an alternative covers every request with a host, which may be "" for any, and a path.
func coversAll(a *match.Alternative, host string, path pathPattern) bool {
	text, isPrefix := a.Path.Literal()
	coversPath := !a.Path.IsSet() || path == pathPattern{text, isPrefix} && a.Path.Parameters() == nil
	return coversPath && (a.Hosts == nil || slices.Contains(a.Hosts, host)) && a.Methods == nil && a.Conditions == nil
}

// failClosed returns the filter that denies what the service has refused, and what fails closed without a decision.
// Redirects and direct responses have no cluster, and Envoy never asks about them.
func (s *stage) failClosed() string {
	mark := s.name.MarkHeader()
	policies := fmt.Sprintf("%s.refused:\n  permissions: [{header: %v}]\n  principals: [{any: true}]",
		Name, test{header: mark, kind: exact, text: match.Refused})
	var principals []string
	for _, c := range s.covered(s.failing(limit.FailClosed)) {
		principals = append(principals, c.condition().principal())
	}
	if principals != nil { // Envoy tests the permissions first, so the paths belong into the principals.
		policies += fmt.Sprintf(`
%s.undecided:
  permissions: [{header: %v}]
  principals:%s
  condition: {select_expr: {operand: {ident_expr: {name: xds}}, field: cluster_name, test_only: true}}`,
			Name, absent(mark), indent(list(principals)))
	}
	return filter(s.suffix()+".fail_closed", "Makes the 503 of the policies that fail closed.", "rbac.v3.RBAC",
		"rules_stat_prefix: ratelimit\nrules:\n  action: DENY\n  policies:\n    "+indent(indent(policies)))
}

// coverage is some requests: those with one of the hosts and one of the paths that meet the rest.
type coverage struct {
	hosts []string      // nil for all
	paths []pathPattern // nil for all
	rest  condition
	cost  int64 // of the alternative, 0 if it has none
}

func coverageOf(a *match.Alternative) *coverage {
	c := &coverage{hosts: a.Hosts, cost: a.Cost}
	if a.Path.IsSet() {
		c.paths = []pathPattern{{strings.ToLower(a.Path.Text), a.Path.IsPrefix}}
	}
	return c
}

func (c *coverage) condition() condition {
	whole := slices.Clone(c.rest)
	if c.hosts != nil {
		whole = append(whole, hostTests(slices.Compact(slices.Sorted(slices.Values(c.hosts)))))
	}
	if c.paths != nil {
		whole = append(whole, anySpelling(c.paths)...)
	}
	return whole
}

// covered returns the requests that some rules cover. It merges what differs only in paths or hosts, which keeps the
// configuration small.
func (s *stage) covered(rules []*policy.Policy) (all []*coverage) {
	for _, r := range rules {
		for i := range r.Spec.Alternatives {
			c := coverageOf(&r.Spec.Alternatives[i])
			c.rest = slices.Concat(s.isOurs(r), s.possiblyMeets(&r.Spec.Alternatives[i]), s.exceptions(r))
			all = append(all, c)
		}
	}
	all = merged(all, func(c *coverage) any { return []any{c.hosts, c.rest, c.cost, c.paths == nil} },
		func(into, c *coverage) { into.paths = append(into.paths, c.paths...) })
	all = merged(all, func(c *coverage) any { return []any{c.paths, c.rest, c.cost, c.hosts == nil} },
		func(into, c *coverage) { into.hosts = slices.Concat(into.hosts, c.hosts) })
	return s.paired(all)
}

// maxUnpaired bounds the coverages with hosts and paths of their own, each of which takes 1.6 kB.
const maxUnpaired = 50

// paired merges those if there are more, by testing the host and the path as one text. Every path that is not plain is
// then covered, on any host.
func (s *stage) paired(all []*coverage) []*coverage {
	pairs := filtered(all, func(c *coverage) bool { return c.urlExpressions() != nil })
	if len(pairs) <= maxUnpaired {
		return all
	}
	all = filtered(all, func(c *coverage) bool { return c.urlExpressions() == nil })
	urls := map[*coverage][]string{}
	groups := merged(pairs, func(c *coverage) any { return []any{c.rest, c.cost} },
		func(into, c *coverage) { urls[into] = append(urls[into], c.urlExpressions()...) })
	header := s.formatted("%REQ(" + hostHeader + ")%%REQ(" + pathHeader + ")%")
	for _, c := range groups {
		tests := packed(header, "(?i)", append(urls[c], c.urlExpressions()...), "", nil)
		all = append(all, &coverage{rest: slices.Concat(c.rest, condition{append(tests, isPlain.not())}), cost: c.cost})
	}
	return all
}

// urlExpressions returns a regular expression for each host with each plain path. It returns none unless c has both,
// and all are small.
func (c *coverage) urlExpressions() (all []string) {
	for _, host := range c.hosts {
		for _, p := range c.paths {
			expression := hostExpression(host) + `\.?(?::[!-.0-~]*)?` + templateExpression(p.text) + p.ending()
			if !isSmall("(?i)(?:" + expression + ")") {
				return nil
			}
			all = append(all, expression)
		}
	}
	return all
}

// isOurs returns the condition that neither the early stage nor a gateway has decided a rule for the request.
func (s *stage) isOurs(r *policy.Policy) (c condition) {
	if s.name == match.Late && r.Spec.BeforeAuth {
		c = append(c, clause{absent(match.Early.MarkHeader())})
	}
	if len(s.gateways) > 0 && !match.BehindEdge.Has(r.Spec) {
		c = append(c, clause{absent(partHeader)})
	}
	return c
}

// merged merges each element into the first that has the same key.
func merged[T any](all []*T, key func(*T) any, merge func(into, from *T)) (kept []*T) {
	first := map[string]*T{}
	for _, element := range all {
		k := fmt.Sprintf("%#v", key(element))
		if into := first[k]; into != nil {
			merge(into, element)
		} else {
			first[k], kept = element, append(kept, element)
		}
	}
	return kept
}

// maxExceptionClauses bounds what one exception adds to an outage rule. The opposite of a condition can be much
// longer.
const maxExceptionClauses = 256

// exceptions returns what a request has to meet for a rule to apply, besides its match: it has the keys without which
// the rule is skipped, except does not cover it, and no other rule replaces it.
func (s *stage) exceptions(r *policy.Policy) condition {
	c := s.hasKeys(r)
	unless := func(exception condition) {
		clauses := 1
		for _, tests := range exception {
			clauses = min(clauses*len(tests), maxExceptionClauses+1)
		}
		if clauses > maxExceptionClauses {
			s.warn("an exception to %s is too long for Envoy, so it does not hold while the service is down", r.Endpoint.ID)
		} else if clauses > 0 {
			c = append(c, exception.not()...)
		}
	}
	for i := range r.Spec.Except {
		unless(s.surelyCovers(&r.Spec.Except[i], true))
	}
	for _, by := range s.decidable {
		if by.Shadow || !slices.Contains(by.Replaces, r.Endpoint.ID) {
			continue
		}
		applies := s.hasKeys(by)
		for i := range by.Spec.Except {
			applies = append(applies, s.possiblyCovers(&by.Spec.Except[i]).not()...)
		}
		for i := range by.Spec.Alternatives {
			unless(append(s.surelyCovers(&by.Spec.Alternatives[i], by.Spec.IsExemption), applies...))
		}
	}
	return c
}

// possiblyCovers returns a condition that every request meets which an alternative covers in some reading.
func (s *stage) possiblyCovers(a *match.Alternative) condition {
	c := coverageOf(a)
	c.rest = s.possiblyMeets(a)
	return c.condition()
}

// possiblyMeets is possiblyCovers without the hosts and the path.
func (s *stage) possiblyMeets(a *match.Alternative) (c condition) {
	if a.Methods != nil {
		c = append(c, methodTests(a.Methods))
	}
	for i := range a.Conditions {
		c = append(c, s.possiblyHolds(&a.Conditions[i]))
	}
	return c
}

// surelyCovers returns a condition that only requests meet which an alternative covers in every reading. It has an
// empty clause if Envoy cannot be sure of any.
func (s *stage) surelyCovers(a *match.Alternative, asWritten bool) (c condition) {
	if a.Hosts != nil {
		c = append(c, hostTests(a.Hosts))
	}
	if a.Methods != nil {
		c = append(c, methodTests(a.Methods))
	}
	for i := range a.Conditions {
		c = append(c, s.surelyHolds(&a.Conditions[i]))
	}
	if !a.Path.IsSet() {
		return c
	}
	p, isTemplate := &a.Path, len(a.Path.Parameters()) > 0
	if p.IsPrefix || isTemplate {
		c = append(c, clause{isPlain})
	}
	if isTemplate {
		return append(c, templateTests(p, asWritten))
	}
	tests := clause{{header: pathHeader, kind: exact, text: p.Text, ignoreCase: !asWritten}}
	if p.IsPrefix {
		tests = append(tests, test{header: pathHeader, kind: prefix, text: p.Text + "/", ignoreCase: !asWritten})
	}
	return append(c, tests)
}

// templateTests accept a plain path with parameters. There are none if that is too long for Envoy.
func templateTests(p *match.Path, asWritten bool) clause {
	before, after := "(?i)", ""
	if asWritten {
		before = ""
	}
	if p.IsPrefix {
		after = `(?:/\C*)?`
	}
	return packed(pathHeader, before, []string{templateExpression(p.Text)}, after, func(int) clause { return nil })
}

// hasKeys returns the condition that a request has the keys without which a rule does not apply.
func (s *stage) hasKeys(r *policy.Policy) (c condition) {
	for i, k := range r.Route.Keys {
		isSkipped := k.IfMissing == policy.MissingSkip || k.IfMissing == policy.MissingDeny && r.Kind() == policy.Admitting
		if a := r.Spec.Keys[i].Attribute; isSkipped && !a.IsAlwaysSent() {
			c = append(c, clause{s.holds("!((" + s.valueOf(a) + ") in [''])")})
		}
	}
	return c
}
