package generate

import (
	"fmt"
	"regexp"
	"regexp/syntax"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"
)

// test is a HeaderMatcher of Envoy.
type test struct {
	header     string
	kind, text string // the field of its StringMatcher, and the value of that
	ignoreCase bool
	isInverted bool
}

// The kinds of tests.
const (
	exact    = "exact"
	prefix   = "prefix"
	suffix   = "suffix"
	contains = "contains"
	regex    = "safe_regex"
	presence = "present"
)

func present(header string) test { return test{header: header, kind: presence} }

func absent(header string) test { return present(header).not() }

func (t test) not() test {
	t.isInverted = !t.isInverted
	return t
}

func (t test) String() string {
	if t.kind == presence {
		return fmt.Sprintf("{name: %s, present_match: %t}", quote(t.header), !t.isInverted)
	}
	value, more := quote(t.text), ""
	if t.kind == regex {
		value = "{regex: " + value + "}"
	}
	if t.ignoreCase {
		value += ", ignore_case: true"
	}
	if t.isInverted {
		more = ", invert_match: true, treat_missing_header_as_empty: true"
	}
	return fmt.Sprintf("{name: %s, string_match: {%s: %s}%s}", quote(t.header), t.kind, value, more)
}

// clause holds if one of its tests does, and condition if all of its clauses do. No other form fits the actions of a
// rate limit.
type (
	clause    []test
	condition []clause
)

// never is a condition that no request meets.
var never = condition{{absent(":method")}}

// not returns the opposite of c.
func (c condition) not() condition {
	if len(c) == 0 {
		return never
	}
	opposite := condition{nil}
	for _, alternatives := range c {
		var wider condition
		for _, known := range opposite {
			for _, t := range alternatives {
				wider = append(wider, append(slices.Clone(known), t.not()))
			}
		}
		opposite = wider
	}
	return opposite
}

// principal writes c for the rbac filter.
func (c condition) principal() string {
	join := func(operator string, ids []string) string {
		if len(ids) == 1 {
			return ids[0]
		}
		return operator + ":\n  ids:" + indent(list(ids))
	}
	var clauses []string
	for _, alternatives := range c {
		var ids []string
		for _, t := range alternatives {
			ids = append(ids, "header: "+t.String())
		}
		clauses = append(clauses, join("or_ids", ids))
	}
	if clauses == nil {
		return "any: true"
	}
	return join("and_ids", clauses)
}

// actions returns the actions of a rate limit that drop its descriptor unless c holds. Each adds the same entry. The
// first has the clauses with one test, in their order, so the cheapest should come first.
func (c condition) actions(key, value string) (actions []string) {
	action := func(expect bool, tests []test) string {
		return fmt.Sprintf("header_value_match:\n  descriptor_key: %s\n  descriptor_value: %s\n"+
			"  expect_match: %t\n  headers:%s",
			key, quote(value), expect, indent(list(tests)))
	}
	var single []test
	for _, alternatives := range c {
		if len(alternatives) == 1 {
			single = append(single, alternatives[0])
			continue
		}
		opposites := make([]test, len(alternatives))
		for i, t := range alternatives {
			opposites[i] = t.not()
		}
		actions = append(actions, action(false, opposites)) // "Not none of these" is how an action says "or".
	}
	if single != nil {
		actions = slices.Insert(actions, 0, action(true, single))
	}
	return actions
}

// packed returns few tests of which one holds if a header matches one of the regular expressions, between before and
// after. It calls tooLong for the tests of an expression that does not fit into one of Envoy.
func packed(header, before string, expressions []string, after string, tooLong func(i int) clause) (tests clause) {
	whole := func(some []string) string { return before + "(?:" + strings.Join(some, "|") + ")" + after }
	var group []string
	flush := func() {
		if group != nil {
			tests, group = append(tests, test{header: header, kind: regex, text: whole(group)}), nil
		}
	}
	for i, e := range expressions {
		if !isSmall(whole(append(group, e))) {
			flush()
		}
		if group != nil || isSmall(whole([]string{e})) {
			group = append(group, e)
		} else {
			tests = append(tests, tooLong(i)...)
		}
	}
	flush()
	return tests
}

// isSmall tells whether Envoy accepts a regular expression, whose RE2 program may have 100 instructions by default. RE2
// needs up to three more than Go for k and s, which also have a case outside ASCII, and one for each byte.
func isSmall(expression string) bool {
	inGo := strings.NewReplacer(`\\`, `\\`, `\C`, `(?s:.)`).Replace(expression) // Go has no \C for any byte.
	parsed, err := syntax.Parse(inGo, syntax.Perl)
	if err != nil {
		return false
	}
	program, err := syntax.Compile(parsed.Simplify())
	if err != nil {
		return false
	}
	size := len(program.Inst) + len(expression) - utf8.RuneCountInString(expression)
	for _, inst := range program.Inst {
		if slices.ContainsFunc(inst.Rune, func(r rune) bool { return strings.ContainsRune("ks", unicode.ToLower(r)) }) {
			size += 3
		}
		size += max(0, len(inst.Rune)/2-1) // one for each further range of a class
	}
	return size <= 90
}

