package generate

import (
	"slices"

	"go.yaml.in/yaml/v3"

	"github.com/honestlimit/ratelimit/internal/tools/envoyconf"
)

// A header that a filter has removed exempts no request, because it may be a forgery. But some filters remove a
// credential just when it is valid.

// warnOfRemovedCredentials looks at the elements of http_filters in front of the late stage.
func (g *Generator) warnOfRemovedCredentials(ahead []*yaml.Node) {
	for _, element := range ahead {
		name := "the filter " + getText(element, "name")
		for _, f := range filtersOf(element) {
			switch {
			case f.kind == "jwt_authn":
				g.warnOfLostExemptions(removedTokens(f.config), name, "set forward: true in its provider")
			case f.kind == "api_key_auth" && isTrue(f.config, "forwarding", "hide_credentials"):
				g.warnOfLostExemptions(headerNames(findAll(f.config, "key_sources"), "header"), name, "remove hide_credentials")
			}
		}
	}
}

// removedTokens returns the headers that a jwt_authn filter removes.
func removedTokens(config *yaml.Node) (headers []string) {
	providers := get(config, "providers")
	for i := 1; providers != nil && i < len(providers.Content); i += 2 {
		p := providers.Content[i]
		named := headerNames(envoyconf.Items(get(p, "from_headers")), "name")
		if named == nil && get(p, "from_params") == nil && get(p, "from_cookies") == nil {
			named = []string{"authorization"}
		}
		if !isTrue(p, "forward") {
			headers = append(headers, named...)
		}
	}
	return headers
}

func (g *Generator) warnOfLostExemptions(removed []string, by, remedy string) {
	for _, r := range g.rules {
		for _, header := range slices.Compact(slices.Sorted(slices.Values(removed))) {
			if r.Spec.LosesExemptionWith(header, len(r.Replaces) > 0) {
				g.warn("%s:%d: %s exempts no request with a valid %s, because %s removes that header: %s, "+
					"or write before_auth: true", r.File, r.Line, r.Endpoint.ID, header, by, remedy)
			}
		}
	}
}
