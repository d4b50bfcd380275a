package envoyconf

import (
	"regexp"
	"regexp/syntax"
	"strings"
)

// fromRE2 translates an expression for package regexp, which has no \C for any byte.
var fromRE2 = strings.NewReplacer(`\\`, `\\`, `\C`, `(?s:.)`)

// CompileRegex compiles a safe_regex, which must match a whole value. It returns nil if that is invalid.
func CompileRegex(expression string) *regexp.Regexp {
	compiled, _ := regexp.Compile("^(?:" + fromRE2.Replace(expression) + ")$")
	return compiled
}

// RegexSample returns a short value that a safe_regex accepts, or "" if that is invalid.
func RegexSample(expression string) string {
	parsed, err := syntax.Parse(fromRE2.Replace(expression), syntax.Perl)
	if err != nil {
		return ""
	}
	return shortMatch(parsed.Simplify())
}

func shortMatch(e *syntax.Regexp) (text string) {
	switch op := e.Op; {
	case op == syntax.OpLiteral && e.Flags&syntax.FoldCase != 0:
		return strings.ToLower(string(e.Rune))
	case op == syntax.OpLiteral:
		return string(e.Rune)
	case op == syntax.OpCharClass && len(e.Rune) > 0 && e.Rune[0] > ' ':
		return string(e.Rune[0])
	case op == syntax.OpCharClass || op == syntax.OpAnyChar || op == syntax.OpAnyCharNotNL:
		return "x"
	case op == syntax.OpAlternate:
		return shortMatch(e.Sub[0])
	case op == syntax.OpStar || op == syntax.OpQuest:
		return ""
	}
	for _, part := range e.Sub {
		text += shortMatch(part)
	}
	return text
}
