package console

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/honestlimit/ratelimit/internal/explain/describe"
	"github.com/honestlimit/ratelimit/internal/observe/chart"
	"github.com/honestlimit/ratelimit/internal/observe/proxies"
	"github.com/honestlimit/ratelimit/internal/observe/summary"
	"github.com/honestlimit/ratelimit/internal/policy/denial"
	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// The functions of this file set the headline of a look-up, with its tone and its reason. The rows must be there.

// showDenial is for a call that is certainly denied.
func (p *lookupPage) showDenial(domain *policy.Domain, who Client, t trial) {
	p.Headline, p.Tone, p.Reason = who.Name+" is denied", "denied", t.Denial.Detail
	c := t.denier()
	if c == nil {
		return
	}
	p.Headline += " by " + nameOf(c.Policy)
	if i := slices.IndexFunc(p.Rows, func(r limitRow) bool { return r.Denies && r.key == c.Key() }); i >= 0 {
		p.Reason = p.Rows[i].reason
	}
	if !t.isOfClient || t.Denial.For == denial.Denylist {
		return
	}
	if !t.isOwn(c) {
		p.Reason += " This policy treats all clients alike, and only for the requests that it matches."
	}
	for _, other := range domain.Policies() {
		if !other.Shadow && slices.Contains(other.Replaces, c.Policy.Endpoint.ID) {
			p.Reason += fmt.Sprintf(" It does not apply to requests that %s covers.", other.Endpoint.ID)
			break
		}
	}
}

// showNoDenial is for calls of which none is certainly denied.
func (p *lookupPage) showNoDenial(who Client, f findings) {
	lacking, delay := slices.Clone(f.undecided), time.Duration(0)
	for _, t := range f.trials {
		lacking, delay = append(lacking, t.lacking()...), max(delay, t.Delay)
	}
	lacking = slices.DeleteFunc(lacking, func(d dependency) bool { return d.policy.Shadow || f.decider.isShadow })
	recent := slices.IndexFunc(p.Rows, func(r limitRow) bool { return r.wasDenied })
	switch {
	case f.whyUnknown != "" && p.IsWithoutRedis() && p.policiesOf(limitRow.needsRedis) != "":
		p.showWithoutRedis(who)
	case len(lacking) > 0:
		p.showLacking(who, f, lacking[0])
	case f.whyUnknown != "" && slices.ContainsFunc(p.Rows, func(r limitRow) bool { return r.counts }):
		p.Headline, p.Reason = "The usage is not known", "Whether the next request passes depends on it."
		if closed := p.policiesOf(limitRow.failsWithoutRedis); closed != "" && f.hasRedisFailed {
			p.Reason += " If the replicas cannot use Redis either, it gets " + p.closedStatuses() + " from " + closed + "."
		}
	case recent >= 0:
		p.Headline = who.Name + " is within its limits now, but was denied recently"
		p.Reason = fmt.Sprintf("Its next request would pass. In %s: %s.", p.Rows[recent].Policy, p.Rows[recent].Recent)
	default:
		p.showPass(who, delay)
	}
}

func (p *lookupPage) showPass(who Client, delay time.Duration) {
	p.Headline, p.Tone, p.Reason = who.Name+" is within its limits", "good", "Its next request would pass"
	p.isPass = true
	if slices.ContainsFunc(p.Problems, func(s summary.Problem) bool { return s.Severity == summary.Failure }) {
		p.Tone = "warn"
	}
	if delay > 0 {
		p.Reason += ", after waiting " + wait(delay) + " for its turn"
	}
	if len(p.Unchecked) > 0 {
		p.Reason += ", unless something that is not checked denies it"
	}
	p.Reason += "."
	hasBuckets := slices.ContainsFunc(p.Rows, func(r limitRow) bool { return r.Size > 0 })
	if hasBuckets && !slices.ContainsFunc(p.Rows, func(r limitRow) bool { return r.Used > 0 }) {
		p.Reason += " There is no usage under this exact spelling."
	}
}

