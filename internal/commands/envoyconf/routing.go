package envoyconf

import (
	"cmp"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/honestlimit/ratelimit/internal/policy/match"
)

// matcher selects requests: those of a route, of a rule of jwt_authn, or of a health_check filter.
type matcher struct {
	name string
	// node is the route or the rule.
	node *yaml.Node
	// path is a prefix, a whole path, or a path that regex matches.
	path     string
	isPrefix bool
	regex    *regexp.Regexp
	methods  []string
	// regexStart is the text with which all paths begin that regex matches.
	regexStart string
	// isConditional tells whether it also tests something else, such as a header.
	isConditional bool
}

// newMatcher reads the match of a route or a rule.
func newMatcher(n *yaml.Node) *matcher {
	fields := Get(n, "match")
	m := &matcher{node: n, path: GetText(fields, "path")}
	switch {
	case m.path != "":
	case Get(fields, "safe_regex") != nil:
		m.setRegex(GetText(fields, "safe_regex", "regex"))
	case Get(fields, "path_separated_prefix") != nil:
		m.path, m.isPrefix = GetText(fields, "path_separated_prefix"), true
		m.regex, _ = regexp.Compile("^" + regexp.QuoteMeta(m.path) + "(/|$)")
		m.regexStart = m.path
	default:
		m.path, m.isPrefix = cmp.Or(GetText(fields, "prefix"), "/"), true
		m.isConditional = Get(fields, "prefix") == nil
	}
	for _, name := range []string{"query_parameters", "runtime_fraction", "grpc", "tls_context", "dynamic_metadata"} {
		m.isConditional = m.isConditional || Get(fields, name) != nil
	}
	m.addHeaders(Items(Get(fields, "headers")))
	return m
}

func (m *matcher) setRegex(expression string) {
	m.path, m.isPrefix, m.regex = RegexSample(expression), false, CompileRegex(expression)
	m.regexStart = ""
	if unanchored, err := regexp.Compile(fromRE2.Replace(expression)); err == nil {
		m.regexStart, _ = unanchored.LiteralPrefix()
	}
}

// isProxied tells whether a route may lead to a backend. Envoy makes no call for a redirect or a direct response.
func (m *matcher) isProxied() bool { return m.node == nil || Get(m.node, "route") != nil }

// clusters returns those that a route names.
func (m *matcher) clusters() (names []string) {
	for _, weighted := range Items(Get(m.node, "route", "weighted_clusters", "clusters")) {
		names = append(names, GetText(weighted, "name"))
	}
	return append(names, GetText(m.node, "route", "cluster"))
}

// start returns the text with which the paths of all its requests begin.
func (m *matcher) start() string {
	if m.regex != nil {
		return m.regexStart
	}
	return m.path
}

// addHeaders reads header matchers.
func (m *matcher) addHeaders(headers []*yaml.Node) {
	for _, h := range headers {
		name := GetText(h, "name")
		exact := cmp.Or(GetText(h, "string_match", "exact"), GetText(h, "exact_match"))
		prefix := cmp.Or(GetText(h, "string_match", "prefix"), GetText(h, "prefix_match"))
		regex := cmp.Or(GetText(h, "string_match", "safe_regex", "regex"), GetText(h, "safe_regex_match", "regex"))
		switch {
		case IsTrue(h, "invert_match"):
			m.isConditional = true
		case name == ":method" && exact != "":
			m.methods = []string{exact}
		case name == ":path" && m.node == nil && exact+prefix != "":
			m.path, _, _ = strings.Cut(exact+prefix, "?")
			m.isPrefix = prefix != ""
		case name == ":path" && m.node == nil && regex != "":
			m.setRegex(regex)
		default:
			m.isConditional = true
		}
	}
}

// request is a sample of what a client sends.
type request struct{ method, host, path string }

func (m *matcher) matches(r request) bool {
	switch {
	case m.methods != nil && !slices.Contains(m.methods, r.method):
		return false
	case m.regex != nil:
		return strings.HasPrefix(r.path, m.regexStart) && m.regex.MatchString(r.path)
	default:
		return r.path == m.path || m.isPrefix && strings.HasPrefix(r.path, m.path)
	}
}

// matcherList has routes or rules in their order. It finds the one for a request without trying them all.
type matcherList struct {
	all []*matcher
	// byStart has the ascending positions in all for each result of start.
	byStart map[string][]int
}

func (l *matcherList) add(m *matcher) {
	if l.byStart == nil {
		l.byStart = map[string][]int{}
	}
	l.byStart[m.start()] = append(l.byStart[m.start()], len(l.all))
	l.all = append(l.all, m)
}

