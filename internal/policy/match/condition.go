package match

import (
	"net/netip"
	"slices"
	"strconv"
	"strings"
)

// Condition holds if an attribute has one of the values, fits one of the wildcards, or lies in one of the ranges.
type Condition struct {
	Attribute
	Values    []string
	Wildcards []Wildcard
	Ranges    []Range
	// AnyCase has the wildcards that ignore the case of ASCII letters, in lower case.
	AnyCase []Wildcard
}

// Wildcard has the texts between the stars of a pattern. Any can be empty. Only in AnyCase can there be just one.
type Wildcard []string

// Pattern is a wildcard of either kind.
type Pattern struct {
	Wildcard
	IgnoresCase bool
}

// String writes the texts with their stars.
func (w Wildcard) String() string { return strings.Join(w, "*") }

// IsOneComparison tells whether w asks only for a whole text, a prefix, a suffix or a text anywhere.
func (w Wildcard) IsOneComparison() bool {
	return len(w) == 1 || len(w) == 2 && (w[0] == "" || w[1] == "") || len(w) == 3 && w[0]+w[2] == ""
}

// Add lets c accept a pattern.
func (c *Condition) Add(p Pattern) {
	switch {
	case p.IgnoresCase:
		var lowered Wildcard
		for _, text := range p.Wildcard {
			lowered = append(lowered, lowerASCII(text))
		}
		c.AnyCase = append(c.AnyCase, lowered)
	case len(p.Wildcard) == 1:
		c.Values = append(c.Values, p.Wildcard[0])
	default:
		c.Wildcards = append(c.Wildcards, p.Wildcard)
	}
}

// Fits tells whether the pattern accepts a value that is not empty.
func (p Pattern) Fits(value string) bool {
	if p.IgnoresCase {
		value = lowerASCII(value)
	}
	return p.fits(value)
}

// Patterns returns Wildcards and AnyCase.
func (c *Condition) Patterns() (all []Pattern) {
	for _, w := range c.Wildcards {
		all = append(all, Pattern{Wildcard: w})
	}
	for _, w := range c.AnyCase {
		all = append(all, Pattern{Wildcard: w, IgnoresCase: true})
	}
	return all
}

// AsPatterns returns the Values as patterns without a star, and then the Patterns.
func (c *Condition) AsPatterns() (all []Pattern) {
	for _, value := range c.Values {
		all = append(all, Pattern{Wildcard: Wildcard{value}})
	}
	return append(all, c.Patterns()...)
}

// AcceptsRepeats tells whether different values of a repeated header can all meet c. Envoy makes one value of several
// user agents.
func (c *Condition) AcceptsRepeats() bool {
	return c.Source == Header && c.Attribute != UserAgent && (len(c.Values) > 1 || c.HasPatterns())
}

// HasPatterns tells whether Patterns returns any.
func (c *Condition) HasPatterns() bool { return c.Wildcards != nil || c.AnyCase != nil }

// Range is a range of IP addresses.
type Range struct{ netip.Prefix }

// GoString is the same in every process, unlike the fields of a netip.Prefix. Hashes of policies rely on that.
func (r Range) GoString() string { return r.String() }

// String shows the condition, as in x-plan="free" or query format="pdf"|"ps".
func (c Condition) String() string {
	var values []string
	for _, v := range c.Values {
		values = append(values, strconv.Quote(v))
	}
	for _, w := range c.Wildcards {
		values = append(values, "like "+strconv.Quote(w.String()))
	}
	for _, w := range c.AnyCase {
		values = append(values, "like "+strconv.Quote(w.String())+" in any case")
	}
	for _, r := range c.Ranges {
		values = append(values, r.String())
	}
	return c.Name() + "=" + strings.Join(values, "|")
}

// Name says what the condition tests, as in x-plan or query format.
func (c Condition) Name() string {
	if c.Source == Header {
		return c.Field
	}
	return c.Attribute.String()
}

// certainty says how sure it is that a condition holds for a request. The surer value is the larger one.
type certainty uint8

const (
	never certainty = iota
	// possibly: it holds for some reading of the request.
	possibly
	// surely: it holds for every reading.
	surely
)

