package preview

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/honestlimit/ratelimit/internal/api/manifest"
	"github.com/honestlimit/ratelimit/internal/commands/generate"
	"github.com/honestlimit/ratelimit/internal/commands/report"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// Between the two steps of an edit, either old proxies meet the new policies, or new proxies meet the old ones. An
// order is safe if those proxies have no gap for those policies. test/agree checks that with a real Envoy.

// Order is a way to deploy an edit without harm to a request.
type Order string

// The orders.
const (
	ServiceAlone Order = "service_alone"
	ProxiesFirst Order = "proxies_first"
	ServiceFirst Order = "service_first"
	Split        Order = "split"
)

// String returns the words of the manual.
func (o Order) String() string {
	return map[Order]string{
		ServiceAlone: "the service alone", ProxiesFirst: "proxies first, then the service",
		ServiceFirst: "the service first, then the proxies", Split: "split this edit: add, then remove",
	}[o]
}

// DomainOrder says how to deploy the edit of one domain.
type DomainOrder struct {
	Domain string `json:"domain"`
	// Order is for proxies with Proxies.Send, and OfSidecars for those with --send matching.
	Order      Order `json:"order"`
	OfSidecars Order `json:"order_with_send_matching"`
}

func (o DomainOrder) String() string {
	text := fmt.Sprintf("order for domain %s: %v\n", o.Domain, o.Order)
	if o.OfSidecars != o.Order {
		text += fmt.Sprintf("  with sidecars or --send matching: %v\n", o.OfSidecars)
	}
	if o.OfSidecars == Split {
		text += "  see " + report.Docs + "operate/change-a-policy.md#split-an-edit\n"
	}
	return text
}

// addOrder adds the order for a domain that has changed. Old is nil for a new domain, and next for a removed one.
func (r *Report) addOrder(name string, old, next *policy.Domain, running Proxies) {
	isChanged := old == nil || next == nil || old.Version() != next.Version()
	if !isChanged || !hasFilters(old) && !hasFilters(next) || len(r.Policies)+len(r.Domains) == 0 {
		return
	}
	o := DomainOrder{name, safeOrder(old, next, running.Send), safeOrder(old, next, generate.SendMatching)}
	r.Orders = append(r.Orders, o)
	if old == nil || next == nil {
		return
	}
	proxy, hasGaps := generate.Manifest(next, running.Send), false
	for _, p := range manifest.Matched(old) {
		if gaps := proxy.Gaps(p); len(gaps) > 0 && isEnforced(p) {
			hasGaps = true
			r.note("the old %s needs the old filters: a new proxy %s", p.Endpoint.ID, strings.Join(gaps, ", and "))
		}
	}
	if hasGaps && running.AreRegenerated {
		r.note("--regenerated does not fit this edit: do not update the proxies of domain %s before the service", name)
	}
}

// splitRenames is for an edit that removes one domain and adds another. If the same proxies move between them, the
// service needs both meanwhile.
func (r *Report) splitRenames(old, next *policy.Set) {
	isAdded := func(o DomainOrder) bool { return old.Domain(o.Domain) == nil }
	isRemoved := func(o DomainOrder) bool { return next.Domain(o.Domain) == nil }
	if !slices.ContainsFunc(r.Orders, isAdded) || !slices.ContainsFunc(r.Orders, isRemoved) {
		return
	}
	for i, o := range r.Orders {
		if isAdded(o) || isRemoved(o) {
			r.Orders[i] = DomainOrder{o.Domain, Split, Split}
		}
	}
}

// splitMoves is for policies that change their domain. Both domains need such a policy until the proxies have moved.
func (r *Report) splitMoves(pairs []pair) {
	hasMove := map[string]bool{}
	for _, p := range pairs {
		if p.old != nil && p.next != nil && p.old.Endpoint.Domain != p.next.Endpoint.Domain {
			hasMove[p.old.Endpoint.Domain], hasMove[p.next.Endpoint.Domain] = true, true
		}
	}
	for i, o := range r.Orders {
		if hasMove[o.Domain] {
			r.Orders[i] = DomainOrder{o.Domain, Split, Split}
		}
	}
}

func hasFilters(d *policy.Domain) bool { return d != nil && len(manifest.Matched(d)) > 0 }

