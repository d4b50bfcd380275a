package generate

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"reflect"
	"regexp"
	"strings"

	"go.yaml.in/yaml/v3"
)

// blankLine stands for an empty line while a file is edited, because the YAML library keeps only comments.
const blankLine = "#" + Name + ".blank"

var (
	blankLines  = regexp.MustCompile(`\n(?:[ \t]*\n)+( *)(\S)`)
	markedLines = regexp.MustCompile(`(?m)^ *` + blankLine + `$`)
)

// readDocument parses a user's file, which must be one YAML or JSON mapping.
func readDocument(content []byte) (*yaml.Node, error) {
	content = bytes.ReplaceAll(content, []byte("\r\n"), []byte("\n"))
	var plain, marked yaml.Node
	var data, markedData, next any
	decoder := yaml.NewDecoder(bytes.NewReader(content))
	if err := decoder.Decode(&plain); err != nil && !errors.Is(err, io.EOF) {
		return nil, err
	}
	if len(plain.Content) == 0 || plain.Content[0].Kind != yaml.MappingNode {
		return nil, errors.New("want a configuration of Envoy, with static_resources")
	}
	if err := plain.Decode(&data); err != nil { // This rejects duplicate keys, and aliases that expand without bound.
		return nil, err
	}
	for err := decoder.Decode(&next); !errors.Is(err, io.EOF); err = decoder.Decode(&next) {
		if err != nil || next != nil {
			return nil, errors.New("the file has several YAML documents, of which Envoy reads only the first: split it")
		}
	}
	// Inside a multi-line text, the mark would change the data. Such a file loses its other empty lines instead.
	content = blankLines.ReplaceAll(content, []byte("\n$1"+blankLine+"\n$1$2"))
	if yaml.Unmarshal(content, &marked) == nil && marked.Decode(&markedData) == nil &&
		reflect.DeepEqual(data, markedData) {
		return &marked, nil
	}
	return &plain, nil
}

func writeDocument(document *yaml.Node, asJSON bool) (string, error) {
	var out strings.Builder
	if asJSON {
		var data any
		if err := document.Decode(&data); err != nil {
			return "", err
		}
		encoder := json.NewEncoder(&out)
		encoder.SetEscapeHTML(false)
		encoder.SetIndent("", "  ")
		err := encoder.Encode(data)
		return out.String(), err
	}
	encoder := yaml.NewEncoder(&out)
	encoder.SetIndent(2)
	encoder.CompactSeqIndent()
	err := errors.Join(encoder.Encode(document), encoder.Close())
	return markedLines.ReplaceAllString(out.String(), ""), err
}

// parseGenerated parses YAML that this package has written.
func parseGenerated(text string) *yaml.Node {
	var document yaml.Node
	if err := yaml.Unmarshal([]byte(text), &document); err != nil {
		panic("generate: " + err.Error())
	}
	return document.Content[0]
}

func resolved(n *yaml.Node) *yaml.Node {
	if n != nil && n.Kind == yaml.AliasNode {
		return n.Alias
	}
	return n
}

// get follows fields, which Envoy also accepts in camel case. It returns nil if one is missing.
func get(n *yaml.Node, path ...string) *yaml.Node {
	if n = resolved(n); n == nil || len(path) == 0 {
		return n
	}
	for i := 0; n.Kind == yaml.MappingNode && i < len(n.Content); i += 2 {
		if key := n.Content[i].Value; key == path[0] || strings.EqualFold(key, strings.ReplaceAll(path[0], "_", "")) {
			return get(n.Content[i+1], path[1:]...)
		}
	}
	return nil
}

func getText(n *yaml.Node, path ...string) string {
	if n = get(n, path...); n == nil || n.Tag == "!!null" {
		return ""
	}
	return n.Value
}

// items returns the elements of a list. Envoy takes a single value for a list of one.
func items(n *yaml.Node) []*yaml.Node {
	switch {
	case n == nil || n.Tag == "!!null":
		return nil
	case n.Kind == yaml.SequenceNode:
		return n.Content
	default:
		return []*yaml.Node{n}
	}
}

// ensure returns a field of a mapping as a node of a kind. If it is missing, it is added.
func ensure(mapping *yaml.Node, name string, kind yaml.Kind) *yaml.Node {
	n := get(mapping, name)
	switch {
	case n == nil:
		n = &yaml.Node{Kind: kind}
		mapping.Content = append(mapping.Content, &yaml.Node{Kind: yaml.ScalarNode, Value: name}, n)
	case n.Tag == "!!null":
		n.Kind, n.Tag, n.Value = kind, "", ""
	case kind == yaml.SequenceNode && n.Kind != kind:
		*n = yaml.Node{Kind: kind, Content: []*yaml.Node{new(*n)}}
	}
	return n
}

// walk calls visit with n and all nodes below it, the children first. It does not follow aliases.
func walk(n *yaml.Node, visit func(*yaml.Node)) {
	for _, child := range n.Content {
		walk(child, visit)
	}
	visit(n)
}

// unfold writes what contains generated nodes in block style, so that those stay readable.
func unfold(n *yaml.Node) (isGenerated bool) {
	for _, child := range n.Content {
		isGenerated = unfold(child) || isGenerated
	}
	if isGenerated {
		n.Style &^= yaml.FlowStyle
	}
	return isGenerated || n.Kind == yaml.MappingNode && isOurs(getText(n, "name"))
}

func isOurs(name string) bool { return name == Name || strings.HasPrefix(name, Name+".") }
