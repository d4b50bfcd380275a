package lint

import (
	"slices"
	"strings"

	apikeyv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/api_key_auth/v3"
	jwtv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/jwt_authn/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"

	"github.com/honestlimit/ratelimit/internal/observe/proxies"
	"github.com/honestlimit/ratelimit/internal/policy/match"
)

// lostExemptions finds policies that exempt requests by a credential which a filter in front of the stage removes.
func (l *linter) lostExemptions(s stage, where string) {
	if l.set == nil || l.set.Domain(s.domain) == nil {
		return
	}
	d := l.set.Domain(s.domain)
	for _, f := range s.ahead {
		for _, header := range slices.DeleteFunc(removedCredentials(f), s.sendsAsSent) {
			for _, p := range d.Policies() {
				if p.Spec != nil && proxies.IsMatchedLate(d, p) && p.Spec.ExemptsBy(header, len(p.Replaces) > 0) {
					l.note("removed-credential", where, "policy "+p.Endpoint.ID+" exempts no request with a valid "+header+
						", because "+f.GetName()+" removes that header")
				}
			}
		}
	}
}

// sendsAsSent tells whether the stage takes a header from a note, so that the service cannot tell that it is gone.
func (s stage) sendsAsSent(header string) bool {
	key := match.Attribute{Source: match.Header, Field: header}.Key()
	return slices.ContainsFunc(s.request.entries, func(e entry) bool {
		return e.key == key && !strings.Contains(e.cel, "request.headers")
	})
}

// removedCredentials returns the headers that a filter removes once it has verified them.
func removedCredentials(f *hcmv3.HttpFilter) (headers []string) {
	tokens, keys := &jwtv3.JwtAuthentication{}, &apikeyv3.ApiKeyAuth{}
	_, _ = f.GetTypedConfig().UnmarshalTo(tokens), f.GetTypedConfig().UnmarshalTo(keys) // Another type leaves them empty.
	for _, p := range tokens.GetProviders() {
		if p.GetForward() {
			continue
		}
		if len(p.GetFromHeaders())+len(p.GetFromParams())+len(p.GetFromCookies()) == 0 {
			headers = append(headers, "authorization")
		}
		for _, h := range p.GetFromHeaders() {
			headers = append(headers, strings.ToLower(h.GetName()))
		}
	}
	for _, source := range keys.GetKeySources() {
		if keys.GetForwarding().GetHideCredentials() {
			headers = append(headers, strings.ToLower(source.GetHeader()))
		}
	}
	slices.Sort(headers)
	return slices.Compact(headers)
}
