package model

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
)

// oneOrList writes a list, or its only element.
func oneOrList(elements []string) string {
	if len(elements) == 1 {
		return elements[0]
	}
	return listOf(elements)
}

func listOf(elements []string) string { return "[" + strings.Join(elements, ", ") + "]" }

// each writes each element.
func each[T any](elements []T, write func(T) string) (texts []string) {
	for _, e := range elements {
		texts = append(texts, write(e))
	}
	return texts
}

func quoted(text string) string { return fmt.Sprintf("%q", text) }

// mapping is fields between braces, and empty if there are none.
func mapping(pairs ...any) string {
	if text := fields(pairs...); text != "" {
		return "{" + text + "}"
	}
	return ""
}

// fields returns the names and values of the fields that r stands for.
func (r *route) fields(descriptor []entry) []any {
	var per []any
	for i, k := range r.keys {
		per = append(per, k.name, k.yaml(descriptor[1+i].shared))
	}
	match := r.match
	if len(match) == 0 && len(per) == 0 { // One of the fields has to be there.
		match = []alternative{{}}
	}
	return []any{
		"match", oneOrList(each(match, alternative.yaml)), "except", oneOrList(each(r.except, alternative.yaml)),
		"per", mapping(per...), "cost", r.cost.yaml(), "before_auth", r.beforeAuth,
	}
}

func (a alternative) yaml() string {
	byKind := map[string][]any{}
	for _, c := range a.conditions {
		wildcards := each(c.wildcards, func(w string) string { return mapping("wildcard", quoted(w), "ignore_case", c.ignoresCase) })
		byKind[c.kind] = append(byKind[c.kind], quoted(c.name), oneOrList(append(each(c.values, quoted), wildcards...)))
	}
	path, headers := a.path, mapping(byKind[fromHeader]...)
	if a.hasSlash {
		path += "/"
	}
	if a.hasEmptyMapping {
		headers = cmp.Or(headers, "{ }")
	}
	return "{" + fields(
		"hosts", listOf(each(a.hosts, quoted)), map[bool]string{false: "path", true: "path_prefix"}[a.isPrefix], quoted(path),
		"methods", listOf(a.methods), "headers", headers, "query", mapping(byKind[fromQuery]...),
		"claims", mapping(byKind[fromClaim]...), "client_address", oneOrList(each(a.addresses, quoted)), "cost", a.cost,
		"metadata", mapping(byKind[fromMetadata]...),
	) + "}"
}

func (k key) yaml(shared bool) string {
	options := fields("if_missing", k.ifMissing, "shared", shared, "ipv4_prefix", k.ipv4Prefix, "ipv6_prefix", k.ipv6Prefix,
		"ignore_case", k.ignoresCase)
	switch name := k.source.name; {
	case name == "" && options == "":
		return k.kind
	case name == "":
		return "{" + k.kind + ": true, " + options + "}"
	case k.source == nestedClaim:
		return "{jwt_claim: [org, id], " + options + "}"
	default:
		return "{" + k.kind + ": " + quoted(name) + ", " + options + "}"
	}
}

func (c cost) yaml() string {
	if c.fixed > 0 {
		return fmt.Sprint(c.fixed)
	}
	all := []any{"estimate", c.estimate}
	add := func(wanted bool, name, value string) {
		if wanted {
			all = append(all, name, value)
		}
	}
	add(c.hasHeader, "header", pagesHeader.name)
	add(c.hasRefund, "refund_header", "x-unread")
	prefix := map[string]string{"response_header": "x-", "response_metadata": "a:"}[c.usage]
	add(c.usage != "" && c.plus == "" && c.times != "0", c.usage, quoted(prefix+"used"))
	add(c.times != "" && c.plus == "" && c.times != "0", "times", c.times)
	add(c.plus == "" && c.times == "0", c.usage, mapping(quoted(prefix+"used"), "0"))
	whole := map[string]string{"more": "used", "used": "more"}[c.included]
	add(c.included != "", "included", mapping(quoted(prefix+c.included), quoted(prefix+whole)))
	add(c.hasFinal, "final", quoted("a:done"))
	add(c.prices != nil, "prices", listOf(each(c.prices, func(p price) string {
		var when []any
		for _, name := range slices.Sorted(maps.Keys(p.when)) {
			when = append(when, name, oneOrList(each(p.when[name], quoted)))
		}
		numbers := mapping(quoted(prefix+"used"), p.times, quoted(prefix+"more"), p.plus)
		return mapping("when", mapping(when...), c.usage, numbers, "estimate", p.estimate)
	})))
	add(c.plus != "", c.usage, fmt.Sprintf(`{"%sused": %s, "%[1]smore": %[3]s}`, prefix, cmp.Or(c.times, "1"), c.plus))
	add(c.statuses != nil, "response_status", oneOrList(c.statuses))
	add(c.resets != nil, "reset_status", oneOrList(c.resets))
	return mapping(all...)
}

