package policy

import (
	"maps"

	"github.com/honestlimit/ratelimit/internal/base/yamlfile"
)

// unknownReplaced reports endpoint ids in replaces that no policy has, and policies that cannot be replaced. Those
// of teams are not known yet.
func unknownReplaced(policies []*Policy, teams []teamSpec) (faults Faults) {
	ids := map[string]*Policy{}
	for _, p := range policies {
		ids[p.Endpoint.ID] = p
	}
	delete(ids, "") // A policy with an invalid endpoint_id has an empty one.
	var suggester yamlfile.Suggester
	for _, p := range policies {
		for i, id := range p.Replaces {
			switch {
			case id == p.Endpoint.ID:
				faults = append(faults, p.replaces[i].fault(p.File, "replaces names its own policy: remove it"))
			case ownerOf(teams, id) != nil:
			case ids[id] == nil:
				faults = append(faults, p.replaces[i].fault(p.File, "replaces names %s, but no policy of this domain has that "+
					"endpoint_id: %s", yamlfile.Quote(id), suggester.Suggest(id, maps.Keys(ids))))
			case p.comesTooLateFor(ids[id]):
				faults = append(faults, p.replaces[i].fault(p.File, replacedTooLate, yamlfile.Quote(id)))
			}
		}
	}
	return faults
}

const replacedTooLate = "%s is decided before authentication, and so before this policy could replace it: " +
	"add before_auth: true here"

// comesTooLateFor tells whether a proxy has decided the replaced policy before it asks for p.
func (p *Policy) comesTooLateFor(replaced *Policy) bool {
	return replaced.isBeforeAuth() && p.Spec != nil && !p.isBeforeAuth()
}

// replacementCycles warns of policies that replace each other, because a request that they all cover has none of them.
func (d *Domain) replacementCycles() (warnings Faults) {
	isOnPath, isDone := map[*Policy]bool{}, map[*Policy]bool{}
	var visit func(p *Policy)
	visit = func(p *Policy) {
		isOnPath[p] = true
		for i, id := range p.Replaces {
			replaced := d.Policy(id)
			switch {
			case replaced == nil || isDone[replaced] || !p.canLift(replaced):
			case !isOnPath[replaced]:
				visit(replaced)
			case len(warnings) < maxWarningsOfAKind:
				warnings = append(warnings, p.replaces[i].fault(p.File, "%s also replaces this policy, directly or through "+
					"others, so none of them applies to a request that they all cover: remove one of these replaces",
					yamlfile.Quote(id)))
			}
		}
		isOnPath[p], isDone[p] = false, true
	}
	for _, p := range d.policies {
		if len(p.Replaces) > 0 && !isDone[p] {
			visit(p)
		}
	}
	return warnings
}

// canLift tells whether p may remove the limits of a policy that it replaces. An exemption has none.
func (p *Policy) canLift(other *Policy) bool {
	isExemption := other.Kind() == Admitting && other.Running == nil
	mayOverlap := p.Spec == nil || other.Spec == nil || p.Spec.MayOverlap(other.Spec)
	return !isExemption && mayOverlap && (!p.Shadow || other.Shadow)
}
