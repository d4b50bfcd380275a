package generate

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
)

// NameScheme says how Envoy Gateway names the listeners of Envoy. It makes one for each port, and another for HTTP/3.
type NameScheme string

// The schemes.
const (
	// NamesV1 is NAMESPACE/GATEWAY/LISTENER, after the first valid listener on the port.
	NamesV1 NameScheme = "v1"
	// NamesV2 is tcp-PORT, with the runtime flag XDSNameSchemeV2.
	NamesV2 NameScheme = "v2"
	// BothNames keeps the limits in force while the scheme changes.
	BothNames NameScheme = "both"
)

func (g *Generator) nameScheme(m *Manifests) NameScheme {
	const flag = "XDSNameSchemeV2"
	config := m.config()
	switch {
	case config == nil:
		g.warn("assuming that %s is off: also pass the ConfigMap envoy-gateway-config, or --name-scheme", flag)
	case slices.Contains(config.RuntimeFlags.Enabled, flag) && !slices.Contains(config.RuntimeFlags.Disabled, flag):
		return NamesV2
	}
	return NamesV1
}

// fleet is the Gateways that share their Envoys.
type fleet struct {
	// target is the Gateway, or the GatewayClass that merges several.
	target *object
	// namespace is that of the EnvoyPatchPolicy.
	namespace string
	gateways  []*object
}

// fleets returns those of the Gateways with these ids, or of all.
func (g *Generator) fleets(m *Manifests, ids []string) (all []*fleet, err error) {
	if config := m.config(); config != nil && !config.ExtensionAPIs.AllowsPatches {
		g.mistakeIf(true, "Envoy Gateway ignores the output, so nothing is limited: "+
			"set extensionApis.enableEnvoyPatchPolicy to true in its configuration")
	}
	for _, gateway := range m.ofKind("Gateway") {
		if f := g.fleetOf(m, gateway); f != nil {
			all = append(all, f)
		}
	}
	all = merged(all, func(f *fleet) any { return f.target.String() },
		func(into, f *fleet) { into.gateways = append(into.gateways, f.gateways...) })
	for _, id := range ids {
		if !slices.ContainsFunc(all, func(f *fleet) bool { return f.has(id) }) {
			return nil, fmt.Errorf("the manifests have no Gateway %q of Envoy Gateway: name it as NAMESPACE/NAME", id)
		}
	}
	if all == nil {
		return nil, errors.New("the manifests have no Gateway of Envoy Gateway: pass the output of kubectl get -o yaml")
	}
	if ids == nil {
		return all, nil
	}
	all = filtered(all, func(f *fleet) bool { return slices.ContainsFunc(ids, f.has) })
	for _, f := range all {
		for _, gateway := range filtered(f.gateways, func(o *object) bool { return !slices.Contains(ids, o.id()) }) {
			g.warn("%v gets the limits too, because its GatewayClass merges Gateways", gateway)
		}
	}
	return all, nil
}

func (f *fleet) has(id string) bool {
	return slices.ContainsFunc(f.gateways, func(o *object) bool { return o.id() == id })
}

// fleetOf returns a fleet with only this Gateway, nil if that has another controller.
func (g *Generator) fleetOf(m *Manifests, gateway *object) *fleet {
	if gateway.Metadata.Namespace == "" {
		g.warn("assuming that the Gateway %s is in the namespace default", gateway.Metadata.Name)
	}
	own := &fleet{target: gateway, namespace: gateway.namespace(), gateways: []*object{gateway}}
	class, config := m.find("GatewayClass", "", gateway.Spec.Class), cmp.Or(m.config(), &object{})
	if class == nil {
		g.warn("assuming that the GatewayClass %s does not merge Gateways: also pass it", gateway.Spec.Class)
		return own
	}
	if class.Spec.Controller != cmp.Or(config.Gateway.Controller, envoyGatewayAPI+"/gatewayclass-controller") {
		g.warn("%v gets no limits: its controller is %s", gateway, class.Spec.Controller)
		return nil
	}
	// Any namespace would do for a class, but a later run has to choose the same.
	merges, namespace := config.EnvoyProxy.Merges, "envoy-gateway-system"
	if ref := class.Spec.Parameters; ref != nil {
		if proxy := m.find("EnvoyProxy", ref.Namespace, ref.Name); proxy != nil {
			merges, namespace = cmp.Or(proxy.Spec.Merges, merges), proxy.namespace()
		} else {
			g.warn("assuming that the EnvoyProxy %s does not set mergeGateways: also pass it", ref.Name)
		}
	}
	if merges != nil && *merges {
		return &fleet{target: class, namespace: namespace, gateways: own.gateways}
	}
	return own
}

