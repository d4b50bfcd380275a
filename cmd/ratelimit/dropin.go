package main

import (
	"cmp"
	"context"
	"io"
	"net/http"
	"os"

	"github.com/alecthomas/kong"

	"github.com/honestlimit/ratelimit/internal/dropin"
	"github.com/honestlimit/ratelimit/pkg/policy"
	"github.com/honestlimit/ratelimit/pkg/rls"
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
	return dropin.Either{Options: peer.Files.Options}
}

// announceDifferences logs what envoyproxy/ratelimit would do and this service does not. They are warnings, because
// that is the usual LOG_LEVEL there.
func (s *service) announceDifferences() {
	for _, u := range s.flags.peer.Unused {
		s.log.Warn().Strs("variables", u.Variables).Str("instead", u.Instead).Msg("variables without effect")
	}
	s.log.Warn().Any("instead", dropin.Replaced).Msg("metrics and pages of envoyproxy/ratelimit that are others here")
}

// followsControlPlane tells whether the policies come from a control plane, and not from files.
func (c *serveCmd) followsControlPlane() bool { return c.peer != nil && c.peer.ControlPlane != nil }

// openPeerSource makes the source of policies for the configuration of envoyproxy/ratelimit.
func (s *service) openPeerSource(reloaded func(policy.Status)) (err error) {
	peer := s.flags.peer
	installed := func(now policy.Status) {
		reloaded(now)
		if peer.ControlPlane == nil && len(s.policies.Current().Domains()) == 0 {
			return // the files have not arrived yet
		}
		select {
		case <-s.configured:
		default:
			close(s.configured)
		}
	}
	if peer.ControlPlane == nil {
		s.policies, err = policy.NewSourceAs(peer.Files, s.flags.Policies, installed)
		return err
	}
	s.policies, err = policy.NewSourceAs(nil, s.flags.Policies, installed)
	options := peer.Files.Options
	if err == nil && peer.Files.OverlayPath != "" {
		options.Overlay, err = dropin.ReadOverlay(peer.Files.OverlayPath)
	}
	subscription := dropin.NewSubscription(peer.ControlPlane, options, s.policies.Install, s.events.ControlPlane)
	s.background = append(s.background, subscription.Run)
	return err
}

// awaitsFiles tells whether there are no files yet, and the service is to wait for them.
func (s *service) awaitsFiles() bool {
	if s.flags.peer == nil || !s.flags.peer.AwaitConfiguration {
		return false
	}
	_, err := s.flags.peer.Files.Files(s.flags.Policies)
	return err != nil
}

// peerMetrics counts what next decides as envoyproxy/ratelimit does.
func (s *service) peerMetrics(next rls.Decider) *dropin.Metrics {
	peer := s.flags.peer
	m := dropin.NewMetrics(next, peer.NearLimitRatio)
	s.registry.MustRegister(m)
	if peer.Statsd != nil {
		s.background = append(s.background, func(ctx context.Context) { m.SendTo(ctx, *peer.Statsd, s.events.Statsd) })
	}
	return m
}

// withPeerPages adds the pages of envoyproxy/ratelimit to those of the admin port.
func (s *service) withPeerPages(mux *http.ServeMux) http.Handler {
	peer := s.flags.peer
	if peer == nil {
		return mux
	}
	for _, probe := range [...]string{"/healthcheck", "/ready"} {
		mux.HandleFunc(probe, func(w http.ResponseWriter, _ *http.Request) {
			if !s.ready.Load() {
				w.WriteHeader(http.StatusInternalServerError)
				return
			}
			_, _ = io.WriteString(w, "OK") // a client that hung up needs no answer
		})
	}
	mux.HandleFunc("/json", dropin.JSON(s.server))
	mux.Handle("/rlconfig", s.onlyOwnNames(func(w http.ResponseWriter, _ *http.Request) {
		_, _ = io.WriteString(w, dropin.Rules(s.policies.Current()))
	}))
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == peer.MetricsPath {
			r.URL.Path = "/metrics"
		}
		mux.ServeHTTP(w, r)
	})
}
