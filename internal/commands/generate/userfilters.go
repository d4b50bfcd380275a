package generate

import (
	"cmp"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/honestlimit/ratelimit/internal/commands/envoyconf"
)

// userFilter is one configuration of an HTTP filter of the user's.
type userFilter struct {
	// kind is the filter's package, such as "jwt_authn", or unknownKind.
	kind string
	// config is nil if the file does not have it.
	config *yaml.Node
}

const unknownKind = "unknown"

var (
	// authenticating are the kinds that may reject a request for who has sent it.
	authenticating = slices.Concat(envoyconf.Authenticating, envoyconf.MaybeAuthenticating, []string{unknownKind})
	// headerKeeping are the kinds that remove no header of a request.
	headerKeeping = []string{
		"adaptive_concurrency", "admission_control", "bandwidth_limit", "buffer", "cors", "csrf", "fault", "grpc_stats",
		"health_check", "json_to_metadata", "local_ratelimit", "on_demand", "rate_limit_quota", "ratelimit", "rbac",
		"router", "set_filter_state", "set_metadata", "sse_to_metadata", "stateful_session", "tap",
	}
)

var filterKind = regexp.MustCompile(`^(?:.*/)?envoy\.(?:extensions\.)?filters\.http\.(\w+)`)

func kindOf(typeURL string) string {
	if parts := filterKind.FindStringSubmatch(typeURL); parts != nil {
		return parts[1]
	}
	return unknownKind
}

// filtersBelow returns the configurations of filters at any depth: a composite filter or a route can have several.
func filtersBelow(n *yaml.Node) (found []userFilter) {
	envoyconf.Walk(n, func(n *yaml.Node) {
		typeURL, config := unpack(n)
		if kind := kindOf(typeURL); kind != unknownKind && kind != "composite" {
			found = append(found, userFilter{kind, cmp.Or(config, n)})
		}
		for _, typeURL := range envoyconf.Items(get(n, "config_discovery", "type_urls")) {
			found = append(found, userFilter{kind: kindOf(typeURL.Value)})
		}
	})
	return found
}

// filtersOf returns what an element of http_filters runs.
func filtersOf(element *yaml.Node) []userFilter {
	if found := filtersBelow(element); found != nil {
		return found
	}
	if get(element, "typed_config") == nil {
		return []userFilter{{kind: kindOf(getText(element, "name"))}}
	}
	return []userFilter{{kind: unknownKind}}
}

// runs tells whether an element of http_filters runs a filter of one of these kinds.
func runs(element *yaml.Node, kinds ...string) bool {
	return slices.ContainsFunc(filtersOf(element), func(f userFilter) bool { return slices.Contains(kinds, f.kind) })
}

func mayAuthenticate(element *yaml.Node) bool { return runs(element, authenticating...) }

// mayTranslateToGRPC tells whether an element of http_filters can make a gRPC call of another request.
func mayTranslateToGRPC(element *yaml.Node) bool {
	return runs(element, "grpc_web", "grpc_json_transcoder", "grpc_http1_bridge", "connect_grpc_bridge", unknownKind)
}

// verifiedBy returns the headers into which some elements of a manager's http_filters write who the client is. It
// leaves out a filter that can be switched off, because the client's own value passes then.
func verifiedBy(elements []*yaml.Node, m *manager) []string {
	routes, _ := m.routes()
	return effectsOf(filtered(elements, func(element *yaml.Node) bool {
		isOff := func(onRoute *yaml.Node) bool { return isTrue(onRoute, "disabled") }
		mayBeOff := isOff(element) || slices.ContainsFunc(findAll(routes, getText(element, "name")), isOff)
		typeURL, _ := unpack(get(element, "typed_config"))
		return slices.Contains([]string{"api_key_auth", "basic_auth", "jwt_authn"}, kindOf(typeURL)) && !mayBeOff
	}), m).set
}

// readsResponseBody tells whether an element of http_filters copies a value from a response's body to metadata.
func readsResponseBody(element *yaml.Node) bool {
	return slices.ContainsFunc(filtersOf(element), func(f userFilter) bool {
		return f.kind == "sse_to_metadata" || f.kind == "json_to_metadata" && get(f.config, "response_rules") != nil
	})
}

func compresses(element *yaml.Node) bool { return runs(element, "compressor") }

// headerEffects is what filters may do to the headers of a request. The names are in lower case.
type headerEffects struct {
	removed, set        []string
	removesAny, setsAny bool
}

