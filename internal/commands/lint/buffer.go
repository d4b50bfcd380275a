package lint

import (
	"cmp"
	"slices"
	"strings"

	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"

	"github.com/honestlimit/ratelimit/internal/commands/report"
	"github.com/honestlimit/ratelimit/internal/observe/proxies"
	"github.com/honestlimit/ratelimit/internal/policy/match"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// bufferBehind finds a buffer filter that sets content-length only after a stage has read that header as a cost. It
// warns if chunked uploads certainly escape the limit, and otherwise notes that they may.
func (l *linter) bufferBehind(r *route, s stage, where string) {
	d, i := l.domain(s.question), slices.IndexFunc(r.filters, r.buffers)
	if d == nil || i < s.position {
		return
	}
	buffer, size := r.filters[i].GetName(), match.Attribute{Source: match.Header, Field: "content-length"}
	for _, p := range proxies.Matched(d) {
		isDecidedHere := p.Spec.BeforeAuth == (s.name == match.Early)
		if !isDecidedHere || p.Spec.Cost.Header != size || !slices.ContainsFunc(p.Spec.Alternatives, r.mayServe) {
			continue
		}
		status := report.Pass
		if isUnconditional(p) && !r.mayGetLengthEarlier(s) && r.certainlyBuffers(p, buffer) {
			status = report.Warn
		}
		l.add(status, "position/buffer", where, s.filter+" is in front of "+buffer+", so policy "+p.Endpoint.ID+
			" does not charge the size of an upload that arrives without content-length")
	}
}

// buffers tells whether f is a buffer filter that no BufferPerRoute disables.
func (r *route) buffers(f *httpFilter) bool {
	return f.Buffers && !setting(r.inForce(f), "disabled").GetBoolValue()
}

// isUnconditional tells whether a policy is enforced without exceptions. Its author has not chosen before_auth either,
// which can put it ahead of the buffer on purpose.
func isUnconditional(p *policy.Policy) bool {
	return isEnforced(p) && !p.Spec.BeforeAuth && len(p.Spec.Except) == 0
}

// mayGetLengthEarlier tells whether a proxy or a filter in front of a stage may set or require content-length.
func (r *route) mayGetLengthEarlier(s stage) bool {
	mayHandle := func(f *httpFilter) bool {
		return !isOurs(f) && (mayRewrite(f) || strings.Contains(f.text, "content-length"))
	}
	l := r.listener
	return l.manager.GetXffNumTrustedHops() > 0 || l.partial || l.inbound || slices.ContainsFunc(s.ahead, mayHandle)
}

// matchedPath returns the path or the prefix that a route matches, and "" if it has another kind of match.
func (r *route) matchedPath() string {
	m := r.source.GetMatch()
	return cmp.Or(m.GetPath(), m.GetPrefix(), m.GetPathSeparatedPrefix())
}

// mayServe is false if the paths show that no request of an alternative takes this route.
func (r *route) mayServe(a match.Alternative) bool {
	fixed, _, _ := strings.Cut(strings.ToLower(a.Path.Text), "{")
	path := strings.ToLower(r.matchedPath())
	return strings.HasPrefix(path, fixed) || strings.HasPrefix(fixed, path)
}

// certainlyBuffers tells whether some requests that a policy charges by their size reach the buffer filter.
func (r *route) certainlyBuffers(p *policy.Policy, buffer string) bool {
	path := r.matchedPath()
	differs := func(other *routev3.Route) bool { return other.GetTypedPerFilterConfig()[buffer] != nil }
	takesAllBelow := r.source.GetMatch().GetPrefix() != "" && !slices.ContainsFunc(r.host.GetRoutes(), differs)
	return path != "" && slices.ContainsFunc(p.Spec.Alternatives, func(a match.Alternative) bool {
		if len(a.Hosts) > 0 || len(a.Conditions) > 0 || a.Cost != 0 {
			return false
		}
		coversRoute := a.Path.Text == "" || a.Path.Text == path ||
			a.Path.IsPrefix && strings.HasPrefix(path, strings.TrimSuffix(a.Path.Text, "/")+"/")
		return coversRoute || takesAllBelow && strings.HasPrefix(a.Path.Text, path)
	})
}
