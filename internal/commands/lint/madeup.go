package lint

import (
	"slices"
	"strings"

	"github.com/honestlimit/ratelimit/internal/api/manifest"
	"github.com/honestlimit/ratelimit/internal/commands/envoyconf"
	"github.com/honestlimit/ratelimit/internal/commands/report"
	"github.com/honestlimit/ratelimit/internal/policy/match"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// escape is a value that a client can make up, and by which it gets out of a limit.
type escape struct {
	match.Attribute
	effect string
	// isOfTeam is true if a team has written the policy. Its mistake must not fail the others.
	isOfTeam bool
}

// madeUpValues finds escapes that no filter in front of a stage verifies.
func (l *linter) madeUpValues(r *route, s stage) {
	d := l.domain(s.question)
	if d == nil || s.name != match.Late {
		return
	}
	if _, isKnown := l.escapes[d]; !isKnown {
		l.escapes[d] = escapesOf(d)
	}
	own := slices.DeleteFunc(slices.Clone(s.ahead), func(f *httpFilter) bool {
		return f.isGenerated || strings.Contains(f.GetName(), envoyconf.Generated)
	})
	for _, e := range l.escapes[d] {
		switch reason := "a client can make up its " + e.String() + ", " + e.effect; {
		case r.handled(own, e.Field), r.listener.verifiesElsewhere(e.Field):
		case r.listener.manager.GetXffNumTrustedHops() > 0 || r.listener.partial || r.listener.inbound:
			l.add(report.Skip, "forgeable/made-up", r.listener.name, "unless a proxy or a filter in front verifies it, "+reason)
		case e.isOfTeam:
			l.warn("forgeable/made-up", r.listener.name, reason)
		default:
			l.addHarm("forgeable", r.listener.name, envoyconf.Harm{
				Problem: reason, Remedy: remedies["forgeable/made-up"], Certainty: envoyconf.Mistake,
			})
		}
	}
}

// verifiesElsewhere tells whether a filter that some route switches on or off names a header. The routes that a policy
// covers are not known here.
func (l *listener) verifiesElsewhere(name string) bool {
	return slices.ContainsFunc(l.filters, func(f *httpFilter) bool {
		return f.GetDisabled() && !f.isGenerated && strings.Contains(strings.ToLower(f.text), strings.ToLower(name))
	})
}

func escapesOf(d *policy.Domain) (all []escape) {
	isChosen := func(a match.Attribute) bool {
		return a.Source == match.Header || a.Source == match.Query || a.Source == match.Cookie
	}
	// withAnyValue adds the conditions that any value meets. Other conditions can be a secret.
	withAnyValue := func(p *policy.Policy, alternatives []match.Alternative, effect string) {
		for _, a := range alternatives {
			for _, c := range a.Conditions {
				acceptsAll := func(p match.Pattern) bool { return strings.Join(p.Wildcard, "") == "" }
				if isChosen(c.Attribute) && slices.ContainsFunc(c.Patterns(), acceptsAll) {
					all = append(all, escape{c.Attribute, effect, p.Spec.Team != ""})
				}
			}
		}
	}
	for _, p := range manifest.Matched(d) {
		if p.Shadow {
			continue
		}
		if p.Kind() == policy.Counting {
			withAnyValue(p, p.Spec.Except, "which exempts it from "+p.Endpoint.ID)
		}
		if len(p.Replaces) == 0 {
			continue
		}
		replaces := "which replaces " + strings.Join(p.Replaces, " and ") + " by " + p.Endpoint.ID
		if p.Kind() == policy.Admitting {
			withAnyValue(p, p.Spec.Alternatives, replaces)
		}
		for _, k := range p.Spec.Keys {
			if isChosen(k.Attribute) && !k.Shared {
				all = append(all, escape{k.Attribute, replaces + ", with a new bucket for each value", p.Spec.Team != ""})
			}
		}
	}
	return all
}
