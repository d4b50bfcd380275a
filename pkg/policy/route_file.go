package policy

import (
	"cmp"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/honestlimit/ratelimit/internal/match"
	"github.com/honestlimit/ratelimit/pkg/limit"
)

// form is what a text in a policy file must look like.
type form struct {
	*regexp.Regexp
	want string
}

var (
	hostForm = form{
		regexp.MustCompile(`^(\*\.)?([\w-]+\.)*[\w-]+\.?$`),
		"a hostname like api.example.com or *.example.com, without scheme and port",
	}
	pathForm = form{
		regexp.MustCompile(`^/([\w.~!$&'()+,=:@/-]|%(20|[89a-fA-F][[:xdigit:]]))*$`),
		"a path like /ocr, without wildcards or a query. Percent-encode only spaces and non-ASCII characters",
	}
	methodForm   = form{regexp.MustCompile(`^[A-Za-z-]{1,20}$`), "a method like POST"}
	nameForm     = form{regexp.MustCompile(`^[\w.-]+$`), "a name of letters, digits, dots, underscores and hyphens"}
	metadataForm = form{regexp.MustCompile(`^[\w.-]+(:[\w.-]+)+$`), "namespace:key, like io.envoy.ai_gateway:tokens"}
	lineForm     = form{regexp.MustCompile(`^\PC+$`), "text without control characters"}
)

// formed reads n as a text of a form. It is empty if n is nil or invalid.
func (r *reader) formed(n *yaml.Node, name string, f form) string {
	if n == nil {
		return ""
	}
	switch text, ok := r.textOf(n, name); {
	case !ok:
	case len(text) > maxKeyLength:
		r.fault(n, "%s has %d bytes, want at most %d", name, len(text), maxKeyLength)
	case !f.MatchString(text):
		r.fault(n, "%s is %s, want %s", name, quote(text), f.want)
	default:
		return text
	}
	return ""
}

func (m *mapping) headerName(name string) string {
	return strings.ToLower(m.formed(m.get(name), name, nameForm))
}

// child reads a field that is a mapping. It returns false if that is absent or invalid.
func (m *mapping) child(name, example string) (*mapping, bool) {
	if n := m.get(name); n != nil {
		return m.mapping(n, name, example)
	}
	return nil, false
}

// names returns the keys of a mapping whose keys the author chooses, sorted.
func (m *mapping) names() []string { return slices.Sorted(maps.Keys(m.fields)) }

// requests reads which requests the policy covers: its descriptor, or a Route from which that is derived.
func (m *mapping) requests(p *Policy) {
	if m.has("descriptor") || !m.has("match") && !m.has("per") && !m.has("cost") {
		m.refuse("is an alternative to descriptor: remove one of them", "match", "per", "cost")
		m.refuse("needs match or per in place of descriptor. With a descriptor, the position of your filter decides",
			"before_auth")
		p.Pattern = m.pattern()
		return
	}
	r := &Route{Keys: m.keys(), Cost: m.cost()}
	s := &match.Spec{ID: p.Endpoint.ID, Alternatives: m.alternatives(), Cost: r.Cost.spec()}
	s.BeforeAuth, s.SaysBeforeAuth = m.flag("before_auth"), m.has("before_auth")
	r.describe(&s.Alternatives[0])
	p.Route, p.spec = r, match.Attach(s)
	p.Pattern = Pattern{{key: RouteKey, kind: exactValue, text: p.Endpoint.ID}}
	for _, k := range r.Keys {
		p.Pattern = append(p.Pattern, Matcher{key: k.Name, kind: anyValue, shared: k.Shared})
		s.Keys = append(s.Keys, match.Key{Name: k.Name, Attribute: match.Attribute{
			Source: match.Source(k.Source), Field: k.Field,
		}})
	}
	if s.BeforeAuth && s.HasKey(match.Claim) {
		m.fault(m.get("before_auth"), "a jwt_claim is known only after authentication: "+
			"remove before_auth, or use client_address or a header")
	}
}

// describe fills in the exported fields that say which requests a policy covers.
func (r *Route) describe(a *match.Alternative) {
	r.Hosts, r.Path, r.IsPrefix, r.Methods = a.Hosts, a.Path.Text, a.Path.IsPrefix, a.Methods
	for _, c := range a.Conditions {
		r.Headers = append(r.Headers, Entry{c.Field, c.Values[0]})
	}
}

func (c Cost) spec() match.Cost {
	attribute := func(source match.Source, field string) match.Attribute {
		if field == "" {
			return match.Attribute{}
		}
		return match.Attribute{Source: source, Field: field}
	}
	return match.Cost{
		Header: attribute(match.Header, c.Header), Refund: attribute(match.ResponseHeader, c.RefundHeader),
		Usage: cmp.Or(
			attribute(match.ResponseHeader, c.ResponseHeader), attribute(match.ResponseMetadata, c.ResponseMetadata)),
	}
}

// alternatives reads match. There is always at least one.
func (m *mapping) alternatives() []match.Alternative {
	fields, ok := m.child("match", "{path_prefix: /ocr, methods: [POST]}")
	if !ok {
		return []match.Alternative{{}}
	}
	defer fields.done()
	return []match.Alternative{{
		Hosts: fields.hosts(), Methods: fields.methods(), Conditions: fields.headers(), Path: fields.path(),
	}}
}

