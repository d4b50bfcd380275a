package envoyconf

import (
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"
)

// get follows fields, which may be in camel case. It returns nil if one is missing or null.
func get(n *yaml.Node, path ...string) *yaml.Node {
	if IsNull(n) {
		return nil
	}
	if len(path) == 0 {
		return n
	}
	camelCase := strings.ReplaceAll(path[0], "_", "")
	for i := 0; n.Kind == yaml.MappingNode && i+1 < len(n.Content); i += 2 {
		if key := n.Content[i]; key.Tag != IgnoreTag && (key.Value == path[0] || strings.EqualFold(key.Value, camelCase)) {
			return get(n.Content[i+1], path[1:]...)
		}
	}
	return nil
}

func getText(n *yaml.Node, path ...string) string {
	if n = get(n, path...); n == nil {
		return ""
	}
	return n.Value
}

// isTrue reads a boolean, which may be in a wrapper.
func isTrue(n *yaml.Node, path ...string) bool {
	text := getText(n, path...) + getText(get(n, path...), "value")
	return slices.Contains([]string{"true", "yes", "y", "on"}, strings.ToLower(text))
}

// hasText tells whether a scalar at any depth passes a test, in lower case.
func hasText(n *yaml.Node, test func(string) bool) (found bool) {
	Walk(n, func(n *yaml.Node) { found = found || n.Value != "" && test(strings.ToLower(n.Value)) })
	return found
}

var httpFilterType = regexp.MustCompile(`envoy\.extensions\.filters\.http\.(\w+)`)

// unpack returns the kind of filter and the fields of a typed_config, which may be in a TypedStruct or a Struct.
func unpack(config *yaml.Node) (kind string, fields *yaml.Node) {
	typeURL := getText(config, "@type")
	switch {
	case strings.HasSuffix(typeURL, "google.protobuf.Struct"):
		return unpack(get(config, "value"))
	case strings.HasSuffix(typeURL, ".TypedStruct"):
		typeURL, config = getText(config, "type_url"), get(config, "value")
	}
	if parts := httpFilterType.FindStringSubmatch(typeURL); parts != nil {
		kind = parts[1]
	}
	return kind, config
}
