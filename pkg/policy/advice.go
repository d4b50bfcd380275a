package policy

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/honestlimit/ratelimit/internal/base/yamlfile"
	"github.com/honestlimit/ratelimit/internal/policy/match"
)

// People bring regular expressions and globs from other proxies. This file recognizes them, and shows what to write.
// A text that is valid gets a note and no warning, because it may be meant as it is.

// maxNotes bounds the notes of one policy, which can have thousands of values.
const maxNotes = 10

// noteAt adds a note to the policy or the team that is being read.
func (r *reader) noteAt(n *yaml.Node, format string, args ...any) {
	if len(r.notes) < maxNotes {
		r.notes = append(r.notes, positionOf(n).fault(r.File, format, args...))
	}
}

// metadataField reads a name like namespace:key.
func (r *reader) metadataField(n *yaml.Node, name string) string {
	f := metadataForm
	if n != nil && n.Value != "" && strings.Trim(n.Value, "0123456789") == "" { // YAML splits {a: 0,075} at the comma.
		f.want += ". In a price, write a decimal point, not a comma"
	}
	field := r.formed(n, name, f)
	if namespace, keys, _ := strings.Cut(field, ":"); strings.Contains(keys, ".") {
		r.noteAt(n, "the dot in %s is part of one name. For a nested field of metadata, write %q",
			keys, namespace+":"+strings.ReplaceAll(keys, ".", ":"))
	}
	return field
}

var (
	// valueExpression does not accept curl/8.*, *.example.* or auth0|7, which are usual values.
	valueExpression = regexp.MustCompile(`^(\.\*|\^|~\*)|\.\+|\(\?|\(.*\|.*\)|\[.+\][+*{]|\w\$$|` +
		`^[^.]*[[:alpha:]/-]\.\*|\*.*\||\|.*\*|^[[:alpha:]-]+(\|[[:alpha:]-]+)+$`)
	anyCaseFlag  = regexp.MustCompile(`^(~\* *|\(\?i\))`)
	choiceGroup  = regexp.MustCompile(`^([^()|]*)\((?:\?:)?([^()]*)\)([^()|]*)$`)
	anyText      = regexp.MustCompile(`(\.[*+]|\\[dw][*+]|\[[^]]+\][*+]|\*)+`)
	escapedMarks = strings.NewReplacer(`\.`, ".", `\/`, "/", `\-`, "-")
)

// noteExpression notes a value or a wildcard that looks like a regular expression, or has curly quotes.
func (r *reader) noteExpression(n *yaml.Node) {
	if isConfirmed(n) {
		return
	}
	if hasCurlyQuotes(n.Value) {
		r.noteAt(n, curlyQuotesNote)
	}
	if len(r.notes) < maxNotes && strings.ContainsAny(n.Value, "*+^$|?{") && valueExpression.MatchString(n.Value) &&
		noteOnVariable(n.Value) == "" {
		r.noteAt(n, "%s is not read as a regular expression. If it is meant as one, %s",
			yamlfile.Quote(n.Value), wildcardAdvice(n.Value))
	}
}

// choicesOf returns the texts that an expression like a|b or x(a|b) stands for.
func choicesOf(expression string) (all []string) {
	var before, after string
	if group := choiceGroup.FindStringSubmatch(expression); group != nil {
		before, expression, after = group[1], group[2], group[3]
	}
	for choice := range strings.SplitSeq(expression, "|") {
		all = append(all, before+choice+after)
	}
	return all
}

// wildcardAdvice says what to write for a regular expression. As in nginx, that is searched for anywhere in a value.
func wildcardAdvice(expression string) string {
	const general = `write a list of wildcards like {wildcard: "*bot*", ignore_case: true}, in which * is any text`
	if len(expression) > maxKeyLength {
		return general
	}
	var option string
	if anyCaseFlag.MatchString(expression) {
		option = ", ignore_case: true"
	}
	var values []string
	for _, choice := range choicesOf(anyCaseFlag.ReplaceAllString(expression, "")) {
		choice = strings.TrimSuffix(strings.TrimPrefix(".*"+choice+".*", ".*^"), "$.*")
		choice = escapedMarks.Replace(anyText.ReplaceAllString(choice, "*"))
		if strings.ContainsAny(choice, `\()[]{}?+^$`) {
			return general
		}
		values = append(values, fmt.Sprintf("{wildcard: %q%s}", choice, option))
	}
	if len(values) == 1 {
		return "write " + values[0]
	}
	return "write [" + strings.Join(values, ", ") + "]"
}

