package generate

import (
	"fmt"
	"slices"

	"github.com/honestlimit/ratelimit/internal/commands/envoyconf"
	"github.com/honestlimit/ratelimit/internal/policy/match"
)

// Envoy returns the parts to put into a configuration of Envoy.
func (g *Generator) Envoy() string {
	c := g.newChain()
	clusters := "# A field of static_resources.\nclusters:" + list([]string{c.serviceCluster(), callsCluster}) + "\n"
	if g.cfg.OnlyClusters {
		return clusters
	}
	c.warnOfChosenHeaders(nil)
	c.warnOfUnknownFilters()
	g.noteDenylistsOfUnknownProxy()
	g.warnOfLostExemptions("authorization", "a jwt_authn filter by default", envoyconf.ForwardToken)
	if c.uses(match.Claim) {
		g.warn("jwt_claim needs a jwt_authn filter, whose providers have payload_in_metadata: payload")
	}
	f := c.filters()
	return fmt.Sprintf(`# Fields of each HttpConnectionManager.
use_remote_address: true # Behind other proxies, also set xff_num_trusted_hops.
local_reply_config:
  mappers:%s
http_filters:%s
# Your own filters go here, such as authentication.%s
# The router goes here, behind any cache, signer or credential injector.

%s`, indent(list(c.mappers())), list(slices.Concat(f.first, f.early)), list(f.last), clusters)
}
