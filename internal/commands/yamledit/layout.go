package yamledit

import (
	"bytes"
	"cmp"
	"encoding/json"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/honestlimit/ratelimit/internal/commands/envoyconf"
)

// layout writes nodes in the style of a file. The YAML library cannot: it knows few ways to indent, and joins the lines
// of flow style. The text of each method starts within a line, and margin is the indentation of that line.
type layout struct {
	isJSON     bool
	indent     string // of a mapping below its key; empty for JSON in one line
	listIndent string // of a dash below its key
	dash       string // with the spaces after it
	space      string // after a comma or colon
}

var firstIndentation = regexp.MustCompile(`\n([ \t]+)\S`)

// layoutOf returns the style that most of a file has.
func layoutOf(s *source, root *yaml.Node) layout {
	if s.isJSON {
		if found := firstIndentation.FindStringSubmatch(s.text); found != nil {
			return layout{isJSON: true, indent: found[1], space: " "}
		}
		return layout{isJSON: true}
	}
	mappings, lists, dashes := map[int]int{}, map[int]int{}, map[int]int{}
	envoyconf.Walk(root, func(n *yaml.Node) {
		for _, e := range entriesOf(n) {
			if e.key == nil || len(e.value.Content) == 0 || s.isFlow(e.value) {
				continue
			}
			first := e.value.Content[0]
			if e.value.Kind == yaml.MappingNode {
				mappings[first.Column-e.key.Column]++
				continue
			}
			dashColumn := len(s.beforeInLine(s.dashBefore(first))) + 1
			lists[dashColumn-e.key.Column]++
			dashes[first.Column-dashColumn]++
		}
	})
	spaces := func(n int) string { return strings.Repeat(" ", max(n, 0)) }
	return layout{
		indent: spaces(max(mostFrequent(mappings), 2)), listIndent: spaces(mostFrequent(lists)),
		dash: "- " + spaces(mostFrequent(dashes)-2), space: " ",
	}
}

// mostFrequent returns the width with the highest count, 0 if there is none.
func mostFrequent(counts map[int]int) (best int) {
	for _, width := range slices.Sorted(maps.Keys(counts)) {
		if counts[width] > counts[best] {
			best = width
		}
	}
	return best
}

// blockEntry writes a field or item in block style, without the comment above it.
func (l layout) blockEntry(e entry, margin string) string {
	n, comment := e.value, lineComment(e)
	lead, inner := l.dash, margin+strings.Repeat(" ", len(l.dash))
	if e.key != nil {
		lead, inner = l.flow(e.key, margin)+": ", margin+l.indent
	}
	switch {
	case n.Style&(yaml.LiteralStyle|yaml.FoldedStyle) != 0 && fitsLiteral.MatchString(n.Value):
		text, endsLine := strings.CutSuffix(n.Value, "\n")
		header := "|-"
		if endsLine {
			header = "|"
		}
		return lead + properties(n) + header + comment + lineStarts.ReplaceAllString("\n"+text, "\n"+inner+"$1")
	case n.Kind == yaml.ScalarNode:
		return strings.TrimRight(lead+properties(n)+scalar(n, unsafeInBlock), " ") + comment
	case isWrittenInFlow(n):
		return lead + l.flow(n, margin+l.indent) + comment
	case e.key != nil && n.Kind == yaml.SequenceNode:
		inner = margin + l.listIndent
	}
	var lines string
	for _, child := range entriesOf(n) {
		lines += headComment(child, inner) + "\n" + inner + l.blockEntry(child, inner)
	}
	if e.key == nil && properties(n)+comment == "" {
		return lead + strings.TrimLeft(lines, "\n ")
	}
	return strings.TrimRight(lead+properties(n), " ") + comment + lines
}

// isWrittenInFlow tells whether a node has no part in block style.
func isWrittenInFlow(n *yaml.Node) bool {
	hasBlock := func(child *yaml.Node) bool { return !isWrittenInFlow(child) }
	return len(n.Content) == 0 || n.Style&yaml.FlowStyle != 0 && !slices.ContainsFunc(n.Content, hasBlock)
}

