package lint

import (
	"cmp"
	"regexp"
	"slices"
	"strings"
	"time"

	rbacconfigv3 "github.com/envoyproxy/go-control-plane/envoy/config/rbac/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	localv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/local_ratelimit/v3"

	"github.com/honestlimit/ratelimit/internal/commands/envoyconf"
	"github.com/honestlimit/ratelimit/internal/commands/report"
	"github.com/honestlimit/ratelimit/internal/policy/match"
	"github.com/honestlimit/ratelimit/pkg/limit"
)

// The filters of ratelimit generate describe each request to the service.

// stage is a ratelimit filter that describes requests.
type stage struct {
	question
	name match.Stage
	// behind are the filters up to the next stage, among which its outage filters are. Ahead are all in front of it.
	behind, ahead []*httpFilter
}

// stages returns those of a route, in their order.
func (r *route) stages() (all []stage) {
	end := len(r.filters)
	for _, q := range slices.Backward(r.questions) {
		if q.request != nil {
			name := match.Stage(q.request.entries[0].value)
			all = append(all, stage{q, name, r.filters[q.position+1 : end], r.filters[:q.position]})
			end = q.position
		}
	}
	slices.Reverse(all)
	return all
}

// usesHeaders tells whether 0.3.0 has generated the stage, so that its notes and its mark are private headers.
func (s stage) usesHeaders() bool { return s.request.valueOf(match.KeyMark) != match.MarkInMetadata }

// valueOf returns the value of an entry, "" if there is none.
func (d *descriptor) valueOf(key string) string {
	if i := slices.IndexFunc(d.entries, func(e entry) bool { return e.key == key }); i >= 0 {
		return d.entries[i].value
	}
	return ""
}

// generated checks the generated filters of a route.
func (l *linter) generated(r *route) {
	where := r.listener.name
	if len(r.filters) < len(r.listener.filters) {
		where = r.name // It switches some filters off.
	}
	l.followNotes(r, where)
	l.privateHeaders(r, where)
	l.wrappedSettings(r)
	stages := r.stages()
	for i, s := range stages {
		for _, other := range stages[:i] {
			if other.domain == s.domain && other.name == s.name {
				l.fail("two-filters", where, other.filter+" and "+s.filter+" both describe each request, so it is charged twice")
			}
		}
		isLate := func(other stage) bool { return other.domain == s.domain && other.name == match.Late }
		if s.name == match.Early && !slices.ContainsFunc(stages, isLate) {
			l.fail("generated", where, "the filter behind "+s.filter+" is missing, so only policies with before_auth count")
		}
		if s.request.unwritten != "" && s.request.unwritten != envoyconf.ShadowResults {
			l.fail("metadata", r.name, "no filter in front of "+s.filter+" writes the metadata "+s.request.unwritten+
				", so every request lacks its claims")
		}
		if isPartial(s.config.GetFilterEnabled()) || isPartial(s.config.GetFilterEnforced()) {
			l.fail("generated/partial", where, s.filter+" is not enabled and enforced for all requests, so limits are "+
				"exceeded, or the outage rules deny requests")
		}
		l.placement(r, s, where)
		if len(stages) == 1 {
			l.denylists(s, where)
		}
		l.position(r, s, where)
		l.bufferBehind(r, s, where)
		l.aheadOfAIGateway(r, s, where)
		l.readers(r, s, where)
		l.lostExemptions(s, where)
		l.madeUpValues(r, s)
		l.delays(r, s, where)
		l.end(r, s, where)
		l.redirectedSlots(r, s)
		l.replyHeaders(r, s, where)
		l.compositeMatcher(r.listener, s)
		l.outageFilters(r, s, where, l.stale(r.listener, s, stages))
	}
}

// limiting matches the types of the generated filters that count or deny requests.
var limiting = regexp.MustCompile(
	`^type\.googleapis\.com/envoy\.extensions\.filters\.http\.(rbac|(local_)?ratelimit)\.`)

// placement finds a stage on the wrong side of authentication.
func (l *linter) placement(r *route, s stage, where string) {
	ahead, behind := r.filters[:s.position], r.filters[s.position+1:]
	if i := slices.IndexFunc(ahead, authenticates); i >= 0 && s.name == match.Early {
		l.fail("generated/order", where, s.filter+" is behind "+ahead[i].GetName()+
			", so policies with before_auth do not count what that rejects")
	} else if i := slices.IndexFunc(ahead, mayAuthenticate); i >= 0 && s.name == match.Early {
		l.warn("generated/order", where, s.filter+" is behind "+ahead[i].GetName()+
			": if that rejects a request, policies with before_auth do not count it")
	}
	if i := slices.IndexFunc(behind, authenticates); i >= 0 && s.name == match.Late {
		l.warn("generated/order", where, s.filter+" is in front of "+behind[i].GetName()+
			", so it counts requests by headers that are not verified yet")
	}
}

