package generate

import (
	"net/netip"
	"regexp"
	"strings"
)

// lookupFamily resolves the service's name to IPv6 addresses only if it has no others.
const lookupFamily = "V4_PREFERRED"

// completeName matches the names of Services that need no search list. A domain that does not end in .local may be only
// the beginning of the cluster's domain.
var completeName = regexp.MustCompile(`^[a-z0-9-]+\.[a-z0-9-]+\.svc(\.[a-z0-9-]+)+\.local$`)

// withoutSearchList gives a cluster a resolver of its own, which replaces that of the bootstrap. A final dot in the
// name would save the same queries, but Envoy would then miss the name in a hosts file.
const withoutSearchList = `
typed_dns_resolver_config: # The name is complete, so one query finds it.
  name: envoy.network.dns_resolver.cares
  typed_config:
    "@type": ` + extensions + `network.dns_resolver.cares.v3.CaresDnsResolverConfig
    dns_resolver_options: {no_default_search_domain: true}`

// discovery returns the type of the service's cluster, and the fields that belong to that type.
func (c *chain) discovery() string {
	if _, err := netip.ParseAddr(c.cfg.Host); err == nil {
		return "STATIC"
	}
	fields := "STRICT_DNS\ndns_lookup_family: " + lookupFamily
	if c.mayReplaceResolver && completeName.MatchString(strings.ToLower(c.cfg.Host)) {
		fields += withoutSearchList
	}
	return fields
}
