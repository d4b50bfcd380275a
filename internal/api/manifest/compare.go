package manifest

import (
	"slices"
	"strings"
	"time"

	"github.com/honestlimit/ratelimit/internal/policy/match"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// Regenerate is the remedy for a stale proxy.
const Regenerate = "run ratelimit generate with the current policies, and apply its output"

// Gap is a policy that a proxy cannot enforce.
type Gap struct {
	Policy string `json:"policy"`
	// Why completes the sentence "The proxy ...". It has words from the policies, and none from the proxy.
	Why string `json:"why"`
}

// IsPartial tells whether the proxy enforces the policy for most requests.
func (g Gap) IsPartial() bool { return strings.HasSuffix(g.Why, onlyAsText) }

// Report compares a proxy with the current policies. The zero value means that it is current.
type Report struct {
	Gaps []Gap
	// HasOldOutageRules is true if generating the proxy again would change what it does while the service is down.
	HasOldOutageRules bool
}

// Compare holds the manifest against the policies of its domain. Its outage rules may fit the overrides of now or of
// the time when they were generated, so that no expiry makes a proxy stale.
func (m *Manifest) Compare(d *policy.Domain, now time.Time) (r Report) {
	r.HasOldOutageRules = m.hasOldOutageRules(d, now) && m.hasOldOutageRules(d, m.AsOf) ||
		m.EndsStray && NeedsEndsBack(d)
	for _, p := range Matched(d) {
		if reasons := m.Gaps(p); reasons != nil {
			r.Gaps = append(r.Gaps, Gap{Policy: p.Endpoint.ID, Why: reasons[0]})
		}
	}
	return r
}

func (m *Manifest) hasOldOutageRules(d *policy.Domain, at time.Time) bool {
	limits, matched := OutageLimits(d, at), Matched(d)
	if m.Rules != rulesHash(matched, limits, outageCost) && m.Rules != rulesHash(matched, limits, earlierOutageCost) {
		return true
	}
	isMet := func(l OutageLimit, has Ceiling) bool { return l.isMetBy(has) }
	return len(limits) <= maxCeilings && !slices.EqualFunc(limits, m.Ceilings, isMet)
}

// HasOwnStatus tells whether a policy or an override denies with another status than 429.
func HasOwnStatus(d *policy.Domain, now time.Time) bool {
	isOverridden := func(p *policy.Policy) bool { return d.SummarizeOverrides(now, p).HasOwnStatus }
	return isOverridden(nil) || slices.ContainsFunc(d.Policies(), func(p *policy.Policy) bool {
		return !p.Shadow && (p.Denial.HasOwnStatus() || isOverridden(p))
	})
}

// Needs returns what a proxy lacks for a policy with a Spec, unless it was generated for one that needs the same.
func Needs(p *policy.Policy) (reasons []string) {
	reasons = (&Manifest{Attributes: []string{match.UserAgent.Key()}, Late: Selection{All: true}}).Gaps(p)
	for _, a := range p.Spec.Attributes() {
		if a.Source == match.ClaimValues {
			reasons = append(reasons, WhyUnsent(a, p.Spec, true))
		}
	}
	return reasons
}

// Gaps returns every reason why the proxy cannot enforce a policy with a Spec. Compare has only the first, so those for
// which it does enforce the policy in part come last.
func (m *Manifest) Gaps(p *policy.Policy) (reasons []string) {
	if !m.Part.Has(p.Spec) {
		return nil
	}
	var partial []string
	for _, a := range p.Spec.Attributes() {
		switch why := WhyUnsent(a, p.Spec, m.sends(a.InOtherForm())); {
		case m.sends(a), slices.Contains(reasons, why):
		case strings.HasSuffix(why, onlyAsText):
			partial = append(partial, why)
		default:
			reasons = append(reasons, why)
		}
	}
	if why := m.callGap(p); why != "" {
		reasons = append(reasons, why)
	}
	return append(reasons, partial...)
}

func (m *Manifest) sends(a match.Attribute) bool {
	return slices.Contains(m.Attributes, a.Key()) || a.Source == match.MetadataValues && m.sends(a.AsText())
}

// callGap is the gap of a policy whose requests do not all cause the call that it needs.
func (m *Manifest) callGap(p *policy.Policy) (why string) {
	switch s := p.Spec; {
	case !NeedsCall(p):
		return ""
	case s.BeforeAuth && m.Early == nil:
		return doesNotSend(match.CallBeforeAuth)
	case s.BeforeAuth:
		return m.Early.gap(s)
	default:
		return m.Late.gap(s)
	}
}

const onlyAsText = " only as text, so a condition on it misses a list or a boolean, and a number exempts nobody"

// WhyUnsent names an attribute of a spec in the words of its policy file.
// WhyUnsent returns Gap.Why for an attribute that a proxy does not send, or sends only in its other form.
func WhyUnsent(a match.Attribute, s *match.Spec, hasOtherForm bool) string {
	switch {
	case hasOtherForm && a.IsJSON():
		return "sends " + a.String() + onlyAsText
	case hasOtherForm:
		return "sends " + a.String() + " only for conditions, and not as a key"
	case a == match.GRPCStatus && s.Cost.Usage.Statuses != nil:
		return "does not send what response_status needs"
	default:
		return doesNotSend(a)
	}
}

func doesNotSend(a match.Attribute) string {
	switch a {
	case match.Responder:
		return "does not send what reset_status needs"
	case match.CanWait:
		return "cannot make a request wait, so it denies what max_delay would delay"
	case match.CallAtEnd:
		return "makes no call at the end of a request"
	case match.CallBeforeAuth:
		return "has no filter before authentication"
	default:
		return "does not send " + a.String()
	}
}

// A proxy with --send matching makes no call for a request that no policy covers, so no denylist can deny that. It is
// not stale: generating it again with the same flags changes nothing, and a stale proxy would page during an attack.

const (
	// PartialDenylists completes the sentence "The proxy ..." for one that MissesDenylists.
	PartialDenylists = "has --send matching, so a denylist holds only for requests that some policy covers"
	// SendAll is the remedy for that.
	SendAll = "to deny on every path, run ratelimit generate with --send all, and apply its output"
)

// MissesDenylists tells whether the proxy skips the call for some requests, although the domain has a denylist that
// names no policy.
func (m *Manifest) MissesDenylists(d *policy.Domain, now time.Time) bool {
	return !m.Late.All && d.SummarizeOverrides(now, nil).HasDenylist
}
