package generate

import (
	"fmt"

	"github.com/honestlimit/ratelimit/pkg/policy"
)

// Envoy returns the parts to put into a configuration of Envoy.
func (g *Generator) Envoy() string {
	c := g.newChain()
	settings := c.pathSettings()
	if c.uses(policy.FromClientAddress) {
		settings += "use_remote_address: true # Behind other proxies, also set xff_num_trusted_hops.\n"
	}
	if c.uses(policy.FromClaim) {
		g.warn("jwt_claim needs a jwt_authn filter before these, whose providers have payload_in_metadata: payload")
	}
	return fmt.Sprintf(`# Fields of each HttpConnectionManager. The filters go last, before the router.
%slocal_reply_config:
  mappers:%s
http_filters:%s

# A field of static_resources.
clusters:%s
`, settings, indent(list([]string{c.mapper()})), list(c.filters()), list([]string{g.serviceCluster()}))
}
