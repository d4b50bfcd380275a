package generate

import (
	"fmt"
	"slices"
	"strings"

	"github.com/honestlimit/ratelimit/internal/observe/proxies"
	"github.com/honestlimit/ratelimit/internal/policy/match"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// A policy replaces no other if the request has several values for one of its keys, or is a CORS preflight that lacks
// one. Only the test for a repeated header uses facts. The others cost nothing while the service answers.

// hasOneBucket accepts the requests for which a rule can replace others. repeatedKeyDenial covers repeated headers.
func (s *stage) hasOneBucket(r *policy.Policy) (c condition) {
	isPreflight := allOf(methodNote.is(exact, "OPTIONS"), subject{name: match.PreflightHeader}.isSet())
	for _, k := range r.Spec.Keys {
		switch a := k.Attribute; {
		case a.IsAlwaysSent() || proxies.SkipsWithout(r, k): // hasKeys tests these.
		case a.Source == match.Query || a.Source == match.Cookie:
			picked := subject{name: a.Key(), isPicked: true}
			c = allOf(c, anyOf(hasOnce(picked, a), allOf(not(isPreflight), not(picked.matches(`\C*=\C+`)))))
		default:
			c = allOf(c, anyOf(not(isPreflight), s.surelyHas(a)))
		}
	}
	return c
}

// surelyHas accepts the requests with a value for a key from a header, a certificate, a claim or metadata.
func (s *stage) surelyHas(a match.Attribute) condition {
	var paths [][]string
	switch a.Source {
	case match.Header:
		if slices.Contains(s.asSent, a.Field) {
			return noteFor(a.As(match.SentFirstValue)).isSet()
		}
		return subject{name: a.Field}.matches(`[!-+\--~]\C*`)
	case match.MTLSIdentity:
		return condition{test: "authenticated: {principal_name: {safe_regex: {regex: .+}}}"}
	case match.Metadata:
		paths = append(paths, strings.Split(a.Field, ":"))
	default:
		for _, payload := range s.payloads {
			for _, path := range match.ClaimPaths(a.Field) {
				paths = append(paths, append([]string{"envoy.filters.http.jwt_authn", payload}, path...))
			}
		}
	}
	has := never
	for _, path := range slices.Backward(paths) { // The first that exists has the value.
		has = anyOf(metadataHas(path, `string_match: {safe_regex: {regex: '\C+'}}`),
			metadataHas(path, "double_match: {range: {start: -9000000000000000, end: 9000000000000000}}"),
			allOf(not(metadataHas(path, "present_match: true")), has))
	}
	return has
}

// metadataHas tests the value at a path of dynamic metadata, which begins with its namespace.
func metadataHas(path []string, value string) condition {
	var steps []string
	for _, step := range path[1:] {
		steps = append(steps, "{key: "+quote(step)+"}")
	}
	return condition{test: fmt.Sprintf("sourced_metadata: {metadata_matcher: {filter: %s, path: [%s], value: {%s}}}",
		quote(path[0]), strings.Join(steps, ", "), value)}
}

// keyHeadersOf returns the keys of a rule that are headers, and that can have several values. Envoy makes one value of
// a repeated user-agent or authorization, also for the service and the backend.
func keyHeadersOf(r *policy.Policy) (names []string) {
	for _, k := range r.Spec.Keys {
		if k.Source == match.Header && k.Attribute != match.UserAgent && k.Field != "authorization" {
			names = append(names, k.Field)
		}
	}
	return names
}

// repeatedKeyDenial returns the rbac policy that ignores the replacers with a header as a key, if such a header has
// several values. One value can have commas too, as a certificate's subject does, so the condition compares the first
// value with all of them. It is in the policy because a principal cannot compare two notes.
func (s *stage) repeatedKeyDenial(closed []*policy.Policy, w *rbacWriter) string {
	all := s.replacers
	defer func() { s.replacers = all }()
	s.replacers = map[string][]*policy.Policy{}
	var replaced []*policy.Policy
	var headers []string
	for _, r := range closed {
		id, before := r.Endpoint.ID, len(headers)
		for _, by := range all[id] {
			if names := keyHeadersOf(by); names == nil || by.Shadow {
				s.replacers[id] = append(s.replacers[id], by)
			} else {
				headers = append(headers, names...)
			}
		}
		if len(headers) > before {
			replaced = append(replaced, r)
		}
	}
	if replaced == nil {
		return ""
	}
	call := func(function string, args ...string) string {
		return fmt.Sprintf("{call_expr: {function: %q, args: [%s]}}", function, strings.Join(args, ", "))
	}
	valueOf := func(note subject) string {
		return call("_[_]", "{ident_expr: {name: filter_state}}", "{const_expr: {string_value: "+quote(note.name)+"}}")
	}
	isRepeated := "{const_expr: {bool_value: false}}"
	for _, name := range slices.Compact(slices.Sorted(slices.Values(headers))) {
		first, joined := s.formatted("%REQ("+name+")%"), s.fact(headerValue(name, "''"))
		isRepeated = call("_||_", isRepeated, call("_!=_", valueOf(first), valueOf(joined)))
	}
	return fmt.Sprintf(`
%s.repeated_key: # A policy with several values for a key replaces none that fails closed.
  permissions: %s
  condition: %s
  principals:%s`, Name, s.undecided(w), call("_&&_", hasCluster, isRepeated),
		indent(w.principals(s.covers(s.coverages(replaced)))))
}