func hostExpression(host string) string {
	return strings.ReplaceAll(regexp.QuoteMeta(host), `\*`, `\C*`)
}

// hostTests accept the hosts in any case, with a final dot and with a port.
func hostTests(hosts []string) clause {
	expressions := make([]string, len(hosts))
	for i, host := range hosts {
		expressions[i] = hostExpression(host)
	}
	return packed(hostHeader, "(?i)", expressions, `\.?(?::\C*)?`, func(i int) (tests clause) {
		name, isWildcard := strings.CutPrefix(hosts[i], "*")
		whole, withPort := exact, prefix
		if isWildcard {
			whole, withPort = suffix, contains
		}
		for _, name := range []string{name, name + "."} {
			tests = append(tests, test{header: hostHeader, kind: whole, text: name, ignoreCase: true},
				test{header: hostHeader, kind: withPort, text: name + ":", ignoreCase: true})
		}
		return tests
	})
}

// methodTests ignore case, as the service does.
func methodTests(methods []string) clause {
	return packed(methodHeader, "(?i)", methods, "", func(i int) clause {
		return clause{{header: methodHeader, kind: exact, text: methods[i], ignoreCase: true}}
	})
}

var parameterForm = regexp.MustCompile(`\\\{\w+\\\}`)

// templateExpression returns the regular expression for the plain spellings of a path, which may have parameters.
func templateExpression(path string) string {
	return parameterForm.ReplaceAllLiteralString(regexp.QuoteMeta(path), `[!-.0-~]+`)
}

// pathPattern is a path, or a prefix of whole segments. It may have parameters.
type pathPattern struct {
	text     string
	isPrefix bool
}

// ending returns the regular expression for what may follow the text.
func (p pathPattern) ending() string {
	if p.isPrefix {
		return `(?:/\C*)?`
	}
	return "/?"
}

// plainTests accept the paths as they are written, in any case and with a final slash.
func plainTests(paths []pathPattern) (tests clause) {
	for _, isPrefix := range []bool{true, false} {
		some := filtered(paths, func(p pathPattern) bool { return p.isPrefix == isPrefix })
		slices.SortFunc(some, func(a, b pathPattern) int { return strings.Compare(a.text, b.text) })
		some = slices.Compact(some)
		expressions := make([]string, len(some))
		for i, p := range some {
			expressions[i] = templateExpression(p.text)
		}
		after, below := pathPattern{isPrefix: isPrefix}.ending(), exact
		if isPrefix {
			below = prefix
		}
		tests = append(tests, packed(pathHeader, "(?i)", expressions, after, func(i int) clause {
			if literal, _, isTemplate := strings.Cut(some[i].text, "{"); isTemplate {
				return clause{{header: pathHeader, kind: prefix, text: literal, ignoreCase: true}}
			}
			return clause{
				{header: pathHeader, kind: exact, text: some[i].text, ignoreCase: true},
				{header: pathHeader, kind: below, text: some[i].text + "/", ignoreCase: true},
			}
		})...)
	}
	return tests
}

// A segment is plain if no normalization changes it: it is neither empty nor made of dots, and has no semicolon, no
// backslash, and no escape but those of spaces and of bytes outside ASCII.
const (
	plainCharacter = `(?:[!-$&-\-0-:<-\[\]-~]|%(?:20|[89a-fA-F][[:xdigit:]]))`
	plainSegment   = `/\.*` + plainCharacter + `(?:\.|` + plainCharacter + `)*`
)

var (
	isPlain       = test{header: pathHeader, kind: regex, text: `(?:` + plainSegment + `)*/?|\*`}
	beginsPlainly = test{header: pathHeader, kind: regex, text: plainSegment + `(?:/\C*)?|/?`}
	// mayGoUp holds if some number of decodings can give the path a segment "..".
	mayGoUp = test{header: pathHeader, kind: regex, text: `(?i)\C*(?:(?:\.|%2e){2}|%25|%[[:xdigit:]]?%)\C*`}
)

// anySpelling returns a condition that every spelling of the paths meets. Envoy cannot normalize a path for a test, so
// a path that is not plain is taken for one of them, unless its first segment rules that out.
func anySpelling(paths []pathPattern) condition {
	firstSegments := make([]pathPattern, len(paths))
	for i, p := range paths {
		segment, _, _ := strings.Cut(p.text[1:], "/")
		firstSegments[i] = pathPattern{text: "/" + segment, isPrefix: segment != ""}
	}
	return condition{
		append(plainTests(firstSegments), beginsPlainly.not(), mayGoUp),
		append(clause{isPlain.not()}, plainTests(paths)...),
	}
}
