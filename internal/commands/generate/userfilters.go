package generate

import (
	"slices"

	"go.yaml.in/yaml/v3"

	"github.com/honestlimit/ratelimit/internal/commands/envoyconf"
)

// userFilter is an HTTP filter of the user's.
type userFilter = envoyconf.Filter

func describeFilters(elements []*yaml.Node) (all []*userFilter) {
	for _, element := range elements {
		all = append(all, envoyconf.FilterForGenerate(element))
	}
	return all
}

func mayAuthenticate(f *userFilter) bool { return f.MayAuthenticate }

// mayTranslateToGRPC tells whether a filter can make a gRPC call of another request.
func mayTranslateToGRPC(f *userFilter) bool {
	return f.Transcodes || f.Is("grpc_web", "grpc_http1_bridge", "connect_grpc_bridge", envoyconf.Unknown)
}

// verifiedBy returns the headers into which some filters write who the client is. It leaves out a filter that can be
// switched off, because the client's own value passes then.
func (m *manager) verifiedBy(filters []*userFilter) []string {
	routes, _ := m.routes()
	return m.effectsOf(filtered(filters, func(f *userFilter) bool {
		isOff := func(n *yaml.Node) bool { return isTrue(n, "disabled") }
		mayBeOff := isOff(f.Node) || slices.ContainsFunc(findAll(routes, f.Name), isOff)
		kind := envoyconf.ConfigOf(get(f.Node, "typed_config")).Kind
		return slices.Contains([]string{"api_key_auth", "basic_auth", "jwt_authn"}, kind) && !mayBeOff
	})...).Set
}

// readsResponseBody tells whether a filter copies a value from a response's body to metadata.
func readsResponseBody(f *userFilter) bool {
	return slices.ContainsFunc(f.Configs, func(c envoyconf.Config) bool {
		return c.Kind == "sse_to_metadata" || c.Kind == "json_to_metadata" && get(c.Fields, "response_rules") != nil
	})
}

func compresses(f *userFilter) bool { return f.Is("compressor") }

// effectsOf returns the effects of some filters, with their settings on the manager's routes.
func (m *manager) effectsOf(filters ...*userFilter) *envoyconf.HeaderEffects {
	routes, hasAllRoutes := m.routes()
	return envoyconf.EffectsOf(filters, routes, hasAllRoutes)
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
