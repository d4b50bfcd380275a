package envoyconf

import (
	"bytes"
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"unicode/utf8"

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

// jsonReader parses valid JSON. It keeps the order of the fields, and numbers as they are written.
type jsonReader struct {
	decoder *json.Decoder
	content []byte
	// offset is where the latest token starts in content, and line and column are its position.
	offset, line, column int
}

func readJSON(content []byte) (*yaml.Node, error) {
	r := &jsonReader{decoder: json.NewDecoder(bytes.NewReader(content)), content: content, line: 1, column: 1}
	r.decoder.UseNumber()
	root, err := r.value()
	return &yaml.Node{Kind: yaml.DocumentNode, Content: []*yaml.Node{root}}, err
}

// advance moves the position to the start of the next token.
func (r *jsonReader) advance() {
	start := len(r.content) - len(bytes.TrimLeft(r.content[r.decoder.InputOffset():], " \t\r\n,:"))
	passed := r.content[r.offset:start]
	if i := bytes.LastIndexByte(passed, '\n'); i >= 0 {
		r.line += bytes.Count(passed, []byte("\n"))
		r.column, passed = 1, passed[i+1:]
	}
	r.column += utf8.RuneCount(passed)
	r.offset = start
}

func (r *jsonReader) value() (*yaml.Node, error) {
	r.advance()
	token, err := r.decoder.Token()
	if err != nil {
		return nil, err
	}
	n := &yaml.Node{Kind: yaml.ScalarNode, Line: r.line, Column: r.column}
	switch value := token.(type) {
	case nil:
		n.Tag, n.Value = "!!null", "null"
	case string:
		n.Tag, n.Value = "!!str", value
	case bool:
		n.Tag, n.Value = "!!bool", fmt.Sprint(value)
	case json.Number:
		n.Tag, n.Value = "!!float", value.String()
	case json.Delim:
		n.Kind = yaml.SequenceNode
		n.Content, err = r.children()
		if err == nil && value == '{' {
			n.Kind, n.Content = yaml.MappingNode, joinedFields(n.Content)
		}
	}
	return n, err
}

// children reads the rest of an array or an object.
func (r *jsonReader) children() (all []*yaml.Node, err error) {
	for r.decoder.More() {
		child, err := r.value()
		if err != nil {
			return nil, err
		}
		all = append(all, child)
	}
	_, err = r.decoder.Token()
	return all, err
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
			all := slices.Concat(Items(new(*earlier)), Items(value))
			*earlier = yaml.Node{Kind: yaml.SequenceNode, Content: all, Line: earlier.Line, Column: earlier.Column}
		default:
			*earlier = *value
		}
	}
	return joined
}