func (l layout) flowEntry(e entry, margin string) string {
	if e.key == nil {
		return l.flow(e.value, margin)
	}
	return l.flow(e.key, margin) + ":" + l.space + l.flow(e.value, margin)
}

// flow writes a node with brackets. It keeps the line breaks and comments that the node has, also those of block style.
func (l layout) flow(n *yaml.Node, margin string) string {
	switch {
	case l.isJSON:
		return l.json(n, margin)
	case n.Kind == yaml.AliasNode:
		return "*" + n.Value
	case n.Kind == yaml.ScalarNode:
		return properties(n) + cmp.Or(scalar(n, unsafeInFlow), "null")
	}
	opening, closing := "[", "]"
	if n.Kind == yaml.MappingNode {
		opening, closing = "{", "}"
	}
	var text, comma, space, comment string
	inner, line := margin+l.indent, n.Line
	for _, e := range entriesOf(n) {
		if above := headComment(e, inner); n.Style&yaml.FlowStyle == 0 || e.first().Line > line || comment+above != "" {
			space = comment + above + "\n" + inner
		}
		text += comma + space
		text += l.flowEntry(e, lastIndentation(text, margin))
		comma, space, comment, line = ",", " ", lineComment(e), e.first().Line
	}
	if comment != "" || strings.HasPrefix(text, "\n") {
		text += comment + "\n" + margin
	}
	return properties(n) + opening + text + closing
}

// lastIndentation returns the indentation of the last line of a text, but at least margin.
func lastIndentation(text, margin string) string {
	if i := strings.LastIndexByte(text, '\n'); i >= 0 {
		if indentation := whitespace.FindString(text[i+1:]); len(indentation) > len(margin) {
			return indentation
		}
	}
	return margin
}

func (l layout) json(n *yaml.Node, margin string) string {
	var compact, indented bytes.Buffer
	writeJSONValue(&compact, n)
	if l.indent == "" {
		_ = json.Compact(&indented, compact.Bytes()) // The caller of splice notices an invalid result.
	} else {
		_ = json.Indent(&indented, compact.Bytes(), margin, l.indent)
	}
	return strings.TrimSpace(indented.String())
}

var (
	fitsLiteral   = regexp.MustCompile(`^[!-~](?:[\t\n\PC]*\PC)?\n?$`)
	lineStarts    = regexp.MustCompile(`\n(.)`)
	unsafeInBlock = regexp.MustCompile(`\n`)
	unsafeInFlow  = regexp.MustCompile(`[\n,?\[\]{}]|^:`)
)

// scalar writes a scalar in one line, with the quotes that it had. A plain one gets quotes if it is unsafe.
func scalar(n *yaml.Node, unsafe *regexp.Regexp) string {
	switch style := n.Style &^ yaml.TaggedStyle; {
	case style == 0 && !unsafe.MatchString(n.Value):
		return n.Value
	case style == yaml.SingleQuotedStyle && !strings.Contains(n.Value, "\n"):
		return "'" + strings.ReplaceAll(n.Value, "'", "''") + "'"
	default:
		return strconv.Quote(n.Value) // The escapes of Go are also those of YAML.
	}
}

// properties returns the anchor and the tag of a node, each with a space after it.
func properties(n *yaml.Node) (text string) {
	if n.Anchor != "" {
		text = "&" + n.Anchor + " "
	}
	if n.Style&yaml.TaggedStyle != 0 {
		text += n.Tag + " "
	}
	return text
}

// headComment returns the comment above an entry, with a line break before each line.
func headComment(e entry, margin string) (text string) {
	for line := range strings.Lines(e.first().HeadComment) {
		if line = strings.TrimSpace(line); line != "" {
			text += "\n" + margin + line
		}
	}
	return text
}

// lineComment returns the comment behind an entry, with a space before it.
func lineComment(e entry) string {
	if comment := cmp.Or(e.value.LineComment, e.first().LineComment); comment != "" {
		return " " + strings.ReplaceAll(comment, "\n", " ")
	}
	return ""
}
