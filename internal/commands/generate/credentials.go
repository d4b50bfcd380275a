package generate

import (
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/honestlimit/ratelimit/internal/commands/envoyconf"
	"github.com/honestlimit/ratelimit/internal/observe/proxies"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// A header that a filter has removed exempts no request, because it may be a forgery. But some filters remove a
// credential just when it is valid.

// trustCredentials lets the policies see such a credential as if it were still there, unless another filter may change
// it too. Ahead are the elements of a manager's http_filters in front of the late stage.
func (c *chain) trustCredentials(ahead []*yaml.Node, m *manager) {
	c.asSent = nil
	isVerifier := func(element *yaml.Node) bool {
		return !slices.ContainsFunc(filtersOf(element), func(f userFilter) bool {
			return f.config == nil || f.kind != "jwt_authn" && f.kind != "api_key_auth"
		})
	}
	all, others := effectsOf(ahead, m), effectsOf(slices.DeleteFunc(slices.Clone(ahead), isVerifier), m)
	for _, element := range ahead {
		for _, f := range filtersOf(element) {
			headers, keep := removedCredentials(f)
			for _, header := range headers {
				isTouched := others.removesAny || all.setsAny || slices.Contains(slices.Concat(others.removed, all.set), header)
				if isTouched {
					c.warnOfLostExemptions(header, "the filter "+getText(element, "name"), keep)
				} else if slices.ContainsFunc(c.rules, func(r *policy.Policy) bool { return exemptsBy(r, header) }) {
					c.asSent = append(c.asSent, header)
				}
			}
		}
	}
}

// removedCredentials returns the headers that a filter removes once it has verified them, and how to keep them.
func removedCredentials(f userFilter) (headers []string, keep string) {
	if f.kind == "api_key_auth" && isTrue(f.config, "forwarding", "hide_credentials") {
		return headerNames(findAll(f.config, "key_sources"), "header"), "remove hide_credentials"
	}
	providers := get(f.config, "providers")
	for i := 1; f.kind == "jwt_authn" && providers != nil && i < len(providers.Content); i += 2 {
		p := providers.Content[i]
		named := headerNames(envoyconf.Items(get(p, "from_headers")), "name")
		if named == nil && get(p, "from_params") == nil && get(p, "from_cookies") == nil {
			named = []string{"authorization"}
		}
		if !isTrue(p, "forward") {
			headers = append(headers, named...)
		}
	}
	return headers, forwardToken
}

const forwardToken = "set forward: true in its provider"

func exemptsBy(r *policy.Policy, header string) bool {
	return r.Spec.ExemptsBy(header, len(r.Replaces) > 0)
}

func (g *Generator) warnOfLostExemptions(header, by, keep string) {
	for _, r := range g.rules {
		switch {
		case !exemptsBy(r, header):
		case proxies.IsMatchedLate(g.domain, r):
			g.warn("%s:%d: %s exempts no request with a valid %s, because %s removes that header: %s, "+
				"or write before_auth: true here and in any policy that it replaces",
				r.File, r.Line, r.Endpoint.ID, header, by, keep)
		case r.Kind() != policy.Denying: // The outage rules of the late stage apply it again.
			lifted := r.Replaces
			if r.Spec.ExemptsBy(header, false) {
				lifted = append([]string{r.Endpoint.ID}, lifted...)
			}
			g.warn("while the service is down, a valid %s exempts no request from %s (%s:%d), because %s removes that "+
				"header: %s", header, strings.Join(lifted, ", "), r.File, r.Line, by, keep)
		}
	}
}
