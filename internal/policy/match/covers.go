package match

import (
	"slices"
	"strings"
)

// IncludesAll tells whether some element of a includes each element of b.
func IncludesAll[T any](a, b []T, includes func(a, b T) bool) bool {
	return !slices.ContainsFunc(b, func(y T) bool {
		return !slices.ContainsFunc(a, func(x T) bool { return includes(x, y) })
	})
}

// Covers tells whether a surely holds for every request of b. It compares their paths as written, so it is also right
// for exceptions and exemptions.
func Covers(a, b Alternative) bool {
	b.Path.HasSlash = b.Path.HasSlash || a.Path.HasSlash // With the slash, a covers both spellings.
	isBelow := a.Path.IsPrefix && strings.HasPrefix(b.Path.Text+"/", a.Path.Text+"/")
	coversPath := !a.Path.IsSet() || isBelow || a.Path.String() == b.Path.String()
	coversHosts := len(a.Hosts) == 0 || len(b.Hosts) > 0 && IncludesAll(a.Hosts, b.Hosts, CoversHost)
	coversMethods := len(a.Methods) == 0 || len(b.Methods) > 0 && IncludesAll(a.Methods, b.Methods, isSame)
	return coversPath && coversHosts && coversMethods && IncludesAll(b.Conditions, a.Conditions, isStricter)
}

// CoversInLimit is Covers for the match of a limit, which ignores the case of a path. It also knows that a parameter
// covers any segment, as /users/{id} does /users/me.
func CoversInLimit(a, b Alternative) bool {
	hasSpan, isOpenEnough := a.Path.HasSpan() || b.Path.HasSpan(), a.Path.IsPrefix || !b.Path.IsPrefix
	if !hasSpan && isOpenEnough && a.Path.covers(decodeText(b.Path.Text), false) {
		a.Path = Path{}
	}
	return Covers(a, b)
}

// Size counts the mappings of s, their hosts and the values of their conditions. Comparing two specs takes at most the
// product of their sizes.
func (s *Spec) Size() (n int) {
	for _, alternatives := range [...][]Alternative{s.Alternatives, s.Except} {
		for _, a := range alternatives {
			n += 1 + len(a.Hosts)
			for _, c := range a.Conditions {
				n += len(c.Values) + len(c.Wildcards) + len(c.AnyCase) + len(c.Ranges)
			}
		}
	}
	return n
}

// isStricter tells whether b accepts all that a does.
func isStricter(a, b Condition) bool {
	contains := func(x, y Range) bool { return x.Bits() <= y.Bits() && x.Contains(y.Addr()) }
	includes := func(x, y Pattern) bool {
		return x.IgnoresCase && slices.EqualFunc(x.Wildcard, y.Wildcard, strings.EqualFold) ||
			!y.IgnoresCase && slices.Equal(x.Wildcard, y.Wildcard)
	}
	return a.Attribute == b.Attribute && IncludesAll(b.Values, a.Values, isSame) &&
		IncludesAll(b.Patterns(), a.Patterns(), includes) && IncludesAll(b.Ranges, a.Ranges, contains)
}

func isSame(a, b string) bool { return a == b }
