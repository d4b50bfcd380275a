package generate

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/honestlimit/ratelimit/internal/commands/envoyconf"
	"github.com/honestlimit/ratelimit/internal/commands/report"
	"github.com/honestlimit/ratelimit/internal/policy/match"
	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// IstioBehind is the minor version of an Envoy minus that of the Istio that ships it.
const IstioBehind = 8

// Mesh says which proxies of an Istio mesh enforce the policies.
type Mesh struct {
	// Name is that of the gateways' EnvoyFilter, and begins the names of the others.
	Name string
	// Gateways and Sidecars are nil if they do not enforce the policies.
	Gateways, Sidecars *Workloads
	// Waypoints is nil likewise. They do not recognize a gateway, so they charge what it has charged.
	Waypoints *Waypoints
	// GatewayAccounts are the service accounts of the Gateways, in their namespace.
	GatewayAccounts []string
	TrustDomain     string
	// ServiceLabels select the pods of the rate limit service. The default is app=NAME, as in the Helm chart.
	ServiceLabels map[string]string
	// ServiceMTLS makes the proxies use Istio's mTLS to the service, whose pods must then have sidecars.
	ServiceMTLS bool
}

// Workloads are the pods of a namespace that have all the labels. Istio's root namespace stands for all namespaces.
type Workloads struct {
	Namespace string
	Labels    map[string]string
}

// selector chooses the proxies of an EnvoyFilter.
type selector interface {
	// selection returns the namespace of the resource, and the lines of its spec that choose.
	selection() (namespace, lines string)
}

func (w *Workloads) selection() (namespace, lines string) {
	var labels []string
	for _, key := range slices.Sorted(maps.Keys(w.Labels)) {
		labels = append(labels, quote(key)+": "+quote(w.Labels[key]))
	}
	if labels == nil {
		return w.Namespace, ""
	}
	return w.Namespace, "workloadSelector: {labels: {" + strings.Join(labels, ", ") + "}}\n"
}

// patchScope is where a patch of an EnvoyFilter applies. An empty field stands for all.
type patchScope struct {
	context, proxyNamespace, listener, filterChain string
}

var (
	atGateway = patchScope{context: "GATEWAY"}
	atSidecar = patchScope{context: "SIDECAR_INBOUND"}
)

// Istio applies EnvoyFilters by ascending priority, which is 0 by default, and then by their age.
const (
	// repliesPriority puts the reply mappers ahead of the user's. Envoy uses only the first that matches.
	repliesPriority = -1000
	// filtersPriority puts the filters around the user's, which may authenticate, set a key or change the path.
	filtersPriority = 1000
	// removalsPriority removes filters after they were inserted.
	removalsPriority = filtersPriority + 1
)

// envoyFilter is a resource of Istio.
type envoyFilter struct {
	comment, name string
	workloads     selector
	priority      int
	patches       []string
}

// Istio returns the EnvoyFilter resources, in the order in which they must be applied.
//
// They add a cluster of their own. The one that Istio makes of the service has no health checks, is ORIGINAL_DST in
// sidecars because the Service is headless, and is missing where a Sidecar resource narrows egress.
func (g *Generator) Istio(m Mesh) (string, error) {
	service, transport := g.servicePods(m), ""
	if m.ServiceMTLS {
		if service == nil {
			return "", errors.New("mTLS needs the namespace of the service: name it as NAME.NAMESPACE.svc.cluster.local")
		}
		transport = istioMTLS(m.identity(service.Namespace, ""))
	}
	gateway, sidecar := g.meshChains(m)
	var resources []envoyFilter
	if m.Sidecars != nil && service != nil {
		resources = append(resources, envoyFilter{
			comment: "If the rate limit service has sidecars, they must not call it: each check would need another check.",
			name:    m.Name + "-service", workloads: service, priority: removalsPriority, patches: atSidecar.removals(),
		})
	}
	if m.Gateways != nil {
		resources = append(resources, atGateway.replies(m.Name, m.Gateways, gateway), envoyFilter{
			comment: "Gateways check the requests that enter the mesh.",
			name:    m.Name, workloads: m.Gateways, priority: filtersPriority, patches: atGateway.patches(gateway, transport),
		})
	}
	if m.Sidecars != nil {
		name := m.Name + "-sidecars"
		resources = append(resources, atSidecar.replies(name, m.Sidecars, sidecar), envoyFilter{
			comment: "Sidecars check the requests that their pods receive. A tunnel of ambient mode is not a request.",
			name:    name, workloads: m.Sidecars, priority: filtersPriority,
			patches: slices.Concat(atSidecar.patches(sidecar, transport), atTunnels.removals()),
		})
	}
	if m.Waypoints != nil {
		resources = append(resources, g.waypointResources(m, transport)...)
	}
	g.warnOfMesh(m)
	return g.istioText(resources)
}

