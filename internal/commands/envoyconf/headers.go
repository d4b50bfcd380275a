package envoyconf

import (
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"
)

// headerKeeping are the kinds that remove no header of a request.
var headerKeeping = []string{
	"adaptive_concurrency", "admission_control", "bandwidth_limit", "buffer", "cors", "csrf", "fault", "grpc_stats",
	"health_check", "json_to_metadata", "local_ratelimit", "on_demand", "rate_limit_quota", "ratelimit", "rbac",
	"router", "set_filter_state", "set_metadata", "sse_to_metadata", "stateful_session", "tap",
}

// HeaderEffects is what filters may do to the headers of a request. The names are in lower case.
type HeaderEffects struct {
	Removed, Set        []string
	RemovesAny, SetsAny bool
}

// EffectsOf returns the effects of some elements of a manager's http_filters, with their settings on its routes.
func EffectsOf(elements []*yaml.Node, routes *yaml.Node, hasAllRoutes bool) *HeaderEffects {
	var e HeaderEffects
	onRoutes := configsBelow(routes)
	for _, element := range elements {
		for _, f := range ConfigsOf(element) {
			e.add(f)
			for _, onRoute := range onRoutes {
				if onRoute.Kind == f.Kind {
					e.add(onRoute)
				}
			}
			if isScriptedByRoutes := f.Kind == "lua" || f.Kind == "header_mutation"; isScriptedByRoutes && !hasAllRoutes {
				e.addUnknown()
			}
		}
	}
	return &e
}

func (e *HeaderEffects) addUnknown() { e.RemovesAny, e.SetsAny = true, true }

func (e *HeaderEffects) add(f Config) {
	switch {
	case slices.Contains(headerKeeping, f.Kind):
	case f.Fields == nil:
		e.addUnknown()
	default:
		e.addConfigured(f)
	}
}

func (e *HeaderEffects) addConfigured(f Config) {
	switch f.Kind {
	case "jwt_authn":
		e.Removed = append(e.Removed, "authorization")
		e.Removed = append(e.Removed, HeaderNames(FindAll(f.Fields, "from_headers"), "name")...)
		e.Set = slices.Concat(e.Set, HeaderNames(FindAll(f.Fields, "claim_to_headers"), "header_name"),
			HeaderNames(FindAll(f.Fields, "forward_payload_header")))
	case "basic_auth":
		e.Removed = append(e.Removed, "authorization")
		e.Removed = append(e.Removed, HeaderNames(FindAll(f.Fields, "authentication_header"))...)
		e.Set = append(e.Set, HeaderNames(FindAll(f.Fields, "forward_username_header"))...)
	case "api_key_auth": // A route can name other sources of the key.
		e.RemovesAny, e.Set = true, append(e.Set, HeaderNames(FindAll(f.Fields, "forwarding"), "header")...)
	case "oauth2":
		e.RemovesAny = true
		if IsTrue(f.Fields, "config", "forward_bearer_token") {
			e.Set = append(e.Set, "authorization")
		}
	case "header_mutation":
		mutations := FindAll(f.Fields, "request_mutations")
		e.Removed = append(e.Removed, HeaderNames(mutations, "remove")...)
		e.Set = append(e.Set, HeaderNames(mutations, "append", "header", "key")...)
		e.RemovesAny = e.RemovesAny || FindAll(f.Fields, "remove_on_match") != nil
	case "header_to_metadata":
		removing := slices.DeleteFunc(FindAll(f.Fields, "request_rules"), func(rule *yaml.Node) bool {
			return !IsTrue(rule, "remove")
		})
		e.Removed = append(e.Removed, HeaderNames(removing, "header")...)
	case "lua":
		e.addLua(f.Fields)
	case "ext_authz", "ext_proc", "wasm", "golang", "dynamic_modules":
		e.addUnknown()
	default:
		e.RemovesAny = true
	}
}

// HeaderNames returns the text at a path of each node that has one.
func HeaderNames(nodes []*yaml.Node, path ...string) (names []string) {
	for _, n := range nodes {
		if name := GetText(n, path...); name != "" {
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

func (e *HeaderEffects) addLua(config *yaml.Node) {
	for _, elsewhere := range []string{"filename", "inline_bytes", "environment_variable"} {
		if FindAll(config, elsewhere) != nil {
			e.addUnknown()
		}
	}
	for _, code := range slices.Concat(FindAll(config, "inline_string"), FindAll(config, "inline_code")) {
		if luaImport.MatchString(code.Value) {
			e.addUnknown()
		}
		e.RemovesAny = e.RemovesAny || strings.Contains(code.Value, "remove")
		for _, call := range luaSetter.FindAllStringSubmatch(code.Value, -1) {
			if name := call[1]; name != "" {
				e.Set = append(e.Set, strings.ToLower(name))
			} else {
				e.SetsAny = true
			}
		}
	}
}

// RemovedCredentials returns the headers that a filter removes once it has verified them, and how to keep them.
func RemovedCredentials(f Config) (headers []string, keep string) {
	if f.Kind == "api_key_auth" && IsTrue(f.Fields, "forwarding", "hide_credentials") {
		return HeaderNames(FindAll(f.Fields, "key_sources"), "header"), "remove hide_credentials"
	}
	providers := Get(f.Fields, "providers")
	for i := 1; f.Kind == "jwt_authn" && providers != nil && i < len(providers.Content); i += 2 {
		p := providers.Content[i]
		named := HeaderNames(Items(Get(p, "from_headers")), "name")
		if named == nil && Get(p, "from_params") == nil && Get(p, "from_cookies") == nil {
			named = []string{"authorization"}
		}
		if !IsTrue(p, "forward") {
			headers = append(headers, named...)
		}
	}
	return headers, ForwardToken
}

// ForwardToken says how to keep the token that jwt_authn removes.
const ForwardToken = "set forward: true in its provider"
