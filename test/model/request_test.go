package model

import (
	"fmt"
	"maps"
	"slices"
	"strings"
)

var (
	headerA, headerB = source{fromHeader, "x-a"}, source{fromHeader, "x-b"}
	parameter        = source{fromQuery, "q"}
	cookie           = source{fromCookie, "sid"}
	metadataField    = source{fromMetadata, "a:b"}
	dottedClaim      = source{fromClaim, "org.id"}
	nestedClaim      = source{fromClaim, "/org/id"} // A policy writes [org, id].

	// sources are all that a request has in its values, apart from its cost.
	sources = []source{headerA, headerB, parameter, cookie, dottedClaim, nestedClaim, metadataField, {kind: fromIdentity}}
)

func (r httpRequest) String() string {
	text := fmt.Sprintf("%s %s%.30s from %s", r.method, r.host, r.path, r.client)
	for _, s := range append(slices.Clone(sources), pagesHeader) {
		if r.values[s] != nil {
			text += fmt.Sprintf(", %s %s=%.10q", s.kind, s.name, r.values[s])
		}
	}
	return text + strings.TrimSuffix(", "+fields("asks for a method", r.asksForMethod, "removed", r.removed.name,
		"unsent", r.unsent.kind+r.unsent.name), ", ")
}

// with returns r with other values for a source.
func (r httpRequest) with(s source, values ...string) httpRequest {
	r.values = maps.Collect(maps.All(r.values))
	r.values[s] = values
	return r
}

// plainRequest has nothing that it could do without.
var plainRequest = httpRequest{method: "GET", host: "a.test", path: "/a/ab", client: "192.0.2.1"}

// usualRequest returns the request of which most in a history are variations, so that they share their buckets.
func (g generator) usualRequest() httpRequest {
	r := plainRequest.with(pagesHeader, pick(g, "2", "3"))
	for _, s := range sources {
		r.values[s] = []string{"ab"}
	}
	if oneIn(g, 3, true) {
		g.vary(&r)
	}
	return r
}

func (g generator) varied(r httpRequest) *httpRequest {
	for range pick(g, 0, 1, 1, 2, 3) {
		g.vary(&r)
	}
	return &r
}

func (g generator) vary(r *httpRequest) {
	s := pick(g, g.sources[0], g.sources[0], g.sources[1], pick(g, headerB, dottedClaim, metadataField))
	pick(g,
		func() {
			r.method, r.asksForMethod = pick(g, "HEAD", "POST", "post", "OPTIONS", "GET"), oneIn(g, 3, true)
		},
		func() { r.host = pick(g, "A.test", "a.test:8443", "a.test.", "x.a.test", "xa.test", "a.example") },
		func() {
			r.client = pick(g, "::ffff:192.0.2.1", "192.0.2.3", "2001:db8::1", "2001:db8::2", "2001:db8:0:1::1",
				pick(g, "64:ff9b::c000:201", "64:ff9b::c000:203"))
		},
		func() {
			r.path = pick(g, "/A/AB", "/a/AB", "/a/Ab", "/a/ab/", "/a/%61b", "/a/abb", "/a/ab/c", "/a/cb", "/a/CB", "/a/cb/",
				pick(g, "/a/7", "/a/007"), pick(g, "/", "/a", "/a/", "/ab", "/b", "/b/ab", "/a/ab:go", "/a/:go", "/a/a", absurdPath, deepAbsurdPath))
		},
		func() { r.path = pick(g, slices.Sorted(maps.Keys(oddPaths))...) },
		func() { *r = r.with(s, g.spellings(s)...) },
		func() { *r = r.with(s, g.spellings(s)...) },
		func() { *r = r.with(s, g.spellings(s)...) },
		func() {
			*r = r.with(pagesHeader, pick(g, nil, []string{"0"}, []string{"1"}, []string{"05"}, pick(g, []string{"+1"}, []string{"1", "1"}))...)
		},
		pick(g,
			func() { r.removed = pick(g, headerA, headerB, pagesHeader) },
			func() { r.method, r.asksForMethod, r.values = "OPTIONS", true, oneIn(g, 3, r.values) },
		),
	)()
}