// section is an HTTP or HTTPS listener of a Gateway.
type section struct {
	name     string // in NamesV1
	isValid  bool
	hasHTTP3 bool
}

// listenerNames returns the names of Envoy's HTTP listeners.
func (g *Generator) listenerNames(m *Manifests, f *fleet, scheme NameScheme) (names []string) {
	ports := map[int][]section{}
	for _, gateway := range f.gateways {
		for _, owner := range append([]*object{gateway}, m.listenerSets(gateway)...) {
			g.addSections(ports, m, gateway, owner)
		}
	}
	for _, port := range slices.Sorted(maps.Keys(ports)) {
		sections := ports[port]
		add := func(tcp, quic string) {
			names = append(names, tcp)
			if slices.ContainsFunc(sections, func(s section) bool { return s.hasHTTP3 }) {
				names = append(names, quic)
			}
		}
		if scheme != NamesV1 {
			add(fmt.Sprint("tcp-", port), fmt.Sprint("udp-", port))
		}
		if scheme == NamesV2 {
			continue
		}
		for _, s := range sections { // An invalid one gives its name to the port as soon as it is mended.
			add(s.name, s.name+"-quic")
			if s.isValid {
				break
			}
		}
		if len(sections) > 1 && scheme == NamesV1 {
			g.warn("port %d loses its limits if the listener %s is removed or becomes invalid: "+
				"enable XDSNameSchemeV2 in Envoy Gateway, which names ports", port, sections[0].name)
		}
	}
	return names
}

// addSections adds the listeners of owner, which is the Gateway or one of its ListenerSets.
func (g *Generator) addSections(ports map[int][]section, m *Manifests, gateway, owner *object) {
	prefix := gateway.id() + "/"
	if owner != gateway {
		prefix += owner.id() + "/"
	}
	for _, l := range owner.Spec.Listeners {
		if l.Protocol != "HTTP" && l.Protocol != "HTTPS" {
			g.warn("the listener %s gets no limits: its protocol is %s", prefix+l.Name, l.Protocol)
			continue
		}
		s := section{name: prefix + l.Name, isValid: !owner.rejects(l.Name)}
		clientPolicies := m.listenerPolicies("ClientTrafficPolicy", gateway, owner, l.Name)
		s.hasHTTP3 = l.Protocol == "HTTPS" && hasHTTP3(clientPolicies)
		g.warnOfGatewayWindows(gateway, clientPolicies)
		if !s.isValid {
			g.warn("the listener %s is not programmed: until it is, the EnvoyPatchPolicy may report that it is missing", s.name)
		}
		ports[l.Port] = append(ports[l.Port], s)
	}
}

// rejects tells whether the status of a Gateway or a ListenerSet says that Envoy does not get one of its listeners.
func (o *object) rejects(name string) bool {
	for _, l := range o.Status.Listeners {
		for _, c := range l.Conditions {
			if l.Name == name && c.Type == "Programmed" {
				return c.Status != "True"
			}
		}
	}
	return false
}

func (m *Manifests) listenerSets(gateway *object) []*object {
	from := cmp.Or(gateway.Spec.AllowedListeners.Namespaces.From, "None")
	return filtered(m.ofKind("ListenerSet"), func(set *object) bool {
		isAllowed := from != "None" && (from != "Same" || set.namespace() == gateway.namespace())
		return isAllowed && cmp.Or(set.Spec.Parent.Namespace, set.namespace())+"/"+set.Spec.Parent.Name == gateway.id()
	})
}

// hasHTTP3 asks all the ClientTrafficPolicies of a listener. Envoy Gateway applies only one of them, but a
// needless patch shows in the status, and a missing one does not.
func hasHTTP3(clientPolicies []*object) bool {
	enables := func(p *object) bool { return p.Spec.HTTP3 != nil && p.Spec.TLS.ClientValidation == nil }
	return slices.ContainsFunc(clientPolicies, enables)
}

// listenerPolicies returns the most specific policies of a kind that a listener has, the oldest first.
func (m *Manifests) listenerPolicies(kind string, gateway, owner *object, name string) []*object {
	for _, level := range []struct {
		target  *object
		section string
	}{{owner, name}, {owner, ""}, {gateway, ""}} {
		isAttached := func(p *object) bool { return p.targets(level.target, level.section) }
		if policies := filtered(m.ofKind(kind), isAttached); len(policies) > 0 {
			return policies
		}
	}
	return nil
}