// denylists notes authentication ahead of the only stage. That is a choice, so the check passes, also with --strict.
func (l *linter) denylists(s stage, where string) {
	i := slices.IndexFunc(s.ahead, authenticates)
	if i < 0 || l.set == nil || l.set.Domain(s.domain) == nil {
		return
	}
	if l.set.Domain(s.domain).SummarizeOverridesAt(time.Now(), nil).HasDenylist {
		l.note("denylist", where, "an address on a denylist still reaches "+s.ahead[i].GetName()+
			", and can go on guessing keys or passwords")
	}
}

// readers finds attributes that a filter in front of a stage has to read for it, and that none does.
func (l *linter) readers(r *route, s stage, where string) {
	for _, e := range s.request.entries {
		a := match.ParseKey(e.key)
		needsReader := a.Source == match.Query || a.Source == match.Cookie || a.IsJSON()
		isReader := func(f *httpFilter) bool {
			return r.mentions(f, strings.ToLower(e.key)) && !f.isGenerated && !limiting.MatchString(f.text) &&
				!f.Is("header_mutation")
		}
		if needsReader && !slices.ContainsFunc(r.filters[:s.position], isReader) {
			l.fail("generated", where, "no filter reads the "+a.String()+" for "+s.filter+", so every request lacks it")
		}
	}
}

// end finds what keeps the end of a request from the service.
func (l *linter) end(r *route, s stage, where string) {
	if s.receipt == nil {
		if s.request.valueOf(match.KeyGenerated) != "" {
			l.fail("generated", where, s.filter+" does not report the end of a request: no slot is released, "+
				"and no usage is charged")
		}
		return
	}
	for _, e := range s.receipt.entries {
		keeps := func(f *httpFilter) bool { return !isRateLimit(f.HttpFilter) && r.mentions(f, e.key) }
		if a := match.ParseKey(e.key); a.Source == match.ResponseHeader && !slices.ContainsFunc(r.filters, keeps) {
			l.fail("generated", where, "no filter keeps the response header "+a.Field+" for "+s.filter+
				", so its usage or refund is lost")
		}
	}
}

// redirectedSlots finds concurrency limits in which the target of an internal redirect takes another client's slot.
func (l *linter) redirectedSlots(r *route, s stage) {
	m := r.listener.manager
	trustsProxies := m.GetUseRemoteAddress().GetValue() && m.GetXffNumTrustedHops() > 0 ||
		len(m.GetOriginalIpDetectionExtensions()) > 0
	followsRedirects := r.action.GetInternalRedirectPolicy() != nil
	if !trustsProxies || !followsRedirects || s.name != match.Late || l.set == nil || l.set.Domain(s.domain) == nil {
		return
	}
	for _, p := range l.set.Domain(s.domain).Policies() {
		if (p.IsRunning() || p.Running != nil) && p.Spec != nil && p.Spec.HasKey(match.ClientAddress) {
			l.note("redirect/slot", r.name, "after an internal redirect, Envoy forgets a client address from a header, "+
				"so the request no longer counts for running in "+p.Endpoint.ID)
		}
	}
}

// replyHeaders finds that no filter tells the client what the service has returned.
func (l *linter) replyHeaders(r *route, s stage, where string) {
	sets := func(f *httpFilter) bool { return r.mentions(f, match.MetadataRemaining) }
	if !s.usesHeaders() && s.request.valueOf(match.KeyGenerated) != "" && !slices.ContainsFunc(r.filters, sets) {
		l.warn("generated", where, "no filter sets the x-ratelimit headers of the response, and removes a forged mark")
	}
}

// outageFilters finds fail modes that Envoy does not apply. Modes are those of the policies that the filters were
// generated for, nil if that is not known.
func (l *linter) outageFilters(r *route, s stage, where string, modes map[limit.FailMode]string) {
	if s.request.valueOf(match.KeyOnError) != "" {
		if !s.denies() {
			l.fail("fail-mode", "filter "+s.filter+" of "+r.listener.name, "the service denies a request with an error "+
				"if Redis is down, but Envoy lets it pass then, and when the service does not answer")
		}
		return
	}
	refused, undecided := r.denials(s)
	if refused == nil {
		l.fail("fail-mode/guard", where, "no rbac guard follows "+s.filter+", so requests that fail closed pass "+
			"while Redis or the service is down")
	} else if id := modes[limit.FailClosed]; id != "" && undecided == nil && !s.denies() {
		l.fail("fail-mode/guard", where, "policy "+id+" fails closed, but its requests pass while the service is down")
	}
	switch id := modes[limit.FailOpen]; {
	case s.denies() || r.hasFallback(s):
	case id != "":
		l.warn("no-fallback/guard", where, "policy "+id+" fails open, and no local_ratelimit guard behind "+s.filter+
			" limits its requests while the service is down")
	case l.set == nil:
		l.add(report.Skip, "fail-mode/unknown", where, "no local_ratelimit guard follows "+s.filter+
			", which is right only if no policy fails open")
	}
}