// effectsOf returns the effects of some elements of a manager's http_filters, with their settings on its routes.
func effectsOf(elements []*yaml.Node, m *manager) *headerEffects {
	var e headerEffects
	routes, hasAllRoutes := m.routes()
	onRoutes := filtersBelow(routes)
	for _, element := range elements {
		for _, f := range filtersOf(element) {
			e.add(f)
			for _, onRoute := range onRoutes {
				if onRoute.kind == f.kind {
					e.add(onRoute)
				}
			}
			if isScriptedByRoutes := f.kind == "lua" || f.kind == "header_mutation"; isScriptedByRoutes && !hasAllRoutes {
				e.addUnknown()
			}
		}
	}
	return &e
}

func (e *headerEffects) addUnknown() { e.removesAny, e.setsAny = true, true }

func (e *headerEffects) add(f userFilter) {
	switch {
	case slices.Contains(headerKeeping, f.kind):
	case f.config == nil:
		e.addUnknown()
	default:
		e.addConfigured(f)
	}
}

func (e *headerEffects) addConfigured(f userFilter) {
	switch f.kind {
	case "jwt_authn":
		e.removed = append(e.removed, "authorization")
		e.removed = append(e.removed, headerNames(findAll(f.config, "from_headers"), "name")...)
		e.set = slices.Concat(e.set, headerNames(findAll(f.config, "claim_to_headers"), "header_name"),
			headerNames(findAll(f.config, "forward_payload_header")))
	case "basic_auth":
		e.removed = append(e.removed, "authorization")
		e.removed = append(e.removed, headerNames(findAll(f.config, "authentication_header"))...)
		e.set = append(e.set, headerNames(findAll(f.config, "forward_username_header"))...)
	case "api_key_auth": // A route can name other sources of the key.
		e.removesAny, e.set = true, append(e.set, headerNames(findAll(f.config, "forwarding"), "header")...)
	case "oauth2":
		e.removesAny = true
		if isTrue(f.config, "config", "forward_bearer_token") {
			e.set = append(e.set, "authorization")
		}
	case "header_mutation":
		mutations := findAll(f.config, "request_mutations")
		e.removed = append(e.removed, headerNames(mutations, "remove")...)
		e.set = append(e.set, headerNames(mutations, "append", "header", "key")...)
		e.removesAny = e.removesAny || findAll(f.config, "remove_on_match") != nil
	case "header_to_metadata":
		removing := filtered(findAll(f.config, "request_rules"), func(rule *yaml.Node) bool { return isTrue(rule, "remove") })
		e.removed = append(e.removed, headerNames(removing, "header")...)
	case "lua":
		e.addLua(f.config)
	case "ext_authz", "ext_proc", "wasm", "golang", "dynamic_modules":
		e.addUnknown()
	default:
		e.removesAny = true
	}
}

// headerNames returns the text at a path of each node that has one.
func headerNames(nodes []*yaml.Node, path ...string) (names []string) {
	for _, n := range nodes {
		if name := getText(n, path...); name != "" {
			names = append(names, strings.ToLower(name))
		}
	}
	return names
}

var (
	// luaSetter matches a call that sets a header. Its group has the name, if that is a literal.
	luaSetter = regexp.MustCompile(`[:.]\s*(?:add|replace)\s*\(\s*(?:["']([^"'\\]+)["']\s*,)?`)
	luaImport = regexp.MustCompile(`\b(?:require|dofile|loadfile)\s*[("']`)
)

func (e *headerEffects) addLua(config *yaml.Node) {
	for _, elsewhere := range []string{"filename", "inline_bytes", "environment_variable"} {
		if findAll(config, elsewhere) != nil {
			e.addUnknown()
		}
	}
	for _, code := range slices.Concat(findAll(config, "inline_string"), findAll(config, "inline_code")) {
		if luaImport.MatchString(code.Value) {
			e.addUnknown()
		}
		e.removesAny = e.removesAny || strings.Contains(code.Value, "remove")
		for _, call := range luaSetter.FindAllStringSubmatch(code.Value, -1) {
			if name := call[1]; name != "" {
				e.set = append(e.set, strings.ToLower(name))
			} else {
				e.setsAny = true
			}
		}
	}
}

// consumedBy returns chain.isConsumed for filters with these effects. A filter that sets a header removes what the
// client has sent there as a forgery, so that must not count.
func (g *Generator) consumedBy(e *headerEffects) func(header string) bool {
	return func(header string) bool {
		mayBeRemoved := e.removesAny || slices.Contains(e.removed, header)
		mayBeSet := slices.Contains(e.set, header) || e.setsAny && !g.isConsumedByUnknownFilters(header)
		return mayBeRemoved && !mayBeSet
	}
}
