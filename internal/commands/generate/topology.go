package generate

import (
	"cmp"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/honestlimit/ratelimit/internal/commands/envoyconf"
)

// address is that of a listener or an endpoint. It has a host and a port, or one of the other fields.
type address struct {
	host, port string
	isUDP      bool
	pipe       string
	// internal is the name of an internal listener.
	internal string
}

func addressOf(n *yaml.Node) address {
	socket := get(n, "socket_address")
	return address{
		host: getText(socket, "address"), port: getText(socket, "port_value"),
		isUDP: strings.EqualFold(getText(socket, "protocol"), "UDP"),
		pipe:  getText(n, "pipe", "path"), internal: getText(n, "envoy_internal_address", "server_listener_name"),
	}
}

// isLocal tells whether only this machine can connect to a.
func (a address) isLocal() bool {
	ip, _ := netip.ParseAddr(a.host)
	return a.internal != "" || a.pipe != "" || a.host == "localhost" || ip.IsLoopback()
}

func (a address) isWildcard() bool {
	ip, _ := netip.ParseAddr(a.host)
	return ip.IsUnspecified()
}

// reaches tells whether a connection to a arrives at a listener of the same Envoy.
func (a address) reaches(listening address) bool {
	if a.port == "" || a.port != listening.port || listening.isUDP {
		return a == listening && a != address{}
	}
	isAnyLocal := a.host == "localhost" || a.isWildcard()
	return a.host == listening.host || a.isLocal() && listening.isWildcard() ||
		isAnyLocal && (listening.isLocal() || listening.isWildcard())
}

func (l *listener) addresses() []address {
	if _, isInternal := indexOf(l.node, "internal_listener"); isInternal {
		return []address{{internal: getText(l.node, "name")}}
	}
	all := []address{addressOf(get(l.node, "address"))}
	for _, more := range envoyconf.Items(get(l.node, "additional_addresses")) {
		all = append(all, addressOf(get(more, "address")))
	}
	return all
}

func (l *listener) isLocal() bool { return every(l.addresses(), address.isLocal) }

func every[T any](all []T, holds func(T) bool) bool { return len(filtered(all, holds)) == len(all) }

func endpointsOf(cluster *yaml.Node) (all []address) {
	for _, endpoint := range findAll(get(cluster, "load_assignment"), "endpoint") {
		all = append(all, addressOf(get(endpoint, "address")))
	}
	return all
}

// unknownCluster stands for a cluster that is chosen at run time.
const unknownCluster = ""

// clustersOf returns the clusters of a route action, a mirror policy or a TcpProxy.
func clustersOf(action *yaml.Node) (names []string) {
	for _, weighted := range envoyconf.Items(get(action, "weighted_clusters", "clusters")) {
		names = append(names, getText(weighted, "name"))
	}
	if names == nil {
		return []string{cmp.Or(getText(action, "cluster"), unknownCluster)}
	}
	return names
}

// routedClusters returns the clusters to which the routes of a listener send requests.
func (l *listener) routedClusters() (names []string) {
	for _, m := range l.managers {
		routes, isComplete := m.routes()
		if !isComplete {
			names = append(names, unknownCluster)
		}
		for _, action := range slices.Concat(findAll(routes, "route"), findAll(routes, "request_mirror_policies")) {
			names = append(names, clustersOf(action)...)
		}
	}
	return names
}

func (l *listener) proxiesNoRequests() bool { return len(l.routedClusters()) == 0 }

// onlyRedirects is true for a listener like the one that sends HTTP clients to HTTPS. Filters would do nothing there.
func (l *listener) onlyRedirects() bool {
	return l.proxiesNoRequests() && findAll(l.node, "redirect") != nil && findAll(l.node, "direct_response") == nil
}

// proxiedClusters returns the clusters to which the tcp_proxy filters of a listener send connections.
func (l *listener) proxiedClusters() (names []string) {
	for _, filterChain := range l.otherChains {
		for _, f := range envoyconf.Items(get(filterChain, "filters")) {
			if proxy := configOf(f, "TcpProxy"); proxy != nil {
				names = append(names, clustersOf(proxy)...)
			}
		}
	}
	return names
}

