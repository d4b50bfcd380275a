package manifest

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/honestlimit/ratelimit/internal/policy/match"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// TimeoutRemedy is the remedy for a Timeout that ends a wait.
const TimeoutRemedy = "make it longer than max_delay and the backend's time together, or lower max_delay"

// Timeout is a timeout of a proxy that also runs while a request waits for its turn. The timeout of a route does not.
type Timeout struct {
	Name string
	// Length is 0 if there is no timeout.
	Length time.Duration
	// Domains, and Path or Prefix, are those of its route, as Envoy has them. They are empty if it is for all requests.
	Domains      []string
	Path, Prefix string
}

// Problem says whose waiting requests t would end, and is empty if there is no such policy.
func (t Timeout) Problem(policies []*policy.Policy) string {
	i := slices.IndexFunc(policies, func(p *policy.Policy) bool {
		return t.Length > 0 && t.Length <= p.MaxDelay() && p.Spec.MayOverlap(t.requests())
	})
	if i < 0 {
		return ""
	}
	return fmt.Sprintf("%s is %v, but a request of policy %s can wait for %v, so it can time out before its turn",
		t.Name, t.Length, policies[i].Endpoint.ID, policies[i].MaxDelay())
}

// requests returns a spec that covers at least the requests to which t applies.
func (t Timeout) requests() *match.Spec {
	var a match.Alternative
	for _, domain := range t.Domains {
		host, _, _ := strings.Cut(strings.ToLower(domain), ":")
		a.Hosts = append(a.Hosts, host)
	}
	if slices.ContainsFunc(a.Hosts, func(host string) bool { return strings.HasSuffix(host, "*") }) {
		a.Hosts = nil
	}
	// A prefix of Envoy can end inside a segment, but users rarely mean that.
	if path := strings.TrimSuffix(cmp.Or(t.Path, t.Prefix), "/"); strings.HasPrefix(path, "/") {
		a.Path = match.NewLiteralPath(path, t.Path == "")
	}
	return &match.Spec{Alternatives: []match.Alternative{a}}
}
