package lint

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"
)

// envoyFilter is an Istio EnvoyFilter.
type envoyFilter struct {
	Metadata struct{ Name, Namespace, CreationTimestamp string }
	Spec     struct {
		Priority         int
		WorkloadSelector struct{ Labels map[string]any }
		TargetRefs       []struct{ Kind, Name string }
		ConfigPatches    []*patch
	}
}

// patch is one of the patches of an EnvoyFilter.
type patch struct {
	ApplyTo string
	Match   struct {
		Context  string
		Proxy    struct{ ProxyVersion string }
		Listener struct {
			Name        string
			PortNumber  json.Number
			FilterChain struct {
				Name, SNI, TransportProtocol string
				DestinationPort              json.Number
				Filter                       struct{ SubFilter struct{ Name string } }
			}
		}
		Cluster            struct{ Name string }
		RouteConfiguration struct {
			Vhost struct {
				Name  string
				Route struct{ Name string }
			}
		}
	}
	Patch struct {
		Operation string
		Value     map[string]any
	}

	of    *envoyFilter
	scope scope
	value proto.Message
}

// scope has the conditions under which a patch applies, such as "sni" or a label of the workload.
type scope map[string]string

// overlaps tells whether a filter chain can be in both scopes.
func (s scope) overlaps(other scope) bool { return maps.Equal(s.and(other), other.and(s)) }

// contains tells whether every filter chain of the other scope is in s.
func (s scope) contains(other scope) bool { return maps.Equal(other.and(s), other) }

func (s scope) and(other scope) scope {
	both := maps.Clone(s)
	maps.Copy(both, other)
	return both
}

func (s scope) String() string {
	name := cmp.Or(s["context"], "ANY")
	for _, key := range slices.Sorted(maps.Keys(s)) {
		if key != "context" {
			name += " " + key + "=" + s[key]
		}
	}
	return name
}

func (f *envoyFilter) scopeOf(p *patch) scope {
	l := p.Match.Listener
	s := scope{
		"context": p.Match.Context, "namespace": f.Metadata.Namespace, "proxy": p.Match.Proxy.ProxyVersion,
		"listener": l.Name, "port": cmp.Or(l.FilterChain.DestinationPort, l.PortNumber).String(),
		"chain": l.FilterChain.Name, "sni": l.FilterChain.SNI, "transport": l.FilterChain.TransportProtocol,
	}
	for name, value := range f.Spec.WorkloadSelector.Labels {
		s["label:"+name] = fmt.Sprint(value)
	}
	if len(f.Spec.TargetRefs) > 0 {
		s["targets"] = fmt.Sprint(f.Spec.TargetRefs)
	}
	everywhere := scope{"context": "ANY", "namespace": "istio-system"}
	maps.DeleteFunc(s, func(key, value string) bool { return value == "" || value == everywhere[key] })
	return s
}

func (c *config) addPatches(resource map[string]any) error {
	f := &envoyFilter{}
	text, err := json.Marshal(resource)
	if err == nil {
		err = json.Unmarshal(text, f)
	}
	for _, p := range f.Spec.ConfigPatches {
		if p == nil || patchable[p.ApplyTo] == nil {
			continue
		}
		p.of, p.scope, p.value = f, f.scopeOf(p), proto.Clone(patchable[p.ApplyTo])
		if p.Patch.Value != nil {
			err = errors.Join(err, istioDialect.decode(p.Patch.Value, p.value))
		}
		switch value := p.value.(type) {
		case *clusterv3.Cluster:
			unwrapGRPCChecks(value)
			if p.inserts() {
				c.clusters[value.GetName()] = value
			}
			c.addManifests(cmp.Or(value.GetName(), p.Match.Cluster.Name), value)
		case *corev3.TypedExtensionConfig:
			c.extensions[value.GetName()] = value.GetTypedConfig()
		case *listenerv3.Filter:
			if p.inserts() {
				c.addNetworkLimits(&listener{name: p.scope.String(), partial: true}, value)
			}
			c.patches = append(c.patches, p)
		default:
			c.patches = append(c.patches, p)
		}
	}
	return err
}

func (p *patch) merges() bool { return p.Patch.Operation == "MERGE" }

func (p *patch) removes() bool { return p.Patch.Operation == "REMOVE" }

func (p *patch) inserts() bool { return !p.merges() && !p.removes() && p.Patch.Operation != "REPLACE" }

// addsLimiter tells whether p may add a ratelimit filter.
func (p *patch) addsLimiter() bool {
	f, _ := p.value.(*hcmv3.HttpFilter)
	return !p.merges() && (isRateLimit(f) || awaitsRateLimit(f))
}

