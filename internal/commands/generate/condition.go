package generate

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// condition is a principal of Envoy's rbac filter: one test, or several conditions joined by "and" or "or". The zero
// value always holds.
type condition struct {
	test       string // the YAML of a principal, or "" if there are parts
	parts      []condition
	isAny      bool // One of the parts is enough.
	isInverted bool

	// comment is written beside the condition.
	comment string
	// anchor is the name of a test that is written once in each filter, and explained there by why.
	anchor, why string
}

var never = anyOf()

func allOf(parts ...condition) condition { return joined(false, parts) }

func anyOf(parts ...condition) condition { return joined(true, parts) }

// joined leaves out what has no effect, and nests no deeper than it must.
func joined(isAny bool, parts []condition) condition {
	c := condition{isAny: isAny}
	for _, part := range parts {
		isGroup := part.test == "" && !part.isInverted
		switch {
		case isGroup && part.isAny == isAny:
			for _, inner := range part.parts {
				c.parts = append(c.parts, inner.commented(cmp.Or(inner.comment, part.comment)))
			}
		case isGroup && len(part.parts) == 0: // It decides the whole.
			return part
		default:
			c.parts = append(c.parts, part)
		}
	}
	if len(c.parts) == 1 {
		return c.parts[0]
	}
	return c
}

func not(c condition) condition {
	if c.isConstant() {
		c.isAny = !c.isAny
	} else {
		c.isInverted = !c.isInverted
	}
	return c
}

func (c condition) isConstant() bool { return c.test == "" && len(c.parts) == 0 }

func (c condition) isAlways() bool { return c.isConstant() && !c.isAny }

func (c condition) commented(comment string) condition {
	c.comment = comment
	return c
}

// subject is what a test looks at: a header of the request, or a note.
type subject struct {
	name   string
	isNote bool
	// isPicked is true for the metadata in which a filter has put a query parameter or a cookie.
	isPicked bool
}

// The kinds of StringMatcher.
const (
	exact    = "exact"
	prefix   = "prefix"
	suffix   = "suffix"
	contains = "contains"
)

func (s subject) matching(matcher string) condition {
	if s.isPicked {
		return metadataHas([]string{notes, s.name}, "string_match: {"+matcher+"}")
	}
	if s.isNote {
		return condition{test: fmt.Sprintf("filter_state: {key: %s, string_match: {%s}}", s.name, matcher)}
	}
	return condition{test: fmt.Sprintf("header: {name: %s, string_match: {%s}}", quote(s.name), matcher)}
}

func (s subject) is(kind, text string) condition { return s.matching(kind + ": " + quote(text)) }

func (s subject) isInAnyCase(kind, text string) condition {
	return s.matching(kind + ": " + quote(text) + ", ignore_case: true")
}

func (s subject) matches(expression string) condition {
	return s.matching("safe_regex: {regex: '" + strings.ReplaceAll(expression, "'", "''") + "'}")
}

func (s subject) isSet() condition {
	if s.isNote {
		return not(s.is(exact, ""))
	}
	return condition{test: fmt.Sprintf("header: {name: %s, present_match: true}", quote(s.name))}
}

// rbacWriter writes the policies of one rbac filter. What recurs in them is written once, with a YAML anchor.
type rbacWriter struct {
	*Generator
	sharedTexts []sharedText // by the index in their placeholder
}

type sharedText struct{ anchor, why, text string }

// shared returns a placeholder for the value of a YAML field, which expand replaces.
func (w *rbacWriter) shared(s sharedText) string {
	if !slices.Contains(w.sharedTexts, s) {
		w.sharedTexts = append(w.sharedTexts, s)
	}
	return placeholder(slices.Index(w.sharedTexts, s))
}

func placeholder(i int) string { return fmt.Sprintf("\x00%d\x00", i) }

// expand writes each shared text where it occurs first, below its explanation, and an alias in the other places.
func (w *rbacWriter) expand(config string) string {
	for i, s := range w.sharedTexts {
		text := s.text
		before, after, _ := strings.Cut(config, placeholder(i))
		if strings.Contains(after, placeholder(i)) {
			anchor := w.newAnchor(s.anchor)
			text, after = "&"+anchor+" "+text, strings.ReplaceAll(after, placeholder(i), "*"+anchor)
		}
		lineStart := strings.LastIndexByte(before, '\n') + 1
		line := before[lineStart:]
		margin := line[:len(line)-len(strings.TrimLeft(line, " "))]
		why := margin + "# " + strings.ReplaceAll(s.why, "\n", "\n"+margin+"# ") + "\n"
		config = before[:lineStart] + why + line + strings.ReplaceAll(text, "\n", "\n"+margin) + after
	}
	return strings.ReplaceAll(config, " \n", "\n")
}

// newAnchor returns a name that no other anchor of the output has. Some parsers reject a second one.
func (g *Generator) newAnchor(name string) string {
	g.anchors = append(g.anchors, name)
	if count := len(filtered(g.anchors, func(other string) bool { return other == name })); count > 1 {
		return fmt.Sprintf("%s_%d", name, count)
	}
	return name
}

// principals writes the list of principals of which one holds if c does.
func (w *rbacWriter) principals(c condition) string {
	if c.test != "" || c.isInverted || !c.isAny || c.isConstant() {
		return list([]string{w.principal(c)})
	}
	return w.list(joined(true, []condition{c}).parts)
}

func (w *rbacWriter) list(parts []condition) string {
	ids := make([]string, len(parts))
	for i, part := range parts {
		ids[i] = w.principal(part)
	}
	return list(ids)
}

func (w *rbacWriter) principal(c condition) string {
	comment := ""
	if c.comment != "" {
		comment = " # " + c.comment
	}
	test := c.test
	if c.isConstant() {
		test, c.isInverted = "any: true", c.isAny
	}
	if c.anchor != "" {
		field, value, _ := strings.Cut(test, ": ")
		test = field + ": " + w.shared(sharedText{c.anchor, c.why, value})
	}
	switch {
	case test != "" && c.isInverted:
		return "not_id: {" + test + "}" + comment
	case test != "":
		return test + comment
	case c.isInverted:
		return "not_id:" + comment + "\n  " + indent(w.principal(not(c).commented("")))
	case c.isAny:
		return "or_ids:" + comment + "\n  ids:" + indent(w.list(c.parts))
	default:
		return "and_ids:" + comment + "\n  ids:" + indent(w.list(c.parts))
	}
}