func isEnforced(p *policy.Policy) bool { return !p.Shadow }

func isAny(*policy.Policy) bool { return true }

func safeOrder(old, next *policy.Domain, send generate.Send) Order {
	switch {
	case old == nil: // The service does not limit the requests of a domain that it does not know.
		return ServiceFirst
	case !hasFilters(old), next == nil:
		return ProxiesFirst
	case !hasFilters(next):
		return ServiceFirst
	}
	if required := orderByGaps(old, next, send, isEnforced); required != ServiceAlone {
		return required
	}
	hasOldRules := generate.Manifest(old, send).Compare(next, time.Now()).HasOldOutageRules
	if !hasOldRules && orderByGaps(old, next, send, isAny) == ServiceAlone {
		return ServiceAlone
	}
	// The proxies need new filters, but no order harms a request. So take the one that sidecars need.
	if orderByGaps(old, next, generate.SendMatching, isEnforced) == ServiceFirst ||
		orderByGaps(old, next, generate.SendMatching, isAny) == ServiceFirst {
		return ServiceFirst
	}
	return ProxiesFirst
}

// orderByGaps considers only the included policies, and no outage rules.
func orderByGaps(old, next *policy.Domain, send generate.Send, isIncluded func(*policy.Policy) bool) Order {
	hasGap := func(ofProxy, ofService *policy.Domain) bool {
		proxy := generate.Manifest(ofProxy, send)
		return slices.ContainsFunc(manifest.Matched(ofService), func(p *policy.Policy) bool {
			return isIncluded(p) && len(proxy.Gaps(p)) > 0
		})
	}
	switch adds, removes := hasGap(old, next), hasGap(next, old); {
	case adds && removes:
		return Split
	case adds:
		return ProxiesFirst
	case removes:
		return ServiceFirst
	default:
		return ServiceAlone
	}
}

// compareProxies judges a proxy that was generated for the old version, as the service will.
func (r *Report) compareProxies(old, next *policy.Domain, running Proxies) {
	rules, warn := manifest.Matched(next), r.warn
	if running.AreRegenerated {
		warn = func(_ *policy.Policy, format string, args ...any) { r.note(format, args...) }
	}
	if !hasFilters(old) {
		if len(rules) > 0 {
			warn(rules[0], "generate the proxies first: domain %s had no policy with match or per", next.Name())
		}
		return
	}
	proxy, sidecar := generate.Manifest(old, running.Send), generate.Manifest(old, generate.SendMatching)
	remedy := func(ordinary string, send generate.Send) string {
		switch safeOrder(old, next, send) {
		case Split:
			return "split this edit"
		case ServiceFirst: // Only policies in shadow mode have a gap then.
			return "generate again afterwards"
		default:
			return ordinary
		}
	}
	forProxies := remedy("generate the proxies again first", running.Send)
	forSidecars := remedy("generate sidecars again first", generate.SendMatching)
	for _, p := range rules {
		if gaps := proxy.Gaps(p); len(gaps) > 0 {
			warn(p, "%s: for %s, a proxy %s", forProxies, p.Endpoint.ID, strings.Join(gaps, ", and "))
		} else if gaps := sidecar.Gaps(p); len(gaps) > 0 {
			r.note("%s: for %s, a proxy with --send matching %s", forSidecars, p.Endpoint.ID, gaps[0])
		}
	}
	if proxy.Compare(next, time.Now()).HasOldOutageRules {
		r.note("until they are generated again, the proxies of domain %s follow the old policies while the service is down",
			next.Name())
	}
	if r.addsDenylist(next.Name()) && generate.Manifest(next, generate.SendMatching).MissesDenylists(next, time.Now()) {
		r.note("in sidecars and other proxies with --send matching, a denylist of domain %s holds only for requests "+
			"that some policy covers: %s", next.Name(), manifest.SendAll)
	}
}

// addsDenylist tells whether the edit adds or changes a denylist that names no policy.
func (r *Report) addsDenylist(domain string) bool {
	return slices.ContainsFunc(r.Domains, func(c DomainChange) bool {
		return c.Name == domain && slices.ContainsFunc(c.OverrideGroups, func(g OverrideGroup) bool {
			return g.Kind == "deny" && g.EndpointID == "" && g.Change != "removed"
		})
	})
}