// comparePatches is the order in which Istio applies patches. It merges into filters after it has inserted all of
// them. Resources that are not yet created keep the order of the files.
func comparePatches(a, b *patch) int {
	last := func(x, y bool) int { return map[bool]int{true: 1}[x] - map[bool]int{true: 1}[y] }
	x, y := a.of.Metadata, b.of.Metadata
	order := cmp.Or(
		last(a.merges(), b.merges()), cmp.Compare(a.of.Spec.Priority, b.of.Spec.Priority),
		last(a.scope["namespace"] != "", b.scope["namespace"] != ""),
		last(x.CreationTimestamp == "", y.CreationTimestamp == ""), cmp.Compare(x.CreationTimestamp, y.CreationTimestamp),
	)
	if order == 0 && x.CreationTimestamp != "" {
		return cmp.Compare(x.Name, y.Name)
	}
	return order
}

// chains returns the scopes with a ratelimit filter or a generated one, narrowed to those whose routes are patched.
func (c *config) chains() map[string]scope {
	all := map[string]scope{}
	for _, limiter := range c.patches {
		f, _ := limiter.value.(*hcmv3.HttpFilter)
		if !limiter.addsLimiter() && !isGenerated(f) {
			continue
		}
		narrowed := false
		for _, p := range c.patches {
			isRouting := p.ApplyTo == "VIRTUAL_HOST" || strings.Contains(p.ApplyTo, "ROUTE")
			if s := limiter.scope.and(p.scope); p.scope.overlaps(limiter.scope) && (isRouting || p.anchor() == f.GetName()) {
				all[s.String()], narrowed = s, narrowed || isRouting
			}
		}
		if !narrowed {
			all[limiter.scope.String()] = limiter.scope
		}
	}
	return all
}

func (p *patch) anchor() string { return p.Match.Listener.FilterChain.Filter.SubFilter.Name }

// applies tells whether a patch is part of a filter chain. Two selectors with different labels may or may not select
// the same workload. They are assumed to, unless that would add a second ratelimit filter or change a filter.
func (c *config) applies(p *patch, s scope) bool {
	host, _, _ := strings.Cut(p.Match.RouteConfiguration.Vhost.Name, ":")
	hasOwnChain := func(other *patch) bool { return other.addsLimiter() && other.scope["sni"] == host }
	f, _ := p.value.(*hcmv3.HttpFilter)
	switch isWaypoint := s["context"] == "SIDECAR_INBOUND" && s["targets"] != ""; {
	case isWaypoint && p.scope["targets"] == "": // A waypoint ignores resources without targetRefs.
		return false
	case host != "" && s["sni"] != "" && s["sni"] != host && slices.ContainsFunc(c.patches, hasOwnChain):
		return false
	case p.addsLimiter() || isGenerated(f) || p.ApplyTo == "HTTP_FILTER" && !p.inserts():
		return p.scope.contains(s)
	default:
		return p.scope.overlaps(s)
	}
}

// istioFilters are the filters of Istio itself beside which patches insert theirs, in their order.
var istioFilters = []string{
	"istio.metadata_exchange", jwtFilter, "envoy.filters.http.rbac", "envoy.filters.http.grpc_stats",
	"envoy.filters.http.fault", "envoy.filters.http.cors", "istio.stats", "envoy.filters.http.router",
}

// assemblePatches makes a listener of each filter chain, with the filters and routes that the patches add there.
func (c *config) assemblePatches() (err error) {
	slices.SortStableFunc(c.patches, comparePatches)
	chains := c.chains()
	for _, name := range slices.Sorted(maps.Keys(chains)) {
		m, routes := &hcmv3.HttpConnectionManager{}, &routev3.RouteConfiguration{}
		for _, filter := range istioFilters {
			m.HttpFilters = append(m.HttpFilters, &hcmv3.HttpFilter{Name: filter})
		}
		for _, p := range c.patches {
			if c.applies(p, chains[name]) {
				err = errors.Join(err, c.apply(p, m, routes))
			}
		}
		m.RouteSpecifier = &hcmv3.HttpConnectionManager_RouteConfig{RouteConfig: withOtherRoutes(routes)}
		c.listeners = append(c.listeners, &listener{
			name: name, manager: m, mesh: true, partial: true, inbound: chains[name]["context"] == "SIDECAR_INBOUND",
		})
	}
	return err
}

