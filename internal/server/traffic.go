package server

import (
	"fmt"
	"time"

	"github.com/honestlimit/ratelimit/internal/observe/summary"
	"github.com/honestlimit/ratelimit/internal/observe/telemetry"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// Some faults of a route, a proxy or a file look like valid configuration, and only change the traffic of a policy.

// A policy has gone quiet if it has had no request for quietSteps, after at least steadySteps of steady traffic.
const (
	quietSteps  = 8
	steadySteps = 6
)

// removal has the policies in use that an edit has removed.
type removal struct {
	at       time.Time
	policies []summary.Query
}

// noteRemoval is called after each reload, with the policies before it.
func (s *Server) noteRemoval(before *policy.Set) {
	r, recent, now := &removal{at: time.Now()}, s.history.Recent(), s.policies.Current()
	for _, name := range before.Domains() {
		for _, p := range before.Domain(name).Policies() {
			id := p.Endpoint.ID
			if now.Domain(name).Policy(id) == nil && !p.Shadow && recent.LastMinute(name, id).Requests > 0 {
				r.policies = append(r.policies, summary.Query{Domain: name, Policy: id})
			}
		}
	}
	if r.policies != nil {
		s.removal.Store(r)
	}
}

// addTraffic adds what the traffic of the policies shows. The set can be nil.
func (s *Server) addTraffic(f *findings, recent telemetry.Recent, set *policy.Set) {
	if set == nil {
		return
	}
	removed := summary.Problem{
		Kind: "removed_policies", Severity: summary.Warning, Title: "an edit has removed policies that were in use",
		Why:    "They no longer limit their requests.",
		Remedy: "If that was not intended, restore the files.", Page: problemsPage,
	}
	if r := s.removal.Load(); r != nil && time.Since(r.at) < lossShownFor {
		for _, q := range r.policies {
			if set.Domain(q.Domain).Policy(q.Policy) == nil {
				removed.Details = append(removed.Details, policyName(q))
			}
		}
	}
	f.addListed(removed)

	quiet := summary.Problem{
		Kind: "quiet_policies", Severity: summary.Warning, Title: "the steady traffic of a policy has stopped",
		Why:    "Other requests go on. Either its clients have finished, or their requests no longer reach it.",
		Remedy: "Check recent changes of its match, of the paths, and of Envoy's routes.", Page: problemsPage,
	}
	othersGoOn := summary.Sum(recent.Trend("", "").Requests, quietSteps/2) > 0
	for _, name := range set.Domains() {
		for _, p := range set.Domain(name).Policies() {
			if othersGoOn && hasGoneQuiet(recent.Trend(name, p.Endpoint.ID).Requests, recent.Steps) {
				quiet.Details = append(quiet.Details, policyName(summary.Query{Domain: name, Policy: p.Endpoint.ID}))
			}
		}
	}
	f.addListed(quiet)
}

func policyName(q summary.Query) string { return fmt.Sprintf("%s in %s", q.Policy, q.Domain) }

// hasGoneQuiet tells whether a trend had requests in nearly all the steps of the history, until they stopped. That is
// not so for a client that comes and goes.
func hasGoneQuiet(trend []int64, steps int) bool {
	quiet, busy := 0, 0
	for _, requests := range trend {
		if quiet++; requests > 0 {
			quiet, busy = 0, busy+1
		}
	}
	return quiet >= quietSteps && busy >= steadySteps && 5*busy >= 4*(steps-quiet)
}