// firstMatch returns the matcher that takes a request, or nil. The request meets only the conditions of one of them.
func (l *matcherList) firstMatch(r request, meets *matcher) (first *matcher) {
	position := len(l.all)
	for end := range len(r.path) + 1 {
		for _, i := range l.byStart[r.path[:end]] {
			if i > position {
				break
			}
			if m := l.all[i]; (!m.isConditional || m == meets) && m.matches(r) {
				first, position = m, i
			}
		}
	}
	return first
}

// cleanPath returns the path with one slash at its beginning and none at its end.
func (m *matcher) cleanPath() string { return "/" + strings.Trim(m.path, "/") }

// asAlternative returns what a policy would write for the requests.
func (m *matcher) asAlternative(hosts []string) *match.Alternative {
	path := match.NewLiteralPath(m.cleanPath(), m.isPrefix)
	return &match.Alternative{Hosts: hosts, Path: path, Methods: m.methods}
}

var plainPath = regexp.MustCompile(`^/$|^(/\.?[\w~-][\w.~-]*)+$`)

// asMapping returns the same as YAML, or "" if a policy cannot name just these requests.
func (m *matcher) asMapping(hosts []string) string {
	var fields []string
	if hosts != nil {
		fields = append(fields, `hosts: ["`+strings.Join(hosts, `", "`)+`"]`)
	}
	switch prefix := strings.TrimSuffix(m.path, "/"); {
	case m.isPrefix && prefix == "":
	case m.isPrefix && plainPath.MatchString(prefix):
		fields = append(fields, "path_prefix: "+prefix)
	case m.regex == nil && plainPath.MatchString(m.path):
		fields = append(fields, "path: "+m.path)
	default:
		return ""
	}
	if fields == nil {
		return ""
	}
	if m.methods != nil {
		fields = append(fields, "methods: ["+m.methods[0]+"]")
	}
	return "{" + strings.Join(fields, ", ") + "}"
}

// virtualHost has routes, and the route configuration that it belongs to.
type virtualHost struct {
	node, table *yaml.Node
	// hosts are its domains without ports and final dots. They are nil if a policy cannot name them all.
	hosts  []string
	routes matcherList
	// sharesHosts tells whether a policy for its hosts would also cover requests of another virtual host.
	sharesHosts bool
}

var plainHost = regexp.MustCompile(`^(\*\.)?[\w.-]+$`)

// virtualHostsBelow returns those at any depth.
func virtualHostsBelow(routes *yaml.Node) (all []*virtualHost) {
	Walk(routes, func(table *yaml.Node) {
		nodes := Items(Get(table, "virtual_hosts"))
		for _, n := range nodes {
			v := &virtualHost{node: n, table: table, hosts: hostsOf(n)}
			for _, route := range Items(Get(n, "routes")) {
				m := newMatcher(route)
				written := cmp.Or(GetText(route, "match", "safe_regex", "regex"), m.path)
				if len(nodes) > 1 {
					written += " of " + GetText(n, "name")
				}
				m.name = "route " + cmp.Or(GetText(route, "name"), written)
				v.routes.add(m)
			}
			all = append(all, v)
		}
	})
	return all
}

// hostsOrAny is virtualHostsBelow, but returns one route without a node for routes that are not in the files.
func hostsOrAny(routes *yaml.Node) []*virtualHost {
	if all := virtualHostsBelow(routes); all != nil {
		return all
	}
	unknown := &virtualHost{}
	unknown.routes.add(&matcher{path: "/", isPrefix: true})
	return []*virtualHost{unknown}
}

func hostsOf(host *yaml.Node) (hosts []string) {
	for _, domain := range Items(Get(host, "domains")) {
		name, _, _ := strings.Cut(strings.ToLower(domain.Value), ":")
		if name = strings.TrimSuffix(name, "."); !plainHost.MatchString(name) {
			return nil
		}
		hosts = append(hosts, name)
	}
	slices.Sort(hosts)
	return slices.Compact(hosts)
}

// hostIndex has the virtual hosts for each of their hosts.
type hostIndex map[string][]*virtualHost

// indexHosts also sets sharesHosts.
func indexHosts(all []*virtualHost) hostIndex {
	x := hostIndex{}
	for _, v := range all {
		v.sharesHosts = v.hosts == nil && len(all) > 1
		for _, host := range v.hosts {
			x[host] = append(x[host], v)
		}
	}
	for host, owners := range x {
		for _, v := range x.covering(host) {
			v.sharesHosts = v.sharesHosts || len(owners) > 1 || owners[0] != v
		}
	}
	return x
}

