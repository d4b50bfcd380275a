package generate

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/honestlimit/ratelimit/internal/policy/match"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// The outage filters can test only headers and notes. Anything else that they need to know is a fact: a filter
// evaluates an expression into a note, for a request that the service has not decided.

// fact returns the note that has the value of a CEL expression.
func (s *stage) fact(cel string) subject {
	_, isDecided := metadataValue([]string{answers, s.name.MarkKey()})
	return s.formatted(fmt.Sprintf("%%CEL(%s ? '' : (%s))%%", isDecided, cel))
}

// formatted returns the note that has the value of a format string.
func (s *stage) formatted(format string) subject {
	if !slices.Contains(s.facts, format) {
		s.facts = append(s.facts, format)
	}
	return s.factNote(slices.Index(s.facts, format))
}

func (s *stage) factNote(i int) subject { return note(fmt.Sprintf("%s.%d", s.name, i)) }

// holds returns the test for a CEL expression that is true or false.
func (s *stage) holds(cel string) condition { return s.fact(cel+" ? 'yes' : ''").is(exact, "yes") }

// factNotes returns the filter that evaluates the facts, if there are any.
func (s *stage) factNotes() []string {
	var entries []string
	for i, format := range s.facts {
		entries = append(entries, s.factNote(i).write(format))
	}
	if entries == nil {
		return nil
	}
	return []string{noting(s.suffix()+".facts", "Notes what the next filter cannot test itself.", entries)}
}

// possiblyHolds accepts every request that may meet a condition.
func (s *stage) possiblyHolds(c *match.Condition) condition {
	switch c.Source {
	case match.ClientAddress:
		return addressIn(c.Ranges, true)
	case match.ClaimValues, match.MetadataValues:
		return s.claimTest(c, true)
	case match.Query:
		return s.possiblyInQuery(c)
	case match.Header: // A value may be one of several, and a filter may have removed the header.
		tests := inHeader.possibly(subject{name: c.Field}, c)
		if s.isConsumed(c.Field) {
			return anyOf(tests, inHeader.possibly(noteFor(c.As(match.SentHeader)), c))
		}
		return tests
	case match.Claim, match.MTLSIdentity, match.Host, match.PathParam, match.Cookie, match.Metadata,
		match.ResponseHeader, match.ResponseMetadata:
	}
	panic(unsupported("a condition", c.Attribute))
}

// surelyHolds accepts only requests that meet a condition in every reading. There may be none.
func (s *stage) surelyHolds(rule *policy.Policy, c *match.Condition) condition {
	switch c.Source {
	case match.ClientAddress:
		return addressIn(c.Ranges, false)
	case match.ClaimValues, match.MetadataValues:
		return s.claimTest(c, false)
	case match.Query:
		return s.surelyInQuery(rule, c)
	case match.Header: // Newer Envoys match each value of a repeated header by itself, so one of them would be enough.
		var tests []condition
		for _, value := range c.Values {
			tests = append(tests, s.joinedHeader(c.Attribute).is(exact, value))
		}
		if c.HasPatterns() {
			tests = append(tests, s.fitsWhole(rule, s.singleHeader(c.Attribute), c))
		}
		if c.AcceptsRepeats() {
			tests = append(tests, s.fitsTwice(c))
		}
		return anyOf(tests...)
	case match.Claim, match.MTLSIdentity, match.Host, match.PathParam, match.Cookie, match.Metadata,
		match.ResponseHeader, match.ResponseMetadata:
	}
	panic(unsupported("a condition", c.Attribute))
}

// unsupported is the text of a panic for a source that package policy accepts in a new place, and this one does not.
// A guess would let requests pass a policy that fails closed.
func unsupported(place string, a match.Attribute) string {
	return fmt.Sprintf("generate has no case for %s with the source %s", place, a.Source)
}

// joinedHeader returns the note that has all values of a header, between commas.
func (s *stage) joinedHeader(a match.Attribute) subject {
	if slices.Contains(s.asSent, a.Field) {
		return noteFor(a.As(match.SentHeader))
	}
	return s.fact(headerValue(a.Field, "''"))
}

// singleHeader returns the note that has the value of a header, and that is empty if the header is repeated.
func (s *stage) singleHeader(a match.Attribute) subject {
	first := noteFor(a.As(match.SentFirstValue))
	if !slices.Contains(s.asSent, a.Field) {
		first = s.formatted("%REQ(" + a.Field + ")%")
	}
	return s.fact(fmt.Sprintf("%s == %s ? %[1]s : b''", first.inCEL(), s.joinedHeader(a).inCEL()))
}

// addressIn accepts the text of the addresses in some ranges. That is exact for IPv4. An IPv6 range is widened, or
// left out, unless it is one address or whole groups without zeros, because Envoy shortens zeros.
func addressIn(ranges []match.Range, isWide bool) condition {
	var expressions []string
	for _, r := range ranges {
		if r.Addr().Is4() {
			expressions = append(expressions, ipv4Expressions(r.Prefix)...)
		} else if expression, isExact := ipv6Expression(r.Prefix); isExact || isWide {
			expressions = append(expressions, expression)
		}
	}
	return packed(clientNote, "(?:::ffff:)?", expressions, "", none) // Each is short.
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
