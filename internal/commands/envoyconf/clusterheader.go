package envoyconf

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"go.yaml.in/yaml/v3"
)

// ClusterGuard is the name of the generated filter that denies a request whose route leads to a generated cluster.
const ClusterGuard = Generated + ".clusters"

// ExposedClusters finds the routes on which a client can name a generated cluster in a header, and so reach the gRPC
// port of the service. The chain need not have generated filters, because all listeners share the clusters.
func (c Chain) ExposedClusters() (harms []Harm) {
	isGuarded := slices.ContainsFunc(c.Filters, func(f *Filter) bool { return f.Name == ClusterGuard })
	effects := sync.OnceValue(func() *HeaderEffects { return EffectsOf(usersFilters(c.Filters), c.Routes, true) })
	for _, v := range virtualHostsBelow(c.Routes) {
		var rejected []string // the headers in which an earlier route does not accept our name
		exposed := map[string][]string{}
		for _, route := range v.routes.all {
			tests := Items(Get(route.node, "match", "headers"))
			if len(tests) == 1 && route.path == "/" && Get(route.node, "route") == nil && hasValue(tests[0], Generated) {
				rejected = append(rejected, HeaderNames(tests, "name")...)
			}
			for _, header := range v.clusterHeaders(route, isGuarded) {
				if !slices.Contains(rejected, header) && !slices.Contains(HeaderNames(tests, "name"), header) {
					exposed[header] = append(exposed[header], route.name)
				}
			}
		}
		for _, header := range slices.Sorted(maps.Keys(exposed)) {
			harms = append(harms, c.exposure(v, exposed[header], header, effects()))
		}
	}
	return harms
}

// exposure describes such routes of one virtual host. Its remedy is another route, because a request that merely failed
// to match would go on to later ones, which may authorize less.
func (c Chain) exposure(v *virtualHost, routes []string, header string, e *HeaderEffects) Harm {
	isNamed := func(n *yaml.Node) bool { return hasText(n, func(text string) bool { return text == header }) }
	mayBeTrusted := e.SetsAny || slices.Contains(slices.Concat(e.Set, e.Removed), header) ||
		slices.ContainsFunc(Items(Get(c.Manager, "early_header_mutation_extensions")), isNamed) ||
		strings.HasPrefix(header, ":") && v.hosts != nil
	return Harm{
		Problem: fmt.Sprintf("a cluster_header applies to %s, so a client that names the cluster %s in %s reaches the "+
			"gRPC port of the service", shortened(routes, 3), Generated, header),
		Remedy: fmt.Sprintf("put this route first in its virtual host: {match: {prefix: /, headers: [{name: %q, "+
			"string_match: {contains: %s}}]}, direct_response: {status: 503}}", header, Generated),
		Certainty: certainIf(!mayBeTrusted, Suspected),
	}
}

// clusterHeaders returns the headers that choose a cluster for a route. The guard does not stop a mirrored request.
func (v *virtualHost) clusterHeaders(route *matcher, isGuarded bool) []string {
	action := Get(route.node, "route")
	if action == nil {
		return nil
	}
	var targets []*yaml.Node
	for _, level := range []*yaml.Node{v.table, v.node, action} {
		if mirrors := Items(Get(level, "request_mirror_policies")); mirrors != nil {
			targets = mirrors // Only the most specific level counts.
		}
	}
	if !isGuarded {
		targets = slices.Concat(targets, []*yaml.Node{action}, Items(Get(action, "weighted_clusters", "clusters")))
	}
	return slices.Compact(slices.Sorted(slices.Values(HeaderNames(targets, "cluster_header"))))
}
