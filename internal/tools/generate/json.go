package generate

import (
	"bytes"
	"encoding/json"
	"fmt"
	"regexp"
	"slices"

	"go.yaml.in/yaml/v3"
)

var (
	// lenientTokens matches strings, keys without quotes, and commas at the end of an object or array.
	lenientTokens = regexp.MustCompile(`(?s)"(?:[^"\\]|\\.)*"|'(?:[^'\\]|\\.)*'|[A-Za-z_]\w*\s*:|,\s*[\]}]`)
	lenientText   = regexp.MustCompile(`(?s)\\.|["\x00-\x1f]`)
)

// StandardJSON rewrites what Envoy accepts in a .json file beyond the standard: single quotes, keys without quotes,
// final commas, control characters in strings, and the escapes \' and \U. It returns other content unchanged.
func StandardJSON(content []byte) []byte {
	standard := lenientTokens.ReplaceAllFunc(content, func(token []byte) []byte {
		inner := token[:len(token)-1]
		switch token[0] {
		case ',':
			return token[1:]
		case '"', '\'':
			return fmt.Appendf(nil, `"%s"`, lenientText.ReplaceAllFunc(inner[1:], standardEscape))
		default:
			return fmt.Appendf(nil, `"%s":`, bytes.TrimSpace(inner))
		}
	})
	if !json.Valid(standard) {
		return content
	}
	return standard
}

func standardEscape(text []byte) []byte {
	switch {
	case string(text) == `\'`:
		return []byte(`'`)
	case string(text) == `\U`:
		return []byte(`\u`)
	case text[0] == '\\':
		return text
	default:
		return fmt.Appendf(nil, `\u%04x`, text[0])
	}
}

// readJSON parses valid JSON. It keeps the order of the fields, and numbers as they are written.
func readJSON(content []byte) (*yaml.Node, error) {
	decoder := json.NewDecoder(bytes.NewReader(content))
	decoder.UseNumber()
	root, err := readJSONValue(decoder)
	return &yaml.Node{Kind: yaml.DocumentNode, Content: []*yaml.Node{root}}, err
}

func readJSONValue(decoder *json.Decoder) (*yaml.Node, error) {
	token, err := decoder.Token()
	if err != nil {
		return nil, err
	}
	switch value := token.(type) {
	case nil:
		return &yaml.Node{Kind: yaml.ScalarNode, Tag: "!!null", Value: "null"}, nil
	case string:
		return &yaml.Node{Kind: yaml.ScalarNode, Tag: "!!str", Value: value}, nil
	case bool:
		return &yaml.Node{Kind: yaml.ScalarNode, Tag: "!!bool", Value: fmt.Sprint(value)}, nil
	case json.Number:
		return &yaml.Node{Kind: yaml.ScalarNode, Tag: "!!float", Value: value.String()}, nil
	}
	n := &yaml.Node{Kind: yaml.SequenceNode}
	for decoder.More() {
		child, err := readJSONValue(decoder)
		if err != nil {
			return nil, err
		}
		n.Content = append(n.Content, child)
	}
	if token == json.Delim('{') {
		n.Kind, n.Content = yaml.MappingNode, joinedFields(n.Content)
	}
	_, err = decoder.Token()
	return n, err
}

// joinedFields leaves one value for each key. In JSON, Envoy joins the objects or arrays of a repeated key.
func joinedFields(fields []*yaml.Node) (joined []*yaml.Node) {
	values := map[string]*yaml.Node{}
	for field := range slices.Chunk(fields, 2) {
		key, value := field[0].Value, field[1]
		switch earlier := values[key]; {
		case earlier == nil:
			values[key], joined = value, append(joined, field...)
		case earlier.Kind == yaml.MappingNode && value.Kind == yaml.MappingNode:
			earlier.Content = joinedFields(slices.Concat(earlier.Content, value.Content))
		case earlier.Kind == yaml.SequenceNode || value.Kind == yaml.SequenceNode:
			*earlier = yaml.Node{Kind: yaml.SequenceNode, Content: slices.Concat(items(new(*earlier)), items(value))}
		default:
			*earlier = *value
		}
	}
	return joined
}

func writeJSON(root *yaml.Node) (string, error) {
	var compact, indented bytes.Buffer
	writeJSONValue(&compact, root)
	err := json.Indent(&indented, compact.Bytes(), "", "  ")
	return indented.String() + "\n", err
}

func writeJSONValue(out *bytes.Buffer, n *yaml.Node) {
	switch {
	case n.Kind == yaml.MappingNode:
		writeJSONContent(out, n, '{', '}')
	case n.Kind == yaml.SequenceNode:
		writeJSONContent(out, n, '[', ']')
	case slices.Contains([]string{"!!null", "!!bool", "!!int", "!!float"}, n.ShortTag()):
		out.WriteString(n.Value)
	default:
		encoder := json.NewEncoder(out)
		encoder.SetEscapeHTML(false)
		_ = encoder.Encode(n.Value) // It cannot fail for a string and a buffer.
	}
}

func writeJSONContent(out *bytes.Buffer, n *yaml.Node, opening, closing byte) {
	out.WriteByte(opening)
	for i, child := range n.Content {
		if followsKey := n.Kind == yaml.MappingNode && i%2 == 1; followsKey {
			out.WriteByte(':')
		} else if i > 0 {
			out.WriteByte(',')
		}
		writeJSONValue(out, child)
	}
	out.WriteByte(closing)
}