// certaintyOf returns the certainty of something that holds for so many of all readings.
func certaintyOf(holding, all int) certainty {
	switch holding {
	case 0:
		return never
	case all:
		return surely
	default:
		return possibly
	}
}

// holds tells how sure it is that the request meets a condition.
func (c *Condition) holds(r *Request, b *budget) certainty {
	if !r.Sends(c.Attribute) || r.HidesValues(c.Attribute) {
		return possibly
	}
	if c.Source == ClientAddress {
		return c.holdsForAddress(r.Client)
	}
	a := r.read(c.Attribute)
	if a.isTooLong || a.hasTooMany || !b.spend(c.steps(a)) {
		return possibly
	}
	accepted := 0
	for i := range a.values {
		if c.accepts(a, i) {
			accepted++
		}
	}
	holds := certaintyOf(accepted, len(a.values))
	switch text := r.claimText(c.Attribute); {
	case text != "":
		return c.holdsForClaimText(text, accepted > 0)
	case c.IsJSON() && accepted > 0: // A list has all of its elements.
		return surely
	case holds == never && c.HasScheme() && slices.ContainsFunc(a.values, c.acceptsCredentials):
		return possibly
	case c.Source == Header:
		return c.holdsForHeader(a.header, holds)
	default:
		return holds
	}
}

// steps estimates the work to test an attribute that is not ordinary. The size of a claim is up to its issuer.
func (c *Condition) steps(a *attribute) int {
	if a.isOrdinary() || c.Source == ClaimValues {
		return 0
	}
	steps := len(c.Values) * (a.elements + a.bytes/512 + a.blanks/8)
	for _, wildcards := range [...][]Wildcard{c.Wildcards, c.AnyCase} {
		for _, w := range wildcards {
			steps += 2 * len(a.values)
			if len(w) > 2 { // It searches the whole value.
				steps += a.bytes / 32
			}
		}
	}
	return steps
}

// holdsForHeader corrects what the values of a header say. Envoy folds some repeated headers into one value, and a
// filter may have removed a header because the client must not set it.
func (c *Condition) holdsForHeader(h header, byValues certainty) certainty {
	if slices.ContainsFunc(c.Values, func(value string) bool { return hasElement(h.joined, value) }) {
		byValues = max(byValues, possibly)
	}
	if h.wasRemoved {
		return min(byValues, possibly)
	}
	return byValues
}

func (c *Condition) holdsForAddress(text string) certainty {
	address, _ := netip.ParseAddr(text)
	if slices.ContainsFunc(c.Ranges, func(r Range) bool { return r.Contains(address.WithZone("").Unmap()) }) {
		return surely
	}
	return never
}

// accepts tests one of the values of an attribute.
func (c *Condition) accepts(a *attribute, i int) bool {
	value := a.values[i]
	return value != "" && (slices.Contains(c.Values, value) || fitsAny(c.Wildcards, value) ||
		c.AnyCase != nil && fitsAny(c.AnyCase, a.inLowerCase(i)))
}

func fitsAny(wildcards []Wildcard, value string) bool {
	return slices.ContainsFunc(wildcards, func(w Wildcard) bool { return w.fits(value) })
}

// fits takes linear time. The first occurrence of each text between stars is good enough, because a star follows it.
func (w Wildcard) fits(value string) bool {
	if len(w) == 1 {
		return value == w[0]
	}
	value, ok := strings.CutPrefix(value, w[0])
	for _, text := range w[1 : len(w)-1] {
		if !ok {
			return false
		}
		_, value, ok = strings.Cut(value, text)
	}
	return ok && strings.HasSuffix(value, w[len(w)-1])
}

// hasElement tells whether a value stands in a list, between commas or its ends. Spaces and tabs may surround it.
func hasElement(list, value string) bool {
	for {
		if rest, ok := strings.CutPrefix(skipBlanks(list), value); ok {
			if rest = skipBlanks(rest); rest == "" || rest[0] == ',' {
				return true
			}
		}
		var hasMore bool
		if _, list, hasMore = strings.Cut(list, ","); !hasMore {
			return false
		}
	}
}

func skipBlanks(text string) string {
	for text != "" && (text[0] == ' ' || text[0] == '\t') {
		text = text[1:]
	}
	return text
}
