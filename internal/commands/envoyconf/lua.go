package envoyconf

import (
	"cmp"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"
)

var (
	luaComment = regexp.MustCompile(`(?s:--\[\[.*?\]\])|--.*`)
	luaHandler = regexp.MustCompile(`function\s+envoy_on_`)
	luaImport  = regexp.MustCompile(`\b(?:require|dofile|loadfile)\s*[("']`)
)

// luaConfig returns the part of a Lua filter's configuration, or of a route's settings for it, that has its code.
func luaConfig(config, onRoute *yaml.Node) *yaml.Node {
	return cmp.Or(Get(onRoute, "source_code"), Get(config, "source_codes", GetText(onRoute, "name")), config)
}

// scriptsOf returns the code that the configuration of a Lua filter shows.
func scriptsOf(config *yaml.Node) []*yaml.Node {
	return slices.Concat(FindAll(config, "inline_string"), FindAll(config, "inline_code"))
}

// hasCodeElsewhere tells whether a Lua filter has more code than that.
func hasCodeElsewhere(config *yaml.Node) bool {
	isSet := func(field string) bool { return FindAll(config, field) != nil }
	imports := func(code *yaml.Node) bool { return luaImport.MatchString(code.Value) }
	return slices.ContainsFunc([]string{"filename", "inline_bytes", "environment_variable"}, isSet) ||
		slices.ContainsFunc(scriptsOf(config), imports)
}

// luaParts returns the code ahead of the handlers, and the handler for the "request" or the "response", or "".
func luaParts(script *yaml.Node, message string) (shared, handler string) {
	parts := luaHandler.Split(luaComment.ReplaceAllString(script.Value, ""), -1)
	if i := slices.IndexFunc(parts, func(part string) bool { return strings.HasPrefix(part, message) }); i >= 0 {
		handler = parts[i]
	}
	return parts[0], handler
}

var (
	// luaChange matches a call that changes a header. Its groups have the method, and the name if that is a literal.
	luaChange = regexp.MustCompile(`:\s*(add|replace|remove)\s*\(\s*(?:["']([^"'\\]+)["']\s*[,)])?`)
	luaBranch = regexp.MustCompile(`\b(?:if|for|while)\b`)
)

// scripted reads the code of a Lua filter for the "request" or the "response". A removal is certain only in a handler
// without branches.
func scripted(config *yaml.Node, message, header string) (all []change) {
	if hasCodeElsewhere(config) {
		all = append(all, change{isGuessed: true})
	}
	for _, script := range scriptsOf(config) {
		shared, handler := luaParts(script, message)
		if handler == "" {
			continue
		}
		isStraight := !luaBranch.MatchString(handler)
		for i, code := range []string{shared, handler} {
			for _, call := range luaChange.FindAllStringSubmatch(code, -1) {
				removes, isInHandler := call[1] == "remove", i == 1
				isAlternative := removes && !isStraight && all != nil // As in "if user then replace else remove".
				switch {
				case call[2] == "" && !removes:
					all = append(all, change{isGuessed: true})
				case strings.EqualFold(call[2], header) && !isAlternative:
					all = append(all, change{removes: removes, isCertain: isInHandler && (isStraight || !removes)})
				}
			}
		}
	}
	return all
}
