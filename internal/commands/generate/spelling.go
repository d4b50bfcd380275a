package generate

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/honestlimit/ratelimit/internal/policy/envoyregex"
	"github.com/honestlimit/ratelimit/internal/policy/match"
)

// This file has the conditions for hosts, methods and paths, in every spelling that the service accepts.

// packed returns few tests of which one holds if the subject matches one of the regular expressions, between before and
// after. It calls tooLong for the condition of an expression that does not fit into one of Envoy.
func packed(s subject, before string, expressions []string, after string, tooLong func(i int) condition) condition {
	whole := func(some []string) string { return envoyregex.OneOf(before, some, after) }
	var tests []condition
	var group []string
	flush := func() {
		if group != nil {
			tests, group = append(tests, s.matches(whole(group))), nil
		}
	}
	for i, e := range expressions {
		if !envoyregex.IsSmall(whole(append(group, e))) {
			flush()
		}
		if group != nil || envoyregex.IsSmall(whole([]string{e})) {
			group = append(group, e)
		} else {
			tests = append(tests, tooLong(i))
		}
	}
	flush()
	return anyOf(tests...)
}

func none(int) condition { return never }

func hostExpression(host string) string {
	return strings.ReplaceAll(regexp.QuoteMeta(host), `\*`, `\C*`)
}

// hostIn accepts the hosts in any case, with a final dot and with a port.
func hostIn(hosts []string) condition {
	expressions := make([]string, len(hosts))
	for i, host := range hosts {
		expressions[i] = hostExpression(host)
	}
	return packed(hostNote, "(?i)", expressions, `\.?(?::\C*)?`, func(i int) condition {
		name, isWildcard := strings.CutPrefix(hosts[i], "*")
		whole, withPort := exact, prefix
		if isWildcard {
			whole, withPort = suffix, contains
		}
		return anyOf(hostNote.isInAnyCase(whole, name), hostNote.isInAnyCase(withPort, name+":"),
			hostNote.isInAnyCase(whole, name+"."), hostNote.isInAnyCase(withPort, name+".:"))
	})
}

// methodIn ignores case, as the service does.
func methodIn(methods []string) condition {
	tests := make([]condition, len(methods))
	for i, method := range methods {
		tests[i] = methodNote.isInAnyCase(exact, method)
	}
	return anyOf(tests...)
}

// pathPattern is a path, or a prefix of whole segments. It may have parameters.
type pathPattern struct {
	text     string
	isPrefix bool
}

// form returns how the ordinary spellings of p are matched.
func (p pathPattern) form() envoyregex.PathForm { return envoyregex.PathForm{IsPrefix: p.isPrefix} }

// matchesAll accepts the paths that match all of some regular expressions.
func matchesAll(expressions []string) (c condition) {
	for _, expression := range expressions {
		c = allOf(c, pathNote.matches(expression))
	}
	return c
}

// inParts accepts the ordinary spellings of a path that is too long for one regular expression.
func (p pathPattern) inParts() condition {
	if parts := p.form().Parts(p.text); parts != nil && strings.Contains(p.text, "{") {
		return matchesAll(parts)
	}
	return p.withMatchers()
}

// isLiteral tells whether the text is the only ordinary spelling of p, apart from case.
func (p pathPattern) isLiteral() bool {
	return !strings.Contains(p.text, "{") && !envoyregex.Punctuation.MatchString(p.text)
}

// withMatchers accepts the ordinary spellings of p without a regular expression. Unless p is literal, it accepts more.
func (p pathPattern) withMatchers() condition {
	if p.hasSpan() {
		return p.withWords(pathNote.isInAnyCase)
	}
	literal, _, isTemplate := strings.Cut(p.text, "{")
	var tests []condition
	switch {
	case isTemplate:
		tests = append(tests, pathNote.isInAnyCase(prefix, literal))
	case p.isPrefix:
		tests = append(tests, pathNote.isInAnyCase(exact, literal), pathNote.isInAnyCase(prefix, literal+"/"))
	case literal == "/":
		tests = append(tests, pathNote.is(exact, literal))
	default:
		tests = append(tests, pathNote.isInAnyCase(exact, literal), pathNote.isInAnyCase(exact, literal+"/"))
	}
	if mark := envoyregex.Punctuation.FindStringIndex(literal); mark != nil {
		tests = append(tests, allOf(pathNote.isInAnyCase(prefix, literal[:mark[0]]), pathNote.is(contains, "%")))
	}
	return anyOf(tests...)
}

// maxListed bounds the paths that are listed one by one. More are packed into regular expressions, which take a sixth
// of the room.
const maxListed = 50

// pathIn accepts the ordinary spellings of the paths: in any case, with a final slash, and with escaped punctuation.
func pathIn(paths []pathPattern) condition {
	var tests []condition
	for _, isPrefix := range []bool{true, false} {
		some := filtered(paths, func(p pathPattern) bool { return p.isPrefix == isPrefix })
		slices.SortFunc(some, func(a, b pathPattern) int { return strings.Compare(a.text, b.text) })
		some = slices.Compact(some)
		if len(paths) <= maxListed {
			for _, p := range filtered(some, pathPattern.isLiteral) {
				tests = append(tests, p.withMatchers())
			}
			some = slices.DeleteFunc(some, pathPattern.isLiteral)
		}
		expressions := make([]string, len(some))
		for i, p := range some {
			expressions[i] = envoyregex.Path(p.text)
		}
		ending := envoyregex.PathForm{IsPrefix: isPrefix}.Ending()
		tooLong := func(i int) condition { return some[i].inParts() }
		tests = append(tests, packed(pathNote, "(?i)", expressions, ending, tooLong))
	}
	return anyOf(tests...)
}

