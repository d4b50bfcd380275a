package envoyconf

import (
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"
)

// IndexOf returns the index of a field's value in the content of a mapping. Envoy also accepts names in camel case.
func IndexOf(mapping *yaml.Node, name string) (i int, found bool) {
	if mapping == nil || mapping.Kind != yaml.MappingNode {
		return 0, false
	}
	camelLength := len(name) - strings.Count(name, "_")
	for i := 0; i < len(mapping.Content); i += 2 {
		key := mapping.Content[i]
		isNamed := key.Value == name ||
			len(key.Value) == camelLength && strings.EqualFold(key.Value, strings.ReplaceAll(name, "_", ""))
		if isNamed && key.Tag != IgnoreTag {
			return i + 1, true
		}
	}
	return 0, false
}

// Get follows fields. It returns nil if one is missing or null.
func Get(n *yaml.Node, path ...string) *yaml.Node {
	for _, name := range path {
		i, found := IndexOf(n, name)
		if !found {
			return nil
		}
		n = n.Content[i]
	}
	if IsNull(n) {
		return nil
	}
	return n
}

// GetText returns the value of a scalar field, and "" if it is missing.
func GetText(n *yaml.Node, path ...string) string {
	if n = Get(n, path...); n == nil {
		return ""
	}
	return n.Value
}

// IsTrue reads a boolean as Envoy does.
func IsTrue(n *yaml.Node, path ...string) bool {
	if wrapped := Get(Get(n, path...), "value"); wrapped != nil {
		return IsTrue(wrapped)
	}
	return slices.Contains([]string{"true", "yes", "y", "on"}, strings.ToLower(GetText(n, path...)))
}

// FindAll returns the items of all fields with a name, at any depth.
func FindAll(n *yaml.Node, name string) (found []*yaml.Node) {
	Walk(n, func(n *yaml.Node) { found = append(found, Items(Get(n, name))...) })
	return found
}

// Unpack returns the type URL and the fields of a typed_config, which may be a TypedStruct.
func Unpack(config *yaml.Node) (typeURL string, fields *yaml.Node) {
	if typeURL = GetText(config, "@type"); strings.HasSuffix(typeURL, ".TypedStruct") {
		return GetText(config, "type_url"), Get(config, "value")
	}
	return typeURL, config
}

// hasText tells whether a scalar at any depth passes a test, in lower case.
func hasText(n *yaml.Node, test func(string) bool) (found bool) {
	Walk(n, func(n *yaml.Node) { found = found || n.Value != "" && test(strings.ToLower(n.Value)) })
	return found
}

// hasValue tells whether a value at any depth contains a text. Unlike hasText, it leaves out the names of fields.
func hasValue(n *yaml.Node, text string) bool {
	if n == nil {
		return false
	}
	for i, child := range n.Content {
		if isKey := n.Kind == yaml.MappingNode && i%2 == 0; !isKey && hasValue(child, text) {
			return true
		}
	}
	return strings.Contains(n.Value, text)
}