// spellings returns values for a source: none, others, the usual one in another spelling, or several.
func (g generator) spellings(s source) []string {
	one := []string{"ab", "ab", "ac", "cb", "AB", "aB", "abb"}
	switch s.kind {
	case fromHeader:
		if oneIn(g, 8, true) {
			return []string{pick(g, "ab,cb", "cb,ab", "cb, ab", "ab\t, cb")}
		}
	case fromQuery, fromCookie:
		if oneIn(g, 8, true) {
			return pick(g, []string{tooLong}, strings.Split("abcdefghijklmnopq", ""))
		}
		if s.kind == fromCookie && oneIn(g, 4, true) {
			return []string{pick(g, "ab", "abababababababab") + pick(g, "", ",a", ",b")}
		}
		one = append(one, "%61b", "", map[string]string{fromQuery: pick(g, "a+b", "a%20b"), fromCookie: `"ab"`}[s.kind])
	case fromClaim:
		one = append(one, "7")
	default:
		return oneIn(g, 2, []string{pick(g, one...)})
	}
	return []string{pick(g, one...), pick(g, one...)}[:pick(g, 0, 1, 2, 2)]
}

// simplerRequests returns what shrink tries in place of r.
func simplerRequests(r *httpRequest) []httpRequest {
	if r == nil {
		return nil
	}
	plain := plainRequest
	plain.values = r.values
	simpler := []httpRequest{plain}
	for s, values := range r.values {
		if values != nil {
			simpler = append(simpler, r.with(s))
		}
	}
	return simpler
}

// stages returns the calls for a described request. Authentication can reject it after the early stage, and a proxy
// that was generated for other policies can lack that stage, or a source.
func (g generator) stages(f *file, k call) []call {
	unsent := pick(g, headerA, headerB, parameter, dottedClaim, metadataField, pagesHeader, ofResponse, waiting)
	isKey := func(p policy) bool {
		return p.route != nil && slices.ContainsFunc(p.route.keys, func(k key) bool { return k.source == unsent })
	}
	if !slices.ContainsFunc(f.policies, isKey) {
		k.http.unsent = oneIn(g, 6, unsent)
	}
	first, second := k, k
	first.stage, second.stage, second.replica = early, late, pick(g, k.replica, g.IntN(2))
	if !slices.ContainsFunc(f.policies, func(p policy) bool { return p.route != nil && p.route.beforeAuth == "true" }) {
		return []call{second}
	}
	both := []call{first, second}
	return pick(g, both, both, both, both, both[:1], both[1:])
}

func (g generator) response() *response {
	amount := func() string {
		return pick(g, "", "0", "0", "1", "1", "2", "3", "7", "0.07", "0.75", "2.5", pick(g, "-1", "many", fmt.Sprint(g.size())))
	}
	r := &response{status: pick(g, 200, 200, 401, 401, 403, 500), used: amount(), metadata: amount(), unread: amount()}
	if r.status == 200 {
		r.grpcStatus = oneIn(g, 2, append(slices.Sorted(maps.Keys(grpcStatuses)), "pending")...)
	}
	r.more, r.done = amount(), pick(g, "", "", "present", "present", pick(g, "response_metadata", "billionths"))
	r.details = pick(g, "", "via_upstream", "via_upstream", "via_upstream", "downstream_remote_disconnect")
	r.reached = oneIn(g, 4, "tried", "false") // The filters of 0.6.0 say false.
	interim := response{status: pick(g, 100, 103), details: "downstream_remote_disconnect"}
	local := pick(g,
		response{status: 503, details: "upstream_reset_before_response_started{remote_connection_failure}", reached: "tried"},
		response{status: 503, details: "no_healthy_upstream"}, response{status: 200, details: "direct_response"},
		response{status: 403, details: "ext_authz_error"}, response{status: 403, details: "ext_authz_denied"},
		response{details: "downstream_remote_disconnect"})
	local.isUnreached = true
	return pick(g, r, r, r, r, &local, &interim, &response{})
}
