package yamledit

import (
	"regexp"
	"strings"
	"unicode/utf8"

	"go.yaml.in/yaml/v3"
)

// position is the line and column of a node, as package envoyconf counts them.
type position struct{ line, column int }

func positionOf(n *yaml.Node) position { return position{n.Line, n.Column} }

// source finds the bytes of a node in the text of a file. The YAML library tells only where a node starts.
type source struct {
	text       string
	isJSON     bool
	lineStarts []int
}

func newSource(text string, isJSON bool) *source {
	s := &source{text: text, isJSON: isJSON, lineStarts: []int{0}}
	for i := range len(text) {
		if text[i] == '\n' {
			s.lineStarts = append(s.lineStarts, i+1)
		}
	}
	return s
}

var (
	anchorAndTag   = regexp.MustCompile(`^(?:[&!][^\s,\]}]*(?:\s|#.*)*)*`)
	quotedScalar   = regexp.MustCompile(`(?s)^(?:"(?:[^"\\]|\\.)*"|'(?:[^']|'')*')`)
	closingBracket = regexp.MustCompile(`^(?:[\s,:\[{]|#.*)*[\]}]`)
	nextComma      = regexp.MustCompile(`^(?:\s|#.*)*,\s*`)
	whitespace     = regexp.MustCompile(`^\s*`)
)

// skip returns the offset after the match of a pattern that starts with ^.
func (s *source) skip(at int, pattern *regexp.Regexp) int {
	return at + len(pattern.FindString(s.text[at:]))
}

// start returns the offset of a node, or of its anchor or tag.
func (s *source) start(n *yaml.Node) int {
	if n.Line > len(s.lineStarts) {
		return len(s.text)
	}
	at := s.lineStarts[n.Line-1]
	for column := 1; column < n.Column && at < len(s.text); {
		_, size := utf8.DecodeRuneInString(s.text[at:])
		columns := 1
		switch rest := s.text[at:]; {
		case strings.HasPrefix(rest, `\\`):
			size, columns = 2, 2
		case strings.HasPrefix(rest, `\/`) && !s.isJSON:
			size, columns = 2, 10 // See envoyconf.Read.
		}
		at, column = at+size, column+columns
	}
	return at
}

// end returns the offset after the last character of a node.
func (s *source) end(n *yaml.Node) int {
	if len(n.Content) > 0 {
		at := s.end(n.Content[len(n.Content)-1])
		if s.isFlow(n) {
			return s.skip(at, closingBracket)
		}
		return at
	}
	at := s.skip(s.start(n), anchorAndTag)
	switch {
	case n.Kind == yaml.AliasNode:
		return min(at+len("*"+n.Value), len(s.text))
	case n.Kind != yaml.ScalarNode:
		return s.skip(at, closingBracket)
	case n.Style&(yaml.LiteralStyle|yaml.FoldedStyle) != 0:
		return s.afterWords(s.lineEnd(at), n.Value)
	case n.Style&(yaml.SingleQuotedStyle|yaml.DoubleQuotedStyle) != 0 || s.isJSON && n.Tag == "!!str":
		return s.skip(at, quotedScalar)
	case n.Value == "":
		return s.start(n)
	default:
		return s.afterWords(at, n.Value)
	}
}

// afterWords passes a scalar without quotes, whose text differs from its value only in white space.
func (s *source) afterWords(at int, value string) int {
	for word := range strings.FieldsSeq(value) {
		if i := strings.Index(s.text[at:], word); i >= 0 {
			at += i + len(word)
		}
	}
	return at
}

// isFlow tells whether a mapping or list is written with brackets.
func (s *source) isFlow(n *yaml.Node) bool { return s.isJSON || n.Style&yaml.FlowStyle != 0 }

func (s *source) lineStart(at int) int {
	return max(strings.LastIndexByte(s.text[:at], '\n')+1, s.lineStarts[0])
}

// lineEnd returns the offset of the next line break.
func (s *source) lineEnd(at int) int {
	line, _, _ := strings.Cut(s.text[at:], "\n")
	return at + len(strings.TrimSuffix(line, "\r"))
}

// previousLineEnd returns the offset of the last line break, and false in the first line.
func (s *source) previousLineEnd(at int) (int, bool) {
	i := strings.LastIndexByte(s.text[:at], '\n')
	if i < 0 {
		return 0, false
	}
	return len(strings.TrimSuffix(s.text[:i], "\r")), true
}

// beforeInLine returns the text between the start of a line and an offset in it.
func (s *source) beforeInLine(at int) string { return s.text[min(s.lineStart(at), at):at] }

func (s *source) startsLine(at int) bool { return strings.TrimSpace(s.beforeInLine(at)) == "" }

// previousToken returns the offset after the last character that is neither white space nor in a line of comment.
func (s *source) previousToken(at int) int {
	for {
		at = len(strings.TrimRight(s.text[:at], " \t\r\n"))
		if !strings.HasPrefix(strings.TrimSpace(s.beforeInLine(at)), "#") {
			return at
		}
		at = s.lineStart(at)
	}
}

// dashBefore returns the offset of the dash of an item in a block list.
func (s *source) dashBefore(item *yaml.Node) int {
	at := s.previousToken(s.start(item))
	line, _, _ := strings.Cut(s.beforeInLine(at), " #")
	return s.lineStart(at) + max(strings.LastIndexByte(line, '-'), 0)
}
