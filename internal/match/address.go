package match

import "net/netip"

// NAT64 has the addresses of RFC 6052, which end with an IPv4 address.
var NAT64 = netip.MustParsePrefix("64:ff9b::/96")

// Also in these ranges, one /64 has the addresses of many IPv4 clients.
var (
	localNAT64 = netip.MustParsePrefix("64:ff9b:1::/48") // RFC 8215: each network chooses where the IPv4 address is.
	teredo     = netip.MustParsePrefix("2001::/32")      // RFC 4380: a server, flags, a port and the IPv4 address follow.
)

// ClientOf returns the /64 of an IPv6 address, because one client usually has all of it. An IPv4 address, or one that
// stands for it, is a client by itself. It drops a port.
func ClientOf(text string) string {
	withPort, err := netip.ParseAddrPort(text)
	address := withPort.Addr()
	if err != nil {
		address, err = netip.ParseAddr(text)
	}
	switch address = address.Unmap().WithZone(""); {
	case err != nil:
		return text
	case address.Is4() || NAT64.Contains(address) || localNAT64.Contains(address):
		return address.String()
	case teredo.Contains(address):
		octets := address.As16()
		clear(octets[4:12]) // The client chooses these.
		return netip.AddrFrom16(octets).String()
	default:
		return netip.PrefixFrom(address, 64).Masked().String()
	}
}
