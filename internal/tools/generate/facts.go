package generate

import (
	"fmt"
	"net/netip"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/honestlimit/ratelimit/internal/match"
)

// The outage filters can test only headers. Anything else that they need to know is a fact: a filter evaluates an
// expression into a private header, for a request that the service has not decided.

// fact returns the private header that has the value of a CEL expression, unless that is empty.
func (s *stage) fact(cel string) (header string) {
	return s.formatted(fmt.Sprintf("%%CEL(%s in request.headers ? '' : (%s))%%", celString(s.name.MarkHeader()), cel))
}

// formatted returns the private header that has the value of a format string.
func (s *stage) formatted(format string) (header string) {
	if !slices.Contains(s.facts, format) {
		s.facts = append(s.facts, format)
	}
	return s.factHeader(slices.Index(s.facts, format))
}

func (s *stage) factHeader(i int) string { return fmt.Sprintf("%s-%d", s.name.MarkHeader(), i) }

// holds returns the test for a CEL expression that is true or false.
func (s *stage) holds(cel string) test { return present(s.fact(cel + " ? 'yes' : ''")) }

// factNotes returns the filter that evaluates the facts, if there are any.
func (s *stage) factNotes() []string {
	var mutations []string
	for i, format := range s.facts {
		mutations = append(mutations, noteHeader(s.factHeader(i), format))
	}
	if mutations == nil {
		return nil
	}
	return []string{mutation(s.suffix()+".facts", "Tells the guards what they cannot test themselves.", mutations, nil)}
}

// possiblyHolds returns tests of which one holds for every request that may meet a condition.
func (s *stage) possiblyHolds(c *match.Condition) clause {
	switch c.Source {
	case match.ClientAddress:
		return addressTests(c.Ranges, true)
	case match.ClaimValues:
		return clause{s.claimTest(c, true)}
	case match.Query: // A value with an escape may be any.
		picked := s.fact(s.valueOf(c.Attribute))
		return append(valueTests(picked, `\C*=`, c, `(?:&\C*)?`, true),
			test{header: picked, kind: regex, text: `\C*[%+]\C*|` + match.TooLong})
	default: // A value may be one of several, and a filter may have removed the header.
		tests := valueTests(c.Field, `(?:\C*,)?`, c, `(?:,\C*)?`, true)
		if s.isConsumed(c.Field) {
			tests = append(tests, valueTests(noteFor(c.As(match.SentHeader)), `(?:\C*,)?`, c, `(?:,\C*)?`, true)...)
		}
		return tests
	}
}

// surelyHolds returns tests that hold only for requests which meet a condition in every reading. There may be none.
func (s *stage) surelyHolds(c *match.Condition) (tests clause) {
	switch c.Source {
	case match.ClientAddress:
		return addressTests(c.Ranges, false)
	case match.ClaimValues:
		return clause{s.claimTest(c, false)}
	case match.Query:
		plain := *c
		plain.Values = filtered(c.Values, func(value string) bool { return !strings.ContainsAny(value, "%+&") })
		return valueTests(s.fact(s.valueOf(c.Attribute)), `[?&]`+regexp.QuoteMeta(c.Field)+"=", &plain, "", false)
	default:
		for _, value := range c.Values {
			tests = append(tests, test{header: c.Field, kind: exact, text: value})
		}
		return append(tests, valueTests(c.Field, "", &match.Condition{Wildcards: c.Wildcards}, "", false)...)
	}
}

// valueTests accept the values and the wildcards of a condition between two regular expressions. Wide tests accept more
// where they cannot be exact, and the others less: there, a star stands for nothing that separates or escapes values.
func valueTests(header, before string, c *match.Condition, after string, isWide bool) clause {
	star := `[ -$'-*\--~]*`
	if isWide {
		star = `\C*`
	}
	var expressions, longest []string
	for _, value := range c.Values {
		expressions, longest = append(expressions, regexp.QuoteMeta(value)), append(longest, value)
	}
	for _, w := range c.Wildcards {
		expressions = append(expressions, wildcardExpression(w, star))
		longest = append(longest, slices.MaxFunc(w, func(a, b string) int { return len(a) - len(b) }))
	}
	return packed(header, before, expressions, after, func(i int) clause {
		if !isWide {
			return nil
		}
		if longest[i] == "" {
			return clause{present(header)}
		}
		return clause{{header: header, kind: contains, text: longest[i]}}
	})
}

