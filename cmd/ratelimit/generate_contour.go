package main

import (
	"fmt"
	"strings"

	"github.com/honestlimit/ratelimit/internal/commands/generate"
)

type generateContourCmd struct {
	sourceFlags

	ExtensionService namespacedName `env:"-" default:"ratelimit/ratelimit" help:"NAMESPACE/NAME of the ExtensionService that leads to the rate limit service."`
	LocalLimit       uint32         `env:"-" placeholder:"N" help:"Let requests pass while the service is down, up to N per second for each HTTPProxy in each Envoy. That limit always applies. Every policy must fail open."`
	NoAuth           bool           `env:"-" help:"Contour authenticates no request, neither with a JWT nor with an authorization server, so policies with before_auth hold."`
}

// Run prints the settings.
func (c *generateContourCmd) Run(s *streams) error {
	contour := generate.Contour{
		ExtensionService: string(c.ExtensionService), LocalLimit: c.LocalLimit, HasNoAuth: c.NoAuth,
	}
	return c.generate(s, generate.Config{}, func(g *generate.Generator) (string, error) { return g.Contour(contour) })
}

// namespacedName is a flag that names a Kubernetes object with its namespace.
type namespacedName string

// UnmarshalText implements encoding.TextUnmarshaler.
func (n *namespacedName) UnmarshalText(text []byte) error {
	namespace, name, _ := strings.Cut(string(text), "/")
	for _, part := range []string{namespace, name} {
		if new(dnsName).UnmarshalText([]byte(part)) != nil {
			return fmt.Errorf("%q must be NAMESPACE/NAME", text)
		}
	}
	*n = namespacedName(text)
	return nil
}
