package generate

import (
	"fmt"
	"slices"
	"strings"

	"github.com/honestlimit/ratelimit/internal/api/manifest"
	"github.com/honestlimit/ratelimit/internal/policy/match"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// A policy replaces no other if the request has several values for one of its keys, or is a CORS preflight that lacks
// one. Only the test for a repeated header uses a fact. The others cost nothing while the service answers.

// hasOneBucket accepts the requests for which a rule can replace others. repeatedKeyDenial covers repeated headers.
func (s *stage) hasOneBucket(r *policy.Policy) (c condition) {
	isPreflight := allOf(methodNote.is(exact, "OPTIONS"), subject{name: match.PreflightHeader}.isSet())
	for _, k := range r.Spec.Keys {
		switch a := k.Attribute; {
		case a.IsAlwaysSent() || manifest.SkipsWithout(r, k): // hasKeys tests these.
		case a.Source == match.Query || a.Source == match.Cookie:
			picked := subject{name: a.Key(), isPicked: true}
			isMissing := not(picked.matches(`\C*=\C+`))
			if a.Source == match.Cookie {
				isMissing = anyOf(isMissing, picked.matches(cookieStart))
			}
			c = allOf(c, anyOf(hasOnce(picked, a), allOf(not(isPreflight), isMissing)))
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
	case match.Claim:
		for _, payload := range s.payloads {
			for _, path := range match.ClaimPaths(a.Field) {
				paths = append(paths, append([]string{"envoy.filters.http.jwt_authn", payload}, path...))
			}
		}
	case match.ClientAddress, match.Host, match.PathParam, match.Query, match.Cookie, match.ClaimValues,
		match.MetadataValues, match.ResponseHeader, match.ResponseMetadata:
		panic(unsupported("the key of a replacing policy", a))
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
// several values. Newer Envoys show a principal only one value at a time, so the policy's condition has to test that.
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
	isRepeated := "{const_expr: {bool_value: false}}"
	for _, name := range slices.Compact(slices.Sorted(slices.Values(headers))) {
		isRepeated = parsedCall("_||_", isRepeated, s.hasSeveralValues(name))
	}
	return fmt.Sprintf(`
%s.repeated_key: # A policy with several values for a key replaces none that fails closed.
  permissions: %s
  condition: %s
  principals:%s`, Name, s.undecided(w), parsedCall("_&&_", hasCluster, isRepeated),
		indent(w.principals(s.covers(s.coverages(replaced)))))
}

// hasSeveralValues returns the parsed expression for a repeated header, unless it has one plain value twice. One value
// can have commas too, as a certificate's subject does. CEL sees only the joined values and cannot join texts itself,
// so a note has the first value twice. That note is all that a request pays for while the service answers.
func (s *stage) hasSeveralValues(header string) string {
	text := func(value string) string { return "{const_expr: {string_value: " + quote(value) + "}}" }
	firstTwice := s.formatted(fmt.Sprintf("%%REQ(%s)%%,%%REQ(%[1]s)%%", header))
	twice := parsedCall("_[_]", "{ident_expr: {name: filter_state}}", text(firstTwice.name))
	const headers = "{select_expr: {operand: {ident_expr: {name: request}}, field: headers}}"
	joined := parsedCall("_[_]", headers, text(header))
	joinedBytes := parsedCall("bytes", joined)

	firstSize := parsedCall("_/_", parsedCall("size", twice), "{const_expr: {int64_value: 2}}")
	isRepeated := parsedCall("_!=_", firstSize, parsedCall("size", joinedBytes))
	isSameTwice := parsedCall("_&&_", parsedCall("_==_", twice, joinedBytes),
		parsedCall("matches", joined, text(`^[ -+\--~]+,[ -+\--~]+$`)))
	isSent := parsedCall("@in", text(header), headers) // A missing header would end the tests of the others too.
	return parsedCall("_&&_", isSent, parsedCall("_&&_", isRepeated, parsedCall("!_", isSameTwice)))
}

// parsedCall returns the parsed CEL expression for a function or an operator.
func parsedCall(function string, args ...string) string {
	return fmt.Sprintf("{call_expr: {function: %q, args: [%s]}}", function, strings.Join(args, ", "))
}
