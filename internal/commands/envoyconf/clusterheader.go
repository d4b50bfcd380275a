package envoyconf

import (
	"fmt"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"
)

// ClusterGuard is the name of the generated filter that denies a request whose route leads to a generated cluster.
const ClusterGuard = Generated + ".clusters"

// ExposedClusters finds the routes on which a client can name a generated cluster in a header, and so reach the gRPC
// port of the service. The filters need not have generated ones, because all listeners share the clusters.
func ExposedClusters(filters []*Filter, routes *yaml.Node) (harms []Harm) {
	isGuarded := slices.ContainsFunc(filters, func(f *Filter) bool { return f.Name == ClusterGuard })
	for _, v := range virtualHostsBelow(routes) {
		for _, route := range v.routes.all {
			tested := HeaderNames(Items(Get(route.node, "match", "headers")), "name")
			for _, header := range v.clusterHeaders(route, isGuarded) {
				if slices.Contains(tested, header) {
					continue
				}
				e := EffectsOf(usersFilters(filters), routes, true)
				mayBeTrusted := e.SetsAny || slices.Contains(slices.Concat(e.Set, e.Removed), header) ||
					strings.HasPrefix(header, ":") && v.hosts != nil
				harms = append(harms, Harm{
					Problem: fmt.Sprintf("%s has a cluster_header, so a client that names the cluster %s in %s reaches "+
						"the gRPC port of the service", route.name, Generated, header),
					Remedy: fmt.Sprintf("add to the route's match headers: [{name: %q, string_match: {contains: %s}, "+
						"invert_match: true, treat_missing_header_as_empty: true}]", header, Generated),
					IsCertain: !mayBeTrusted,
				})
			}
		}
	}
	return harms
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
	return slices.Compact(HeaderNames(targets, "cluster_header"))
}
