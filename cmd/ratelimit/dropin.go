package main

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/alecthomas/kong"

	"github.com/honestlimit/ratelimit/internal/api/dropin"
	"github.com/honestlimit/ratelimit/internal/base/variables"
	"github.com/honestlimit/ratelimit/internal/server"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// environment is what the variables of envoyproxy/ratelimit say. It is zero outside drop-in mode.
type environment struct {
	// values are the variables of this service that were translated from them. They take precedence over the variables
	// of the process, and flags take precedence over both.
	values map[string]string
	names  variables.Names
	err    error
}

// get is os.Getenv with the translated variables.
func (e environment) get(name string) string { return cmp.Or(e.values[name], os.Getenv(name)) }

// resolve is a kong.ResolverFunc. Kong calls it for each flag that is not on the command line.
func (e environment) resolve(_ *kong.Context, _ *kong.Path, flag *kong.Flag) (any, error) {
	for _, name := range flag.Envs {
		if value, ok := e.values[name]; ok {
			return value, nil
		}
	}
	return nil, nil
}

// readPeer has the flags say what the environment of envoyproxy/ratelimit says, if it is set. Without a command of this
// program, the service runs in its place. Other commands find Redis, the limits and the service where it would.
func (c *serveCmd) readPeer(parser *kong.Kong, command string) (environment, error) {
	if command == "serve" || !dropin.IsMeant(os.Environ()) {
		return environment{}, nil
	}
	peer, err := dropin.ReadEnvironment(os.Environ())
	if command == "" {
		if err != nil {
			return environment{}, err
		}
		c.peer = peer
	}
	peer.Variables.AddMissing(serveFlags(parser))
	env := environment{values: peer.Env, names: peer.Variables, err: err}
	return env, kong.Resolvers(kong.ResolverFunc(env.resolve)).Apply(parser)
}

// variables returns nil unless the service runs in drop-in mode.
func (c *serveCmd) variables() variables.Names {
	if c.peer == nil {
		return nil
	}
	return c.peer.Variables
}

// namesRedis tells whether url is the one from the variables of drop-in mode, which --redis can override.
func (e environment) namesRedis(url string) bool {
	return e.values != nil && url == e.values["RATELIMIT_REDIS"]
}

// checkRedisVariables returns the errors in the REDIS_ variables, unless --redis overrides their URL.
func (e environment) checkRedisVariables(url string) error {
	if err, isOfRedis := errors.AsType[dropin.RedisError](e.err); isOfRedis && e.namesRedis(url) {
		return err
	}
	return nil
}

// serveFlags returns the names of the flags of serve, with their dashes.
func serveFlags(parser *kong.Kong) (names []string) {
	serve := slices.IndexFunc(parser.Model.Children, func(n *kong.Node) bool { return n.Name == "serve" })
	for _, flag := range parser.Model.Children[serve].Flags {
		names = append(names, "--"+flag.Name)
	}
	return names
}

// ignoredFlags returns a warning if the arguments of drop-in mode have flags. envoyproxy/ratelimit ignores its
// arguments, so rejecting them would stop a deployment. It names only flags of serve, because any other word may be a
// secret.
func ignoredFlags(parser *kong.Kong, args []string, names variables.Names) []server.Warning {
	if !slices.ContainsFunc(args, func(arg string) bool { return strings.HasPrefix(arg, "-") }) {
		return nil
	}
	var flags []string
	text := "flags have no effect in drop-in mode, which takes its settings from variables"
	for _, flag := range serveFlags(parser) {
		isGiven := slices.ContainsFunc(args, func(arg string) bool {
			name, _, _ := strings.Cut(arg, "=")
			return slices.Contains([]string{flag, flag[1:], "--no" + flag[1:]}, name)
		})
		if !isGiven {
			continue
		}
		flags = append(flags, flag)
		if flag != "--policy-cache" { // Drop-in mode ignores its variable too.
			variable, _, _ := strings.Cut(names[flag], "=")
			text += fmt.Sprintf(". For %s, set %s", flag, variable)
		}
	}
	return []server.Warning{{Flag: cmp.Or(strings.Join(flags, ", "), "unknown"), Text: text}}
}

// limitFiles is how tools read limits: policy files, or those of envoyproxy/ratelimit as its variables want them read.
func limitFiles() dropin.Either {
	peer, _ := dropin.ReadEnvironment(os.Environ()) // What is wrong with other variables does not concern a tool.
	peer.Files.Beside = peer.Files.Beside && dropin.IsMeant(os.Environ())
	return dropin.Either{DropIn: peer.Files}
}

// loadLimits loads files for a tool, and prints the warnings that the service would log.
func loadLimits(s *streams, format policy.Format, paths []string) (*policy.Set, error) {
	set, err := policy.Load(format, paths...)
	if err != nil {
		return nil, err
	}
	fmt.Fprint(s.err, loadingLines(s.err, set))
	return set, nil
}
