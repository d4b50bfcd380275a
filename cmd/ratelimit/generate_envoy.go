package main

import "github.com/honestlimit/ratelimit/internal/tools/generate"

type generateEnvoyCmd struct {
	generateFlags

	Service      string       `env:"-" required:"" placeholder:"HOST:PORT" help:"Where Envoy reaches the gRPC port of the service."`
	EnvoyVersion minorVersion `env:"-" default:"1.40" help:"Oldest version of Envoy that gets the configuration."`
}

// Run prints the configuration.
func (c *generateEnvoyCmd) Run(s *streams) error {
	return c.run(s, c.Service, int(c.EnvoyVersion), func(g *generate.Generator) (string, error) { return g.Envoy(), nil })
}