func (g *Generator) istioText(resources []envoyFilter) (string, error) {
	if g.cfg.OnlyClusters { // In a removal, the filters must go before their reply mappers do.
		slices.Reverse(resources)
	}
	texts := make([]string, len(resources))
	for i, r := range resources {
		texts[i] = r.String()
		if err := g.checkSize(r.name, texts[i]); err != nil {
			return "", err
		}
	}
	return fmt.Sprintf("# Generated by \"ratelimit generate istio\" for Istio 1.%d or newer. Do not edit.\n"+
		"# Nothing is limited behind a cache, and a signer or credential injector replaces the client's authorization.\n"+
		"# Insert such a filter before the router with a priority above %d, which puts it behind these.\n%s",
		g.cfg.Envoy-IstioBehind, filtersPriority, strings.Join(texts, "---\n")), nil
}

// checkSize warns of a resource that a plain kubectl apply rejects, because it copies it into an annotation as JSON.
func (g *Generator) checkSize(name, text string) error {
	const maxAnnotations = 255 << 10 // Kubernetes allows 256 KiB, of which kubectl needs a little for itself.
	var resource map[string]any
	if err := yaml.Unmarshal([]byte(text), &resource); err != nil {
		return fmt.Errorf("read the generated EnvoyFilter %s: %w", name, err)
	}
	compact, err := json.Marshal(resource)
	if len(compact) > maxAnnotations {
		g.warn("the EnvoyFilter %s has %d kB, which needs kubectl apply --server-side; by default, etcd stores 1,500 kB",
			name, len(compact)/1000)
	}
	return err
}

// meshChains divides the rules so that none is charged at both a gateway and the sidecar behind it.
func (g *Generator) meshChains(m Mesh) (gateway, sidecar *chain) {
	gateway, sidecar = g.newChain(), g.newChain()
	gateway.isIstio, sidecar.isIstio = true, true
	gateway.mayReplaceResolver, sidecar.mayReplaceResolver = true, true
	sidecar.address, sidecar.acceptsTunnels, sidecar.send = directAddress, true, cmp.Or(g.cfg.Send, SendMatching)
	if m.Gateways == nil || m.Sidecars == nil {
		return gateway, sidecar
	}
	gateway.part = match.AtEdge
	gateway.rules = filtered(g.rules, func(r *policy.Policy) bool { return match.AtEdge.Has(r.Spec) })
	for _, account := range slices.Compact(slices.Sorted(slices.Values(m.GatewayAccounts))) {
		sidecar.gateways = append(sidecar.gateways, m.identity(m.Gateways.Namespace, account))
	}
	return gateway, sidecar
}

func (g *Generator) warnOfMesh(m Mesh) {
	c := g.newChain()
	c.warnOfChosenHeaders(nil)
	c.warnOfUnknownFilters()
	g.noteDenylistsOfUnknownProxy()
	g.warnOfLostExemptions("authorization", "a RequestAuthentication by default", "set forwardOriginalToken: true")
	if c.uses(match.Claim) {
		g.warn("jwt_claim needs a RequestAuthentication on every proxy that gets these filters")
		g.warnOfRejectedLogins()
	}
	if c.uses(match.MTLSIdentity) && m.Gateways != nil && m.Sidecars == nil {
		g.warn("at a gateway, mtls_identity needs client certificates (tls.mode: MUTUAL); sidecars know those of pods")
	}
	if m.Sidecars != nil && g.servicePods(m) == nil {
		g.warn("%s is not NAME.NAMESPACE.svc.cluster.local: if the service has sidecars, they must not get these filters",
			g.cfg.Host)
	}
	failsClosed := slices.ContainsFunc(g.rules, func(r *policy.Policy) bool { return fails(r, limit.FailClosed) })
	if m.Sidecars != nil && failsClosed {
		g.note("callers with outlierDetection eject a pod for the 503 of fail_closed. To prevent that, see %s",
			report.Docs+"install/istio.md#outlier-detection")
	}
}

// warnOfRejectedLogins is for proxies that are known to have a RequestAuthentication.
func (g *Generator) warnOfRejectedLogins() {
	for _, l := range envoyconf.AwaitingBeforeAuth(g.rules) {
		g.warn("%s does not count requests that a RequestAuthentication or AuthorizationPolicy rejects: %s",
			envoyconf.Locate(l.Policy), l.Remedy())
	}
}

func (m Mesh) identity(namespace, account string) string {
	return "spiffe://" + m.TrustDomain + "/ns/" + namespace + "/sa/" + account
}

var serviceHost = regexp.MustCompile(`^([a-z0-9-]+)\.([a-z0-9-]+)\.svc(\.|$)`)

// servicePods returns the pods of the rate limit service, or nil if its host is not that of a Kubernetes Service.
func (g *Generator) servicePods(m Mesh) *Workloads {
	parts := serviceHost.FindStringSubmatch(strings.ToLower(g.cfg.Host))
	if parts == nil {
		return nil
	}
	if len(m.ServiceLabels) == 0 {
		m.ServiceLabels = map[string]string{"app": parts[1]}
	}
	return &Workloads{Namespace: parts[2], Labels: m.ServiceLabels}
}

