package main

import (
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/honestlimit/ratelimit/internal/tools/generate"
)

type generateEnvoyCmd struct {
	generateFlags

	Service      string       `env:"-" required:"" placeholder:"HOST:PORT" help:"Where Envoy reaches the gRPC port of the service."`
	Into         string       `env:"-" placeholder:"FILE" help:"Print this Envoy configuration with the generated parts inserted. The file is not changed."`
	Listener     []string     `env:"-" placeholder:"NAME" help:"With --into, edit only the listeners with these names or ports."`
	EnvoyVersion minorVersion `env:"-" default:"1.40" help:"Oldest version of Envoy that gets the configuration."`
}

// Help implements kong.HelpProvider.
func (generateEnvoyCmd) Help() string {
	return `Generates the filters and the cluster for policies with match, per and cost. The service matches the
requests, so most edits of the policies need only a hot reload. The status page says when a proxy needs generating
again. Redirect the output to another file than that of --into.

  ratelimit generate envoy --policies policies/ --service ratelimit:8081 --into envoy.yaml > envoy.limited.yaml`
}

// Run prints the configuration.
func (c *generateEnvoyCmd) Run(s *streams) error {
	if c.Into == "" && len(c.Listener) > 0 {
		return &usageError{command: "generate envoy", err: errors.New("--listener: needs --into")}
	}
	return c.run(s, c.Service, int(c.EnvoyVersion), c.write)
}

func (c *generateEnvoyCmd) write(g *generate.Generator) (string, error) {
	const maxSize = 16 << 20
	if c.Into == "" {
		return g.Envoy(), nil
	}
	file, err := os.Open(c.Into)
	if err != nil {
		return "", fmt.Errorf("--into: %w", err)
	}
	defer file.Close()
	content, err := io.ReadAll(io.LimitReader(file, maxSize+1))
	if err != nil {
		return "", fmt.Errorf("--into: %w", err)
	}
	if len(content) > maxSize {
		return "", fmt.Errorf("%s is larger than %d MiB: leave out --into, and paste the output", c.Into, maxSize>>20)
	}
	text, err := g.Into(content, c.Listener)
	if err != nil {
		return "", fmt.Errorf("%s: %w", c.Into, err)
	}
	return text, nil
}