// showLacking is for a client of which some policy needs another key. The policies that need none come first, so that
// the operator sees whether a remedy has worked.
func (p *lookupPage) showLacking(who Client, f findings, d dependency) {
	how := fmt.Sprintf("Add %s=VALUE to what you have typed. For a client that sends none, add %[1]s= without a value.",
		d.key)
	if d.key == addressField {
		how = "Add it to the request."
	}
	p.Headline = who.Name + " cannot be judged without " + d.key
	p.Reason = fmt.Sprintf("The limits of %s depend on %s. %s", d.policy.Endpoint.ID, d.key, how)
	for _, row := range slices.Backward(p.Rows) {
		if row.wasDenied {
			p.Reason = fmt.Sprintf("In %s: %s. %s", row.Policy, row.Recent, p.Reason)
		}
	}
	allows := func(r limitRow) bool { return r.allowsClient && f.whyUnknown == "" }
	if over := p.policiesOf(func(r limitRow) bool { return allows(r) && r.wasDenied }); over != "" {
		p.Headline = who.Name + " is no longer denied by " + over
		p.Reason = "Its next request there would pass. " + p.Reason
		return
	}
	if slices.ContainsFunc(p.Rows, func(r limitRow) bool { return r.wasDenied }) {
		p.Reason = "It was denied recently. " + p.Reason
	} else if allowing := p.policiesOf(allows); allowing != "" {
		p.Headline = fmt.Sprintf("%s is not denied by %s, and cannot be judged in %s without %s",
			who.Name, allowing, d.policy.Endpoint.ID, d.key)
	}
}

// showWithoutRedis is for replicas that follow the fail modes, for all buckets or for those of some masters.
func (p *lookupPage) showWithoutRedis(who Client) {
	const fallback = "A policy that fails open denies only what exceeds the fallback limiter of a replica."
	closed, status, byCaller := p.policiesOf(limitRow.failsWithoutRedis), p.closedStatuses(), ""
	if p.deniesOverLimit() {
		byCaller = " With deny: over_limit, hand-written filters answer 429. Generated filters and the HTTP API answer 503."
	}
	if hasMaster(p.Store) {
		p.Headline, p.Reason = "The usage is not known, because a part of Redis is unavailable", fallback
		if closed != "" {
			p.Headline, p.Tone = who.Name+" may get "+status+" from "+closed+", because a part of Redis is unavailable", "bad"
			p.Reason = "A request that fails closed is denied if one of its buckets is in that part." + byCaller
		}
		return
	}
	p.Headline, p.Reason = who.Name+" is limited by each replica alone, because Redis is unavailable", fallback
	if closed != "" {
		p.Headline, p.Tone = who.Name+" gets "+status+" from "+closed+", because Redis is unavailable", "bad"
		p.Reason = "A policy that fails closed denies each request that it covers, whatever the client has used." + byCaller
	}
	for i, r := range p.Rows {
		if r.failsWithoutRedis() {
			p.Rows[i].Now, p.Rows[i].Denies = "Denied with "+p.closedStatus(r), true
		} else if r.needsRedis() {
			p.Rows[i].Now = describe.Summary(r.policy).Outage
		}
	}
}

// deniesOverLimit tells whether the replicas have deny: over_limit for the question's domain.
func (p *lookupPage) deniesOverLimit() bool {
	return slices.ContainsFunc(p.Domains, func(d summary.Domain) bool {
		return d.Name == p.Question.Domain && d.DeniesOverLimit
	})
}

// closedStatus returns what a request gets if the policy of r fails closed. Descriptors come from hand-written filters.
func (p *lookupPage) closedStatus(r limitRow) string {
	if isHandWritten := p.Question.Descriptor != "" || r.policy.Spec == nil; isHandWritten && p.deniesOverLimit() {
		return "429"
	}
	return "503"
}

