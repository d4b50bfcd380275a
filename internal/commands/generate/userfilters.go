package generate

import (
	"slices"

	"go.yaml.in/yaml/v3"

	"github.com/honestlimit/ratelimit/internal/commands/envoyconf"
)

// authenticating are the kinds that may reject a request for who has sent it.
var authenticating = slices.Concat(envoyconf.Authenticating, envoyconf.MaybeAuthenticating, []string{envoyconf.Unknown})

// runs tells whether an element of http_filters runs a filter of one of these kinds.
func runs(element *yaml.Node, kinds ...string) bool {
	return slices.ContainsFunc(envoyconf.ConfigsOf(element), func(f envoyconf.Config) bool { return slices.Contains(kinds, f.Kind) })
}

func mayAuthenticate(element *yaml.Node) bool { return runs(element, authenticating...) }

// mayTranslateToGRPC tells whether an element of http_filters can make a gRPC call of another request.
func mayTranslateToGRPC(element *yaml.Node) bool {
	return runs(element, "grpc_web", "grpc_json_transcoder", "grpc_http1_bridge", "connect_grpc_bridge", envoyconf.Unknown)
}

// verifiedBy returns the headers into which some elements of a manager's http_filters write who the client is. It
// leaves out a filter that can be switched off, because the client's own value passes then.
func verifiedBy(elements []*yaml.Node, m *manager) []string {
	routes, _ := m.routes()
	return effectsOf(filtered(elements, func(element *yaml.Node) bool {
		isOff := func(onRoute *yaml.Node) bool { return isTrue(onRoute, "disabled") }
		mayBeOff := isOff(element) || slices.ContainsFunc(findAll(routes, getText(element, "name")), isOff)
		typeURL, _ := envoyconf.Unpack(get(element, "typed_config"))
		return slices.Contains([]string{"api_key_auth", "basic_auth", "jwt_authn"}, envoyconf.KindOf(typeURL)) && !mayBeOff
	}), m).Set
}

// readsResponseBody tells whether an element of http_filters copies a value from a response's body to metadata.
func readsResponseBody(element *yaml.Node) bool {
	return slices.ContainsFunc(envoyconf.ConfigsOf(element), func(f envoyconf.Config) bool {
		return f.Kind == "sse_to_metadata" || f.Kind == "json_to_metadata" && get(f.Fields, "response_rules") != nil
	})
}

func compresses(element *yaml.Node) bool { return runs(element, "compressor") }

// effectsOf returns the effects of some elements of a manager's http_filters, with their settings on its routes.
func effectsOf(elements []*yaml.Node, m *manager) *envoyconf.HeaderEffects {
	routes, hasAllRoutes := m.routes()
	return envoyconf.EffectsOf(elements, routes, hasAllRoutes)
}

// consumedBy returns chain.isConsumed for filters with these effects. A filter that sets a header removes what the
// client has sent there as a forgery, so that must not count.
func (g *Generator) consumedBy(e *envoyconf.HeaderEffects) func(header string) bool {
	return func(header string) bool {
		mayBeRemoved := e.RemovesAny || slices.Contains(e.Removed, header)
		mayBeSet := slices.Contains(e.Set, header) || e.SetsAny && !g.isConsumedByUnknownFilters(header)
		return mayBeRemoved && !mayBeSet
	}
}