func (m *mapping) hosts() []string {
	var all []string
	for _, n := range m.list("hosts", "host", 64) {
		all = append(all, strings.TrimSuffix(strings.ToLower(m.formed(n, "a host", hostForm)), "."))
	}
	return slices.DeleteFunc(slices.Compact(slices.Sorted(slices.Values(all))), func(host string) bool {
		return slices.ContainsFunc(all, func(other string) bool {
			suffix, isWildcard := strings.CutPrefix(other, "*")
			return isWildcard && other != host && strings.HasSuffix(host, suffix)
		})
	})
}

func (m *mapping) methods() (all []string) {
	for _, n := range m.list("methods", "method", 12) {
		all = append(all, strings.ToUpper(m.formed(n, "a method", methodForm)))
	}
	if slices.Contains(all, "GET") { // Most servers do the same work for HEAD.
		all = append(all, "HEAD")
	}
	slices.Sort(all)
	return slices.Compact(all)
}

func (m *mapping) headers() (all []match.Condition) {
	if headers, ok := m.child("headers", "{x-plan: free}"); ok {
		for _, name := range headers.names() {
			f := headers.fields[name]
			if strings.EqualFold(name, "host") {
				m.fault(f.key, "Envoy does not expose host as a header: use hosts")
			}
			header := match.Attribute{Source: match.Header, Field: strings.ToLower(m.formed(f.key, "a header", nameForm))}
			all = append(all, match.Condition{Attribute: header, Values: []string{m.formed(f.value, name, lineForm)}})
		}
	}
	return all
}

func (m *mapping) path() match.Path {
	name := m.only("keep one, or write two policies", "path", "path_prefix")
	if name == "" {
		return match.Path{}
	}
	return match.NewPath(path.Clean("/"+m.formed(m.get(name), name, pathForm)), name == "path_prefix")
}

func (m *mapping) keys() (keys []Key) {
	per, ok := m.child("per", "{tenant: {header: x-tenant}}")
	if !ok {
		return nil
	}
	for i, name := range per.names() {
		f := per.fields[name]
		if name == RouteKey || i == 16 {
			m.fault(f.key, "per can have up to 16 keys, and none that is called %s", RouteKey)
		}
		k := m.key(f.value)
		k.Name, k.IfMissing = m.formed(f.key, "a key of per", nameForm), cmp.Or(k.IfMissing, MissingDeny)
		keys = append(keys, k)
	}
	return keys
}

func (r *reader) key(n *yaml.Node) (k Key) {
	if source := KeySource(keyword(n.Value)); source == FromClientAddress || source == FromMTLS {
		return Key{Source: source}
	}
	const examples = "{header: x-tenant} or {jwt_claim: sub}, or else client_address or mtls_identity"
	m, ok := r.mapping(n, "a key of per", examples)
	if !ok {
		return Key{}
	}
	sources := []string{string(FromHeader), string(FromClaim), string(FromClientAddress), string(FromMTLS)}
	name := m.only("a key has one source", sources...)
	switch k.Source = KeySource(name); k.Source {
	case FromHeader:
		if k.Field = m.headerName(name); k.Field == "host" {
			m.fault(n, "Envoy does not expose host as a header: write a policy with match.hosts for each host")
		}
	case FromClaim:
		k.Field = m.formed(m.get(name), name, lineForm)
	default:
		if name != "" && !m.flag(name) || !slices.ContainsFunc(sources, m.has) {
			m.fault(n, "a key of per needs a source, like %s", examples)
		}
	}
	k.IfMissing = IfMissing(m.choice("if_missing", string(MissingDeny), string(MissingShare), string(MissingSkip)))
	k.Shared = m.flag("shared")
	m.done()
	return k
}

func (m *mapping) cost() Cost {
	cost, ok := m.child("cost", "{header: x-pages}")
	if !ok {
		return Cost{}
	}
	cost.only("a cost has one source", "header", "response_header", "response_metadata")
	c := Cost{
		Header: cost.headerName("header"), RefundHeader: cost.headerName("refund_header"),
		ResponseHeader:   cost.headerName("response_header"),
		ResponseMetadata: m.formed(cost.get("response_metadata"), "response_metadata", metadataForm),
	}
	if c.IsReported() {
		cost.refuse("needs a cost that is charged before the response: remove it", "refund_header")
	} else if m.has(running) {
		cost.refuse("is ignored beside running: put running into a second policy with the same match", "refund_header")
	}
	cost.done()
	return c
}

// routedCharging returns when a policy with a Route is charged. A cost from the response implies after_response.
func (m *mapping) routedCharging(cost Cost, written limit.Charging) limit.Charging {
	if m.has("charge") && cost.IsReported() != (written == limit.AfterResponse) {
		m.fault(m.get("charge"), "charge: after_response and a cost with response_header or response_metadata "+
			"belong together: change cost, or remove charge")
	}
	if cost.IsReported() {
		return limit.AfterResponse
	}
	return written
}
