package lint

import (
	"slices"

	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"

	"github.com/honestlimit/ratelimit/internal/commands/envoyconf"
	"github.com/honestlimit/ratelimit/internal/commands/report"
	"github.com/honestlimit/ratelimit/internal/policy/match"
)

// harms finds what the generated filters of a listener change for the user's own filters and logs.
func (l *linter) harms(of *listener, routes []*route) {
	i := slices.IndexFunc(routes, func(r *route) bool { return len(r.stages()) > 0 })
	if i < 0 {
		return
	}
	stages := routes[i].stages()
	late := stages[len(stages)-1]
	chain := l.chainOf(of)
	chain.Domain = l.domain(late.question)
	trustsProxies := of.manager.GetXffNumTrustedHops() > 0 || len(of.manager.GetOriginalIpDetectionExtensions()) > 0
	chain.IsBehindProxy = trustsProxies || of.partial || of.inbound
	readsClaims := slices.ContainsFunc(late.attributes(), func(a match.Attribute) bool {
		return a.AsText().Source == match.Claim
	})
	for n, filters := range l.filterLists(of) {
		chain.Filters, chain.IsForUpgrades = filters, n > 0 || of.isForUpgrades
		providers := envoyconf.ProvidersOf(filters)
		chain.AddsClaims = readsClaims && slices.ContainsFunc(providers, envoyconf.Provider.MayHaveOurKey)
		l.addHarms("side-effect", of, chain.Harms())
		l.addHarms("header", of, chain.MissedHeaders())
		l.addHarms("before-auth", of, chain.UncountedGuesses())
		l.addHarms("content-length", of, chain.UnmeasuredUploads())
		l.addHarms("spelling", of, chain.StrippedPrefixes())
	}
}

// descriptorHeaders finds the headers that hand-written descriptors read before they are set, or after they are gone.
func (l *linter) descriptorHeaders(of *listener, routes []*route) {
	var read []envoyconf.DescriptorHeader
	for _, r := range routes {
		for _, q := range r.questions {
			for _, d := range slices.Concat(q.descriptors, q.plain) {
				for _, name := range d.headers() {
					read = append(read, envoyconf.DescriptorHeader{Name: name, Filter: q.filter, Route: r.index})
				}
			}
		}
	}
	if read != nil {
		l.addHarms("header", of, l.chainOf(of).MissedDescriptorHeaders(read))
	}
}

// chainOf returns a listener with its http_filters as package envoyconf judges it.
func (c *config) chainOf(of *listener) envoyconf.Chain {
	m := of.manager // A whole one would take long to convert.
	parts := &hcmv3.HttpConnectionManager{
		AccessLog: m.GetAccessLog(), EarlyHeaderMutationExtensions: m.GetEarlyHeaderMutationExtensions(),
	}
	return envoyconf.Chain{
		Filters: c.filterLists(of)[0], Routes: c.routesOf(of), Manager: nodeOf(parts), Clusters: c.withFilters,
	}
}

func (l *linter) addHarms(check string, of *listener, harms []envoyconf.Harm) {
	for _, h := range harms {
		l.addHarm(check, of.name, h)
	}
}

func (l *linter) addHarm(check, where string, h envoyconf.Harm) {
	r := report.Result{Check: check, Where: []string{where}, Reason: h.Problem, Remedy: h.Advice()}
	switch h.Certainty {
	case envoyconf.Mistake:
		r.Status = l.mistake
	case envoyconf.Certain:
		r.Status = report.Warn
	case envoyconf.Suspected, envoyconf.Guessed:
		r.Status = report.Pass
	}
	l.results.Add(r)
}

// exposedClusters finds the routes that let a client choose a generated cluster, in any listener.
func (l *linter) exposedClusters() {
	hasGenerated := func(of *listener) bool { return slices.ContainsFunc(of.filters, isOurs) }
	if l.clusters[envoyconf.Generated] == nil && !slices.ContainsFunc(l.listeners, hasGenerated) {
		return
	}
	for _, of := range l.listeners {
		if hasClusterHeader(l.tableOf(of)) { // The routes of a whole mesh would take long to convert.
			l.addHarms("side-effect", of, l.chainOf(of).ExposedClusters())
		}
	}
}

func hasClusterHeader(table *routev3.RouteConfiguration) bool {
	mirrors := table.GetRequestMirrorPolicies()
	for _, host := range table.GetVirtualHosts() {
		mirrors = slices.Concat(mirrors, host.GetRequestMirrorPolicies())
		for _, r := range host.GetRoutes() {
			mirrors = append(mirrors, r.GetRoute().GetRequestMirrorPolicies()...)
			if r.GetRoute().GetClusterHeader() != "" || namesHeader(r.GetRoute().GetWeightedClusters().GetClusters()) {
				return true
			}
		}
	}
	return namesHeader(mirrors)
}

func namesHeader[T interface{ GetClusterHeader() string }](targets []T) bool {
	return slices.ContainsFunc(targets, func(t T) bool { return t.GetClusterHeader() != "" })
}
