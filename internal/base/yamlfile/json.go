package yamlfile

import (
	"bytes"
	"encoding/json"
	"errors"
	"regexp"
	"strings"
	"unicode/utf8"

	"go.yaml.in/yaml/v3"
)

// The YAML parser reads most JSON, but not the escapes that PHP writes for a slash and Python for an emoji, and only a
// whole document at a time. So encoding/json validates a file, and this file makes its nodes.

var jsonStart = regexp.MustCompile(`^\s*\{\s*"`)

// isJSON tells whether content is one valid JSON object.
func isJSON(content []byte) bool {
	return jsonStart.Match(content) && json.Valid(content)
}

// invalidJSON returns the error of content that begins like JSON and is none, or nil. Unless it is cut off, it may
// still be valid YAML.
func invalidJSON(name string, content []byte) (_ []Fault, isCutOff bool) {
	if !jsonStart.Match(content) {
		return nil, false
	}
	var syntax *json.SyntaxError
	if !errors.As(json.Unmarshal(content, &struct{}{}), &syntax) {
		return nil, false
	}
	f := Fault{File: name, Text: "not JSON: " + syntax.Error()}
	f.Line, f.Column = lineAndColumn(content, int(syntax.Offset)-1)
	if strings.Contains(f.Text, "escape") { // Go 1.27 quotes what follows the backslash, which can be a client's name.
		f.Text = `not JSON: a string has an invalid escape sequence: write a backslash as \\`
	}
	lacksBrace := !bytes.HasSuffix(bytes.TrimSpace(content), []byte("}"))
	isCutOff = strings.Contains(f.Text, "unexpected end") || int(syntax.Offset) == len(content) && lacksBrace
	if isCutOff {
		f.Line, f.Column = lineAndColumn(content, len(content)-1) // The offset depends on the version of Go.
		f.Text = "the JSON is cut off here: export it again, and rename the file only when it is complete"
	}
	return []Fault{f}, isCutOff
}

// decodeJSON returns the root of content, for which isJSON must hold. Unless item is nil, it gets the items of
// overrides one at a time, and the root has none.
func decodeJSON(content []byte, item func(*yaml.Node)) *yaml.Node {
	s := newJSONScanner(content)
	root := s.open(yaml.MappingNode)
	for s.more() {
		key := s.value()
		if key.Value != "overrides" || item == nil || s.peek() != '[' {
			root.Content = append(root.Content, key, s.value())
			continue
		}
		root.Content = append(root.Content, key, s.open(yaml.SequenceNode))
		for s.more() {
			item(s.value())
		}
	}
	return root
}

// jsonCuts returns offsets between the items of overrides, about pieceSize apart.
func jsonCuts(content []byte, pieceSize int) (cuts []int) {
	s, last := newJSONScanner(content), 0
	s.open(yaml.MappingNode)
	for s.more() {
		if key := s.value(); key.Value != "overrides" || s.peek() != '[' {
			s.skipValue()
			continue
		}
		for s.open(yaml.SequenceNode); s.more(); s.skipValue() {
			if s.offset-last >= pieceSize {
				cuts, last = append(cuts, s.offset), s.offset
			}
		}
	}
	return cuts
}

// jsonScanner walks through valid JSON.
type jsonScanner struct {
	content      []byte
	offset       int
	line, column int
}

func newJSONScanner(content []byte) *jsonScanner {
	return &jsonScanner{content: content, line: 1, column: 1}
}

// peek skips space and separators, and returns the first byte of the next token.
func (s *jsonScanner) peek() byte {
	for ; ; s.offset++ {
		switch c := s.content[s.offset]; c {
		case '\n':
			s.line, s.column = s.line+1, 1
		case ' ', '\t', '\r', ',', ':':
			s.column++
		default:
			return c
		}
	}
}

// next returns the next token, with the quotes of a string.
func (s *jsonScanner) next() []byte {
	first := s.peek()
	rest, size := s.content[s.offset:], 1
	switch first {
	case '{', '}', '[', ']':
	case '"':
		for ; rest[size] != '"'; size++ {
			if rest[size] == '\\' {
				size++
			}
		}
		size++
	default:
		size = bytes.IndexAny(rest, ",]} \t\r\n")
	}
	s.offset, s.column = s.offset+size, s.column+utf8.RuneCount(rest[:size])
	return rest[:size]
}

// open begins an object or an array.
func (s *jsonScanner) open(kind yaml.Kind) *yaml.Node {
	s.peek()
	n := &yaml.Node{Kind: kind, Style: yaml.FlowStyle, Line: s.line, Column: s.column}
	s.next()
	return n
}

// more tells whether the open object or array has another token. If not, it ends it.
func (s *jsonScanner) more() bool {
	if c := s.peek(); c != '}' && c != ']' {
		return true
	}
	s.next()
	return false
}

func (s *jsonScanner) value() *yaml.Node {
	var n *yaml.Node
	switch s.peek() {
	case '{':
		n = s.open(yaml.MappingNode)
	case '[':
		n = s.open(yaml.SequenceNode)
	default:
		return s.scalar()
	}
	for s.more() {
		n.Content = append(n.Content, s.value())
	}
	return n
}

func (s *jsonScanner) scalar() *yaml.Node {
	n := &yaml.Node{Kind: yaml.ScalarNode, Line: s.line, Column: s.column}
	switch token := s.next(); {
	case token[0] != '"':
		n.Value = string(token)
	case bytes.ContainsRune(token, '\\'):
		n.Style = yaml.DoubleQuotedStyle
		_ = json.Unmarshal(token, &n.Value) // The whole file is valid.
	default:
		n.Style, n.Value = yaml.DoubleQuotedStyle, string(token[1:len(token)-1])
	}
	return n
}

func (s *jsonScanner) skipValue() {
	if first := s.next()[0]; first == '{' || first == '[' {
		for s.more() {
			s.skipValue()
		}
	}
}
