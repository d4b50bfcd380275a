package main

import (
	"fmt"

	"github.com/alecthomas/kong"

	"github.com/honestlimit/ratelimit/internal/base/textfile"
	"github.com/honestlimit/ratelimit/internal/commands/generate"
)

type generateEnvoyGatewayCmd struct {
	generateFlags
	envoyVersionFlag

	Manifests  []string `arg:"" help:"Files with the Gateways and what belongs to them, in YAML or JSON. /dev/stdin reads a pipe."`
	Service    string   `env:"-" default:"ratelimit.ratelimit.svc.cluster.local:8081" help:"HOST:PORT of the rate limit service's headless Service."`
	Gateway    []string `env:"-" placeholder:"NAMESPACE/NAME" help:"Limit only these Gateways. Default: all in the files."`
	NameScheme *string  `env:"-" enum:"v1,v2,both" placeholder:"v1|v2|both" help:"How Envoy Gateway names listeners: v2 with its flag XDSNameSchemeV2, and both while that changes. Default: as in its ConfigMap."`
}

// Help implements kong.HelpProvider.
func (generateEnvoyGatewayCmd) Help() string {
	return `Generates an EnvoyPatchPolicy for each Gateway, which patches its HTTP, HTTPS and HTTP/3 listeners. Generate
again when those change. Envoy Gateway skips a patch that fails, so check the policy's status, and lint Envoy's
config dump.

  kubectl get gatewayclasses,gateways,listenersets,envoyproxies,clienttrafficpolicies,securitypolicies \
    -A -o yaml > gateways.yaml
  kubectl get backendtrafficpolicies,envoyextensionpolicies,envoypatchpolicies,httproutefilters \
    -A -o yaml > filters.yaml
  kubectl get configmap envoy-gateway-config -n envoy-gateway-system -o yaml > config.yaml
  ratelimit generate envoy-gateway --policies policies/ gateways.yaml filters.yaml config.yaml --output patch.yaml`
}

// Run prints the resources.
func (c *generateEnvoyGatewayCmd) Run(s *streams, line *kong.Context) error {
	if err := c.checkOutputIsNot(c.Manifests); err != nil {
		return err
	}
	return c.run(s, line, c.Service, generate.Config{Envoy: int(c.EnvoyVersion)}, c.write)
}

func (c *generateEnvoyGatewayCmd) write(g *generate.Generator) (string, error) {
	var manifests generate.Manifests
	for _, name := range c.Manifests {
		content, err := readManifests(name)
		if err != nil {
			return "", err
		}
		if err := manifests.Read(content); err != nil {
			return "", fmt.Errorf("%s: %w", name, err)
		}
	}
	var scheme generate.NameScheme
	if c.NameScheme != nil {
		scheme = generate.NameScheme(*c.NameScheme)
	}
	return g.EnvoyGateway(&manifests, scheme, c.Gateway)
}

func readManifests(name string) ([]byte, error) {
	const maxSize = 16 << 20
	content, err := textfile.Read(name, maxSize)
	if len(content) > maxSize {
		return nil, fmt.Errorf("%s is larger than %d MiB: split it", name, maxSize>>20)
	}
	return content, err
}