// wildcardExpression does not match the empty text, which stands for a missing header.
func wildcardExpression(w match.Wildcard, star string) string {
	if strings.Join(w, "") == "" {
		return strings.TrimSuffix(star, "*") + "+"
	}
	parts := make([]string, len(w))
	for i, text := range w {
		parts[i] = regexp.QuoteMeta(text)
	}
	return strings.Join(parts, star)
}

// claimTest tests a claim. Envoy has no loops, so only a wide test accepts a list for a wildcard.
func (s *stage) claimTest(c *match.Condition, isWide bool) test {
	claim := "(" + s.wholeClaim(c.Field) + ")"
	var values, ofList []string
	for _, value := range c.Values {
		values = append(values, celString(value))
		if number, err := strconv.ParseFloat(value, 64); err == nil && strconv.FormatFloat(number, 'f', -1, 64) == value &&
			strings.Trim(value, "-.0123456789") == "" {
			values = append(values, strconv.FormatFloat(number, 'e', -1, 64))
		} else if value == "true" || value == "false" {
			values = append(values, value)
		}
	}
	for _, value := range values {
		ofList = append(ofList, value+" in "+claim)
	}
	ofText := []string{claim + " in [" + strings.Join(values, ", ") + "]"}
	for _, w := range c.Wildcards {
		expression := "^(?s:" + wildcardExpression(w, ".*") + ")$"
		if isSmall(expression) {
			ofText = append(ofText, fmt.Sprintf("type(%s) == string && %[1]s.matches(%s)", claim, celString(expression)))
		} else if isWide {
			ofText = append(ofText, "!("+claim+" in [''])")
		}
	}
	ofList = append(ofList, strconv.FormatBool(isWide && c.Wildcards != nil))
	ifList, ifText := strings.Join(ofList, " || "), strings.Join(ofText, " || ")
	return s.holds(fmt.Sprintf("(type(%s) == list ? %s : %s)", claim, ifList, ifText))
}

// addressTests accept the text of the addresses in some ranges. That is exact for IPv4. An IPv6 range is widened, or
// left out, unless it is one address or whole groups without zeros, because Envoy shortens zeros.
func addressTests(ranges []match.Range, isWide bool) clause {
	var expressions []string
	for _, r := range ranges {
		if r.Addr().Is4() {
			expressions = append(expressions, ipv4Expressions(r.Prefix)...)
		} else if expression, isExact := ipv6Expression(r.Prefix); isExact || isWide {
			expressions = append(expressions, expression)
		}
	}
	return packed(clientHeader, "(?:::ffff:)?", expressions, "", func(int) clause { return nil }) // Each is short.
}

// ipv4Expressions returns an expression for each range of whole bytes in a range.
func ipv4Expressions(p netip.Prefix) (expressions []string) {
	wholeBytes := (p.Bits() + 7) / 8
	if wholeBytes == 0 {
		return []string{`[\d.]+`}
	}
	bytes := p.Addr().As4()
	for range 1 << (8*wholeBytes - p.Bits()) {
		parts := strings.Split(netip.AddrFrom4(bytes).String(), ".")[:wholeBytes]
		if wholeBytes < 4 {
			parts = append(parts, `[\d.]+`)
		}
		expressions = append(expressions, strings.Join(parts, `\.`))
		bytes[wholeBytes-1]++
	}
	return expressions
}

func ipv6Expression(p netip.Prefix) (expression string, isExact bool) {
	if p.IsSingleIP() {
		return p.Addr().String(), true
	}
	groups := strings.Split(p.Addr().StringExpanded(), ":")
	for _, group := range groups[:p.Bits()/16] {
		if group == "0000" {
			return expression + `\C*:\C*`, false
		}
		expression += strings.TrimLeft(group, "0") + ":"
	}
	if expression == "" {
		return `\C*:\C*`, false
	}
	return expression + `\C*`, p.Bits()%16 == 0
}
