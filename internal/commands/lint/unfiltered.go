package lint

import (
	"cmp"
	"slices"
)

// clusters returns those that a route names.
func (r *route) clusters() (names []string) {
	if name := r.action.GetCluster(); name != "" {
		names = append(names, name)
	}
	for _, c := range r.action.GetWeightedClusters().GetClusters() {
		if c.GetName() != "" {
			names = append(names, c.GetName())
		}
	}
	return names
}

// noteLimitedClusters remembers the clusters of a route, if the service limits its requests.
func (l *linter) noteLimitedClusters(r *route) {
	if !r.hasQuota() && !slices.ContainsFunc(r.questions, question.asks) {
		return
	}
	for _, name := range r.clusters() {
		l.limitedBy[name] = cmp.Or(l.limitedBy[name], r.listener.name)
	}
}

// unfilteredListeners finds those that lead to a cluster which another listener limits. That is only a note, because an
// internal listener may have no limits on purpose.
func (l *linter) unfilteredListeners(unfiltered []*listener) {
	for _, listener := range unfiltered {
		routes, _, _ := l.follow(listener)
		var clusters []string
		for _, r := range routes {
			clusters = append(clusters, r.clusters()...)
		}
		i := slices.IndexFunc(clusters, func(name string) bool { return l.limitedBy[name] != "" })
		if i >= 0 {
			l.note("no-limit/listener", listener.name, "it has a filter chain without a ratelimit filter, whose "+
				"requests reach the cluster "+clusters[i]+" without the limits of "+l.limitedBy[clusters[i]])
		}
	}
}