var (
	// pathExpression accepts the signs of a regular expression that are valid in a path.
	pathExpression = regexp.MustCompile(`\.\+|\$$`)
	continuedWord  = regexp.MustCompile(`^[\w/-]*\w\.?\*$`)
	anyEnding      = regexp.MustCompile(`(/|\(/\|\$\))(\*\*?|\.\*|\(\.\*\))$`)
	anySegments    = regexp.MustCompile(`^\*[*/]*|\{\w*[=:]?(\*\*|\.[*+])\}|\{(\*|\.\.\.)\w*\}|` +
		`\*\*(/\*)?|\(\.[*+]\)|\.[*+]`)
	anySegment = regexp.MustCompile(`\{\w*[=:]?\*\}|\(?(\[[^]]+\]|\\[dw])[*+]\)?|\*`)
)

// checkPathPattern reports a glob or a regular expression in path or path_prefix. It returns false after an error.
func (m *mapping) checkPathPattern(name string) bool {
	n := m.Get(name)
	if !strings.ContainsAny(n.Value, `*+$^|{`) || len(n.Value) > maxKeyLength {
		return true
	}
	isValid := pathForm.MatchString(n.Value)
	switch {
	case isValid && pathExpression.MatchString(n.Value) && !isConfirmed(n):
		m.noteAt(n, "%s is compared as text. If it is meant as a regular expression, %s", n.Value, pathAdvice(name, n.Value))
	case !isValid && pathsFor(name, n.Value) != nil:
		m.Fault(n, "%s is %s, want a path without wildcards or regular expressions: %s",
			name, yamlfile.Quote(n.Value), pathAdvice(name, n.Value))
		return false
	}
	return true
}

// refusePathPatterns reports the fields that other proxies have. They stay out of the known fields, which errors list.
func (m *mapping) refusePathPatterns() {
	for name, start := range map[string]string{"path_suffix": "/**", "path_regex": ""} {
		f, found := m.Fields[name]
		if !found {
			continue
		}
		var patterns []string
		for _, n := range append(slices.Clip(f.Value.Content), f.Value) {
			if n.Kind == yaml.ScalarNode {
				patterns = append(patterns, start+strings.TrimPrefix(n.Value, "*"))
			}
		}
		m.Fault(f.Key, "there is no %s: %s", name, pathAdvice("path", strings.Join(patterns, "|")))
		delete(m.Fields, name)
	}
}

func pathAdvice(name, pattern string) string {
	switch fields := pathsFor(name, pattern); len(fields) {
	case 0:
		return `write {name} for one segment, and {name...} for several, as in path: "/{file...}.css"`
	case 1:
		return "write " + fields[0]
	default:
		return "write the list [{" + strings.Join(fields, "}, {") + "}]"
	}
}

// pathsFor returns the fields that a glob or a regular expression stands for, and nil if it cannot tell.
func pathsFor(name, pattern string) (fields []string) {
	if len(pattern) > maxKeyLength {
		return nil
	}
	pattern, isAnchored := strings.CutSuffix(strings.TrimPrefix(pattern, "^"), "$")
	switch {
	case anyEnding.MatchString(pattern):
		name, pattern = "path_prefix", anyEnding.ReplaceAllString(pattern, "")
	case strings.HasPrefix(pattern, `\.`):
		name, pattern = "path", ".*"+pattern
	case continuedWord.MatchString(pattern): // A parameter is never empty, so the word itself needs a path too.
		word := strings.TrimRight(pattern, ".*")
		name, pattern = "path_prefix", word+"|"+word+"{rest}"
	case isAnchored:
		name = "path"
	}
	count := 0
	pattern = anySegment.ReplaceAllStringFunc(anySegments.ReplaceAllString(pattern, "{name...}"), func(string) string {
		count++
		return fmt.Sprintf("{part%d}", count)
	})
	for _, text := range choicesOf(pattern) {
		text = "/" + strings.TrimPrefix(escapedMarks.Replace(text), "/")
		if !pathForm.MatchString(text) || strings.Count(text, match.SpanEnd) > 1 {
			return nil
		}
		fields = append(fields, fmt.Sprintf("%s: %q", name, text))
	}
	return fields
}