// String writes the resource as YAML.
func (f envoyFilter) String() string {
	namespace, selection := f.workloads.selection()
	spec := fmt.Sprintf("priority: %d\n%sconfigPatches:%s", f.priority, selection, cmp.Or(list(f.patches), " []"))
	return fmt.Sprintf(`# %s
apiVersion: networking.istio.io/v1alpha3
kind: EnvoyFilter
metadata:
  name: %s
  namespace: %s
spec:
  %s
`, f.comment, quote(f.name), quote(namespace), indent(spec))
}

// replies returns the resource with the reply mappers of a chain, whose filters are in the resource with that name.
func (at patchScope) replies(name string, w selector, c *chain) envoyFilter {
	manager := fmt.Sprintf(`typed_config:
  "@type": %sfilters.network.http_connection_manager.v3.HttpConnectionManager
  local_reply_config:
    mappers:%s`, extensions, indent(indent(list(c.mappers()))))
	resource := envoyFilter{
		comment: "Sets the statuses of " + name + ". It is apart so that it precedes the reply mappers of others.",
		name:    name + "-replies", workloads: w, priority: repliesPriority,
	}
	if !c.cfg.OnlyClusters {
		resource.patches = []string{at.patch("NETWORK_FILTER", at.inManager(), "MERGE", manager)}
	}
	return resource
}

// patches adds the clusters, with the transport socket to the service, and the filters of a chain.
func (at patchScope) patches(c *chain, transport string) []string {
	all := []string{
		at.patch("CLUSTER", "", "ADD", c.serviceCluster()+transport), at.patch("CLUSTER", "", "ADD", callsCluster),
	}
	if c.cfg.OnlyClusters {
		return all
	}
	f := c.filters()
	for _, text := range slices.Backward(slices.Concat(f.first, f.early)) {
		all = append(all, at.patch("HTTP_FILTER", at.inManager(), "INSERT_FIRST", text))
	}
	for _, text := range f.last {
		all = append(all, at.patch("HTTP_FILTER", at.inFilter("envoy.filters.http.router"), "INSERT_BEFORE", text))
	}
	return all
}

// removals removes the filters that can call the service or deny a request. It does not depend on the policies, so
// that the service stays reachable while the resources are updated one by one.
func (at patchScope) removals() (all []string) {
	for _, name := range []string{Name, Name + ".early"} {
		for _, outage := range []string{"", ".end", ".fail_closed", ".fail_open"} {
			all = append(all, at.patch("HTTP_FILTER", at.inFilter(name+outage), "REMOVE", ""))
		}
	}
	return all
}

// inManager returns the part of a match that selects the HTTP connection managers.
func (at patchScope) inManager() string {
	named := func(name string) string {
		if name == "" {
			return ""
		}
		return indent("\nname: " + quote(name))
	}
	return fmt.Sprintf(`
  listener:%s
    filterChain:%s
      filter:
        name: envoy.filters.network.http_connection_manager`,
		indent(named(at.listener)), indent(indent(named(at.filterChain))))
}

func (at patchScope) inFilter(name string) string {
	return at.inManager() + "\n        subFilter: {name: " + name + "}"
}

func (at patchScope) patch(applyTo, match, operation, value string) string {
	if at.proxyNamespace != "" {
		match = "\n  proxy: {metadata: {NAMESPACE: " + quote(at.proxyNamespace) + "}}" + match
	}
	if value != "" {
		value = indent("\nvalue:" + indent("\n"+value))
	}
	return fmt.Sprintf("applyTo: %s\nmatch:\n  context: %s%s\npatch:\n  operation: %s%s",
		applyTo, at.context, match, operation, value)
}

// istioMTLS returns the field of a cluster that connects to sidecars as Istio does, with the certificates of its agent.
func istioMTLS(identityPrefix string) string {
	const agent = `sds_config:
  resource_api_version: V3
  initial_fetch_timeout: 0s
  api_config_source:
    api_type: GRPC
    transport_api_version: V3
    set_node_on_first_message_only: true
    grpc_services: [{envoy_grpc: {cluster_name: sds-grpc}}]`
	source := strings.ReplaceAll(agent, "\n", "\n        ")
	return fmt.Sprintf(`
transport_socket:
  name: envoy.transport_sockets.tls
  typed_config:
    "@type": %stransport_sockets.tls.v3.UpstreamTlsContext
    common_tls_context:
      alpn_protocols: [istio-h2, istio, h2]
      tls_params: {tls_minimum_protocol_version: TLSv1_2, tls_maximum_protocol_version: TLSv1_3}
      tls_certificate_sds_secret_configs:
      - name: default
        %s
      combined_validation_context:
        default_validation_context:
          match_typed_subject_alt_names: [{san_type: URI, matcher: {prefix: %s}}]
        validation_context_sds_secret_config:
          name: ROOTCA
          %s`, extensions, source, quote(identityPrefix), indent(source))
}
