package manifest

import (
	"slices"
	"time"

	"github.com/honestlimit/ratelimit/pkg/policy"
)

// Domain is a policy.Domain, or the result of WithoutTeams.
type Domain interface {
	Name() string
	Policies() []*policy.Policy
	Routed(descriptor []policy.Entry) *policy.Policy
	SummarizeOverrides(at time.Time, p *policy.Policy) policy.OverrideSummary
}

// WithoutTeams returns a domain that does not list the policies of these teams.
func WithoutTeams(d *policy.Domain, teams ...string) Domain { return withoutTeams{d, teams} }

type withoutTeams struct {
	*policy.Domain
	teams []string
}

func (d withoutTeams) Policies() []*policy.Policy {
	return slices.DeleteFunc(d.Domain.Policies(), func(p *policy.Policy) bool {
		return p.Spec != nil && p.Spec.Team != "" && slices.Contains(d.teams, p.Spec.Team)
	})
}
