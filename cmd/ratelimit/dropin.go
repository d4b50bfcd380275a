package main

import (
	"cmp"
	"fmt"
	"os"

	"github.com/alecthomas/kong"

	"github.com/honestlimit/ratelimit/internal/api/dropin"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// environment holds variables of this service that were translated from those of envoyproxy/ratelimit. They take
// precedence over the variables of the process, and flags take precedence over both. It is nil outside drop-in mode.
type environment map[string]string

// get is os.Getenv with the translated variables.
func (e environment) get(name string) string { return cmp.Or(e[name], os.Getenv(name)) }

// resolve is a kong.ResolverFunc. Kong calls it for each flag that is not on the command line.
func (e environment) resolve(_ *kong.Context, _ *kong.Path, flag *kong.Flag) (any, error) {
	for _, name := range flag.Envs {
		if value, ok := e[name]; ok {
			return value, nil
		}
	}
	return nil, nil
}

// readPeer has the flags say what the environment of envoyproxy/ratelimit says, if it is set. Without a command of this
// program, the service runs in its place. Other commands find Redis, the limits and the service where it would.
func (c *serveCmd) readPeer(parser *kong.Kong, command string) (environment, error) {
	if command == "serve" || !dropin.IsMeant(os.Environ()) {
		return nil, nil
	}
	peer, err := dropin.ReadEnvironment(os.Environ())
	if command == "" {
		if err != nil {
			return nil, err
		}
		c.peer = peer
	}
	env := environment(peer.Env)
	return env, kong.Resolvers(kong.ResolverFunc(env.resolve)).Apply(parser)
}

// limitFiles is how tools read limits: policy files, or those of envoyproxy/ratelimit as its variables want them read.
func limitFiles() dropin.Either {
	peer, _ := dropin.ReadEnvironment(os.Environ()) // What is wrong with other variables does not concern a tool.
	peer.Files.Beside = peer.Files.Beside && dropin.IsMeant(os.Environ())
	return dropin.Either{DropIn: peer.Files}
}

// loadLimits loads files for a tool, and prints the warnings that the service would log.
func loadLimits(s *streams, format policy.Format, paths []string) (*policy.Set, error) {
	set, err := policy.LoadAs(format, paths...)
	if err != nil {
		return nil, err
	}
	fmt.Fprint(s.err, loadingLines(s.err, set))
	return set, nil
}
