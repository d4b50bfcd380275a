// Package unicode15 changes the case of text, and quotes it, as Go does with the tables of Unicode 15.0.
//
// Each Go has its own version of Unicode. Text that names a bucket or goes into a hash must not depend on that, because
// replicas and proxies from different builds have to agree.
package unicode15

import (
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"golang.org/x/text/unicode/rangetable"
)

var assigned = rangetable.Assigned("15.0.0")

func isNewer(r rune) bool { return r >= utf8.RuneSelf && !unicode.Is(assigned, r) }

// ToLower is like unicode.ToLower.
func ToLower(r rune) rune { return mapCase(r, unicode.ToLower(r)) }

// ToUpper is like unicode.ToUpper.
func ToUpper(r rune) rune { return mapCase(r, unicode.ToUpper(r)) }

// mapCase checks both letters, because an old letter can get a new capital.
func mapCase(from, to rune) rune {
	if from == to || isNewer(from) || isNewer(to) {
		return from
	}
	return to
}

// EscapeNewer escapes the characters that a newer Go leaves as they are in the output of strconv.Quote, %q and %#v.
func EscapeNewer(quoted string) string {
	if !strings.ContainsFunc(quoted, isNewer) {
		return quoted
	}
	var escaped strings.Builder
	for _, r := range quoted {
		if isNewer(r) {
			escaped.WriteString(strings.Trim(strconv.QuoteRuneToASCII(r), "'"))
		} else {
			escaped.WriteRune(r)
		}
	}
	return escaped.String()
}
