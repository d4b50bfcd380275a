package generate

import (
	"slices"
	"strings"

	"github.com/honestlimit/ratelimit/internal/api/manifest"
	"github.com/honestlimit/ratelimit/internal/commands/envoyconf"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// A header that a filter has removed exempts no request, because it may be a forgery. But some filters remove a
// credential just when it is valid.

// trustCredentials lets the policies see such a credential as if it were still there, unless another filter may change
// it too. Ahead are the filters in front of the late stage.
func (c *chain) trustCredentials(ahead []*userFilter, m *manager) {
	c.asSent = nil
	doesMoreThanVerify := func(f *userFilter) bool {
		return slices.ContainsFunc(f.Configs, func(c envoyconf.Config) bool {
			return c.Fields == nil || c.Kind != "jwt_authn" && c.Kind != "api_key_auth"
		})
	}
	all, others := m.effectsOf(ahead...), m.effectsOf(filtered(ahead, doesMoreThanVerify)...)
	for _, f := range ahead {
		for _, removed := range f.RemovedCredentials {
			header := removed.Header
			isTouched := others.RemovesAny || all.SetsAny || slices.Contains(slices.Concat(others.Removed, all.Set), header)
			if isTouched {
				c.warnOfLostExemptions(header, "the filter "+f.Name, removed.Remedy)
			} else if slices.ContainsFunc(c.rules, func(r *policy.Policy) bool { return exemptsBy(r, header) }) {
				c.asSent = append(c.asSent, header)
			}
		}
	}
}

func exemptsBy(r *policy.Policy, header string) bool {
	return r.Spec.ExemptsBy(header, len(r.Replaces) > 0)
}

func (g *Generator) warnOfLostExemptions(header, by, keep string) {
	for _, r := range g.rules {
		switch {
		case !exemptsBy(r, header):
		case manifest.IsMatchedLate(g.domain, r):
			g.warn("%s:%d: %s exempts no request with a valid %s, because %s removes that header: %s, "+
				"or write before_auth: true here and in any policy that it replaces",
				r.File, r.Line, r.Endpoint.ID, header, by, keep)
		case r.Kind() != policy.Denying: // The outage rules of the late stage apply it again.
			exemptFrom := r.Replaces
			if r.Spec.ExemptsBy(header, false) {
				exemptFrom = append([]string{r.Endpoint.ID}, exemptFrom...)
			}
			g.warn("while the service is down, a valid %s exempts no request from %s (%s:%d), because %s removes that "+
				"header: %s", header, strings.Join(exemptFrom, ", "), r.File, r.Line, by, keep)
		}
	}
}
