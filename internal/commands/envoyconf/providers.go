package envoyconf

import (
	"fmt"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"
)

const (
	// PayloadField names the key of the metadata to which a JWT provider writes its claims.
	PayloadField = "payload_in_metadata"
	// UsualPayload is the key that generate gives a provider, unless another provider has it already.
	UsualPayload = "payload"
)

// Provider is a provider of a jwt_authn filter.
type Provider struct {
	Name string
	Node *yaml.Node
	// position is that of its filter, and config has the fields of that filter.
	position int
	config   *yaml.Node
}

// ProvidersOf returns the providers of some filters, in the order of the file.
func ProvidersOf(filters []*Filter) (all []Provider) {
	for position, f := range filters {
		for _, c := range f.configs {
			providers := Get(c.Fields, "providers")
			for i := 1; c.Kind == "jwt_authn" && providers != nil && i < len(providers.Content); i += 2 {
				if node := providers.Content[i]; node.Kind == yaml.MappingNode {
					all = append(all, Provider{providers.Content[i-1].Value, node, position, c.Fields})
				}
			}
		}
	}
	return all
}

// Key returns where the provider writes its claims, "" if it does not.
func (p Provider) Key() string { return GetText(p.Node, PayloadField) }

// MayHaveOurKey tells whether generate can have written the key. Istio writes the usual one into providers of its own.
func (p Provider) MayHaveOurKey() bool {
	return p.Key() == Generated || p.Key() == UsualPayload && !strings.HasPrefix(p.Name, "origins-")
}

// Follows tells whether Envoy can verify a token of p after another token of the same request, which is from earlier.
// If the two providers have one key, the claims of p replace the others.
func (p Provider) Follows(earlier Provider) bool {
	if p.place() == earlier.place() {
		return false
	}
	if p.config != earlier.config {
		return p.position > earlier.position
	}
	for _, all := range FindAll(p.config, "requires_all") {
		var names []string
		for _, name := range FindAll(all, "provider_name") {
			names = append(names, name.Value)
		}
		if i := slices.Index(names, earlier.Name); i >= 0 && slices.Contains(names[i:], p.Name) {
			return true
		}
	}
	return p.triesEveryToken() && p.place() < earlier.place()
}

// place names where the provider looks for its token. Envoy finds tokens in the order of these names, and with
// allow_missing verifies them in reverse.
func (p Provider) place() string {
	for rank, names := range [][]string{
		HeaderNames(Items(Get(p.Node, "from_headers")), "name"),
		HeaderNames(Items(Get(p.Node, "from_params"))),
		HeaderNames(Items(Get(p.Node, "from_cookies"))),
	} {
		if names != nil {
			return fmt.Sprint(rank, " ", slices.Min(names))
		}
	}
	return "0 authorization"
}

// triesEveryToken tells whether the provider's filter has a requirement that is only allow_missing. Inside
// requires_any, Envoy comes to that after all providers have failed.
func (p Provider) triesEveryToken() bool {
	requirements := FindAll(p.config, "requires")
	if byName := Get(p.config, "requirement_map"); byName != nil {
		requirements = append(requirements, byName.Content...)
	}
	return slices.ContainsFunc(requirements, func(n *yaml.Node) bool {
		return Get(n, "allow_missing") != nil || Get(n, "allow_missing_or_failed") != nil
	})
}

// PayloadReader names a filter or a route that reads the claims in UsualPayload, and is "" if the file shows none.
func PayloadReader(filters []*Filter, routes *yaml.Node) string {
	return claimsReader(filters, routes, func(n *yaml.Node) bool { return hasValue(n, UsualPayload) })
}

// NamespaceReader is the same for one that gets the claims under every key: an external service, a script with a loop,
// or a format string.
func NamespaceReader(filters []*Filter, routes *yaml.Node) string {
	return claimsReader(filters, routes, func(n *yaml.Node) bool {
		isListed := func(field string) bool {
			return slices.ContainsFunc(FindAll(n, field), func(list *yaml.Node) bool { return hasValue(list, JWTFilter) })
		}
		return isListed("metadata_context_namespaces") || isListed("forwarding_namespaces") ||
			hasValue(n, "pairs(") || hasValue(n, "("+JWTFilter+")")
	})
}

func claimsReader(filters []*Filter, routes *yaml.Node, reads func(*yaml.Node) bool) string {
	for _, f := range usersFilters(filters) {
		if f.own.Kind != "jwt_authn" && hasValue(f.Node, JWTFilter) && reads(f.Node) {
			return "the filter " + f.Name
		}
	}
	if hasValue(routes, JWTFilter) && reads(routes) {
		return "a route"
	}
	return ""
}

// SharedPayloadRemedy is for what SharedPayload finds.
const SharedPayloadRemedy = "up to 0.12.0, generate added payload_in_metadata: payload to every provider, and " +
	"--remove leaves it. Delete it from each provider that must not be trusted there, and generate again"

// SharedPayload describes what cannot tell the claims of several providers apart, and is "" if nothing does. A file
// does not show whether its author or an earlier release has given them one key.
func SharedPayload(filters []*Filter, routes *yaml.Node) string {
	var names, sharing []string
	for _, p := range ProvidersOf(filters) {
		if p.Key() != "" {
			names = append(names, p.Name)
		}
		if p.Key() == UsualPayload && p.MayHaveOurKey() {
			sharing = append(sharing, p.Name)
		}
	}
	if len(names) < 2 || sharing == nil {
		return ""
	}
	ofAny := func(names []string) string {
		return ", which has the claims of any of the JWT providers " + strings.Join(slices.Sorted(slices.Values(names)), ", ")
	}
	if reader := NamespaceReader(filters, routes); reader != "" {
		return reader + " reads payload and all other metadata of jwt_authn" + ofAny(names)
	}
	if len(sharing) < 2 {
		return ""
	}
	if reader := PayloadReader(filters, routes); reader != "" {
		return reader + " reads the metadata payload" + ofAny(sharing)
	}
	if i := slices.IndexFunc(filters, (*Filter).runsUnseenCode); i >= 0 {
		return "the filter " + filters[i].Name + " may read the metadata payload" + ofAny(sharing)
	}
	return ""
}
