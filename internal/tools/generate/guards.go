package generate

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"

	"github.com/honestlimit/ratelimit/internal/match"
	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// The guards apply the fail modes to a request that the service has not marked. They test that mark first, so they cost
// almost nothing while the service is up. They cover at least the requests that the service would, and an exemption
// lifts at most what it would there.

// deniesOnError tells whether every request that the stage asks about fails closed, so that failure_mode_deny can take
// the place of the guards.
func (s *stage) deniesOnError() bool {
	if len(s.gateways) > 0 && s.uses(match.MTLSIdentity) {
		return false
	}
	certain := filtered(s.failing(limit.FailClosed), func(r *rule) bool {
		isLateOnly := !r.spec.BeforeAuth || s.name == match.Early
		return isLateOnly && len(s.exceptions(r)) == 0
	})
	// coveredBy tells whether a certain rule has nothing but this host or this path.
	coveredBy := func(host string, path pathPattern) bool {
		return slices.ContainsFunc(certain, func(r *rule) bool {
			return slices.ContainsFunc(r.spec.Alternatives, func(a match.Alternative) bool { return coversAll(&a, host, path) })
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
	coversPath := !a.Path.IsSet() || path == pathPattern{text, isPrefix}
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
		principals = append(principals, c.principal())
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
}

// covered returns conditions of which a request meets one if one of the rules covers it. It merges those that differ
// only in their paths or hosts, which keeps the configuration small.
func (s *stage) covered(rules []*rule) (conditions []condition) {
	var all []*coverage
	for _, r := range rules {
		for i := range r.spec.Alternatives {
			all = append(all, s.coverageOf(r, &r.spec.Alternatives[i]))
		}
	}
	all = merged(all, func(c *coverage) any { return []any{c.hosts, c.rest, c.paths == nil} },
		func(into, c *coverage) { into.paths = append(into.paths, c.paths...) })
	all = merged(all, func(c *coverage) any { return []any{c.paths, c.rest, c.hosts == nil} },
		func(into, c *coverage) { into.hosts = slices.Concat(into.hosts, c.hosts) })
	for _, c := range all {
		whole := slices.Clone(c.rest)
		if c.hosts != nil {
			whole = append(whole, hostTests(slices.Compact(slices.Sorted(slices.Values(c.hosts)))))
		}
		if c.paths != nil {
			whole = append(whole, anySpelling(c.paths)...)
		}
		conditions = append(conditions, whole)
	}
	return conditions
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

func (s *stage) coverageOf(r *rule, a *match.Alternative) *coverage {
	c := &coverage{hosts: a.Hosts}
	if text, isPrefix := a.Path.Literal(); text != "" {
		c.paths = []pathPattern{{text, isPrefix}}
	}
	if s.name == match.Late && r.spec.BeforeAuth {
		c.rest = append(c.rest, clause{absent(match.Early.MarkHeader())})
	}
	if len(s.gateways) > 0 && !match.BehindEdge.Has(r.spec) {
		c.rest = append(c.rest, clause{absent(partHeader)})
	}
	if a.Methods != nil {
		c.rest = append(c.rest, methodTests(a.Methods))
	}
	for _, condition := range a.Conditions {
		c.rest = append(c.rest, s.possiblyHolds(condition))
	}
	c.rest = append(c.rest, s.exceptions(r)...)
	return c
}

// possiblyHolds also accepts a value among others, and one that a filter has removed.
func (s *stage) possiblyHolds(c match.Condition) (tests clause) {
	headers := []string{c.Field}
	if s.isConsumed(c.Field) {
		headers = append(headers, noteFor(c.As(match.SentHeader)))
	}
	expressions := make([]string, len(c.Values))
	for i, value := range c.Values {
		expressions[i] = regexp.QuoteMeta(value)
	}
	for _, header := range headers {
		tests = append(tests, packed(header, `(?:\C*,)?`, expressions, `(?:,\C*)?`, func(i int) clause {
			return clause{{header: header, kind: contains, text: c.Values[i]}}
		})...)
	}
	return tests
}

// exceptions returns what a request has to meet for a rule to apply, besides its match: it has the keys without which
// the rule is skipped, and no other rule replaces it.
func (s *stage) exceptions(r *rule) condition {
	c := s.hasKeys(r)
	for _, by := range s.guarded {
		if by.Shadow || !slices.Contains(by.Replaces, r.Endpoint.ID) {
			continue
		}
		for i := range by.spec.Alternatives {
			c = append(c, append(surelyCovers(&by.spec.Alternatives[i], by.spec.IsExemption), s.hasKeys(by)...).not()...)
		}
	}
	return c
}

// surelyCovers returns a condition that only requests meet which an alternative covers in every reading.
func surelyCovers(a *match.Alternative, asWritten bool) (c condition) {
	if a.Hosts != nil {
		c = append(c, hostTests(a.Hosts))
	}
	if a.Methods != nil {
		c = append(c, methodTests(a.Methods))
	}
	for _, condition := range a.Conditions {
		var tests clause
		for _, value := range condition.Values {
			tests = append(tests, test{header: condition.Field, kind: exact, text: value})
		}
		c = append(c, tests)
	}
	if p := &a.Path; p.IsSet() {
		tests := clause{{header: pathHeader, kind: exact, text: p.Text, ignoreCase: !asWritten}}
		if p.IsPrefix {
			tests = append(tests, test{header: pathHeader, kind: prefix, text: p.Text + "/", ignoreCase: !asWritten})
			c = append(c, clause{isPlain})
		}
		c = append(c, tests)
	}
	return c
}

// skipping returns the keys without which a rule does not apply.
func (r *rule) skipping() (keys []match.Attribute) {
	for i, k := range r.Route.Keys {
		isSkipped := k.IfMissing == policy.MissingSkip || k.IfMissing == policy.MissingDeny && len(r.Limits) == 0
		if a := r.spec.Keys[i].Attribute; isSkipped && a.Source != match.ClientAddress {
			keys = append(keys, a)
		}
	}
	return keys
}

// hasKeys returns the condition that a request has the keys without which a rule does not apply.
func (s *stage) hasKeys(r *rule) (c condition) {
	for _, a := range r.skipping() {
		c = append(c, clause{present(s.presenceHeader(a))})
	}
	return c
}

// presenceHeader returns the private header that is present if the request has a value for an attribute.
func (s *stage) presenceHeader(a match.Attribute) string {
	return match.PrivateHeader + "has-" + string(s.name) + "-" + strconv.Itoa(slices.Index(attributesOf(s.guarded), a))
}

// presenceNotes returns the filter that sets those headers, if the guards need any.
func (s *stage) presenceNotes() []string {
	var keys []match.Attribute
	for _, r := range s.guarded {
		if !r.Shadow {
			keys = append(keys, r.skipping()...)
		}
	}
	if keys == nil || s.deniesOnError() {
		return nil
	}
	var mutations []string
	for _, a := range match.Sorted(keys) {
		mutations = append(mutations, noteHeader(s.presenceHeader(a), "%CEL(("+s.valueOf(a)+") in [''] ? '' : 'yes')%"))
	}
	return []string{mutation(s.suffix()+".keys", "Tells the guards which optional keys the request has.", mutations, nil)}
}
