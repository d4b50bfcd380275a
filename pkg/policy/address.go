package policy

import (
	"net/netip"
	"regexp"
	"strings"
	"unicode"

	"github.com/honestlimit/ratelimit/internal/policy/match"
)

// rangeForm is what an author means as a CIDR range.
var rangeForm = regexp.MustCompile(`^(\d+(\.\d+){2,3}|[[:xdigit:].]*:[[:xdigit:]:.]*:[[:xdigit:].]*)/\d+$`)

// hasPort tells whether a text that match.ParseRange accepts has a port.
func hasPort(address string) bool { return address[0] == '[' || strings.Count(address, ":") == 1 }

// How people and published blocklists write addresses.
var (
	// A comment with a dot or a colon may hide further addresses, because YAML joins the lines of a value.
	addressComment = regexp.MustCompile(`(?m)[;#][^.:\n]*$`)
	spacedOperator = regexp.MustCompile(`\pZ*([/-])\pZ*`)
	// From 8 on, a number with a leading zero has another value for programs that read it as octal.
	paddedOctet     = regexp.MustCompile(`(^|\.)0+([0-7])\b`)
	addressWildcard = regexp.MustCompile(`^\d+(\.\d+){0,2}(\.\*){1,3}$`)
)

// parseAddresses reads one or more addresses or ranges in any notation that has only one meaning. It returns nil if it
// does not understand all of the text.
func parseAddresses(text string) (all []netip.Prefix) {
	text = spacedOperator.ReplaceAllString(addressComment.ReplaceAllString(text, ""), "$1")
	for word := range strings.FieldsFuncSeq(text, func(r rune) bool { return r == ',' || isInvisible(r) }) {
		ranges := parseAddressWord(word)
		mayBeNetmask := all != nil && (strings.HasPrefix(word, "255.") || strings.HasPrefix(word, "0."))
		if ranges == nil || mayBeNetmask {
			return nil
		}
		all = append(all, ranges...)
	}
	return all
}

func isInvisible(r rune) bool { return unicode.IsSpace(r) || !unicode.IsPrint(r) }

func parseAddressWord(word string) []netip.Prefix {
	if first, last, isInterval := strings.Cut(word, "-"); isInterval {
		return rangesBetween(parseAddress(first), parseAddress(last))
	}
	p, ok := match.ParseRange(word)
	switch address, mask, hasMask := strings.Cut(word, "/"); {
	case ok:
	case hasMask:
		p = withNetmask(parseAddress(address), parseAddress(mask))
	case addressWildcard.MatchString(word) && strings.Count(word, ".") <= 3:
		fixed := strings.TrimRight(word, ".*")
		octets := 1 + strings.Count(fixed, ".")
		p = netip.PrefixFrom(parseAddress(fixed+strings.Repeat(".0", 4-octets)), 8*octets)
	default:
		a := parseAddress(word)
		p = netip.PrefixFrom(a, a.BitLen())
	}
	if !p.IsValid() {
		return nil
	}
	return []netip.Prefix{p.Masked()}
}

// parseAddress reads one address, which can be in brackets. The result is invalid if the text is none.
func parseAddress(text string) netip.Addr {
	a, _ := netip.ParseAddr(paddedOctet.ReplaceAllString(strings.Trim(text, "[]"), "$1$2"))
	return a.Unmap().WithZone("")
}

// withNetmask returns the IPv4 range of an address. The mask 0.0.0.0 is invalid, because some routers mean one address
// by it and others all.
func withNetmask(address, mask netip.Addr) netip.Prefix {
	allOnes := netip.AddrFrom4([4]byte{255, 255, 255, 255})
	for bits := 1; bits <= 32 && address.Is4(); bits++ {
		if netip.PrefixFrom(allOnes, bits).Masked().Addr() == mask {
			return netip.PrefixFrom(address, bits)
		}
	}
	return netip.Prefix{}
}

// rangesBetween returns the CIDR ranges that cover exactly the addresses from first to last.
func rangesBetween(first, last netip.Addr) (all []netip.Prefix) {
	if !first.IsValid() || first.BitLen() != last.BitLen() || last.Less(first) {
		return nil
	}
	var cover func(p netip.Prefix)
	cover = func(p netip.Prefix) {
		switch low, high := p.Addr(), lastOf(p); {
		case high.Less(first) || last.Less(low):
		case !low.Less(first) && !last.Less(high):
			all = append(all, p)
		default:
			cover(netip.PrefixFrom(low, p.Bits()+1))
			cover(netip.PrefixFrom(high, p.Bits()+1).Masked())
		}
	}
	cover(netip.PrefixFrom(first, 0).Masked())
	return all
}

func lastOf(p netip.Prefix) netip.Addr {
	octets := p.Addr().AsSlice()
	for bit := p.Bits(); bit < 8*len(octets); bit++ {
		octets[bit/8] |= 0x80 >> (bit % 8)
	}
	last, _ := netip.AddrFromSlice(octets)
	return last
}