// covering returns the virtual hosts that have a host, or a wildcard for it.
func (x hostIndex) covering(host string) []*virtualHost {
	found := slices.Clip(x[host])
	for i := range len(host) {
		if host[i] == '.' {
			found = append(found, x["*"+host[i:]]...)
		}
	}
	return found
}

// isTakenFrom tells whether another virtual host gets the requests for a host that the domains of v match too.
func (x hostIndex) isTakenFrom(v *virtualHost, host string) bool {
	return !slices.Contains(v.hosts, host) && slices.ContainsFunc(x.covering(host), func(other *virtualHost) bool {
		return other != v && other.table == v.table
	})
}

// settings returns the most specific configuration that a route has for a filter, and whether the filter runs.
func (v *virtualHost) settings(route *matcher, f *Filter) (own *yaml.Node, isOn bool) {
	for _, level := range []*yaml.Node{route.node, v.node, v.table} {
		if fields := settingsAt(level, f); fields != nil {
			return fields, !IsTrue(fields, "disabled")
		}
	}
	return nil, !IsTrue(f.Node, "disabled")
}

// settingsAt returns the configuration that one level of the routes has for a filter, or nil.
func settingsAt(level *yaml.Node, f *Filter) *yaml.Node {
	fields := unwrap(Get(level, "typed_per_filter_config", f.Name)).Fields
	if wrapped := unwrap(Get(fields, "config")).Fields; wrapped != nil && !IsTrue(fields, "disabled") {
		return wrapped
	}
	return fields
}

// jwtRules returns the rules of a jwt_authn filter.
func (f *Filter) jwtRules() (rules []*matcher) {
	if f.own.Kind != "jwt_authn" {
		return nil
	}
	for _, rule := range Items(Get(f.own.Fields, "rules")) {
		m := newMatcher(rule)
		m.name = "rule " + m.path + " of " + f.Name
		rules = append(rules, m)
	}
	return rules
}

// mayProvide tells whether the filter may set an attribute, or demand it as a credential.
func (f *Filter) mayProvide(a match.Attribute) bool {
	switch {
	case a.Source == match.Claim:
		return f.own.Kind == "jwt_authn"
	case strings.HasPrefix(f.Name, Generated) || a == match.UserAgent:
		return false
	case a.Source == match.Metadata:
		return slices.Contains(authenticating, f.own.Kind) && strings.HasPrefix(a.Field, "envoy.filters.http."+f.own.Kind+":")
	case a.Source != match.Header:
		return false
	case f.own.Kind == "lua" || f.own.Kind == "header_mutation":
		return hasText(f.own.Fields, func(text string) bool { return strings.Contains(text, a.Field) })
	case !slices.Contains(authenticating, f.own.Kind):
		return false
	}
	allowed := Items(Get(f.own.Fields, "http_service", "authorization_response", "allowed_upstream_headers", "patterns"))
	mayBeAllowed := func(pattern *yaml.Node) bool {
		return Get(pattern, "exact") == nil && strings.HasPrefix(a.Field, strings.ToLower(GetText(pattern, "prefix")))
	}
	setsAny := Get(f.own.Fields, "grpc_service") != nil
	return setsAny || a.Field == "authorization" && f.own.Kind != "api_key_auth" ||
		slices.ContainsFunc(allowed, mayBeAllowed) || f.mentions(a.Field)
}

// opensPath tells whether a rule of jwt_authn makes the token optional for single paths, as is usual for probes. If it
// is optional below a prefix, anonymous clients are probably intended.
func (m *matcher) opensPath() bool {
	requires := Get(m.node, "requires")
	isOptional := slices.ContainsFunc(append(Items(Get(requires, "requires_any", "requirements")), requires),
		func(n *yaml.Node) bool {
			return Get(n, "allow_missing") != nil || Get(n, "allow_missing_or_failed") != nil
		})
	return isOptional && !m.isPrefix
}

// acts tells whether a filter does its work for a request of a route. The request meets the conditions of one matcher.
func (v *virtualHost) acts(f *Filter, route *matcher, r request, meets *matcher) bool {
	own, isOn := v.settings(route, f)
	ignoresRules := Get(own, "requirement_name") != nil || Get(f.own.Fields, "filter_state_rules") != nil
	if !isOn || f.own.Kind != "jwt_authn" || ignoresRules {
		return isOn
	}
	for _, rule := range f.rules {
		if !rule.matches(r) {
			continue
		}
		requires := Get(rule.node, "requires") != nil || Get(rule.node, "requirement_name") != nil
		if requires || !rule.isConditional || rule == meets {
			return requires && !rule.opensPath()
		}
	}
	return route.node == nil // A route that is not in the files may name a requirement.
}
