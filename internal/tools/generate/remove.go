package generate

import (
	"slices"

	"go.yaml.in/yaml/v3"

	"github.com/honestlimit/ratelimit/internal/proxies"
)

// Remove returns a file of Envoy without what Into has inserted, and warnings. A domain, or the names or ports of
// listeners, restrict it to those. The cluster stays while something uses it.
func Remove(content []byte, domain string, listeners []string) (text string, warnings []string, err error) {
	f, err := readEnvoyFile(content)
	if err != nil {
		return "", nil, err
	}
	chosen, err := f.named(listeners)
	if err != nil {
		return "", nil, err
	}
	for _, l := range chosen {
		l.uninstall(domain)
	}
	isNeeded := func(m *proxies.Manifest) bool {
		isSpared := len(listeners) > 0 || domain != "" && m.Domain != domain
		return f.isInUse(m) || f.lacksListeners() && isSpared
	}
	switch cluster := f.cluster(Name); {
	case f.kind == ldsFile:
		warnings = append(warnings, "to remove the cluster "+Name+", run this command with --into and the file that has it")
	case cluster == nil:
	case keepManifests(cluster, isNeeded) == 0 && !f.callsService():
		f.removeCluster()
		if f.lacksListeners() {
			warnings = append(warnings, "the cluster "+Name+" is removed: deploy the listeners without its filters first")
		}
	}
	text, ofLayout, err := f.text()
	return text, append(warnings, ofLayout...), err
}

// keepManifests removes the manifests that are not needed from a cluster, and returns how many are left.
func keepManifests(cluster *yaml.Node, isNeeded func(*proxies.Manifest) bool) (left int) {
	headers := healthHeaders(cluster)
	headers.Content = filtered(headers.Content, func(header *yaml.Node) bool {
		m := manifestIn(header)
		return m == nil || isNeeded(m)
	})
	return len(filtered(headers.Content, func(header *yaml.Node) bool { return manifestIn(header) != nil }))
}

// callsService tells whether a listener names the generated cluster. A filter or route of the user's may do so too.
func (f *envoyFile) callsService() bool {
	return slices.ContainsFunc(f.listeners, func(l *listener) bool {
		isOurCluster := func(n *yaml.Node) bool { return n.Value == Name }
		return slices.Contains(l.routedClusters(), Name) || slices.ContainsFunc(findAll(l.node, "cluster_name"), isOurCluster)
	})
}

func (f *envoyFile) removeCluster() {
	clusters, _ := f.editClusters() // The file has a cluster, so it has the list.
	clusters.Content = filtered(clusters.Content, func(c *yaml.Node) bool { return getText(unwrapped(c), "name") != Name })
	unsetIfEmpty(get(f.Root, "static_resources"), "clusters")
	unsetIfEmpty(f.Root, "static_resources")
}