// denials returns the rbac policies that deny what the service has refused in a stage, and what it has not decided.
func (r *route) denials(s stage) (refused, undecided *rbacconfigv3.Policy) {
	for _, f := range s.behind {
		rules := r.rbac[f].GetRules()
		if rules.GetAction() != rbacconfigv3.RBAC_DENY {
			continue
		}
		for _, p := range rules.GetPolicies() {
			for _, permission := range p.GetPermissions() {
				switch testsMark, value := s.markTest(permission); {
				case !testsMark:
				case value == match.Refused:
					refused = p
				default:
					undecided = p
				}
			}
		}
	}
	return refused, undecided
}

// markTest tells whether a permission tests the mark of the stage, and which value it asks for, if any.
func (s stage) markTest(p *rbacconfigv3.Permission) (testsMark bool, value string) {
	if s.usesHeaders() {
		return p.GetHeader().GetName() == s.name.MarkHeader(), p.GetHeader().GetStringMatch().GetExact()
	}
	value = p.GetSourcedMetadata().GetMetadataMatcher().GetValue().GetStringMatch().GetExact()
	isTest := value == match.Refused || p.GetNotRule() != nil
	return isTest && mentionedIn(p, s.name.MarkKey()) && mentionedIn(p, s.answers()), value
}

// hasFallback tells whether a local_ratelimit filter acts if a stage has no decision, with a bucket for each entry.
func (r *route) hasFallback(s stage) bool {
	return slices.ContainsFunc(r.localLimits(s.behind), func(local *localv3.LocalRateLimit) bool {
		lacksBucket := func(l *routev3.RateLimit) bool { return !hasBucket(local, r.descriptor(l, nil).entries) }
		if slices.ContainsFunc(local.GetRateLimits(), lacksBucket) {
			return false
		}
		if s.usesHeaders() {
			return mentionedIn(local, s.name.MarkHeader())
		}
		return r.chargesNamedBuckets(s, local)
	})
}

// chargesNamedBuckets tells whether the shadow rules of a stage name buckets, and a filter reads and has them all.
func (r *route) chargesNamedBuckets(s stage, local *localv3.LocalRateLimit) (chargesAny bool) {
	exists := map[string]bool{}
	for _, d := range local.GetDescriptors() {
		if entries := d.GetEntries(); len(entries) > 0 {
			exists[entries[0].GetValue()] = true
		}
	}
	for _, f := range s.behind {
		prefix := r.rbac[f].GetShadowRulesStatPrefix()
		if !strings.HasPrefix(prefix, envoyconf.ShadowPrefix(s.name, envoyconf.Fallback)) {
			continue
		}
		if !mentionedIn(local, prefix) {
			return false
		}
		for name := range r.rbac[f].GetShadowRules().GetPolicies() {
			if !exists[name] {
				return false
			}
			chargesAny = true
		}
	}
	return chargesAny
}

// unproxiedOutageFilters finds generated outage filters that act on a redirect or a direct response.
func (l *linter) unproxiedOutageFilters(r *route) {
	for _, s := range r.stages() {
		if _, undecided := r.denials(s); undecided != nil && !mentionedIn(undecided, "cluster_name") {
			l.warn("redirect/guard", r.name, notAsked+"the guard behind "+s.filter+" denies them wherever a policy fails closed")
		}
	}
}

// withoutStage checks a listener that has generated filters, but none that calls the service. In a mesh, the sidecars
// of the service itself are like that.
func (l *linter) withoutStage(listener *listener) {
	filters := listener.filters
	i := slices.IndexFunc(filters, func(f *httpFilter) bool {
		if !f.isGenerated {
			return false
		}
		if onlyNotes(f) {
			return !listener.inbound
		}
		return limiting.MatchString(f.text)
	})
	if i >= 0 {
		l.fail("generated", listener.name, "it has "+cmp.Or(filters[i].GetName(), "a generated filter")+
			", but no ratelimit filter, so its requests are not counted")
	}
}
