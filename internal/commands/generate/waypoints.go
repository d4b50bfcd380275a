package generate

import (
	"fmt"
	"slices"
	"strings"

	"github.com/honestlimit/ratelimit/internal/policy/match"
)

// A waypoint ends each HBONE tunnel in one listener, and passes the connection inside it to an internal listener. That
// has a filter chain for each port of each Service, and one for all requests to pod addresses. Istio promises neither
// the names below nor the filter state, and does not support EnvoyFilter on waypoints.

// Waypoints are the waypoint whose Gateway has the name. Without a name they are all, and the namespace must be Istio's
// root namespace.
type Waypoints struct {
	Namespace, Name string
}

var (
	// atTunnels has a connection manager too, for which a whole tunnel is one request. In a mesh with ambient mode,
	// sidecars also have this listener.
	atTunnels  = patchScope{context: "SIDECAR_INBOUND", listener: "connect_terminate"}
	atWaypoint = patchScope{context: "SIDECAR_INBOUND", listener: "main_internal"}
)

// tunnelNotes returns the entries that note the pod at the other end of a tunnel, and change nothing without a tunnel.
// The internal connection has neither a certificate nor a direct IP address.
func (c *chain) tunnelNotes() []string {
	entries := []string{clientNote.overwrite("%FILTER_STATE(envoy.filters.listener.original_dst.remote_ip:FIELD:ip)%")}
	if c.uses(match.MTLSIdentity) {
		entries = append(entries, identityNote.write("%FILTER_STATE(io.istio.peer_principal:PLAIN)%"))
	}
	return entries
}

func (w *Waypoints) selection() (namespace, lines string) {
	kind, name := "Gateway", w.Name
	if w.Name == "" {
		kind, name = "GatewayClass", "istio-waypoint"
	}
	return w.Namespace, fmt.Sprintf("targetRefs: [{group: gateway.networking.k8s.io, kind: %s, name: %s}]\n",
		kind, quote(name))
}

func (g *Generator) waypointResources(m Mesh, transport string) []envoyFilter {
	g.warn("waypoints are experimental, because Istio does not support EnvoyFilter there: " +
		"test your limits after each upgrade of Istio")
	if m.ServiceMTLS {
		g.warn("--service-mtls needs sidecars in the service's pods: it does not work with pods in ambient mode")
	} else {
		g.warn("waypoints call the service in plaintext: if its pods are in ambient mode, their port %d must be PERMISSIVE",
			g.cfg.Port)
	}
	c, name := g.newChain(), m.Name+"-waypoints"
	c.address, c.acceptsTunnels, c.isIstio = directAddress, true, true
	c.mayReplaceResolver = true
	return []envoyFilter{atWaypoint.replies(name, m.Waypoints, c), {
		comment: "Waypoints check the requests that pass them, except those to the rate limit service. Experimental.",
		name:    name, workloads: m.Waypoints, priority: filtersPriority,
		patches: slices.Concat(atWaypoint.patches(c, transport), g.serviceExemptions(m)),
	}}
}

// serviceExemptions returns the patches that keep a waypoint from checking the checks of other proxies. Its own calls
// go directly to the service's pods.
func (g *Generator) serviceExemptions(m Mesh) []string {
	service := g.servicePods(m)
	if service == nil {
		g.warn("%s is not NAME.NAMESPACE.svc.cluster.local: if the service has a waypoint, that must not get these filters",
			g.cfg.Host)
		return nil
	}
	host := strings.TrimSuffix(strings.ToLower(g.cfg.Host), ".")
	if strings.HasSuffix(host, ".svc") {
		host += ".cluster.local"
	}
	toService := atWaypoint
	toService.filterChain = fmt.Sprintf("inbound-vip|%d|http|%s", g.cfg.Port, host)
	if m.Waypoints.Name != "" && m.Waypoints.Namespace != service.Namespace {
		return toService.removals()
	}
	if m.Waypoints.Name != "" {
		g.warn("the waypoint is in the service's namespace, so it limits only requests to Services, and none to pod "+
			"addresses: to limit those, move the service out of %s", service.Namespace)
	}
	// The callers of a headless Service use pod addresses, and no patch can tell one pod from another.
	toPods := atWaypoint
	toPods.filterChain, toPods.proxyNamespace = "direct-http", service.Namespace
	return slices.Concat(toService.removals(), toPods.removals())
}
