package console

import (
	"net"
	"net/netip"
	"slices"
	"strings"

	"golang.org/x/net/publicsuffix"
)

// IsOwnName tells whether a Host header names this program: by an IP address, by a name that the public DNS does not
// have, so that an attacker cannot point it elsewhere, or by one that the operator has given. Names in Kubernetes are
// not public: ratelimit, ratelimit.monitoring, ratelimit.monitoring.svc.cluster.local.
func IsOwnName(host string, given []string) bool {
	name := hostOf(host)
	if _, err := netip.ParseAddr(name); err == nil {
		return true
	}
	if suffix, public := publicsuffix.PublicSuffix(name); !public && !strings.Contains(suffix, ".") {
		return true
	}
	return slices.ContainsFunc(given, func(own string) bool { return hostOf(own) == name })
}

// hostOf returns the host of host or host:port in a form that can be compared.
func hostOf(address string) string {
	if host, _, err := net.SplitHostPort(address); err == nil {
		address = host
	}
	return strings.ToLower(strings.TrimSuffix(strings.Trim(address, "[]"), "."))
}
