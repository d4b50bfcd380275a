package generate

import (
	"fmt"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/honestlimit/ratelimit/internal/commands/envoyconf"
	"github.com/honestlimit/ratelimit/internal/policy/match"
)

// latePosition returns how many of the user's filters go ahead of the late stage: all up to the first cache or signer.
// The stage stays behind a signer if the policies need what a later filter finds out about the client.
func (c *chain) latePosition(own []*userFilter) int {
	needsAuth := slices.ContainsFunc(attributesOf(c.rules), match.Attribute.NeedsAuth)
	for i, f := range own {
		mustWait := needsAuth && slices.ContainsFunc(own[i+1:], mayAuthenticate)
		if f.Caches || f.Signs && !mustWait {
			return i
		}
	}
	return len(own)
}

// withoutFinalThrottles drops the bandwidth limits for requests from the end of the filters ahead of the late stage.
// The stage would cut the bodies that they delay, and they set nothing that a policy reads.
func (m *manager) withoutFinalThrottles(ahead []*userFilter) []*userFilter {
	routes, _ := m.routes()
	for len(ahead) > 0 && ahead[len(ahead)-1].ThrottlesRequests(routes) {
		ahead = ahead[:len(ahead)-1]
	}
	return ahead
}

// withResponseReaders returns the late stage and the user's filters behind it. The filter that reads the response goes
// last, so that it sees the headers before any other filter changes them. But only aws_lambda unpacks those of its
// function, so the reader goes ahead of that.
func withResponseReaders(late, behind []*yaml.Node) []*yaml.Node {
	isReader := func(f *yaml.Node) bool {
		name := getText(f, "name")
		return name == Name+".response" || name == Name+".grpc"
	}
	i := slices.IndexFunc(behind, func(f *yaml.Node) bool { return envoyconf.FilterForGenerate(f).Is("aws_lambda") })
	switch {
	case len(behind) == 0:
		return late
	case i < 0:
		i = len(behind)
	}
	return slices.Concat(slices.DeleteFunc(slices.Clone(late), isReader), behind[:i], filtered(late, isReader), behind[i:])
}

// checkBehind looks for filters behind the late stage that belong ahead of it. The first one is a cache or a signer.
func (c *chain) checkBehind(l *listener, behind []*userFilter) error {
	for _, f := range behind[min(1, len(behind)):] {
		name, first := f.Name, behind[0].Name
		if f.Is("jwt_authn") && c.uses(match.Claim) {
			return fmt.Errorf("the limits must go ahead of the cache %s, where they would lack the claims of the filter %s: "+
				"move %[2]s ahead of %[1]s%[3]s", first, name, c.blameClaims())
		}
		if effect := effectOfBeingBehind(f); effect != "" {
			c.warn("the limits of %v must go ahead of the filter %s, and so of %s. %s: move %[3]s ahead of %[2]s",
				l, first, name, effect)
		}
	}
	return nil
}

// effectOfBeingBehind says what goes wrong if a filter runs after the late stage, and is "" if nothing does.
func effectOfBeingBehind(f *userFilter) string {
	switch {
	case f.MayAuthenticate:
		return "They count the requests that it rejects, and do not see the headers or metadata that it sets"
	case f.AddsCORS:
		return "Their 429 and 503 have no CORS headers"
	case f.Transcodes:
		return "A request that has a route only after transcoding is not limited"
	default:
		return ""
	}
}

func (c *chain) readsHeader(name string) bool {
	return slices.Contains(attributesOf(c.rules), match.Attribute{Source: match.Header, Field: name})
}

// warnOfSigners tells if a filter ahead of the late stage replaces a header that the policies read.
func (c *chain) warnOfSigners(l *listener, ahead []*userFilter) {
	for _, f := range ahead {
		for _, header := range f.SignedHeaders {
			if c.readsHeader(strings.ToLower(header)) {
				c.warn("the filter %s of %v replaces the header %s before the policies read it: "+
					"move it behind the filters that authenticate", f.Name, l, header)
			}
		}
	}
}

// warnOfSideEffects names the filters that get in the way of the limits on either side of them.
func (c *chain) warnOfSideEffects(l *listener, m *manager, own []*userFilter) {
	routes, _ := m.routes()
	for _, f := range own {
		name := fmt.Sprintf("the filter %s of %v", f.Name, l)
		if f.Sheds {
			c.warn("%s takes denials of gRPC calls, and the 503s of fail_closed, for failures of the backend, and rejects "+
				"other requests too: move it to the upstream http_filters of the backend's cluster", name)
		}
		if f.Is("custom_response") && (hasRedirectPolicy(f.Node) || hasRedirectPolicy(routes)) {
			c.warnOfErrorPage(name)
		}
	}
}

func hasRedirectPolicy(n *yaml.Node) bool {
	return slices.ContainsFunc(findAll(n, "typed_config"), func(config *yaml.Node) bool {
		typeURL, _ := envoyconf.Unpack(config)
		return strings.Contains(typeURL, ".custom_response.redirect_policy.")
	})
}

func (g *Generator) warnOfErrorPage(source string) {
	g.warn("%s %s: %s", source, envoyconf.ErrorPageProblem, envoyconf.ErrorPageRemedy)
}

// warnOfGatewayFilters looks for such filters in the objects of Envoy Gateway, where the late stage always goes last.
func (c *chain) warnOfGatewayFilters(m *Manifests) {
	for _, p := range m.ofKind("BackendTrafficPolicy") {
		for _, override := range p.Spec.ResponseOverride {
			if override.Redirect != nil {
				c.warnOfErrorPage("the responseOverride of " + p.String())
			}
		}
	}
	for _, p := range m.ofKind("EnvoyPatchPolicy") {
		if envoyconf.FilterForGenerate(&p.Spec.Patches).Caches {
			c.warn("%v adds a cache, behind which no policy limits a request: "+
				"write before_auth: true in the policies, or remove the cache", p)
		}
	}
}
