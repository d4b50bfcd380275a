package envoyconf

import (
	"cmp"
	"regexp"

	"go.yaml.in/yaml/v3"
)

// The kinds of HTTP filters that reject a request for who has sent it. A kind is the package of a filter's type.
// The stage for before_auth belongs in front of all of them.
var (
	// Authenticating are the kinds that exist for this purpose.
	Authenticating = []string{"api_key_auth", "basic_auth", "ext_authz", "jwt_authn", "oauth2"}
	// MaybeAuthenticating are the kinds that do so or not, depending on their rules or their program.
	MaybeAuthenticating = []string{"dynamic_modules", "ext_proc", "golang", "lua", "rbac", "wasm"}
)

// The kinds of HTTP filters that the late stage belongs in front of.
var (
	// Caching are the kinds that send a request to the backend themselves, past all later filters.
	Caching = []string{"cache", "cache_v2"}
	// Signing are the kinds that put a signature or a credential for the backend into a header.
	Signing = []string{"aws_lambda", "aws_request_signing", "credential_injector"}
)

// Config is one configuration of an HTTP filter of the user's.
type Config struct {
	// Kind is the filter's package, such as "jwt_authn", or Unknown.
	Kind string
	// Fields is nil if the file does not have it.
	Fields *yaml.Node
}

// Unknown is the kind of a type that is none of Envoy's HTTP filters.
const Unknown = "unknown"

var filterKind = regexp.MustCompile(`^(?:.*/)?envoy\.(?:extensions\.)?filters\.http\.(\w+)`)

// KindOf returns the kind in the type or the usual name of a filter.
func KindOf(typeURL string) string {
	if parts := filterKind.FindStringSubmatch(typeURL); parts != nil {
		return parts[1]
	}
	return Unknown
}

// configsBelow returns the configurations of filters at any depth: a composite filter or a route can have several.
func configsBelow(n *yaml.Node) (found []Config) {
	Walk(n, func(n *yaml.Node) {
		typeURL, config := Unpack(n)
		if kind := KindOf(typeURL); kind != Unknown && kind != "composite" {
			found = append(found, Config{kind, cmp.Or(config, n)})
		}
		for _, typeURL := range Items(Get(n, "config_discovery", "type_urls")) {
			found = append(found, Config{Kind: KindOf(typeURL.Value)})
		}
	})
	return found
}

// ConfigsOf returns what an element of http_filters runs.
func ConfigsOf(element *yaml.Node) []Config {
	if found := configsBelow(element); found != nil {
		return found
	}
	if Get(element, "typed_config") == nil {
		return []Config{{Kind: KindOf(GetText(element, "name"))}}
	}
	return []Config{{Kind: Unknown}}
}