func (c *config) apply(p *patch, m *hcmv3.HttpConnectionManager, routes *routev3.RouteConfiguration) error {
	vhost := p.Match.RouteConfiguration.Vhost
	switch value := proto.Clone(p.value).(type) {
	case *hcmv3.HttpFilter:
		if p.merges() {
			return mergeFilter(m, p.anchor(), value)
		}
		m.HttpFilters = c.patchFilters(m.GetHttpFilters(), p, value)
	case *listenerv3.Filter:
		if p.merges() && value.GetTypedConfig().MessageIs(m) {
			return anypb.UnmarshalTo(value.GetTypedConfig(), m, proto.UnmarshalOptions{Merge: true})
		}
	case *routev3.RouteConfiguration:
		proto.Merge(routes, value)
	case *routev3.VirtualHost:
		proto.Merge(hostOf(routes, cmp.Or(vhost.Name, value.GetName())), value)
	case *routev3.Route:
		if value.Name = cmp.Or(value.GetName(), vhost.Route.Name); value.Action == nil {
			value.Action = &routev3.Route_Route{Route: &routev3.RouteAction{}}
		}
		host := hostOf(routes, vhost.Name)
		same := func(r *routev3.Route) bool { return r.GetName() == value.GetName() }
		switch i := slices.IndexFunc(host.GetRoutes(), same); {
		case p.removes():
			host.Routes = slices.DeleteFunc(host.Routes, same)
		case p.merges() && i >= 0:
			proto.Merge(host.GetRoutes()[i], value)
		default:
			host.Routes = append(host.Routes, value)
		}
	}
	return nil
}

func (c *config) patchFilters(filters []*hcmv3.HttpFilter, p *patch, f *hcmv3.HttpFilter) []*hcmv3.HttpFilter {
	isAnchor := func(f *hcmv3.HttpFilter) bool { return p.anchor() != "" && f.GetName() == p.anchor() }
	addsAnchor := func(other *patch) bool {
		added, _ := other.value.(*hcmv3.HttpFilter)
		return other != p && other.inserts() && isAnchor(added)
	}
	switch i, operation := slices.IndexFunc(filters, isAnchor), p.Patch.Operation; {
	case p.removes():
		return slices.DeleteFunc(filters, isAnchor)
	case operation == "INSERT_FIRST" || operation == "INSERT_BEFORE" && p.anchor() == "":
		return slices.Insert(filters, 0, f)
	case i < 0 && slices.ContainsFunc(c.patches, addsAnchor):
		return filters // Istio skips a patch whose anchor is inserted later.
	case i < 0 || operation == "ADD":
		return slices.Insert(filters, max(0, len(filters)-1), f)
	case !p.inserts():
		return slices.Replace(filters, i, i+1, f)
	case operation == "INSERT_AFTER":
		return slices.Insert(filters, i+1, f)
	default:
		return slices.Insert(filters, i, f)
	}
}

func mergeFilter(m *hcmv3.HttpConnectionManager, name string, from *hcmv3.HttpFilter) error {
	for _, f := range m.GetHttpFilters() {
		switch config := f.GetTypedConfig(); {
		case f.GetName() != cmp.Or(name, from.GetName()) || from.GetTypedConfig() == nil:
		case config.GetTypeUrl() != from.GetTypedConfig().GetTypeUrl():
			f.ConfigType = from.GetConfigType()
		default:
			if err := mergeConfig(config, from.GetTypedConfig()); err != nil {
				return fmt.Errorf("merge into filter %s: %w", f.GetName(), err)
			}
		}
	}
	return nil
}

func mergeConfig(config, from *anypb.Any) error {
	merged, err := config.UnmarshalNew()
	part, partErr := from.UnmarshalNew()
	if err != nil || partErr != nil {
		return errors.Join(err, partErr)
	}
	for field := range part.ProtoReflect().Range {
		if m := field.Message(); m != nil && m.Name() == "Duration" { // Istio replaces a duration as a whole.
			merged.ProtoReflect().Clear(field)
		}
	}
	proto.Merge(merged, part)
	return config.MarshalFrom(merged)
}

// hostOf returns the virtual host with a name. The one without a name stands for all.
func hostOf(routes *routev3.RouteConfiguration, name string) *routev3.VirtualHost {
	for _, h := range routes.GetVirtualHosts() {
		if h.GetName() == name {
			return h
		}
	}
	h := &routev3.VirtualHost{Name: name}
	routes.VirtualHosts = append(routes.VirtualHosts, h)
	return h
}

// withOtherRoutes adds to every virtual host what applies to all of them, and a route that stands for those that no
// patch names.
func withOtherRoutes(routes *routev3.RouteConfiguration) *routev3.RouteConfiguration {
	all := hostOf(routes, "")
	for i, h := range routes.GetVirtualHosts() {
		if h != all {
			merged := proto.CloneOf(all)
			proto.Merge(merged, h)
			routes.VirtualHosts[i] = merged
		}
	}
	for _, h := range routes.GetVirtualHosts() {
		h.Routes = append(h.Routes, &routev3.Route{Action: &routev3.Route_Route{Route: &routev3.RouteAction{}}})
	}
	return routes
}
