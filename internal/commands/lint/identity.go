package lint

import (
	"regexp"
	"slices"
	"strings"

	exprv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/rate_limit_descriptors/expr/v3"

	"github.com/honestlimit/ratelimit/internal/commands/envoyconf"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

const jwtFilter = envoyconf.JWTFilter

var (
	celHeader = regexp.MustCompile(`request\.headers\['([^']+)'\]`)
	celClaim  = regexp.MustCompile(`jwt_authn'\]\['([^']+)'\]\['([^']+)'\]`)
	// stringClaims are those that their standards define as strings.
	stringClaims = []string{"sub", "iss", "jti", "azp", "email", "client_id"}
)

// fromExpression reads a CEL expression, as far as it looks up headers, claims or the client address.
func (r *route) fromExpression(d *descriptor, e *entry, a *exprv3.Descriptor, filters []*httpFilter) {
	text := strings.ReplaceAll(a.GetText(), `"`, "'")
	e.key, e.cel = a.GetDescriptorKey(), text
	header, claims := celHeader.FindStringSubmatch(text), celClaim.FindAllStringSubmatch(text, -1)
	switch {
	case text == "source.address":
		e.chosen, e.hasPort = r.listener.forgeableAddress(), true
	case header != nil:
		r.fromHeader(d, e, header[1], a.GetSkipIfError() || strings.Contains(text, "?"), filters)
		e.optional = e.optional && !strings.Contains(text, "?")
	case claims != nil:
		// A key with escapes is not compared.
		written := func(c []string) bool { return strings.Contains(c[1], `\`) || r.writesPayload(filters, c[1]) }
		if !slices.ContainsFunc(claims, written) {
			d.unwritten = jwtFilter + ":" + claims[0][1]
		}
		if !strings.Contains(text, "int(") {
			e.claim = claims[0][2]
		}
	default:
		d.conditional = true
	}
}

// writesPayload tells whether one of the filters may write a key of the metadata of jwt_authn.
func (r *route) writesPayload(filters []*httpFilter, key string) bool {
	if r.listener.partial && !r.listener.mesh {
		return true // A fragment does not show the filters in front.
	}
	return slices.ContainsFunc(filters, func(f *httpFilter) bool {
		if r.listener.partial && f.GetName() == jwtFilter && (key == "payload" || strings.ContainsAny(key, ".:@/")) {
			return true // Istio's key is "payload", or the issuer in older versions.
		}
		if f.jwt == nil {
			return !f.Is("rbac") && r.handled([]*httpFilter{f}, jwtFilter)
		}
		for _, p := range f.jwt.GetProviders() {
			if key == p.GetPayloadInMetadata() || key == p.GetHeaderInMetadata() || key == p.GetFailedStatusInMetadata() {
				return true
			}
		}
		return false
	})
}

func allowsMissingJWT(f *httpFilter) bool { return f.isJWTOptional }

// isDerived tells whether the descriptor is that of a policy with match or per, whose values the service normalizes.
// Without policies it goes by the form: the endpoint id, and then expressions that are empty for a missing value.
func (l *linter) isDerived(q question, d descriptor) bool {
	if l.set != nil {
		return slices.ContainsFunc(l.policies(q, d), func(p *policy.Policy) bool { return p.Spec != nil })
	}
	return slices.Contains(q.config.GetRateLimits(), d.source) && len(d.entries) > 0 &&
		d.entries[0].key == policy.RouteKey &&
		!slices.ContainsFunc(d.entries[1:], func(e entry) bool { return !e.hasPort && !strings.HasSuffix(e.cel, ": ''") })
}

// identities finds values that give one client many buckets, or many clients one.
func (l *linter) identities(r *route, q question, d descriptor) {
	if d.atEnd || d.unwritten != "" {
		return
	}
	derived, found := l.isDerived(q, d), l.policies(q, d)
	for i, e := range d.entries {
		own := l.set == nil || slices.ContainsFunc(found, func(p *policy.Policy) bool {
			return p.Kind() != policy.Admitting && !p.Pattern[i].Shared()
		})
		expected := slices.ContainsFunc(found, func(p *policy.Policy) bool { return p.Pattern[i].Value() == e.fallback })
		switch {
		case !own:
		case e.hasPort && !derived:
			l.warn("forgeable", r.name, "source.address includes the port, so each connection has a bucket of its own")
		case e.fullIPv6 && !derived:
			l.warn("ipv6", r.name, "an IPv6 client usually has a whole /64, and gets a bucket for each address in it")
		case e.claim == "":
		case e.fallback != "" && !expected:
			l.warn("metadata/claim", r.name, "all JWTs whose claim "+e.claim+" is missing or a number share the bucket "+
				e.fallback)
		case e.fallback != "" || slices.Contains(stringClaims, e.claim):
		case e.cel != "":
			l.warn("metadata/claim", r.name, "if the claim "+e.claim+" is a number, Envoy rounds it to six digits, "+
				"and different clients share a bucket")
		case !d.failsClosed && !e.optional:
			l.warn("metadata/claim", r.name, "if the claim "+e.claim+" is missing or a number, Envoy drops the descriptor")
		}
	}
}
