package main

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"maps"
	"regexp"
	"slices"

	"github.com/alecthomas/kong"

	"github.com/honestlimit/ratelimit/internal/commands/generate"
)

type generateIstioCmd struct {
	generateFlags

	Proxies      string       `env:"-" default:"gateways" enum:"gateways,sidecars,both,waypoints" help:"Which proxies enforce the policies: gateways, sidecars, both of them, or waypoints (experimental)."`
	IstioVersion minorVersion `env:"-" default:"1.28" help:"Version of the oldest Istio proxy that gets the configuration. From 1.30 on, fail-open policies cost the proxy less."`
	Name         dnsName      `env:"-" default:"ratelimit" help:"Name of the gateways' EnvoyFilter, and prefix of the others."`
	TrustDomain  dnsName      `env:"-" default:"cluster.local" help:"Trust domain of the mesh."`

	Service       string            `env:"-" default:"ratelimit.ratelimit.svc.cluster.local:8081" help:"HOST:PORT of the rate limit service's headless Service."`
	ServiceLabels map[string]string `env:"-" mapsep:"," help:"Labels of the service's pods, whose sidecars are exempt. Default: app=NAME, with the name of the Service."`
	ServiceMTLS   bool              `env:"-" name:"service-mtls" help:"Call the service over Istio's mTLS. Set it if the service's pods have sidecars."`

	GatewayNamespace      dnsName           `env:"-" default:"istio-system" help:"Namespace of the gateway's pods."`
	GatewayLabels         map[string]string `env:"-" mapsep:"," default:"istio=ingressgateway" help:"Labels of the gateway's pods."`
	GatewayServiceAccount []dnsName         `env:"-" default:"istio-ingressgateway-service-account" help:"Service accounts of those pods. With --proxies both, sidecars do not count their requests again."`

	SidecarNamespace dnsName           `env:"-" default:"istio-system" help:"Namespace of the pods whose sidecars enforce the policies. Istio's root namespace means all."`
	SidecarLabels    map[string]string `env:"-" mapsep:"," help:"Labels of those pods. Default: all pods."`

	Waypoint      *waypointName `env:"-" placeholder:"NAMESPACE/NAME" help:"The Gateway of the one waypoint that enforces the policies. Default: all waypoints."`
	RootNamespace dnsName       `env:"-" default:"istio-system" help:"Istio's root namespace, where the resources for all waypoints must be."`
}

// Run prints the resources.
func (c *generateIstioCmd) Run(s *streams, line *kong.Context) error {
	if err := c.checkSelectors(); err != nil {
		return &usageError{command: "generate istio", err: err}
	}
	warnOfDroppedSelectors(s.err, line)
	m := generate.Mesh{
		Name: string(c.Name), TrustDomain: string(c.TrustDomain), ServiceLabels: c.ServiceLabels, ServiceMTLS: c.ServiceMTLS,
	}
	if c.Proxies == "gateways" || c.Proxies == "both" {
		m.Gateways = &generate.Workloads{Namespace: string(c.GatewayNamespace), Labels: c.GatewayLabels}
	}
	if c.Proxies == "sidecars" || c.Proxies == "both" {
		m.Sidecars = &generate.Workloads{Namespace: string(c.SidecarNamespace), Labels: c.SidecarLabels}
	}
	if c.Proxies == "waypoints" {
		m.Waypoints = &generate.Waypoints{Namespace: string(c.RootNamespace)}
		if c.Waypoint != nil {
			m.Waypoints = &generate.Waypoints{Namespace: string(c.Waypoint.namespace), Name: string(c.Waypoint.name)}
		}
	}
	for _, account := range c.GatewayServiceAccount {
		m.GatewayAccounts = append(m.GatewayAccounts, string(account))
	}
	envoy := int(c.IstioVersion) + generate.IstioBehind
	write := func(g *generate.Generator) (string, error) { return g.Istio(m) }
	return c.run(s, line, c.Service, generate.Config{Envoy: envoy}, write)
}

// checkSelectors rejects flags that would leave the user with other proxies than they have selected.
func (c *generateIstioCmd) checkSelectors() error {
	const defaultNamespace = "istio-system"
	selectsGateways := c.GatewayNamespace != defaultNamespace ||
		!maps.Equal(c.GatewayLabels, map[string]string{"istio": "ingressgateway"})
	selectsSidecars := c.SidecarNamespace != defaultNamespace || len(c.SidecarLabels) > 0
	selectsWaypoints := c.RootNamespace != defaultNamespace || c.Waypoint != nil
	switch isForWaypoints := c.Proxies == "waypoints"; {
	case isForWaypoints && (selectsGateways || selectsSidecars):
		return errors.New("the --gateway and --sidecar flags select no waypoint: use --waypoint NAMESPACE/NAME")
	case isForWaypoints && len(c.ServiceLabels) > 0:
		return errors.New("waypoints cannot exempt pods by --service-labels: name their Service in --service instead")
	case !isForWaypoints && selectsWaypoints:
		return errors.New("--waypoint and --root-namespace need --proxies waypoints")
	case c.Proxies == "gateways" && selectsSidecars:
		return errors.New("--sidecar-namespace and --sidecar-labels need --proxies sidecars or --proxies both")
	default:
		return nil
	}
}

// warnOfDroppedSelectors names a flag that selects one thing, but was given twice. Only its last value counts.
func warnOfDroppedSelectors(out io.Writer, line *kong.Context) {
	given := map[string]int{}
	for _, part := range line.Path {
		if part.Flag == nil {
			continue
		}
		name := part.Flag.Name
		given[name]++
		if given[name] == 2 && slices.Contains([]string{"gateway-namespace", "sidecar-namespace", "waypoint"}, name) {
			fmt.Fprintf(out, "warning: only the last --%s gets limits: run the command once for each\n", name)
		}
	}
}

// waypointName is a flag like shop/waypoint.
type waypointName struct{ namespace, name dnsName }

// UnmarshalText implements encoding.TextUnmarshaler.
func (w *waypointName) UnmarshalText(text []byte) error {
	namespace, name, _ := bytes.Cut(text, []byte("/"))
	if w.namespace.UnmarshalText(namespace) != nil || w.name.UnmarshalText(name) != nil {
		return fmt.Errorf("%q must be NAMESPACE/NAME, as kubectl get gateways.gateway.networking.k8s.io -A lists them", text)
	}
	return nil
}

// dnsName is a flag that names a Kubernetes object or a trust domain.
type dnsName string

// UnmarshalText implements encoding.TextUnmarshaler.
func (n *dnsName) UnmarshalText(text []byte) error {
	if !regexp.MustCompile(`^[a-z0-9]([a-z0-9.-]*[a-z0-9])?$`).Match(text) {
		return fmt.Errorf("%q must be a name of lower-case letters, digits, dots and hyphens", text)
	}
	*n = dnsName(text)
	return nil
}
