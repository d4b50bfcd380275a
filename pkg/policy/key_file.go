package policy

import (
	"cmp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/honestlimit/ratelimit/internal/base/yamlfile"
	"github.com/honestlimit/ratelimit/internal/policy/match"
)

// The sources of a key. Those without a field can stand alone, as in {client: client_address}.
var (
	plainSources = []match.Source{match.ClientAddress, match.MTLSIdentity, match.Host}
	keySources   = []string{
		string(match.Header), string(match.Claim), string(match.ClientAddress), string(match.MTLSIdentity),
		string(match.Host), string(match.PathParam), string(match.Query), string(match.Cookie), string(match.Metadata),
	}
)

const (
	ipv4Prefix, ipv6Prefix = "ipv4_prefix", "ipv6_prefix"
	networkExample         = "per: {network: {client_address: true, ipv4_prefix: 24, ipv6_prefix: 48}}"
)

// keys reads per. The alternatives of s must have been read.
func (m *mapping) keys(s *match.Spec) {
	per, ok := m.child("per", "{tenant: {header: x-tenant}}")
	if !ok || per.rejectUnnamedKey() {
		return
	}
	for i, name := range per.names() {
		f := per.Fields[name]
		if name == RouteKey || i == 16 {
			m.Fault(f.Key, "per can have up to 16 keys, and none that is called %s", RouteKey)
		}
		if (name == ipv4Prefix || name == ipv6Prefix) && f.Value.ShortTag() == "!!int" {
			m.Fault(f.Key, "%s belongs inside a key, as in %s", name, networkExample)
			continue
		}
		if name == ignoreCase && f.Value.ShortTag() == "!!bool" {
			m.Fault(f.Key, "%s belongs inside a key, as in per: {user: {header: x-user, ignore_case: true}}", name)
			continue
		}
		k := m.key(f.Value)
		k.Name, k.IfMissing = m.formed(f.Key, "a key of per", nameForm), cmp.Or(k.IfMissing, match.MissingDeny)
		lacksIt := func(a match.Alternative) bool { return !slices.Contains(a.Path.Parameters(), k.Field) }
		if k.Source == match.PathParam && k.Field != "" && slices.ContainsFunc(s.Alternatives, lacksIt) {
			m.Fault(f.Value, "path_param needs {%s} in the path of every alternative of match: add it, "+
				"or move the other alternatives to a policy of their own", yamlfile.Clip(k.Field))
		}
		s.Keys = append(s.Keys, k)
	}
}

// keyExamples has a whole per for each source.
var keyExamples = map[match.Source]string{
	match.Header:        "{tenant: {header: x-tenant}}",
	match.Claim:         "{user: {jwt_claim: sub}}",
	match.Query:         "{key: {query: api_key}}",
	match.Cookie:        "{session: {cookie: session}}",
	match.PathParam:     "{item: {path_param: id}}",
	match.Metadata:      `{user: {metadata: "namespace:key"}}`,
	match.ClientAddress: "{client: client_address}",
	match.MTLSIdentity:  "{caller: mtls_identity}",
	match.Host:          "{site: host}",
}

// rejectUnnamedKey reports a source that stands directly in per, as in {header: x-tenant}, and tells whether there is
// one. A valid key may have the name of a source, as in {host: host}.
func (m *mapping) rejectUnnamedKey() (found bool) {
	for _, name := range keySources {
		f, exists := m.Fields[name]
		if !exists || f.Value.Kind == yaml.MappingNode {
			continue
		}
		if !slices.Contains(plainSources, match.Source(yamlfile.Keyword(f.Value.Value))) {
			m.Fault(f.Key, "a key of per needs a name in front of its source %s, as in per: %s",
				name, keyExamples[match.Source(name)])
			found = true
		}
	}
	return found
}

// key reads one key, except for its name.
func (r *reader) key(n *yaml.Node) (k match.Key) {
	if source := match.Source(yamlfile.Keyword(n.Value)); slices.Contains(plainSources, source) {
		return match.Key{Attribute: match.Attribute{Source: source}}
	}
	const examples = "{header: x-tenant} or {jwt_claim: sub}, or else host, client_address or mtls_identity"
	m, ok := r.mapping(n, "a key of per", examples)
	if !ok {
		return k
	}
	name := m.Only("a key has one source", keySources...)
	switch k.Source = match.Source(name); k.Source {
	case match.Header:
		k.Attribute = m.header(m.Get(name))
	case match.Claim:
		k.ClaimName, k.Field = m.claim(name)
	case match.Query:
		k.Attribute = m.parameter(m.Get(name))
	case match.Cookie:
		k.Field = m.formed(m.Get(name), name, cookieForm)
	case match.PathParam:
		k.Field = m.formed(m.Get(name), name, nameForm)
	case match.Metadata:
		k.Field = m.metadataField(m.Get(name), name)
	case "", match.ClientAddress, match.MTLSIdentity, match.Host, match.ClaimValues, match.MetadataValues,
		match.ResponseHeader, match.ResponseMetadata:
		if name != "" && !m.Flag(name) || !slices.ContainsFunc(keySources, m.Has) {
			m.Fault(n, "a key of per needs a source, like %s", examples)
		}
	}
	k.IfMissing = match.IfMissing(m.Choice("if_missing",
		string(match.MissingDeny), string(match.MissingShare), string(match.MissingSkip)))
	k.SaysIfMissing, k.Shared = k.IfMissing != "", m.Flag("shared")
	if k.Source == match.Header && k.Field == "x-forwarded-for" && !k.Shared && !isConfirmed(m.Get(name)) {
		m.mistakeAt(m.Get(name), "a client can write any x-forwarded-for, and gets a new bucket for each value. Use "+
			"client_address, with xff_num_trusted_hops in Envoy if a proxy is ahead of it, unless your edge overwrites "+
			"the header. To confirm, write !!str x-forwarded-for")
	}
	if k.Source == match.ClientAddress {
		m.Refuse("has no effect on client_address, which is compared as an address: remove it", ignoreCase)
		k.Prefixes.IPv4 = m.prefixLength(ipv4Prefix, 32, match.DefaultIPv4Prefix)
		k.Prefixes.IPv6 = m.prefixLength(ipv6Prefix, 128, match.DefaultIPv6Prefix)
	} else {
		k.IgnoreCase = m.Flag(ignoreCase)
		m.Refuse("needs the source client_address, as in "+networkExample, ipv4Prefix, ipv6Prefix)
	}
	m.Done()
	return k
}

// prefixLength returns 0 for the default, so that writing it changes neither buckets nor hashes.
func (m *mapping) prefixLength(name string, longest, usual int64) int {
	if bits := m.Integer(name, 1, longest, usual); bits != usual {
		return int(bits)
	}
	return 0
}

// claim reads the name of a claim, or the list of names that leads to it. It returns that for people, and as a field.
func (m *mapping) claim(name string) (text, field string) {
	if m.Get(name).Kind != yaml.SequenceNode {
		text = m.formed(m.Get(name), name, lineForm)
		return text, match.ClaimField(text)
	}
	var names []string
	for _, n := range m.List(name, "name", 8) {
		names = append(names, m.formed(n, name, lineForm))
	}
	return strings.Join(names, "."), match.ClaimPointer(names)
}
