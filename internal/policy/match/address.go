package match

import (
	"cmp"
	"net/netip"
	"strings"
)

// NAT64 has the addresses of RFC 6052, which end with an IPv4 address.
var NAT64 = netip.MustParsePrefix("64:ff9b::/96")

// Also in these ranges, one /64 has the addresses of many IPv4 clients.
var (
	localNAT64 = netip.MustParsePrefix("64:ff9b:1::/48") // RFC 8215: each network chooses where the IPv4 address is.
	teredo     = netip.MustParsePrefix("2001::/32")      // RFC 4380: a server, flags, a port and the IPv4 address follow.
)

// The default lengths of Prefixes. One client usually has a whole /64.
const (
	DefaultIPv4Prefix = 32
	DefaultIPv6Prefix = 64
)

// Prefixes says how many leading bits of an address tell one client from another. A length of 0 is the default.
type Prefixes struct{ IPv4, IPv6 int }

// IsSet tells whether a length differs from its default.
func (p Prefixes) IsSet() bool { return p != Prefixes{} }

// Lengths returns both lengths, with the defaults filled in.
func (p Prefixes) Lengths() (ipv4, ipv6 int) {
	return cmp.Or(p.IPv4, DefaultIPv4Prefix), cmp.Or(p.IPv6, DefaultIPv6Prefix)
}

// ClientOf returns the network of an address, or the address itself if the network has no other. It drops a port.
func (p Prefixes) ClientOf(text string) string {
	withPort, err := netip.ParseAddrPort(text)
	address := withPort.Addr()
	if err != nil {
		address, err = netip.ParseAddr(text)
	}
	if err != nil {
		return p.around(text)
	}
	return networkText(p.networkOf(address))
}

// around returns the network that contains a CIDR range, such as an operator gives. Any other text stays as it is.
func (p Prefixes) around(text string) string {
	given, err := netip.ParsePrefix(text)
	if err != nil || !p.IsSet() || p.IsSeveral(text) {
		return text
	}
	return networkText(p.networkOf(given.Addr()))
}

// IsSeveral tells whether a text is a CIDR range that has several clients, each with a bucket of its own.
func (p Prefixes) IsSeveral(text string) bool {
	given, err := netip.ParsePrefix(text)
	return err == nil && p.networkOf(given.Addr()).Bits() > given.Bits()
}

func (p Prefixes) networkOf(address netip.Addr) netip.Prefix {
	const beforeIPv4 = 96 // bits, in an IPv6 address that ends with an IPv4 address
	ipv4, bits := p.Lengths()
	address = address.Unmap().WithZone("")
	switch octets := address.As16(); {
	case address.Is4():
		bits = ipv4
	case NAT64.Contains(address) && p.IPv4 != 0: // Without a length, its buckets are stored under the IPv6 address.
		address, bits = netip.AddrFrom4([4]byte(octets[12:])), ipv4
	case NAT64.Contains(address), localNAT64.Contains(address):
		bits = beforeIPv4 + ipv4
	case teredo.Contains(address):
		clear(octets[4:12]) // The client chooses these.
		address, bits = netip.AddrFrom16(octets), beforeIPv4+ipv4
	}
	return netip.PrefixFrom(address, bits).Masked()
}

func networkText(network netip.Prefix) string {
	if network.IsSingleIP() {
		return network.Addr().String()
	}
	return network.String()
}

// behindNAT64 returns the IPv4 range for which p stands. The result is invalid if there is none.
func behindNAT64(p netip.Prefix) netip.Prefix {
	if !NAT64.Contains(p.Addr()) {
		return netip.Prefix{}
	}
	octets := p.Addr().As16()
	return netip.PrefixFrom(netip.AddrFrom4([4]byte(octets[12:])), p.Bits()-NAT64.Bits())
}

// ParseRange reads an IP address, one with a port, or a CIDR range. IPv4-mapped ones become IPv4.
func ParseRange(text string) (p netip.Prefix, ok bool) {
	const longest = 256 // Parsing a long invalid value is slow, and clients choose these values.
	switch {
	case len(text) > longest || !strings.ContainsAny(text, ".:"):
	case strings.Contains(text, "/"):
		p, _ = netip.ParsePrefix(text)
	case text[0] == '[' || strings.Count(text, ":") == 1:
		a, _ := netip.ParseAddrPort(text)
		p = netip.PrefixFrom(a.Addr(), a.Addr().BitLen())
	default:
		a, _ := netip.ParseAddr(text)
		p = netip.PrefixFrom(a, a.BitLen())
	}
	if p.Addr().Is4In6() && p.Bits() >= 96 {
		p = netip.PrefixFrom(p.Addr().Unmap(), p.Bits()-96)
	}
	return p.Masked(), p.IsValid()
}

// AppendRanges appends the ranges with these prefix lengths that contain a value, if that is an address or a range.
func AppendRanges(ranges []string, value string, lengths []int) []string {
	if lengths == nil {
		return ranges
	}
	p, _ := ParseRange(value)
	for _, p := range [...]netip.Prefix{p, behindNAT64(p)} {
		for _, bits := range lengths {
			if p.IsValid() && bits <= p.Bits() {
				ranges = append(ranges, netip.PrefixFrom(p.Addr(), bits).Masked().String())
			}
		}
	}
	return ranges
}
