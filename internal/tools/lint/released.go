package lint

import (
	"cmp"
	"maps"
	"net/http"
	"path"
	"regexp"
	"slices"
	"strings"

	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	commonv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/common/ratelimit/v3"
	localv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/local_ratelimit/v3"

	"github.com/honestlimit/ratelimit/internal/match"
	"github.com/honestlimit/ratelimit/internal/proxies"
	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// Commit c859401 compiled each policy into entries of rate_limits, with matchers for its match. Such a filter has no
// manifest, so this file compares its entries with the policies. All other checks take it for one written by hand.

// compiledFilter is its name. A filter with another one may differ from the policies on purpose.
const compiledFilter = "ratelimit.generated"

// compiled is the entries of one policy in such a filter.
type compiled struct {
	policy        *policy.Policy
	spec          *match.Spec
	before, atEnd []descriptor
}

// compiledStale finds what has changed in the policies since c859401 generated a filter.
func (l *linter) compiledStale(r *route, q question) {
	key := generation{listener: r.listener, filter: q.filter, domain: q.domain}
	isOwn := len(q.descriptors) > 0 && slices.Contains(q.config.GetRateLimits(), q.descriptors[0].source)
	if _, isDone := l.compared[key]; isDone || l.set == nil || q.filter != compiledFilter || q.request != nil || !isOwn {
		return
	}
	l.compared[key] = nil
	d := l.set.Domain(q.domain)
	if d == nil {
		return // The check no-policy reports that.
	}
	var found proxies.Report
	for _, p := range proxies.Matched(d) {
		c := q.compiled(p)
		isLeftToSidecars := r.listener.mesh && !r.listener.inbound && !match.AtEdge.Has(c.spec) && c.before == nil
		if isLeftToSidecars {
			continue
		}
		l.sent[p] = true
		if why := c.gap(d); why != "" {
			found.Gaps = append(found.Gaps, proxies.Gap{Policy: p.Endpoint.ID, Why: why})
		} else if c.hasOldOutageRules(r, q) {
			found.HasOldOutageRules = true
		}
	}
	l.outdated(r.listener, found)
}

func (q question) compiled(p *policy.Policy) *compiled {
	c := &compiled{policy: p, spec: match.SpecOf(p)}
	for _, d := range q.descriptors {
		switch {
		case !fits(p.Pattern, d.entries):
		case d.late:
			c.atEnd = append(c.atEnd, d)
		default:
			c.before = append(c.before, d)
		}
	}
	return c
}

// gap completes the sentence "The proxy ...". It is empty if the entries fit the policy.
func (c *compiled) gap(d *policy.Domain) string {
	switch {
	case c.before == nil:
		return "does not send its descriptor"
	case c.spec.BeforeAuth:
		return "has no filter before authentication"
	case c.cost() != [...]match.Attribute{c.spec.Cost.Header, c.spec.Cost.Usage.Attribute, c.spec.Cost.Refund}:
		return "takes its cost from elsewhere"
	}
	for i, k := range c.spec.Keys {
		if !reads(c.before[0].entries[1+i], k.Attribute) {
			return "does not take " + k.Name + " from " + k.String()
		}
	}
	for _, p := range c.probes() {
		if c.sends(p) != p.isCoveredBy(d, c.spec) {
			return "sends it for other requests than " + c.spec.String()
		}
	}
	return ""
}

var responseCost = regexp.MustCompile(`^%(RESP|DYNAMIC_METADATA)\((.*)\)%$`)

// cost returns where the entries read the cost, the usage and the refund.
func (c *compiled) cost() [3]match.Attribute {
	var header, usage, refund match.Attribute
	if name := celHeader.FindStringSubmatch(c.before[0].source.GetHitsAddend().GetFormat()); name != nil {
		header = match.Attribute{Source: match.Header, Field: name[1]}
	}
	for _, d := range c.atEnd {
		hits := d.source.GetHitsAddend()
		switch parts := responseCost.FindStringSubmatch(hits.GetFormat()); {
		case parts == nil:
		case parts[1] == "RESP" && hits.GetIsNegativeHits():
			refund = match.Attribute{Source: match.ResponseHeader, Field: parts[2]}
		case parts[1] == "RESP":
			usage = match.Attribute{Source: match.ResponseHeader, Field: parts[2]}
		case !hits.GetIsNegativeHits(): // Otherwise it is the slot ID.
			usage = match.Attribute{Source: match.ResponseMetadata, Field: parts[2]}
		}
	}
	return [...]match.Attribute{header, usage, refund}
}

// reads tells whether an entry has the value of an attribute. A name with escapes is not compared.
func reads(e entry, a match.Attribute) bool {
	switch a.Source {
	case match.Header:
		return e.header == a.Field
	case match.ClientAddress:
		return e.hasPort || e.header == "x-ratelimit-peer-address"
	case match.MTLSIdentity:
		return strings.Contains(e.cel, "_peer_certificate")
	case match.Claim:
		claim := celClaim.FindStringSubmatch(e.cel)
		return claim != nil && (claim[2] == a.Field || strings.Contains(claim[2], `\`))
	default:
		return false
	}
}

// probe is a request, as its headers and pseudo-headers.
type probe map[string]string

const methodHeader = ":method"

// probes returns requests that tell two matches apart. Each differs in one header from a request that the policy
// covers, and takes that from the policy, from the entries or from neither.
func (c *compiled) probes() (all []probe) {
	for _, a := range c.spec.Alternatives {
		values := map[string][]string{
			hostHeader:   append(slices.Clone(a.Hosts), "other.invalid"),
			methodHeader: append(slices.Clone(a.Methods), "GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS", "OTHER"),
			pathHeader:   {cmp.Or(a.Path.Text, "/"), path.Join("/", a.Path.Text, "other"), "/other"},
		}
		for _, condition := range a.Conditions {
			values[condition.Field] = append(slices.Clone(condition.Values), "")
		}
		base := probe{}
		for name := range values {
			base = base.with(name, values[name][0])
		}
		for _, d := range c.before {
			for _, h := range matchedHeaders(d.source) {
				values[h.GetName()] = append(values[h.GetName()], sample(stringMatcher(h)))
			}
		}
		for name := range values {
			for _, value := range values[name] {
				all = append(all, base.with(name, value))
			}
		}
	}
	return all
}

// with returns a copy with another value. It completes the pattern of a host.
func (p probe) with(name, value string) probe {
	if name == hostHeader && strings.IndexAny(value, "*.") == 0 {
		value = "other" + strings.TrimPrefix(value, "*")
	}
	changed := probe{}
	maps.Copy(changed, p)
	changed[name] = value
	return changed
}

// sends tells whether Envoy sends the descriptor for a request. Inverted matchers only exempt callers in a mesh.
func (c *compiled) sends(p probe) bool {
	rejects := func(h *routev3.HeaderMatcher) bool {
		return !h.GetInvertMatch() && !accepts(stringMatcher(h), p[h.GetName()])
	}
	return slices.ContainsFunc(c.before, func(d descriptor) bool {
		return !slices.ContainsFunc(matchedHeaders(d.source), rejects)
	})
}

// isCoveredBy tells whether the service would apply a policy to the request.
func (p probe) isCoveredBy(d *policy.Domain, s *match.Spec) bool {
	r := &match.Request{Method: p[methodHeader], Host: p[hostHeader], Path: p[pathHeader], IsComplete: true}
	headers := http.Header{}
	for name, value := range p {
		headers[name] = []string{value}
	}
	r.SetHeaders(headers)
	matches, _ := match.IndexOf(d).Match(r) // A path that it cannot read has none.
	return slices.ContainsFunc(matches, func(m match.Match) bool { return m.Spec == s })
}

// hasOldOutageRules finds guards that are stricter than the policy is now. The checks fail-mode and no-fallback find
// those that are missing.
func (c *compiled) hasOldOutageRules(r *route, q question) bool {
	hasFallback := slices.ContainsFunc(r.local, func(local *localv3.LocalRateLimit) bool {
		return slices.ContainsFunc(local.GetDescriptors(), func(d *commonv3.LocalRateLimitDescriptor) bool {
			return len(d.GetEntries()) > 0 && d.GetEntries()[0].GetValue() == c.policy.Endpoint.ID
		})
	})
	if !isEnforced(c.policy) {
		return hasFallback || q.denies()
	}
	return c.policy.Endpoint.FailMode == limit.FailOpen && !hasFallback && (q.denies() || c.before[0].guarded)
}
