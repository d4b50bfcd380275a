package generate

import (
	"fmt"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"unicode"

	"github.com/honestlimit/ratelimit/internal/policy/envoyregex"
	"github.com/honestlimit/ratelimit/internal/policy/match"
	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// This file has the conditions for the values and wildcards of headers and query parameters, of any length.

// place says how a value stands in the text that a rule tests.
type place struct {
	// before and after are the regular expressions around the value.
	before, after string
	// spell returns the regular expression for the spellings of a text.
	spell func(text string, ignoresCase bool) string
	// isEscaped is true if a client may write any character as an escape.
	isEscaped bool
}

var (
	inHeader    = place{before: envoyregex.BeforeValue, after: envoyregex.AfterValue, spell: envoyregex.Text}
	wholeHeader = place{spell: envoyregex.Text}
	inQuery     = place{before: `(?:\C*&)?[!-<>-~]*=`, after: `(?:&\C*)?`, spell: withAnyEscape, isEscaped: true}

	// patternWord is a text that only a needless escape can change in a query.
	patternWord = regexp.MustCompile(`[\w.-]+`)
)

// possibly accepts every text in which a value may meet a condition.
func (at place) possibly(of subject, c *match.Condition) condition {
	return at.fitting(of, c.AsPatterns(), `\C*`, func(p match.Pattern) condition { return at.nearly(of, p) })
}

// fitting accepts the values that fit a pattern. It calls tooLong for one that Envoy's regular expressions cannot hold.
func (at place) fitting(of subject, all []match.Pattern, star string, tooLong func(match.Pattern) condition) condition {
	expressions := make([]string, len(all))
	for i, p := range all {
		expressions[i] = envoyregex.Spelled(p, star, at.spell)
	}
	return packed(of, at.before, expressions, at.after, func(i int) condition { return tooLong(all[i]) })
}

// nearly accepts all values that fit a long pattern, and hardly any other. A value must have each text of the pattern,
// and fit a shortened pattern, which tests the order of the texts and both ends.
func (at place) nearly(of subject, p match.Pattern) condition {
	texts := filtered(p.Wildcard, func(text string) bool { return text != "" })
	if at.isEscaped {
		texts = patternWord.FindAllString(p.String(), -1)
	}
	var hasTexts condition
	for _, text := range texts {
		hasTexts = allOf(hasTexts, of.isLike(p)(contains, text))
	}
	if at.isEscaped {
		hasTexts = anyOf(hasTexts, of.matches(`\C*`+needlessEscape+`\C*`))
	}
	for kept := 32; kept > 0; kept-- {
		short := envoyregex.Spelled(shortened(p, kept), `\C*`, at.spell)
		if expression := envoyregex.OneOf(at.before, []string{short}, at.after); envoyregex.IsSmall(expression) {
			return allOf(hasTexts, of.matches(expression))
		}
	}
	return hasTexts
}

// shortened returns a wider pattern, in which each text has a star in place of its middle and keeps so many characters.
func shortened(p match.Pattern, kept int) match.Pattern {
	short := match.Pattern{IgnoresCase: p.IgnoresCase}
	for _, text := range p.Wildcard {
		if runes := []rune(text); len(runes) > kept {
			short.Wildcard = append(short.Wildcard, string(runes[:(kept+1)/2]), string(runes[len(runes)-kept/2:]))
		} else {
			short.Wildcard = append(short.Wildcard, text)
		}
	}
	return short
}

// isLike returns the function that compares a text in the case that a pattern asks for.
func (s subject) isLike(p match.Pattern) func(kind, text string) condition {
	if p.IgnoresCase {
		return s.isInAnyCase
	}
	return s.is
}

// fitsWhole accepts the values of a header that fit a wildcard of a condition which exempts from a rule.
func (s *stage) fitsWhole(rule *policy.Policy, of subject, c *match.Condition) condition {
	return wholeHeader.fitting(of, c.Patterns(), `\C*`, func(p match.Pattern) condition {
		switch w, is := p.Wildcard, of.isLike(p); {
		case !p.IsOneComparison():
			return s.exemptsIfOpen(rule, c.Attribute, wholeHeader.nearly(of, p))
		case len(w) == 1:
			return is(exact, w[0])
		case len(w) == 3:
			return is(contains, w[1])
		case w[1] == "":
			return is(prefix, w[0])
		default:
			return is(suffix, w[1])
		}
	})
}

// fitsTwice accepts a header that is sent twice, if both of its values meet a condition.
func (s *stage) fitsTwice(c *match.Condition) condition {
	const star = `[ -+\--~]*` // It has no comma.
	var isRepeated condition
	switch {
	case c.HasPatterns():
		isRepeated = s.singleHeader(c.Attribute).is(exact, "")
	case slices.Contains(s.asSent, c.Field):
		isRepeated = not(noteFor(c.As(match.SentFirstValue)).is(contains, ","))
	default: // A note would cost every request some CPU. Older Envoys test the joined values, and so exempt nothing.
		isRepeated = not(subject{name: c.Field}.is(contains, ","))
	}
	all := filtered(c.AsPatterns(), func(p match.Pattern) bool { return !strings.Contains(p.String(), ",") })
	fits := func(before, after string) condition {
		at := place{before: before, after: after, spell: envoyregex.Text}
		return at.fitting(s.joinedHeader(c.Attribute), all, star, func(match.Pattern) condition { return never })
	}
	return allOf(isRepeated, fits("", ","+star), fits(star+",", ""))
}

// exemptsIfOpen stands in for an exception whose value is too long to be tested exactly. No request may pass a rule
// that fails closed, so a test that accepts a little more exempts only from one that fails open.
func (s *stage) exemptsIfOpen(rule *policy.Policy, what any, nearly condition) condition {
	if fails(rule, limit.FailOpen) {
		return nearly
	}
	s.warnOfOutage(rule, "also answers 503 to requests that are exempt by their %v, because that is too long for "+
		"Envoy's regular expressions: shorten it, or use fail_open", what)
	return never
}

// possiblyInQuery accepts every request whose parameter may meet a condition.
func (s *stage) possiblyInQuery(c *match.Condition) condition {
	picked := s.fact(s.valueOf(c.Attribute))
	tests := anyOf(inQuery.possibly(picked, c), picked.is(exact, match.TooLong))
	if slices.ContainsFunc(c.AsPatterns(), func(p match.Pattern) bool { return strings.Contains(p.String(), "%") }) {
		// A percent sign that begins no escape stands for itself.
		return anyOf(tests, not(picked.matches(`(?:[!-$&-~]|%[[:xdigit:]]{2})*`)))
	}
	return tests
}

// surelyInQuery accepts the requests that have a parameter once, with a value that meets a condition.
func (s *stage) surelyInQuery(rule *policy.Policy, c *match.Condition) condition {
	const star = `(?:[!-$'-~]|%[[:xdigit:]]{2})*` // It ends neither in an escape nor in another parameter.
	picked := s.fact(s.valueOf(c.Attribute))
	anyEscape := place{before: `[!-<>-~]*=`, spell: withAnyEscape, isEscaped: true}
	usualEscapes := place{before: anyEscape.before, spell: withUsualEscapes}
	fits := anyEscape.fitting(picked, c.AsPatterns(), star, func(p match.Pattern) condition {
		return usualEscapes.fitting(picked, []match.Pattern{p}, star, func(match.Pattern) condition {
			if len(p.Wildcard) == 1 && !p.IgnoresCase && !fails(rule, limit.FailOpen) {
				return hasLongValue(picked, c.Field, p.Wildcard[0])
			}
			return s.exemptsIfOpen(rule, c.Attribute, anyEscape.nearly(picked, p))
		})
	})
	return allOf(hasOnce(picked, c.Attribute), fits)
}

// hasLongValue accepts a picked parameter with a long value, as it is and as the usual libraries escape it.
func hasLongValue(picked subject, name, value string) condition {
	escaped := url.QueryEscape(value)
	values := []string{escaped, strings.ReplaceAll(escaped, "+", "%20")}
	if !strings.ContainsAny(value, "%+&") {
		values = append(values, value)
	}
	var pairs []string
	for _, value := range values {
		for _, name := range []string{name, url.QueryEscape(name)} {
			pairs = append(pairs, "?"+name+"="+value, "&"+name+"="+value)
		}
	}
	var tests []condition
	for _, pair := range slices.Compact(slices.Sorted(slices.Values(pairs))) {
		tests = append(tests, picked.is(exact, pair))
	}
	return anyOf(tests...)
}

// hasOnce accepts what was picked of a parameter or a cookie if that is one value, which is not empty.
func hasOnce(picked subject, a match.Attribute) condition {
	if a.Source == match.Cookie {
		return hasOneCookie(picked, a.Field)
	}
	isNamed := func(separator, name string) condition { return picked.is(prefix, separator+name+"=") }
	isThatName := packed(picked, "[?&]", []string{parameterName(a.Field)}, `=\C*`, func(int) condition {
		escaped := url.QueryEscape(a.Field)
		return anyOf(isNamed("?", a.Field), isNamed("&", a.Field), isNamed("?", escaped), isNamed("&", escaped))
	})
	return allOf(isThatName, picked.matches(`[?&][!-%'-<>-~]*=[^&]+`))
}

// cookieStart matches a picked cookie up to its value, from which the service trims quotes and blanks.
const cookieStart = `[ -<>-~]*=[" \t]*`

// hasOneCookie is hasOnce for a cookie. It follows appendCookies in package match.
func hasOneCookie(picked subject, name string) condition {
	const spaces = `[^!-~]*` // The service trims those of Unicode from a name.
	var isNamed []condition
	for _, separator := range []string{"", ";", "; ", ",", ", "} {
		isNamed = append(isNamed, picked.is(prefix, separator+name+"="))
	}
	isRepeated := anyOf(picked.matches(`\C+;\C*`),
		packed(picked, `\C+,`+spaces, []string{regexp.QuoteMeta(name)}, spaces+`=\C*`, func(int) condition {
			return picked.matches(`\C+,\C*=\C*`)
		}))
	// The part before a comma is a second value from 16 bytes on, unless it begins JSON.
	isWhole := anyOf(not(picked.matches(`\C+,\C*`)), picked.matches(cookieStart+`\C{0,15},\C*`),
		picked.matches(cookieStart+`(?:[{\[]|%[57][Bb])\C*`))
	// The service reads no cookie with 4,096 commas. So many fit into what Envoy picks only if some are adjacent.
	mayHaveTooManyCommas := allOf(picked.is(contains, ",,"), picked.matches(`(?:\C*,){20}\C*`))
	isEmpty := picked.matches(cookieStart)
	return allOf(anyOf(isNamed...), not(isEmpty), not(isRepeated), isWhole, not(mayHaveTooManyCommas))
}

// withAnyEscape returns the regular expression for every spelling of a text in a query.
func withAnyEscape(text string, ignoresCase bool) (expression string) {
	for _, c := range text {
		var escapes string
		for _, b := range []byte(string(c)) {
			escapes += "%" + envoyregex.Text(fmt.Sprintf("%02x", b), true)
		}
		raw := envoyregex.Text(string(c), ignoresCase)
		switch {
		case c == ' ':
			expression += `(?:\+|%20)`
		case c == '+' || c == '&' || c == '%' || unicode.IsControl(c):
			expression += escapes
		case ignoresCase && 'a' <= c && c <= 'z':
			expression += fmt.Sprintf("(?:%s|%%[%d%d]%s)", raw, c>>4-2, c>>4, escapes[2:])
		default:
			expression += "(?:" + raw + "|" + escapes + ")"
		}
	}
	return expression
}

// withUsualEscapes is withAnyEscape without the needless escapes, which makes it shorter.
func withUsualEscapes(text string, ignoresCase bool) (expression string) {
	for _, c := range strings.Split(text, "") {
		if patternWord.MatchString(c) {
			expression += envoyregex.Text(c, ignoresCase)
		} else {
			expression += withAnyEscape(c, ignoresCase)
		}
	}
	return expression
}