var clients = []string{
	"192.0.2.1", "2001:db8:0:1::1", "2001:db8::1", "2001:db8::2", "64:ff9b::c000:201", "64:ff9b::c000:203", "::ffff:192.0.2.1",
	"[2001:db8::2]:80",
}

var addresses = []string{"192.0.2.1", "192.0.2.0/24", "192.0.2.2/31", "2001:db8::2", "2001:db8::/64", "::/0"}

// oneOrTwo returns one or two of the values.
func oneOrTwo[T any](g generator, from ...T) []T {
	return []T{pick(g, from...), pick(g, from...)}[:1+g.IntN(2)]
}

// alternative returns a mapping with few fields, so that it often holds for the usual request.
func (g generator) alternative(sources []source, needsParameter bool) (a alternative) {
	a.path = pick(g, "/a/{id}", "/a/{id}", "/a/{id}", "/a/a{id}", "/a/{id}b", "/{id}/ab",
		pick(g, "/a/{id...}", "/{id...}b", "/{id...}/ab"), pick(g, "/{any...}/{id}", "/{id}/a{any...}"))
	if !needsParameter {
		a.path = pick(g, "", "", a.path, a.path, "/a/ab", "/a/ab", pick(g, "/a", "/b", "/", "/A/ab", "/a/{id}:go"))
	}
	if a.isPrefix = len(a.path) > 1 && oneIn(g, 3, true); a.isPrefix && !needsParameter {
		a.path = pick(g, a.path, "/a")
	}
	a.hasSlash = len(a.path) > 1 && !strings.HasSuffix(a.path, "...}") && oneIn(g, 4, true)
	a.hasEmptyMapping = oneIn(g, 12, true)
	a.hosts = oneIn(g, 6, oneOrTwo(g, "a.test", "a.test", "*.test", "*.a.test"))
	a.methods = oneIn(g, 6, oneOrTwo(g, "GET", "GET", "POST", "OPTIONS"))
	a.addresses = oneIn(g, 6, oneOrTwo(g, addresses...))
	for _, s := range filter(sources, func(s source) bool { return oneIn(g, 10, true) || slices.Contains(g.sources, s) && oneIn(g, 6, true) }) {
		c := condition{source: s, values: oneOrTwo(g, "ab", "ab", "ab", "cb", pick(g, "a b", "a*", "7"))}
		if c.wildcards = oneIn(g, 3, oneOrTwo(g, "a*", "*b", "*c*", "a*b*b", "*")); c.wildcards != nil {
			c.values = oneIn(g, 3, c.values)
			if c.ignoresCase = oneIn(g, 2, true); c.ignoresCase {
				c.wildcards[0] = pick(g, c.wildcards[0], "A*", "aB")
			}
		}
		a.conditions = append(a.conditions, c)
	}
	return a
}

// route returns match, except, per, cost and before_auth for a policy that has its other fields.
func (g generator) route(p policy) *route {
	r := &route{beforeAuth: pick(g, "", "", "", "false", "true", "true")}
	isKnown := func(s source) bool { return r.beforeAuth != "true" || !s.needsAuth() }
	keySources := filter(slices.Concat(g.sources, g.sources, []source{{fromPath, "id"}, {kind: fromAddress}, pick(g, source{fromPath, "id"}, source{kind: fromHost})}), isKnown)
	for _, e := range p.descriptor[1:] {
		k := key{source: pick(g, keySources...), name: e.key, ifMissing: pick(g, "", "", "deny", "share", "skip")}
		if k.kind == fromAddress {
			k.ipv4Prefix, k.ipv6Prefix = oneIn[int64](g, 2, 24, 31), oneIn[int64](g, 2, 48, 64, 128)
		} else {
			k.ignoresCase = oneIn(g, 3, true)
		}
		r.keys = append(r.keys, k)
	}
	needsParameter := slices.ContainsFunc(r.keys, func(k key) bool { return k.kind == fromPath })
	tested := filter([]source{headerA, headerB, parameter, dottedClaim, metadataField}, isKnown)
	for range pick(g, 0, 1, 1, 2, 3) {
		r.match = append(r.match, g.alternative(tested, needsParameter))
	}
	if needsParameter && r.match == nil {
		r.match = []alternative{g.alternative(nil, true)}
	}
	for range oneIn(g, 3, 1, 1, 2) {
		a := g.alternative(tested, false)
		if a.conditions == nil && a.hosts == nil && a.methods == nil { // It would often cover the usual request.
			a.path = pick(g, "/a/cb", "/a/ab/c", "/b", "/a/c{id}", pick(g, "/a", "/a/ab"))
			a.hasSlash = oneIn(g, 2, true)
		}
		r.except = append(r.except, a)
	}
	if p.id == teamsID {
		r.team = oneIn(g, 2, &alternative{}, &alternative{hosts: []string{"*.test"}}, &alternative{methods: []string{"GET"}})
	}
	if len(p.limits) > 0 {
		r.cost = g.cost(p)
	}
	if r.cost.usage != "" && r.keys != nil {
		for range pick(g, 0, 1, 2, 3) {
			r.cost.prices = append(r.cost.prices, g.price(r))
		}
	}
	for i := range r.match {
		if len(p.limits) > 0 && !r.cost.isReported() {
			r.match[i].cost = oneIn[int64](g, 2, 1, 2, 3)
		}
	}
	return r
}

