package policy

import (
	"fmt"
	"slices"
	"strings"

	"github.com/honestlimit/ratelimit/internal/policy/match"
)

// relations finds the policies that do not do what they seem to because of another. That is a mistake only between
// policies of one owner, so that one team's edit causes no mistake for another team or for the platform.
type relations struct {
	domain *Domain
	hidden *hiddenLimits
	// Each search has its own budget, so that none starves another.
	forBans, forExemptions budget
}

func newRelations(d *Domain) *relations {
	return &relations{domain: d, hidden: newHiddenLimits(d), forBans: newBudget(d), forExemptions: newBudget(d)}
}

// finding is a note or a mistake about a whole policy. The zero value is neither.
type finding struct {
	text string
	// confirmation makes it a mistake. It is what to write.
	confirmation string
}

const replacesNothing = "replaces: [] " + afterUpgrade

func (r *relations) find(p *Policy) (mistakes, notes Faults) {
	for _, f := range [...]finding{r.hidden.find(p), r.blindBan(p), r.idleExemption(p)} {
		switch at := (Fault{File: p.File, Line: p.Line, Text: f.text}); {
		case f.confirmation != "":
			at.Text += ". To confirm, write " + f.confirmation
			mistakes = append(mistakes, at)
		case f.text != "":
			notes = append(notes, at)
		}
	}
	return mistakes, notes
}

// budget is how many comparisons a search has left. It keeps the search linear in the number of policies.
type budget int

func newBudget(d *Domain) budget {
	const perPolicy, least = 50, 100_000
	return budget(least + perPolicy*len(d.policies))
}

// spend takes the comparison of two specs from the budget, and tells whether that was large enough. Other can be nil.
func (b *budget) spend(other, s *match.Spec) bool {
	if *b--; other != nil && *b >= 0 {
		*b -= budget(other.Size()*s.Size() - 1)
	}
	return *b >= 0
}

// blindBan finds a policy that is meant to ban an address after many 429s, and that misses those of a limit.
func (r *relations) blindBan(p *Policy) (found finding) {
	ban := p.Spec
	if ban == nil || !ban.Cost.Usage.CountsDenials() || !ban.HasKey(match.ClientAddress) ||
		ban.SaysBeforeAuth && !ban.BeforeAuth {
		return found
	}
	for _, other := range r.domain.policies {
		s := other.Spec
		if !r.forBans.spend(s, ban) {
			break
		}
		if s == nil || other.Shadow || other.Kind() != Counting || s.Cost.Usage.CountsDenials() {
			continue
		}
		if isSeen := ban.BeforeAuth && !s.BeforeAuth; isSeen || !ban.MayOverlap(s) {
			continue
		}
		found.text = fmt.Sprintf("the 429s of %s do not count here. To count them, write before_auth: true here, "+
			"and not there", s.ID)
		if !ban.SaysBeforeAuth && s.Team == ban.Team {
			found.confirmation = "before_auth: false"
			break
		}
	}
	return found
}

// idleExemption finds an always: admit that exempts no request. With metadata, or with keys for overrides, it has
// another use. With a descriptor, it wins against less specific ones.
func (r *relations) idleExemption(p *Policy) (found finding) {
	s := p.Spec
	if s == nil || !s.IsExemption || p.Shadow || p.Metadata != nil || p.confirmsNoReplaces() ||
		len(s.Keys) > 0 && len(r.domain.overrides.all) > 0 || r.mayReplaceALimit(p) {
		return found
	}
	own, others, isComplete := r.overlapping(s)
	if !isComplete {
		return found
	}
	if own == nil && others == nil {
		return finding{text: "always: admit exempts nothing, because no limit covers its requests"}
	}
	all := own
	if s.Team == "" || own == nil { // A team can replace only its own.
		all = slices.Concat(own, others)
	}
	remedy, works := remedyForExemption(p, all)
	found.text = "always: admit exempts its requests only from the policies in replaces, so it has no effect. " + remedy
	if works && own != nil && !p.saysReplaces && len(s.Keys) == 0 && !p.Quota {
		found.confirmation = replacesNothing
	}
	return found
}

// mostReplaced bounds the policies that the remedy for an exemption names.
const mostReplaced = 5

// overlapping returns the first policies that may limit the requests of an exemption: the enforced ones of its team,
// and the others. It gives up when the budget is spent.
func (r *relations) overlapping(s *match.Spec) (own, others []*Policy, isComplete bool) {
	for _, other := range r.domain.policies {
		if !r.forExemptions.spend(other.Spec, s) {
			return nil, nil, false
		}
		switch {
		case other.Spec == nil || other.Kind() == Admitting || !s.MayOverlap(other.Spec):
		case other.Spec.Team == s.Team && !other.Shadow:
			own = append(own, other)
		default:
			others = append(others, other)
		}
		if len(own) == mostReplaced {
			break
		}
	}
	return own, others, true
}

// remedyForExemption advises an edit with which the file still loads. Beside a limit, it names no policy that always
// denies, because an exemption for some paths would then let a blocked client in.
func remedyForExemption(p *Policy, overlapping []*Policy) (remedy string, works bool) {
	if slices.ContainsFunc(p.Spec.Attributes(), match.Attribute.NeedsAuth) {
		if overlapping = slices.DeleteFunc(slices.Clone(overlapping), (*Policy).isBeforeAuth); len(overlapping) == 0 {
			return "Their limits are decided before authentication, so tell these requests by their address or a header, " +
				"or give the limits before_auth: false", false
		}
	}
	isDenying := func(other *Policy) bool { return other.Kind() == Denying }
	if limits := slices.DeleteFunc(slices.Clone(overlapping), isDenying); len(limits) > 0 {
		overlapping = limits
	}
	overlapping = overlapping[:min(len(overlapping), mostReplaced)]
	var ids []string
	for _, other := range overlapping {
		ids = append(ids, other.Endpoint.ID)
	}
	remedy = fmt.Sprintf("Write replaces: [%s]", strings.Join(ids, ", "))
	if slices.ContainsFunc(overlapping, p.comesTooLateFor) {
		remedy += " and before_auth: true"
	}
	if len(ids) > 1 {
		remedy += ", without any policy that should still apply to these requests"
	}
	return remedy, true
}

func (r *relations) mayReplaceALimit(p *Policy) bool {
	return slices.ContainsFunc(p.Replaces, func(id string) bool {
		other := r.domain.Policy(id)
		if other == nil {
			return false
		}
		return other.Spec == nil || !r.forExemptions.spend(other.Spec, p.Spec) ||
			other.Kind() != Admitting && p.Spec.MayOverlap(other.Spec)
	})
}

// confirmsNoReplaces tells whether p has replaces: [].
func (p *Policy) confirmsNoReplaces() bool { return p.saysReplaces && len(p.Replaces) == 0 }
