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

// luaParts returns the code that may belong to helpers, and the handler for the "request" or the "response", or "".
func luaParts(script *yaml.Node, message string) (shared, handler string) {
	parts := luaHandler.Split(luaComment.ReplaceAllString(script.Value, ""), -1)
	shared = parts[0]
	for _, part := range parts[1:] {
		if strings.HasPrefix(part, message) {
			handler = part
		} else if _, helpers, has := strings.Cut(part, "function "); has {
			shared += "\n" + helpers
		}
	}
	return shared, handler
}

var (
	// luaCall matches a call about a header. Its groups have the method, and the name if that is a literal.
	luaCall   = regexp.MustCompile(`:\s*(add|replace|remove|get)\s*\(\s*(?:["']([^"'\\]+)["']\s*[,)])?`)
	luaBranch = regexp.MustCompile(`\b(?:if|for|while|function)\b`)
)

// scripted reads the code of a Lua filter for the "request" or the "response".
func scripted(config *yaml.Node, message, header string) (all []change) {
	if hasCodeElsewhere(config) {
		all = append(all, change{isGuessed: true})
	}
	for _, script := range scriptsOf(config) {
		shared, handler := luaParts(script, message)
		if handler == "" {
			continue
		}
		// We cannot see when a helper is called. Assume the usual order: it removes before the handler, and sets after it.
		changes := luaChanges(handler, header)
		for _, made := range luaChanges(shared, header) {
			made.isCertain = false
			if made.removes {
				changes = slices.Insert(changes, 0, made)
			} else {
				changes = append(changes, made)
			}
		}
		all = append(all, changes...)
	}
	return all
}

// luaChanges reads a part of a script. A removal is certain only if that has no branches.
func luaChanges(code, header string) (all []change) {
	isStraight, calls := !luaBranch.MatchString(code), luaCall.FindAllStringSubmatch(code, -1)
	isRead := slices.ContainsFunc(calls, func(call []string) bool {
		return call[1] == "get" && strings.EqualFold(call[2], header)
	})
	for _, call := range calls {
		removes := call[1] == "remove"
		isAlternative := removes && !isStraight && all != nil // As in "if user then replace else remove".
		switch {
		case call[1] == "get":
		case call[2] == "" && !removes:
			all = append(all, change{isGuessed: true})
		case strings.EqualFold(call[2], header) && !isAlternative:
			all = append(all, change{removes: removes, isCertain: isStraight || !removes, expectsValue: isRead})
		}
	}
	return all
}