func (g generator) cost(p policy) cost {
	if p.charge != afterResponse {
		refunds := p.running.size == 0
		return pick(g, cost{}, cost{fixed: pick[int64](g, 1, 2, 3)}, cost{hasHeader: true}, cost{hasHeader: true, hasRefund: refunds},
			cost{hasHeader: true, hasRefund: refunds}, cost{hasRefund: refunds})
	}
	c := cost{usage: pick(g, "response_header", "response_metadata"), times: oneIn(g, 2, "100", "2", "0.5", pick(g, "2", "0"))}
	if c.plus = oneIn(g, 2, "3", "0.25", pick(g, "3", "0")); c.plus != "" {
		c.included = pick(g, "", "more", "more", "used")
	}
	c.hasFinal = c.usage == "response_metadata" && g.IntN(3) > 0
	if g.IntN(5) < 2 {
		c = cost{statuses: pick(g, []string{"401"}, []string{"401", "403"}, []string{"200", "403"}, []string{"4xx"})}
		c.resets = oneIn(g, 2, []string{"2xx"}, []string{"2xx", "500"})
		if c.resets != nil && c.statuses[0] == "4xx" {
			c.resets = []string{"200", "403"}
		}
	}
	c.estimate = pick[int64](g, 0, 0, 1, 1, 2, 3, 5)
	return c
}

// price returns an entry of prices that often fits the usual request.
func (g generator) price(r *route) price {
	p := price{when: map[string][]string{}, times: pick(g, "", "0", "0.1", "1", "4"), estimate: oneIn[int64](g, 2, 1, 2, 3)}
	for _, k := range oneOrTwo(g, r.keys...) {
		if p.when[k.name] = oneOrTwo(g, "ab", "ab", "ab", "cb", pick(g, "ac", "7", "a.test")); k.kind == fromAddress {
			p.when[k.name] = oneOrTwo(g, addresses...)
		} else if k.ignoresCase {
			p.when[k.name][0] = strings.ToUpper(p.when[k.name][0])
		}
	}
	if r.cost.plus != "" {
		p.plus = pick(g, "", "0", "0.5", "5")
	}
	if p.times == "" && p.plus == "" {
		p.estimate = cmp.Or(p.estimate, 1)
	}
	return p
}

// simplerRoute has the simplifications of a policy that shrink tries beside simplerPolicy.
var simplerRoute = func() (all []func(*policy)) {
	for _, simplify := range []func(*route){
		func(r *route) { r.match = r.match[min(1, len(r.match)):] },
		func(r *route) { r.match = r.match[:max(0, len(r.match)-1)] },
		func(r *route) { r.except = r.except[min(1, len(r.except)):] },
		func(r *route) { r.except = r.except[:max(0, len(r.except)-1)] },
		func(r *route) { r.cost = cost{} },
		func(r *route) { r.cost.estimate = 0 },
		func(r *route) { r.cost.times = "" },
		func(r *route) { r.cost.plus, r.cost.resets = "", nil },
		func(r *route) { r.cost.prices = nil },
		func(r *route) { r.cost.included, r.cost.hasFinal = "", false },
		func(r *route) { r.beforeAuth = "" },
	} {
		all = append(all, func(p *policy) {
			if p.route != nil {
				simplify(p.route)
			}
		})
	}
	return all
}()
