package lint

import (
	"cmp"
	"path"
	"slices"
	"strings"

	rbacconfigv3 "github.com/envoyproxy/go-control-plane/envoy/config/rbac/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	localv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/local_ratelimit/v3"
	rbacv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/rbac/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"
)

// An outage filter is behind the ratelimit filter, and denies or limits the requests that the service did not decide.

// requests are those of a route that match some headers.
type requests struct {
	path, deeper string // of two of them, the second with one more segment if that is possible
	headers      []*routev3.HeaderMatcher
	proxied      bool // They go to a cluster.
}

func (r *route) requests(headers []*routev3.HeaderMatcher) requests {
	s := requests{path: r.path(), headers: headers, proxied: r.action != nil}
	s.deeper = s.path
	if m := r.source.GetMatch(); s.proxied && m.GetPath() == "" && m.GetSafeRegex() == nil {
		s.deeper = path.Join(s.path, "x")
	}
	for _, h := range headers {
		if h.GetName() == pathHeader && !h.GetInvertMatch() {
			s.path = sample(stringMatcher(h))
			if s.deeper = path.Join(s.path, "x"); !accepts(stringMatcher(h), s.deeper) {
				s.deeper = s.path
			}
		}
	}
	return s
}

// match tells whether the requests match all of the headers.
func (s requests) match(headers ...*routev3.HeaderMatcher) bool {
	return !slices.ContainsFunc(headers, func(h *routev3.HeaderMatcher) bool {
		if m := stringMatcher(h); h.GetName() == pathHeader && accepts(m, s.path) != h.GetInvertMatch() &&
			accepts(m, s.deeper) != h.GetInvertMatch() {
			return false
		}
		return !slices.ContainsFunc(s.headers, func(own *routev3.HeaderMatcher) bool { return proto.Equal(own, h) })
	})
}

// have tells whether a permission covers the requests. It believes one that looks at more than headers.
func (s requests) have(p *rbacconfigv3.Permission) bool {
	switch rule := p.GetRule().(type) {
	case *rbacconfigv3.Permission_Header:
		return s.match(rule.Header)
	case *rbacconfigv3.Permission_UrlPath:
		return accepts(rule.UrlPath.GetPath(), s.path)
	case *rbacconfigv3.Permission_OrRules:
		return slices.ContainsFunc(rule.OrRules.GetRules(), s.have)
	case *rbacconfigv3.Permission_AndRules:
		return !slices.ContainsFunc(rule.AndRules.GetRules(), func(p *rbacconfigv3.Permission) bool { return !s.have(p) })
	case *rbacconfigv3.Permission_NotRule:
		// An exception for proxied requests is taken as intended, such as that for a replaced policy.
		return s.proxied || !s.have(rule.NotRule)
	default:
		return true
	}
}

// deniedWithout tells whether the rules deny the requests if they lack some metadata.
func (s requests) deniedWithout(metadata string, rules *rbacconfigv3.RBAC) (denied bool) {
	allows := rules.GetAction() == rbacconfigv3.RBAC_ALLOW
	for _, p := range rules.GetPolicies() {
		covers := slices.ContainsFunc(p.GetPermissions(), s.have)
		reads := mentionedIn(p, metadata)
		spares := !s.proxied && mentionedIn(p.GetCondition(), "cluster_name")
		if allows && !s.proxied && covers && (!reads || spares) {
			return false
		}
		denied = denied || reads && (allows || covers && !spares)
	}
	return denied && rules.GetAction() != rbacconfigv3.RBAC_LOG
}

// mentionedIn tells whether a text is anywhere in a message.
func mentionedIn(m proto.Message, text string) bool {
	encoded, err := proto.Marshal(m)
	return err == nil && strings.Contains(string(encoded), text)
}

// rbacOf reads the configuration of an rbac filter. It returns nil for other filters.
func rbacOf(typed *anypb.Any) *rbacv3.RBAC {
	return cmp.Or(unpack(typed, &rbacv3.RBAC{}), unpack(typed, &rbacv3.RBACPerRoute{}).GetRbac())
}

// refusesWithout tells whether one of the filters can deny requests that match the headers and lack this metadata.
func (r *route) refusesWithout(metadata string, filters []*httpFilter, headers ...*routev3.HeaderMatcher) bool {
	return slices.ContainsFunc(filters, func(f *httpFilter) bool {
		if !strings.Contains(string(r.inForce(f).GetValue()), metadata) || f.isGenerated {
			return false // Generated filters act only on the decisions of their own stage.
		}
		if config := r.rbac[f]; config != nil && config.GetMatcher() == nil {
			return r.requests(headers).deniedWithout(metadata, config.GetRules())
		}
		return r.action != nil && (f.Is("rbac", "lua") || f.HidesCode)
	})
}

// localLimits returns the enforced local_ratelimit filters, which are those with filter_enabled and filter_enforced.
func (r *route) localLimits(filters []*httpFilter) (all []*localv3.LocalRateLimit) {
	for _, f := range filters {
		local := f.local
		if typed := r.inForce(f); typed != f.GetTypedConfig() {
			local = unpack(typed, &localv3.LocalRateLimit{})
		}
		if local.GetFilterEnabled().GetDefaultValue().GetNumerator() > 0 &&
			local.GetFilterEnforced().GetDefaultValue().GetNumerator() > 0 {
			all = append(all, local)
		}
	}
	return all
}

// metered tells whether Envoy itself limits the requests of the route that match the headers.
func (r *route) metered(headers ...*routev3.HeaderMatcher) bool {
	s := r.requests(headers)
	return slices.ContainsFunc(r.local, func(local *localv3.LocalRateLimit) bool {
		return local.GetTokenBucket() != nil || slices.ContainsFunc(local.GetRateLimits(), func(l *routev3.RateLimit) bool {
			return s.match(matchedHeaders(l)...) && hasBucket(local, r.descriptor(l, nil).entries)
		})
	})
}

func hasBucket(local *localv3.LocalRateLimit, entries []entry) bool {
	for _, d := range local.GetDescriptors() {
		fits := len(d.GetEntries()) == len(entries)
		for i, e := range d.GetEntries() {
			fits = fits && e.GetKey() == entries[i].key &&
				(e.GetValue() == "" || entries[i].value == unknown || e.GetValue() == entries[i].value)
		}
		if fits {
			return true
		}
	}
	return false
}

const notAsked = "Envoy does not call the service for redirects and direct responses, so "

// unproxied finds outage filters that act on a redirect or a direct response, for which Envoy never calls the service.
func (l *linter) unproxied(r *route) {
	l.unproxiedOutageFilters(r)
	for _, f := range r.listener.filters {
		if f.rateLimit == nil {
			continue
		}
		q := question{config: f.rateLimit}
		if r.refusesWithout(q.answers(), r.filters) {
			l.fail("redirect", r.name, notAsked+"the rbac rule that requires a decision denies them")
		}
		for _, local := range r.local {
			for _, limit := range local.GetRateLimits() {
				if mentionedIn(limit, q.answers()) && !mentionedIn(limit, "cluster_name") &&
					r.requests(nil).match(matchedHeaders(limit)...) {
					l.warn("redirect", r.name, notAsked+"the fallback limit applies to them at all times")
				}
			}
		}
	}
}
