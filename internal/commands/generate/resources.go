package generate

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/honestlimit/ratelimit/internal/commands/envoyconf"
	"github.com/honestlimit/ratelimit/internal/commands/yamledit"
)

// fileKind says how Envoy gets a file.
type fileKind int

const (
	bootstrapFile fileKind = 1 + iota
	ldsFile
	cdsFile
)

// envoyFile is a file of Envoy, with the resources that it has.
type envoyFile struct {
	*yamledit.Document
	kind      fileKind
	listeners []*listener
	clusters  []*yaml.Node
}

var configMapKind = regexp.MustCompile(`\bkind["']?\s*:\s*["']?ConfigMap\b`)

func readEnvoyFile(content []byte) (*envoyFile, error) {
	d, err := yamledit.Read(content, hasOurName)
	if mayBeManifest := err != nil || get(d.Root, "apiVersion") != nil; mayBeManifest && configMapKind.Match(content) {
		return nil, errors.New("the file has a Kubernetes ConfigMap: extract Envoy's bootstrap from its data into a file, " +
			"run this command on that, and put the result back, as with kubectl create configmap --from-file")
	}
	if err != nil {
		return nil, err
	}
	f := &envoyFile{Document: d, kind: bootstrapFile}
	f.clusters = envoyconf.Items(get(d.Root, "static_resources", "clusters"))
	listeners := envoyconf.Items(get(d.Root, "static_resources", "listeners"))
	if _, isForXDS := indexOf(d.Root, "resources"); isForXDS {
		var resources []*yaml.Node
		typeURL := getText(d.Root, "type_url")
		for _, r := range envoyconf.Items(get(d.Root, "resources")) {
			resources, typeURL = append(resources, unwrapped(r)), getText(unwrapped(r), "@type")
		}
		switch {
		case strings.HasSuffix(typeURL, ".Listener"):
			f.kind, listeners = ldsFile, resources
		case strings.HasSuffix(typeURL, ".Cluster"):
			f.kind, f.clusters = cdsFile, resources
		default:
			return nil, errors.New("resources has neither listeners nor clusters")
		}
	}
	for _, n := range listeners {
		f.listeners = append(f.listeners, newListener(n, f.clusters))
	}
	return f, nil
}

// text returns the file with the edits. The file cannot be edited afterwards.
func (f *envoyFile) text() (text string, warnings []string, err error) {
	text, isReformatted, err := f.Text()
	if isReformatted {
		warnings = []string{"the whole file is formatted anew, because it has unusual syntax where it changes: " +
			"to review the change, compare the output with that of --remove"}
	}
	return text, warnings, err
}

// unwrapped returns an element of resources, which may stand in an envoy.service.discovery.v3.Resource.
func unwrapped(resource *yaml.Node) *yaml.Node { return cmp.Or(get(resource, "resource"), resource) }

// discovers tells whether a bootstrap has a source for "lds" or "cds".
func (f *envoyFile) discovers(service string) bool {
	dynamic := get(f.Root, "dynamic_resources")
	return get(dynamic, service+"_config") != nil || getText(dynamic, service+"_resources_locator") != ""
}

// ldsPath returns the file from which a bootstrap takes listeners, "" if there is none.
func (f *envoyFile) ldsPath() string {
	source := get(f.Root, "dynamic_resources", "lds_config")
	return cmp.Or(getText(source, "path_config_source", "path"), getText(source, "path"))
}

// lacksListeners tells whether the Envoy of this file has listeners from elsewhere, and lacksClusters clusters.
func (f *envoyFile) lacksListeners() bool { return f.kind == cdsFile || f.discovers("lds") }

func (f *envoyFile) lacksClusters() bool { return f.kind == ldsFile || f.discovers("cds") }

func (f *envoyFile) cluster(name string) *yaml.Node {
	if i := slices.IndexFunc(f.clusters, func(c *yaml.Node) bool { return getText(c, "name") == name }); i >= 0 {
		return f.clusters[i]
	}
	return nil
}

// named returns the listeners with these names or ports, or all if none is given.
func (f *envoyFile) named(names []string) ([]*listener, error) {
	for _, name := range names {
		if !slices.ContainsFunc(f.listeners, func(l *listener) bool { return l.isNamed(name) }) {
			return nil, fmt.Errorf("no listener has the name or port %q", name)
		}
	}
	return filtered(f.listeners, func(l *listener) bool {
		return len(names) == 0 || slices.ContainsFunc(names, l.isNamed)
	}), nil
}

// listener is a listener of a user's file.
type listener struct {
	node     *yaml.Node
	managers []*manager
	// otherChains are the filter chains without an HttpConnectionManager.
	otherChains []*yaml.Node
	// clusters are all that its file has.
	clusters []*yaml.Node
}

// manager is an HttpConnectionManager, and the filter chain that has it.
type manager struct{ config, filterChain *yaml.Node }

func newListener(n *yaml.Node, clusters []*yaml.Node) *listener {
	l := &listener{node: n, clusters: clusters}
	chains := append(envoyconf.Items(get(n, "filter_chains")), envoyconf.Items(get(n, "default_filter_chain"))...)
	for _, filterChain := range chains {
		var config *yaml.Node
		for _, f := range envoyconf.Items(get(filterChain, "filters")) {
			config = cmp.Or(config, configOf(f, "HttpConnectionManager"))
		}
		if config != nil && config.Kind == yaml.MappingNode {
			l.managers = append(l.managers, &manager{config, filterChain})
		} else {
			l.otherChains = append(l.otherChains, filterChain)
		}
	}
	return l
}

func (l *listener) port() string { return getText(l.node, "address", "socket_address", "port_value") }

func (l *listener) isNamed(name string) bool {
	return name != "" && (name == getText(l.node, "name") || name == l.port())
}

func (l *listener) String() string {
	return "listener " + cmp.Or(getText(l.node, "name"), l.port(), getText(l.node, "address", "pipe", "path"))
}

// readsPROXY tells whether connections begin with the PROXY protocol.
func (l *listener) readsPROXY() bool {
	return slices.ContainsFunc(envoyconf.Items(get(l.node, "listener_filters")), func(f *yaml.Node) bool {
		typeURL, _ := envoyconf.Unpack(get(f, "typed_config"))
		return strings.Contains(cmp.Or(typeURL, getText(f, "name")), "listener.proxy_protocol")
	})
}

// filterLists returns http_filters, and the filters of upgrades, which take their place.
func (m *manager) filterLists() []*yaml.Node {
	lists := []*yaml.Node{get(m.config, "http_filters")}
	for _, upgrade := range envoyconf.Items(get(m.config, "upgrade_configs")) {
		lists = append(lists, get(upgrade, "filters"))
	}
	return filtered(lists, func(list *yaml.Node) bool { return len(envoyconf.Items(list)) > 0 })
}

// editFilterLists is filterLists for a caller that changes their content.
func (m *manager) editFilterLists() []*yaml.Node {
	lists := []*yaml.Node{ensureList(m.config, "http_filters")}
	for _, upgrade := range envoyconf.Items(get(m.config, "upgrade_configs")) {
		if len(envoyconf.Items(get(upgrade, "filters"))) > 0 {
			lists = append(lists, ensureList(upgrade, "filters"))
		}
	}
	return lists
}

// routes returns the part of the configuration with the routes, and whether it has all of them.
func (m *manager) routes() (routes *yaml.Node, isComplete bool) {
	routes = get(m.config, "route_config")
	return cmp.Or(routes, get(m.config, "scoped_routes")), routes != nil && get(routes, "vhds") == nil
}
