package generate

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/honestlimit/ratelimit/internal/policy/envoyregex"
	"github.com/honestlimit/ratelimit/internal/policy/match"
)

// The service compares a claim or metadata as text: a string, a number, a boolean, or each of these in a list. Null and
// objects meet no condition. Envoy's CEL has no loops and cannot print a number. So the outage rules apply a wildcard
// to anything but a string by searching the JSON that the service would have got, like {"value":["a",42]}.

const (
	beforeList = `{"value":[`
	// beforeElement matches up to a single value, or up to an element of a list that follows no list or object.
	beforeElement = `\{"value":(?:\[(?:[+-9a-z]*,|"(?:[^"\\]|\\\C)*",)*)?`
	afterElement  = `[,\]}]\C*`
	// simpleList has no escape, and no list or object inside.
	simpleList   = `\{"value":\[(?:[+-9a-z]|"[^"\\]*")*\]\C*`
	withExponent = `[-.\d]+e[-+\d]+`
)

// claimTest tests a claim or metadata. Where it cannot be exact, a wide test accepts more, and another less.
func (s *stage) claimTest(c *match.Condition, isWide bool) condition {
	test := s.holds(s.claimExpression(c, isWide))
	if !c.HasPatterns() {
		return test
	}
	return anyOf(test, elementFits(subject{name: quote(stateFor(c.Attribute)), isNote: true}, c.Patterns(), isWide))
}

// claimExpression returns the CEL expression for the exact values of a condition, and for a string that fits a pattern.
func (s *stage) claimExpression(c *match.Condition, isWide bool) string {
	claim := "(" + s.wholeValue(c.Attribute) + ")"
	var values, ofList []string
	for _, value := range c.Values {
		values = append(values, celString(value))
		if number, err := strconv.ParseFloat(value, 64); err == nil && strconv.FormatFloat(number, 'f', -1, 64) == value &&
			isNumeric(value) {
			values = append(values, strconv.FormatFloat(number, 'e', -1, 64))
		} else if value == "true" || value == "false" {
			values = append(values, value)
		}
	}
	for _, value := range values {
		ofList = append(ofList, value+" in "+claim)
	}
	ofText := []string{claim + " in [" + strings.Join(values, ", ") + "]"}
	for _, p := range c.Patterns() {
		if expression := "^" + envoyregex.Wildcard(p, `\C*`) + "$"; envoyregex.IsSmall(expression) {
			ofText = append(ofText, fmt.Sprintf("type(%s) == string && %[1]s.matches(%s)", claim, celString(expression)))
		} else if isWide {
			ofText = append(ofText, fmt.Sprintf("type(%s) == string && %[1]s != ''", claim))
		}
	}
	ifList, ifText := strings.Join(append(ofList, "false"), " || "), strings.Join(ofText, " || ")
	return fmt.Sprintf("(type(%s) == list ? %s : %s)", claim, ifList, ifText)
}

// isNumeric tells whether a text can be part of a number as the service writes it.
func isNumeric(text string) bool { return strings.Trim(text, "-.0123456789") == "" }

// elementFits accepts the JSON of a value that fits one of the patterns, or of a list with such an element.
func elementFits(json subject, patterns []match.Pattern, isWide bool) condition {
	var tests []condition
	for _, p := range patterns {
		tests = append(tests, packed(json, beforeElement, elementExpressions(p, isWide), afterElement, func(int) condition {
			if !isWide {
				return never
			}
			return allOf(json.matches(`\{"value":[-\d\[]\C*`), json.isInAnyCase(contains, longestText(p)))
		}))
	}
	if isWide {
		tests = append(tests, allOf(json.is(prefix, beforeList), not(json.matches(simpleList))))
	}
	return anyOf(tests...)
}

// elementExpressions returns regular expressions for the JSON of the strings without escapes, the numbers and the
// booleans that fit a pattern. The service writes all digits of a number that has an exponent in JSON.
func elementExpressions(p match.Pattern, isWide bool) (expressions []string) {
	texts := strings.Join(p.Wildcard, "")
	if texts == "" { // No text can be mistaken for a part of an escape.
		expressions = append(expressions, `"(?:[^"\\]|\\\C)+"`)
	} else if !strings.ContainsAny(texts, `"\`) {
		expressions = append(expressions, `"`+envoyregex.Wildcard(p, `[^"\\]*`)+`"`)
	}
	if isNumeric(texts) {
		expressions = append(expressions, envoyregex.Wildcard(p, `[-.\d]*`))
		if isWide || texts == "" {
			expressions = append(expressions, withExponent)
		}
	}
	return append(expressions, filtered([]string{"true", "false"}, p.Fits)...)
}

func longestText(p match.Pattern) string {
	return slices.MaxFunc(p.Wildcard, func(a, b string) int { return len(a) - len(b) })
}
