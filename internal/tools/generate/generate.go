// Package generate writes the configuration of Envoy and Istio that enforces policies with match, per and cost.
//
//	generate.go  which policies are enforced, and what they need of Envoy
//	match.go     match as Envoy's header matchers, and the same for a single request
//	filters.go   the HTTP filters, the settings of the connection manager, and the cluster
//	envoy.go     those as a fragment, or inserted into a file
//	istio.go     those as EnvoyFilter resources
//
// Configuration is written as YAML text. Text from a policy gets there only through quote, celString and literal, or
// after package policy has restricted it to letters, digits and ".:_-".
package generate

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// Minor versions of Envoy 1.
const (
	oldestEnvoy = 36 // has rate_limits in the filter
	// NewestEnvoy is the default target.
	NewestEnvoy = 40
)

// Config says for which proxy and service the configuration is.
type Config struct {
	// Host and Port are where the proxy reaches the gRPC port of the service.
	Host string
	Port int
	// Envoy is the minor version of the oldest Envoy that gets the configuration. Default NewestEnvoy.
	Envoy int
	// Timeout is how long Envoy waits for the service. Default 50 ms.
	Timeout time.Duration
}

// Generator writes the configuration for one domain.
type Generator struct {
	// Warnings are what the user must know or do beyond applying the output.
	Warnings []string

	cfg    Config
	domain string
	rules  []*rule
}

// rule is a policy with a Route.
type rule struct {
	*policy.Policy
	conditions []condition // no request meets two of them
	releases   bool        // some policy that matches its descriptor needs the slot ID
	replacedBy []*rule     // whenever those match
}

// New checks that Envoy can enforce the policies of a domain.
func New(domain *policy.Domain, cfg Config) (*Generator, error) {
	cfg.Envoy, cfg.Timeout = cmp.Or(cfg.Envoy, NewestEnvoy), cmp.Or(cfg.Timeout, 50*time.Millisecond)
	if cfg.Envoy < oldestEnvoy {
		return nil, fmt.Errorf("the generated filter %s", cfg.needs(oldestEnvoy))
	}
	g, all := &Generator{cfg: cfg, domain: domain.Name()}, domain.Policies()
	unreached := slices.DeleteFunc(slices.Clone(all), func(p *policy.Policy) bool { return p.Route != nil })
	written := slices.Clone(unreached)
	var errs []error
	for _, p := range all {
		if p.Route == nil {
			continue
		}
		r := &rule{Policy: p, releases: needsSlotID(p)}
		g.rules, unreached = append(g.rules, r), slices.DeleteFunc(unreached, r.reaches)
		if err := g.prepare(r, written); err != nil {
			errs = append(errs, fmt.Errorf("%s:%d: %s: %w", p.File, p.Line, p.Endpoint.ID, err))
		}
	}
	if len(g.rules) == 0 {
		return nil, fmt.Errorf("no policy of domain %q has match or per: write them in place of descriptor", g.domain)
	}
	for _, p := range unreached {
		g.warn("%s:%d: %s has a descriptor that the generated filter does not send", p.File, p.Line, p.Endpoint.ID)
	}
	for _, r := range g.rules {
		r.replacedBy = slices.DeleteFunc(slices.Clone(g.rules), func(by *rule) bool { return !by.alwaysReplaces(r) })
	}
	return g, errors.Join(errs...)
}

func (c Config) needs(minor int) string {
	return fmt.Sprintf("needs Envoy 1.%d (Istio 1.%d) or newer, but the target is Envoy 1.%d (Istio 1.%d)",
		minor, minor-IstioBehind, c.Envoy, c.Envoy-IstioBehind)
}

func (g *Generator) warn(format string, args ...any) {
	if text := fmt.Sprintf(format, args...); !slices.Contains(g.Warnings, text) {
		g.Warnings = append(g.Warnings, text)
	}
}

func needsSlotID(p *policy.Policy) bool { return p.IsRunning() || p.Running != nil || p.NeedsEnd() }

// reaches tells whether a policy with a written descriptor can match that of r, such as one for a single tenant.
func (r *rule) reaches(p *policy.Policy) bool {
	return slices.EqualFunc(r.Pattern, p.Pattern, func(a, b policy.Matcher) bool { return a.Key() == b.Key() }) &&
		p.Pattern[0].Value() == r.Endpoint.ID
}

// prepare completes a rule, and returns why Envoy cannot enforce it.
func (g *Generator) prepare(r *rule, written []*policy.Policy) (err error) {
	cost := r.Route.Cost
	for _, p := range written {
		if !r.reaches(p) || len(p.Limits) == 0 || p.Limits[0] == limit.None {
			continue
		}
		r.releases = r.releases || needsSlotID(p)
		if cost.IsReported() != (p.Charging == limit.AfterResponse) ||
			!p.Shadow && (!r.limits() || p.Endpoint.FailMode != r.Endpoint.FailMode) {
			return fmt.Errorf("%s matches some of the same requests, and Envoy cannot tell which: "+
				"give both a limit, and the same fail_mode, shadow and charge", p.Endpoint.ID)
		}
	}
	for _, k := range r.Route.Keys {
		if k.Source == policy.FromHeader {
			g.warn("a client can choose the header %s: set it in a trusted proxy or filter, or use jwt_claim", k.Field)
		}
	}
	isFixed := func(l limit.Limit) bool { return l.Algorithm == limit.FixedWindow && !l.CountsRequests }
	switch {
	case g.cfg.Envoy < 40 && cmp.Or(cost.ResponseHeader, cost.RefundHeader) != "":
		return fmt.Errorf("a cost from a response header %s", g.cfg.needs(40))
	case g.cfg.Envoy < 38 && r.releases:
		return fmt.Errorf("running, or counts: requests beside reported usage, %s", g.cfg.needs(38))
	case cost.RefundHeader != "" && r.MaxCost == 0 && slices.ContainsFunc(r.Limits, isFixed):
		return errors.New("a refund can arrive in the next fixed window: set max_cost to bound that")
	}
	r.conditions, err = conditions(r.Policy)
	return err
}

// limits tells whether r can deny a request.
func (r *rule) limits() bool { return len(r.Limits) > 0 && !r.Shadow }

func (r *rule) fails(mode limit.FailMode) bool { return r.limits() && r.Endpoint.FailMode == mode }

func (r *rule) uses(source policy.KeySource) bool {
	return slices.ContainsFunc(r.Route.Keys, func(k policy.Key) bool { return k.Source == source })
}

// alwaysReplaces tells whether the match of r alone shows that it replaces another rule. Without the service, Envoy
// does not look for missing keys.
func (r *rule) alwaysReplaces(other *rule) bool {
	maySkip := func(k policy.Key) bool { return k.IfMissing == policy.MissingSkip || len(r.Limits) == 0 }
	return !r.Shadow && slices.Contains(r.Replaces, other.Endpoint.ID) && !slices.ContainsFunc(r.Route.Keys, maySkip)
}
