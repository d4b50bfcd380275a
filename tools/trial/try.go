package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"

	"github.com/honestlimit/ratelimit/test/lib/labtest"
	"github.com/honestlimit/ratelimit/test/lib/playground"
)

type tryCmd struct {
	Policies  string `help:"The file or directory that the service enforces." required:""`
	RateLimit string `help:"The service's program." name:"ratelimit" default:".cache/bin/ratelimit" type:"path"`
	Redis     bool   `help:"Keep the buckets in a Redis."`
	Dir       string `help:"Where keys, Envoy's configuration and logs go." default:".cache/try"`
}

// Run starts the playground and shows requests until ctx ends or a program dies.
func (c *tryCmd) Run(ctx context.Context, stdout io.Writer) error {
	envoy, err := labtest.EnvoyProgram(ctx)
	if err != nil {
		return err
	}
	starting, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	p, err := playground.Start(starting, playground.Config{
		Dir: c.Dir, Envoy: envoy, RateLimit: c.RateLimit, Policies: c.Policies, Redis: c.Redis,
		Warnings: stdout, AccessLog: stdout,
	})
	if err != nil {
		return err
	}
	for _, port := range slices.Sorted(maps.Keys(p.Addresses)) {
		if address := p.Addresses[port]; address != port.Usual() {
			fmt.Fprintf(stdout, "warning: port %d is in use: write %s in place of localhost:%[1]d\n", port, address)
		}
	}
	fmt.Fprintf(stdout, `
Envoy        http://%s
Status page  http://%s
A JWT        curl %s/jwt -d '{"sub":"alice"}'
Logs         %s, beside Envoy's configuration

Edits of %s are hot-reloaded. Restart if a policy needs a new header, claim or before_auth.
Send requests from another terminal, with curl 7.84 or later. They show below, and Ctrl-C stops everything.

`, p.Addresses[playground.Main], p.Addresses[playground.ServiceAdmin], p.Addresses[playground.Backend],
		c.Dir, c.Policies)
	return errors.Join(p.Wait(ctx), p.Stop())
}
