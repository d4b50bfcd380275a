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

// EffectsOf returns the effects of some filters, with their settings on the routes.
func EffectsOf(filters []*Filter, routes *yaml.Node, hasAllRoutes bool) *HeaderEffects {
	var e HeaderEffects
	onRoutes := configsBelow(routes)
	for _, f := range filters {
		for _, c := range f.Configs {
			e.add(c)
			for _, onRoute := range onRoutes {
				if onRoute.Kind == c.Kind {
					e.add(onRoute)
				}
			}
			if isScriptedByRoutes := c.Kind == "lua" || c.Kind == "header_mutation"; isScriptedByRoutes && !hasAllRoutes {
				e.addUnknown()
			}
		}
	}
	return &e
}

func (e *HeaderEffects) addUnknown() { e.RemovesAny, e.SetsAny = true, true }

func (e *HeaderEffects) add(c Config) {
	switch {
	case slices.Contains(headerKeeping, c.Kind):
	case c.Fields == nil, slices.Contains(hidingCode, c.Kind):
		e.addUnknown()
	default:
		e.addConfigured(c)
	}
}

func (e *HeaderEffects) addConfigured(c Config) {
	switch c.Kind {
	case "jwt_authn":
		e.Removed = append(e.Removed, "authorization")
		e.Removed = append(e.Removed, HeaderNames(FindAll(c.Fields, "from_headers"), "name")...)
		e.Set = slices.Concat(e.Set, HeaderNames(FindAll(c.Fields, "claim_to_headers"), "header_name"),
			HeaderNames(FindAll(c.Fields, "forward_payload_header")))
	case "basic_auth":
		e.Removed = append(e.Removed, "authorization")
		e.Removed = append(e.Removed, HeaderNames(FindAll(c.Fields, "authentication_header"))...)
		e.Set = append(e.Set, HeaderNames(FindAll(c.Fields, "forward_username_header"))...)
	case "api_key_auth": // A route can name other sources of the key.
		e.RemovesAny, e.Set = true, append(e.Set, HeaderNames(FindAll(c.Fields, "forwarding"), "header")...)
	case "oauth2":
		e.RemovesAny = true
		if IsTrue(c.Fields, "config", "forward_bearer_token") {
			e.Set = append(e.Set, "authorization")
		}
	case "header_mutation":
		mutations := FindAll(c.Fields, "request_mutations")
		e.Removed = append(e.Removed, HeaderNames(mutations, "remove")...)
		e.Set = append(e.Set, HeaderNames(mutations, "append", "header", "key")...)
		e.RemovesAny = e.RemovesAny || FindAll(c.Fields, "remove_on_match") != nil
	case "header_to_metadata":
		removing := slices.DeleteFunc(FindAll(c.Fields, "request_rules"), func(rule *yaml.Node) bool {
			return !IsTrue(rule, "remove")
		})
		e.Removed = append(e.Removed, HeaderNames(removing, "header")...)
	case "lua":
		e.addLua(c.Fields)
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

// luaSetter matches a call that sets a header. Its group has the name, if that is a literal.
var luaSetter = regexp.MustCompile(`[:.]\s*(?:add|replace)\s*\(\s*(?:["']([^"'\\]+)["']\s*,)?`)

func (e *HeaderEffects) addLua(config *yaml.Node) {
	if hasCodeElsewhere(config) {
		e.addUnknown()
	}
	for _, code := range scriptsOf(config) {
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

// ForwardToken says how to keep the token that jwt_authn removes.
const ForwardToken = "set forward: true in its provider"

// removedTokens returns the headers that a jwt_authn filter removes once it has verified them.
func removedTokens(config *yaml.Node) (headers []string) {
	providers := Get(config, "providers")
	for i := 1; providers != nil && i < len(providers.Content); i += 2 {
		p := providers.Content[i]
		named := HeaderNames(Items(Get(p, "from_headers")), "name")
		if named == nil && Get(p, "from_params") == nil && Get(p, "from_cookies") == nil {
			named = []string{"authorization"}
		}
		if !IsTrue(p, "forward") {
			headers = append(headers, named...)
		}
	}
	return headers
}