// closedStatuses is closedStatus for all rows that fail closed.
func (p *lookupPage) closedStatuses() string {
	var all []string
	for _, r := range p.Rows {
		if r.failsWithoutRedis() {
			all = append(all, p.closedStatus(r))
		}
	}
	slices.Sort(all)
	return strings.Join(slices.Compact(all), " or ")
}

// noteStaleProxies qualifies the verdict if some proxies do not ask the replicas what the look-up has asked.
func (p *lookupPage) noteStaleProxies(domain *policy.Domain) {
	if p.replicasShadowAll(domain) {
		return
	}
	isGap := map[string]bool{}
	for _, g := range p.Proxies.Gaps {
		if g.Domain == domain.Name() {
			isGap[g.EndpointID] = true
		}
	}
	if ids := p.policiesOf(func(r limitRow) bool { return !r.IsShadow && isGap[r.policy.Endpoint.ID] }); ids != "" {
		p.qualify("some proxies cannot enforce "+ids, "Through them, a request can miss a limit or an exemption.")
	} else if isGap[""] {
		p.qualify("some proxies cannot enforce many policies", "Through them, a request can miss a limit or an exemption.")
	}
	if names := slices.Compact(slices.Sorted(slices.Values(p.Proxies.UnknownDomains))); len(names) > 0 {
		p.qualify("proxies use the domain "+enumerated(names, "or")+", which is not configured",
			"For their requests, "+proxies.FiltersWithoutDomain+".")
	}
}

// qualify puts a doubt and its effect before the reason. A verdict that the client passes gets it in its headline.
func (p *lookupPage) qualify(doubt, effect string) {
	if p.isPass {
		p.Headline, p.Tone, p.isPass = p.Headline+", but "+doubt, "warn", false
	} else {
		effect = chart.Capital(doubt) + ". " + effect
	}
	if p.Reason != "" {
		effect += "\nOtherwise: " + p.Reason
	}
	p.Reason = effect
}

// showWithoutService puts what Envoy does on its own before the verdict that the page has.
func (p *lookupPage) showWithoutService(who Client) {
	p.Reason = "That holds if Envoy cannot reach the replicas either. Generated filters then apply the fail modes, and " +
		"know no lists or blocks. Others follow their failure_mode_deny.\nWith a replica: " + p.Headline + ". " + p.Reason
	p.Headline, p.Tone = who.Name+" is limited only by Envoy's outage rules, because no replica answers", "bad"
	closed := p.policiesOf(func(r limitRow) bool {
		isPolicy := r.policy.Endpoint.ID != policy.OverrideID && r.policy.Kind() != policy.Admitting
		return isPolicy && !r.IsShadow && !r.isSkipped && r.policy.Endpoint.FailMode == limit.FailClosed
	})
	if closed != "" {
		p.Headline = who.Name + " gets 503 from " + closed + ", because no replica answers"
	}
}

// hasMaster tells whether the replicas can use any master of their Redis.
func hasMaster(store summary.Store) bool {
	return slices.ContainsFunc(store.Servers, func(s summary.Server) bool { return s.IsHealthy && s.Role == "Master" })
}

// policiesOf names the policies of some rows, and is empty if there are none.
func (p *lookupPage) policiesOf(isChosen func(limitRow) bool) string {
	var names []string
	for _, r := range p.Rows {
		if isChosen(r) && !slices.Contains(names, r.Policy) {
			names = append(names, r.Policy)
		}
	}
	return enumerated(names, "and")
}

// enumerated joins the first names, and counts the others.
func enumerated(names []string, conjunction string) string {
	const most = 3
	if more := len(names) - most; more > 0 {
		names = append(names[:most], fmt.Sprintf("%d more", more))
	}
	if last := len(names) - 1; last > 0 {
		return strings.Join(names[:last], ", ") + " " + conjunction + " " + names[last]
	}
	return strings.Join(names, "")
}