// topology says which listeners of a file pass traffic to which others.
type topology struct {
	*envoyFile
	// routesTo has the listeners to which one sends HTTP requests, and proxiesTo those to which it sends connections.
	routesTo, proxiesTo map[*listener][]*listener
	// hasUnknownCallers is true for a listener with a cluster that no route and no tcp_proxy of the file names.
	hasUnknownCallers map[*listener]bool
}

func newTopology(f *envoyFile) *topology {
	t := &topology{f, map[*listener][]*listener{}, map[*listener][]*listener{}, map[*listener]bool{}}
	behind := map[string][]*listener{}
	for _, cluster := range f.clusters {
		for _, endpoint := range endpointsOf(cluster) {
			name := getText(cluster, "name")
			behind[name] = append(behind[name], f.listenersAt(endpoint)...)
		}
	}
	isNamed := map[string]bool{Name: true}
	for _, l := range f.listeners {
		for _, name := range l.routedClusters() {
			t.routesTo[l], isNamed[name] = append(t.routesTo[l], behind[name]...), true
		}
		for _, name := range l.proxiedClusters() {
			t.proxiesTo[l], isNamed[name] = append(t.proxiesTo[l], behind[name]...), true
		}
	}
	for name, listeners := range behind {
		for _, l := range listeners {
			t.hasUnknownCallers[l] = t.hasUnknownCallers[l] || !isNamed[name]
		}
	}
	return t
}

func (f *envoyFile) listenersAt(a address) []*listener {
	return filtered(f.listeners, func(l *listener) bool { return slices.ContainsFunc(l.addresses(), a.reaches) })
}

// callers returns the listeners that have an edge to l.
func (t *topology) callers(edges map[*listener][]*listener, l *listener) []*listener {
	return filtered(t.listeners, func(from *listener) bool { return slices.Contains(edges[from], l) })
}

// inFrontOf returns the HTTP listeners whose requests arrive at l, also through other listeners.
func (t *topology) inFrontOf(l *listener) (front []*listener) {
	isSeen := map[*listener]bool{l: true}
	for queue := []*listener{l}; len(queue) > 0; queue = queue[1:] {
		routing := t.callers(t.routesTo, queue[0])
		front = append(front, routing...)
		for _, from := range slices.Concat(routing, t.callers(t.proxiesTo, queue[0])) {
			if !isSeen[from] {
				isSeen[from], queue = true, append(queue, from)
			}
		}
	}
	return front
}

// isInner tells whether the file shows no way to l but the routes of HTTP listeners.
func (t *topology) isInner(l *listener) bool {
	return l.isLocal() && len(t.callers(t.routesTo, l)) > 0 && len(t.callers(t.proxiesTo, l)) == 0
}

// mayBeInner tells whether an HTTP listener may reach l in a way that the file does not show.
func (t *topology) mayBeInner(l *listener) bool {
	hasOthers := t.lacksListeners() || len(t.listeners) > 1
	isUnexplained := l.isLocal() && len(t.callers(t.proxiesTo, l)) == 0 && t.lacksClusters() && hasOthers
	return t.hasUnknownCallers[l] || isUnexplained
}

// servesOnly tells whether all routes of l lead to an address.
func (t *topology) servesOnly(l *listener, target address) bool {
	names := l.routedClusters()
	return len(names) > 0 && every(names, func(name string) bool {
		endpoints := endpointsOf(t.cluster(name))
		return len(endpoints) > 0 && every(endpoints, func(a address) bool { return a.reaches(target) })
	})
}

func (t *topology) servesOnlyAdmin(l *listener) bool {
	return t.servesOnly(l, addressOf(get(t.Root, "admin", "address")))
}

// whyLeftOut returns the reason for which an HTTP listener gets no limits, or "" if it gets them.
func (t *topology) whyLeftOut(l *listener, cfg Config) string {
	service := address{host: cfg.Host, port: strconv.Itoa(cfg.Port)}
	switch {
	case t.servesOnlyAdmin(l):
		return "it serves only Envoy's admin interface"
	case t.servesOnly(l, service) || slices.ContainsFunc(l.addresses(), service.reaches):
		return "it serves the rate limit service"
	case !t.isInner(l):
		return ""
	}
	for _, outer := range t.inFrontOf(l) {
		if !t.isInner(outer) { // Without one, the listeners form a circle, and clients must enter it somewhere.
			return "its requests come from " + outer.String() + ", and would count twice"
		}
	}
	return ""
}
