package main

import (
	"errors"
	"fmt"
	"regexp"

	"github.com/honestlimit/ratelimit/internal/tools/generate"
)

type generateIstioCmd struct {
	generateFlags

	Proxies      string       `env:"-" default:"gateways" enum:"gateways,sidecars,both" help:"Which proxies enforce the policies: gateways, sidecars or both."`
	IstioVersion minorVersion `env:"-" default:"1.30" help:"Version of the oldest Istio proxy that gets the configuration."`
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
}

// Run prints the resources.
func (c *generateIstioCmd) Run(s *streams) error {
	if c.Proxies == "gateways" && (len(c.SidecarLabels) > 0 || c.SidecarNamespace != "istio-system") {
		return &usageError{
			command: "generate istio",
			err:     errors.New("--sidecar-namespace and --sidecar-labels need --proxies sidecars or --proxies both"),
		}
	}
	m := generate.Mesh{
		Name: string(c.Name), TrustDomain: string(c.TrustDomain), ServiceLabels: c.ServiceLabels, ServiceMTLS: c.ServiceMTLS,
	}
	if c.Proxies != "sidecars" {
		m.Gateways = &generate.Workloads{Namespace: string(c.GatewayNamespace), Labels: c.GatewayLabels}
	}
	if c.Proxies != "gateways" {
		m.Sidecars = &generate.Workloads{Namespace: string(c.SidecarNamespace), Labels: c.SidecarLabels}
	}
	for _, account := range c.GatewayServiceAccount {
		m.GatewayAccounts = append(m.GatewayAccounts, string(account))
	}
	envoy := int(c.IstioVersion) + generate.IstioBehind
	return c.run(s, c.Service, envoy, func(g *generate.Generator) (string, error) { return g.Istio(m) })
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