// pathBelow accepts the ordinary spellings of what lies below the paths, and may accept the paths themselves.
func pathBelow(paths []string) condition {
	paths = slices.Compact(slices.Sorted(slices.Values(paths)))
	var tests []condition
	var others []pathPattern
	for _, text := range paths {
		if p := (pathPattern{text, true}); p.isLiteral() && len(paths) <= maxListed {
			tests = append(tests, pathNote.isInAnyCase(prefix, text+"/"))
		} else {
			others = append(others, p)
		}
	}
	return anyOf(append(tests, pathIn(others))...)
}

// A segment is plain if it is neither empty nor made of dots, and has no semicolon, no backslash, and no escape but
// those of spaces and of bytes outside ASCII.
const (
	plainCharacter = `(?:[!-$&-\-0-:<-\[\]-~]|%(?:20|[89a-fA-F][[:xdigit:]]))`
	plainSegment   = `/\.*` + plainCharacter + `(?:\.|` + plainCharacter + `)*`
)

func sharedPathTest(anchor, why, expression string) condition {
	c := pathNote.matches(expression)
	c.anchor, c.why = anchor, why
	return c
}

var (
	isAmbiguous = sharedPathTest("ambiguous_path",
		"A backend may read the path as another one. It has //, a dot segment, ; or \\,\n"+
			"or it escapes a letter, a digit, one of - . _ / ; \\ or another escape.",
		`(?i)\C*(//|/\.\.?(/|$)|[;\\]|%(2[d-f]|3[0-9b]|[46][1-9a-f]|[57][0-9a]|5[cf]|25[0-9a-f]{2}))\C*`)
	isASCII = sharedPathTest("ascii_path", "The path has only visible ASCII characters.", `[!-~]*`)
	mayGoUp = sharedPathTest("path_may_go_up", "Decoding may give the path a segment \"..\", which can lead anywhere.",
		`(?i)\C*(?:(?:\.|%2e){2}|%25|%[[:xdigit:]]?%)\C*`)
	beginsPlainly = sharedPathTest("plain_first_segment", "No backend reads the first segment differently.",
		plainSegment+`(?:/\C*)?|/?`)
)

// ambiguity says how much of an ambiguous path has to be looked at to tell it from some paths of policies.
type ambiguity struct {
	segments int // of the longest of those
	// hasRawBytes is true if one of them has a parameter or an escape, for which a client can send raw bytes.
	hasRawBytes bool
}

func ambiguityOf(paths []pathPattern) (a ambiguity) {
	for _, p := range paths {
		a.segments = max(a.segments, strings.Count(p.text, "/"))
		a.hasRawBytes = a.hasRawBytes || strings.ContainsAny(p.text, "{%")
	}
	return a
}

func patternOf(p *match.Path) pathPattern { return pathPattern{strings.ToLower(p.Text), p.IsPrefix} }

// holds accepts every spelling that pathIn does not know.
func (a ambiguity) holds() condition {
	if a.hasRawBytes {
		return anyOf(isAmbiguous, not(isASCII))
	}
	return isAmbiguous
}

// near accepts the ambiguous paths that may be one of the paths. Envoy cannot normalize a path for a test, so that is
// any whose leading segments do not rule it out.
func (a ambiguity) near(paths []pathPattern) condition {
	var tests []condition
	if others := slices.DeleteFunc(slices.Clone(paths), pathPattern.hasSpan); len(others) > 0 {
		tests = append(tests, a.nearBeginning(others))
	}
	for _, p := range filtered(paths, pathPattern.hasSpan) {
		tests = append(tests, a.nearSpan(p))
	}
	return anyOf(tests...)
}

// nearBeginning is near for paths without a span.
func (a ambiguity) nearBeginning(paths []pathPattern) condition {
	var firstSegments, exactPaths []string
	for _, p := range paths {
		if first, _, isDeeper := strings.Cut(p.text[1:], "/"); isDeeper {
			firstSegments = append(firstSegments, "/"+first)
		}
		if !p.isPrefix && p.text != "/" {
			exactPaths = append(exactPaths, p.text)
		}
	}
	isSimple := never
	if expression := fmt.Sprintf(`(?:/[\w-][\w.-]*){%d}/\C*`, a.segments); envoyregex.IsSmall(expression) {
		isSimple = sharedPathTest(fmt.Sprint("plain_", a.segments, "_segments"),
			fmt.Sprint("No backend reads the first ", a.segments, " segments differently."), expression)
	}
	return anyOf(mayGoUp, not(beginsPlainly), allOf(pathBelow(firstSegments), not(isSimple)), pathBelow(exactPaths))
}

// anySpelling accepts every spelling of the paths.
func (a ambiguity) anySpelling(paths []pathPattern) condition {
	return anyOf(pathIn(paths), allOf(a.holds(), a.near(paths)))
}
