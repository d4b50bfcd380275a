package policy

import (
	"fmt"

	"github.com/honestlimit/ratelimit/internal/base/yamlfile"
	"github.com/honestlimit/ratelimit/internal/policy/match"
)

// checkCost reports confined policies that would cost other teams too much: the time of Redis for one request, or more
// memory than there is room for, in bytes.
func (t *teamSpec) checkCost(policies []*Policy, room int64) Faults {
	specs, bySpec := make([]*match.Spec, len(policies)), map[*match.Spec]*Policy{}
	for i, p := range policies {
		specs[i], bySpec[p.Spec] = p.Spec, p
	}
	if match.ExtraIndexMemory(specs) > room {
		return t.tooLargeToCompile()
	}
	overlap := match.HeaviestOverlap(specs, func(s *match.Spec) int { return bySpec[s].countLimits() })
	if overlap.Weight <= match.MaxTeamLimits {
		return nil
	}
	p := bySpec[overlap.Example]
	return Faults{p.id.fault(p.File, "%s and other policies of the team %s can cover one request with %d limits, and at "+
		"most %d may: give each policy its own path or host, or write one policy with per and overrides",
		p.Endpoint.ID, t.name, overlap.Weight, match.MaxTeamLimits)}
}

// countLimits returns how many limits a request of p is checked against, and 1 if there are none.
func (p *Policy) countLimits() int {
	count := len(p.Limits) + len(p.Block.Limits)
	if p.Running != nil {
		count++
	}
	return max(count, 1)
}

func (t *teamSpec) tooLargeToCompile() Faults {
	return Faults{{File: t.directory(), Text: fmt.Sprintf("the policies of the team %s, with all of their hosts and "+
		"alternatives, need more than each team's share of the memory limit: write fewer policies, give each of them "+
		"fewer hosts and paths, or raise the limit", t.name)}}
}

// firstFaults cuts the errors of a team to what a person would read. They are in each status and each log of a reload.
func firstFaults(faults Faults) Faults {
	const most = yamlfile.MaxFaults + 1 // A document that has too many errors adds their number.
	if len(faults) <= most {
		return faults
	}
	rest := faults[most-1]
	rest.Text = fmt.Sprintf("and at least %d more errors", len(faults)-(most-1))
	first := append(make(Faults, 0, most), faults[:most-1]...)
	return append(first, rest)
}
