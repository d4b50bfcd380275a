package lint

import (
	"cmp"
	"regexp"
	"slices"
	"strings"
	"sync"

	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	matcherv3 "github.com/envoyproxy/go-control-plane/envoy/type/matcher/v3"
	"google.golang.org/protobuf/proto"

	"github.com/honestlimit/ratelimit/internal/commands/envoyconf"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

const (
	pathHeader = ":path"
	hostHeader = ":authority"
)

// spellings finds header matchers that miss another spelling of their path or host.
func (l *linter) spellings(r *route, q question, d descriptor) {
	limits := func(p *policy.Policy) bool { return p.Kind() != policy.Admitting }
	if found := l.policies(q, d); d.atEnd || len(found) > 0 && !slices.ContainsFunc(found, limits) {
		return // An exemption is meant to be narrow.
	}
	l.hostKey(r, q, d)
	for _, h := range matchedHeaders(d.source) {
		value := sample(stringMatcher(h))
		if h.GetInvertMatch() || value == "" || !accepts(stringMatcher(h), value) {
			continue
		}
		var others []string
		switch h.GetName() {
		case pathHeader:
			if !strings.Contains(value, "?") {
				others = []string{value + "?a=1"}
			}
			if !accepts(stringMatcher(h), "/"+value) {
				l.normalization(r.listener)
			}
		case hostHeader:
			others = []string{strings.ToUpper(value)}
			if !r.listener.manager.GetStripAnyHostPort() && !strings.Contains(value, ":") {
				others = append(others, value+":443")
			}
			if !r.listener.manager.GetStripTrailingHostDot() && !strings.Contains(value, ":") {
				others = append(others, strings.TrimSuffix(value, ".")+".")
			}
		}
		if i := slices.IndexFunc(others, func(other string) bool { return !q.sends(d, h.GetName(), other) }); i >= 0 {
			l.warn("spelling", r.name, "the limit for "+value+" does not count requests for "+others[i])
		}
	}
}

// hostKey finds a host among the values of a descriptor. Envoy sends it in the case in which the client wrote it.
func (l *linter) hostKey(r *route, q question, d descriptor) {
	for i, e := range d.entries {
		isHost := e.header == hostHeader || e.header == "host"
		if !isHost || strings.Contains(e.cel, "lowerAscii") || r.lowersHost(q) {
			continue
		}
		dependsOnIt := func(p *policy.Policy) bool {
			m := p.Pattern[i]
			return p.Kind() != policy.Admitting && (!m.Shared() || !m.Accepts("Another.Spelling"))
		}
		if slices.ContainsFunc(l.policies(q, d), dependsOnIt) {
			l.warn("spelling/host", r.name, "the host is the value of "+e.key+", so a client avoids the limit by writing it "+
				"in upper case")
		}
	}
}

// lowersHost tells whether a filter in front may bring the host into one form.
func (r *route) lowersHost(q question) bool { return r.handled(r.filters[:q.position], hostHeader) }

// sends tells whether one of the rate limits with the entries of d accepts a value of a header.
func (q question) sends(d descriptor, header, value string) bool {
	rejects := func(h *routev3.HeaderMatcher) bool {
		return h.GetName() == header && !h.GetInvertMatch() && !accepts(stringMatcher(h), value)
	}
	return slices.ContainsFunc(q.descriptors, func(o descriptor) bool {
		return !o.atEnd && slices.Equal(o.entries, d.entries) && !slices.ContainsFunc(matchedHeaders(o.source), rejects)
	})
}

// normalization checks a listener on which the path selects a limit.
func (l *linter) normalization(listener *listener) {
	if listener.partial && listener.mesh {
		return // Istio's mesh configuration may have the settings.
	}
	var missed []string
	m := listener.manager
	if !m.GetNormalizePath().GetValue() {
		missed = append(missed, "/x/../a/b", "/%61/b")
	}
	if !m.GetMergeSlashes() {
		missed = append(missed, "//a/b")
	}
	if m.GetPathWithEscapedSlashesAction() <= hcmv3.HttpConnectionManager_KEEP_UNCHANGED {
		missed = append(missed, "/a%2Fb")
	}
	if missed != nil {
		l.warn("spelling/normalize", listener.name, "the path selects a limit, but is not normalized: a limit for /a/b "+
			"does not count "+strings.Join(missed, " or "))
	}
}

// catchAll finds limits that another spelling avoids, by reaching the same backend through a more general route.
func (l *linter) catchAll(routes []*route) {
	type place struct {
		cluster string
		host    *routev3.VirtualHost
	}
	byPlace, ofAnyHost := map[place][]*route{}, map[string][]*route{}
	for _, r := range routes {
		at := place{r.action.GetCluster(), r.host}
		byPlace[at] = append(byPlace[at], r)
		if slices.Contains(r.host.GetDomains(), "*") {
			ofAnyHost[at.cluster] = append(ofAnyHost[at.cluster], r)
		}
	}
	for _, r := range routes {
		cluster, path := r.action.GetCluster(), r.path()
		isWayAround := func(other *route) bool {
			return other.prefix() != "" && strings.HasPrefix(path, other.prefix()) && r.limitsMoreThan(other)
		}
		for _, other := range byPlace[place{cluster, r.host}] {
			if other.prefix() != path && isWayAround(other) {
				l.normalization(r.listener)
			}
		}
		for _, other := range ofAnyHost[cluster] {
			if other.host != r.host && isWayAround(other) && r.missedHost() != "" {
				l.warn("spelling/port", r.name, "a request with "+r.missedHost()+" in its host reaches the same backend "+
					"through virtual host "+other.host.GetName()+", without this limit")
			}
		}
	}
}

// prefix returns "" if the route does not match by one.
func (r *route) prefix() string {
	return cmp.Or(r.source.GetMatch().GetPrefix(), r.source.GetMatch().GetPathSeparatedPrefix())
}

// missedHost names a spelling of the host that the route's virtual host does not match, or returns "".
func (r *route) missedHost() string {
	hasDomain := func(suffix string) bool {
		return slices.ContainsFunc(r.host.GetDomains(), func(d string) bool { return strings.HasSuffix(d, suffix) })
	}
	switch m := r.listener.manager; {
	case !hasDomain("*") && !m.GetStripAnyHostPort() && !r.table.GetIgnorePortInHostMatching():
		return "a port"
	case !hasDomain(".") && !m.GetStripTrailingHostDot() && (!hasDomain("*") || hasDomain(":*")):
		return "a final dot"
	}
	return ""
}

// limitsMoreThan tells whether r sends a descriptor that the other route does not.
func (r *route) limitsMoreThan(other *route) bool {
	sent := map[string]bool{}
	for _, q := range other.questions {
		for _, d := range q.descriptors {
			sent[q.domain+" "+show(d.entries)] = true
		}
	}
	return slices.ContainsFunc(r.questions, func(q question) bool {
		return slices.ContainsFunc(q.descriptors, func(d descriptor) bool { return !sent[q.domain+" "+show(d.entries)] })
	})
}

// upgrades checks the filter chains that upgrades such as WebSockets have in place of http_filters.
func (l *linter) upgrades(of *listener, routes []*route) {
	for _, u := range of.manager.GetUpgradeConfigs() {
		enables := func(r *route) bool {
			enabled := u.GetEnabled()
			for _, own := range r.action.GetUpgradeConfigs() {
				if strings.EqualFold(own.GetUpgradeType(), u.GetUpgradeType()) {
					enabled = own.GetEnabled()
				}
			}
			return enabled == nil || enabled.GetValue()
		}
		if len(u.GetFilters()) == 0 || !slices.ContainsFunc(routes, enables) {
			continue
		}
		chain := *of
		chain.isForUpgrades = true
		chain.name, chain.manager = u.GetUpgradeType()+" upgrades of "+of.name, proto.CloneOf(of.manager)
		chain.manager.HttpFilters, chain.manager.UpgradeConfigs = u.GetFilters(), nil
		if !l.listener(&chain) {
			l.fail("upgrade", chain.name, "their filters replace http_filters and include no ratelimit filter, "+
				"so they pass without a limit")
		}
	}
}

// matchedHeaders returns what a request must match for a rate limit to apply.
func matchedHeaders(l *routev3.RateLimit) (all []*routev3.HeaderMatcher) {
	for _, a := range l.GetActions() {
		if m := a.GetHeaderValueMatch(); m.GetExpectMatch() == nil || m.GetExpectMatch().GetValue() {
			all = append(all, m.GetHeaders()...)
		}
	}
	return all
}

// stringMatcher returns nil for a matcher that does not compare text.
//
//nolint:staticcheck // Envoy still reads the old fields.
func stringMatcher(h *routev3.HeaderMatcher) *matcherv3.StringMatcher {
	m := &matcherv3.StringMatcher{}
	switch {
	case h.GetExactMatch() != "":
		m.MatchPattern = &matcherv3.StringMatcher_Exact{Exact: h.GetExactMatch()}
	case h.GetPrefixMatch() != "":
		m.MatchPattern = &matcherv3.StringMatcher_Prefix{Prefix: h.GetPrefixMatch()}
	case h.GetSuffixMatch() != "":
		m.MatchPattern = &matcherv3.StringMatcher_Suffix{Suffix: h.GetSuffixMatch()}
	case h.GetSafeRegexMatch() != nil:
		m.MatchPattern = &matcherv3.StringMatcher_SafeRegex{SafeRegex: h.GetSafeRegexMatch()}
	default:
		return h.GetStringMatch()
	}
	return m
}

// accepts tells whether a matcher accepts a value. One that is not understood accepts all.
func accepts(m *matcherv3.StringMatcher, value string) bool {
	if m.GetSafeRegex() != nil {
		compiled := compile(m.GetSafeRegex().GetRegex())
		return compiled == nil || compiled.MatchString(value)
	}
	text := sample(m)
	if m.GetIgnoreCase() {
		text, value = strings.ToLower(text), strings.ToLower(value)
	}
	switch m.GetMatchPattern().(type) {
	case *matcherv3.StringMatcher_Exact:
		return value == text
	case *matcherv3.StringMatcher_Prefix:
		return strings.HasPrefix(value, text)
	case *matcherv3.StringMatcher_Suffix:
		return strings.HasSuffix(value, text)
	default:
		return strings.Contains(value, text)
	}
}

// expressions caches compile, because each matcher is tried for each descriptor of each route.
var expressions sync.Map

// compile returns nil for an expression that package regexp cannot read.
func compile(expression string) *regexp.Regexp {
	cached, _ := expressions.Load(expression)
	compiled, ok := cached.(*regexp.Regexp)
	if !ok {
		compiled = envoyconf.CompileRegex(expression)
		expressions.Store(expression, compiled)
	}
	return compiled
}

// sample returns a short value that a matcher accepts.
func sample(m *matcherv3.StringMatcher) string {
	return cmp.Or(m.GetExact(), m.GetPrefix(), m.GetSuffix(), m.GetContains(), regexSample(m.GetSafeRegex()))
}

func regexSample(m *matcherv3.RegexMatcher) string { return envoyconf.RegexSample(m.GetRegex()) }
