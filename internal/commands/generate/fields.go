package generate

import (
	"errors"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/honestlimit/ratelimit/internal/commands/envoyconf"
)

// parseGenerated parses YAML that this package has written. As in a document, its aliases become copies.
func parseGenerated(text string) *yaml.Node {
	documents, err := envoyconf.Read([]byte(text))
	if err != nil {
		panic("generate: " + err.Error())
	}
	return documents[0].Content[0]
}

func isOurs(name string) bool { return name == Name || strings.HasPrefix(name, Name+".") }

func hasOurName(n *yaml.Node) bool { return isOurs(getText(n, "name")) }

// These are short names for what nearly every file of this package uses.
var (
	indexOf = envoyconf.IndexOf
	get     = envoyconf.Get
	getText = envoyconf.GetText
	isTrue  = envoyconf.IsTrue
	findAll = envoyconf.FindAll
)

// set gives a field of a mapping a value.
func set(mapping *yaml.Node, name string, value *yaml.Node) {
	if i, found := indexOf(mapping, name); found {
		mapping.Content[i] = value
	} else {
		mapping.Content = append(mapping.Content, &yaml.Node{Kind: yaml.ScalarNode, Value: name}, value)
	}
}

func unset(mapping *yaml.Node, name string) {
	if i, found := indexOf(mapping, name); found {
		mapping.Content = slices.Delete(mapping.Content, i-1, i+1)
	}
}

// unsetIfEmpty removes a field that is an empty mapping or list.
func unsetIfEmpty(mapping *yaml.Node, name string) {
	if n := get(mapping, name); n != nil && len(n.Content) == 0 {
		unset(mapping, name)
	}
}

// ensureMapping returns a field that must be a mapping. If it is missing, it is added.
func ensureMapping(parent *yaml.Node, name string) (*yaml.Node, error) {
	if get(parent, name) == nil {
		set(parent, name, &yaml.Node{Kind: yaml.MappingNode})
	}
	if n := get(parent, name); n.Kind == yaml.MappingNode {
		return n, nil
	}
	return nil, errors.New(name + " must be a mapping")
}

// ensureList returns a field of a mapping as a list whose content is its items. If it is missing, it is added.
func ensureList(mapping *yaml.Node, name string) *yaml.Node {
	n := get(mapping, name)
	elements := envoyconf.Items(n)
	if n == nil || n.Kind != yaml.SequenceNode {
		n = &yaml.Node{Kind: yaml.SequenceNode}
		set(mapping, name, n)
	}
	n.Content = elements
	return n
}

// configOf returns the fields of an extension if its type has this name, and otherwise nil.
func configOf(extension *yaml.Node, typeName string) *yaml.Node {
	typeURL, fields := envoyconf.Unpack(get(extension, "typed_config"))
	if !strings.HasSuffix(typeURL, "."+typeName) {
		return nil
	}
	return fields
}
