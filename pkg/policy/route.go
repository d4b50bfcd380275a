package policy

import (
	"cmp"
	"maps"
	"net/netip"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"go.yaml.in/yaml/v3"

	"github.com/honestlimit/ratelimit/pkg/limit"
)

// RouteKey is the key of the first entry of a derived descriptor. Its value is the endpoint id.
const RouteKey = "endpoint_id"

// MissingValue stands for a key that a request lacks, if such requests share a bucket.
const MissingValue = "(missing)"

// Route has the fields match, per and cost of a policy: which HTTP requests it covers, and where Envoy finds their keys
// and costs. The descriptor of the policy is derived from it: RouteKey, and then the Keys.
type Route struct {
	// Hosts are in lower case, and may begin with "*.". No host matches two of them. None means all.
	Hosts []string
	// Path has no slash at its end, unless it is the exact path "/". It is empty for all paths.
	Path     string
	IsPrefix bool
	// Methods has HEAD if it has GET. None means all.
	Methods []string
	// Headers must all have these values. Their names are in lower case.
	Headers []Entry
	// Keys are sorted by name.
	Keys []Key
	Cost Cost
}

// String shows which requests r covers, as in "POST api.example.com /ocr/** x-plan=free".
func (r *Route) String() string {
	parts := []string{strings.Join(r.Methods, ","), strings.Join(r.Hosts, ","), r.Path}
	if r.IsPrefix {
		parts[2] += "/**"
	}
	for _, h := range r.Headers {
		parts = append(parts, h.Key+"="+strconv.Quote(h.Value))
	}
	return cmp.Or(strings.Join(slices.DeleteFunc(parts, func(s string) bool { return s == "" }), " "), "all requests")
}

// KeySource is where the value of a Key comes from, as a policy file spells it.
type KeySource string

// The sources.
const (
	FromHeader        KeySource = "header"
	FromClaim         KeySource = "jwt_claim"
	FromClientAddress KeySource = "client_address"
	FromMTLS          KeySource = "mtls_identity"
)

// IfMissing says what happens to a request without a value for a Key, as a policy file spells it.
type IfMissing string

// The choices: deny the request, count all such requests in one bucket, or do not apply the policy.
const (
	MissingDeny  IfMissing = "deny"
	MissingShare IfMissing = "share"
	MissingSkip  IfMissing = "skip"
)

// Key is one entry of per. Each of its values has a bucket.
type Key struct {
	Name   string
	Source KeySource
	// Field is the name of the header or claim.
	Field     string
	IfMissing IfMissing
	// Shared keeps the key out of the bucket's name. It is then only for overrides.
	Shared bool
}

// String names the source, as in "header x-tenant".
func (k Key) String() string { return strings.TrimSpace(string(k.Source) + " " + k.Field) }

// Cost says where Envoy finds the cost of a request. With the zero value each costs 1.
type Cost struct {
	// Header is a request header, and RefundHeader a response header with what was not used.
	Header, RefundHeader string
	// ResponseHeader or ResponseMetadata, which is "namespace:key", has the usage after the response.
	ResponseHeader, ResponseMetadata string
}

// IsReported tells whether the cost is known only after the response.
func (c Cost) IsReported() bool { return c.ResponseHeader != "" || c.ResponseMetadata != "" }

// Routed returns the policy from whose Route a descriptor is derived, nil if there is none. A more specific policy may
// still match the descriptor.
func (d *Domain) Routed(descriptor []Entry) *Policy {
	if len(d.routed) == 0 || len(descriptor) == 0 {
		return nil
	}
	p := d.routed[descriptor[0].Value]
	if p == nil || !slices.EqualFunc(p.Pattern, descriptor, func(m Matcher, e Entry) bool { return m.key == e.Key }) {
		return nil
	}
	return p
}

// Normalize rewrites the values of a descriptor of r to those that name its bucket. Doing so twice changes nothing. It
// returns a key without a value, unless there is none or such requests share a bucket. One that skips the policy wins.
func (r *Route) Normalize(descriptor []Entry) (missing *Key) {
	for i := range r.Keys {
		switch k, value := &r.Keys[i], &descriptor[1+i].Value; {
		case *value == "" && k.IfMissing == MissingShare:
			*value = MissingValue
		case *value == "":
			if missing == nil || k.IfMissing == MissingSkip {
				missing = k
			}
		case !utf8.ValidString(*value): // Envoy's metadata could not hold it.
			*value = strconv.Quote(*value)
		case k.Source == FromClientAddress:
			*value = clientOf(*value)
		}
	}
	return missing
}

// clientOf returns the /64 of an IPv6 address, because one client usually has all of it, and an IPv4 address as such.
// It drops a port.
func clientOf(text string) string {
	withPort, err := netip.ParseAddrPort(text)
	address := withPort.Addr()
	if err != nil {
		address, err = netip.ParseAddr(text)
	}
	switch {
	case err != nil:
		return text
	case address.Unmap().Is4():
		return address.Unmap().String()
	default:
		return netip.PrefixFrom(address.WithZone(""), 64).Masked().String()
	}
}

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
		p.Pattern = m.pattern()
		return
	}
	r := &Route{Keys: m.keys(), Cost: m.cost()}
	if match, ok := m.child("match", "{path_prefix: /ocr, methods: [POST]}"); ok {
		r.Hosts, r.Methods, r.Headers = match.hosts(), match.methods(), match.headers()
		r.Path, r.IsPrefix = match.path()
		match.done()
	}
	p.Route, p.Pattern = r, Pattern{{key: RouteKey, kind: exactValue, text: p.Endpoint.ID}}
	for _, k := range r.Keys {
		p.Pattern = append(p.Pattern, Matcher{key: k.Name, kind: anyValue, shared: k.Shared})
	}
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

func (m *mapping) headers() (all []Entry) {
	if headers, ok := m.child("headers", "{x-plan: free}"); ok {
		for _, name := range headers.names() {
			f := headers.fields[name]
			if strings.EqualFold(name, "host") {
				m.fault(f.key, "Envoy does not expose host as a header: use hosts")
			}
			all = append(all, Entry{strings.ToLower(m.formed(f.key, "a header", nameForm)), m.formed(f.value, name, lineForm)})
		}
	}
	return all
}

func (m *mapping) path() (text string, isPrefix bool) {
	name := m.only("keep one, or write two policies", "path", "path_prefix")
	if name == "" {
		return "", false
	}
	text, isPrefix = path.Clean("/"+m.formed(m.get(name), name, pathForm)), name == "path_prefix"
	if isPrefix && text == "/" {
		return "", false
	}
	return text, isPrefix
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
