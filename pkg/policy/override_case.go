package policy

import (
	"slices"
	"strings"

	"github.com/honestlimit/ratelimit/internal/policy/match"
)

// This file has what ignore_case means for overrides.

// anyCaseKeys has the names of the keys that have ignore_case in some policy of a domain.
type anyCaseKeys struct{ ofAll, ofPlatform map[string]bool }

func anyCaseKeysOf(policies []*Policy) anyCaseKeys {
	names := anyCaseKeys{map[string]bool{}, map[string]bool{}}
	for _, p := range policies {
		for _, m := range p.Pattern {
			if p.ignoresCase(m.key) {
				names.ofAll[m.key] = true
				names.ofPlatform[m.key] = names.ofPlatform[m.key] || p.Spec.Team == ""
			}
		}
	}
	return names
}

// ignoresCase tells whether p, which can be nil, has a key with ignore_case.
func (p *Policy) ignoresCase(key string) bool {
	isIt := func(k match.Key) bool { return k.Name == key && k.IgnoreCase }
	return p != nil && p.Spec != nil && slices.ContainsFunc(p.Spec.Keys, isIt)
}

// ignoresCase tells whether o compares a key of a descriptor in any case. The policy of the descriptor decides that. A
// denylist for the whole call also holds on routes without a policy, so there any policy of the platform can.
func (d *Domain) ignoresCase(o *linkedOverride, descriptor []Entry, key string) bool {
	if !d.anyCase.ofAll[key] {
		return false
	}
	return o.policy == nil && o.form.always == Deny && d.anyCase.ofPlatform[key] || d.Routed(descriptor).ignoresCase(key)
}

// fold returns e with the values that it needs where case is ignored. Its policy p can be nil. It returns a copy if
// anything changes.
func (l *linker) fold(e *overrideEntry, p *Policy) *overrideEntry {
	// The override of a policy with per meets only that policy's descriptors, so it needs only the folded values. Any
	// other needs both. The platform's overrides are linked before the policies of its teams are known.
	hasPer := p != nil && p.Spec != nil
	var terms []term
	for i, t := range e.when {
		key := e.form.keys[t.key].text
		mayIgnoreCase := p.ignoresCase(key) || !hasPer && (l.domain.anyCase.ofAll[key] || l.domain.teams != nil)
		if !mayIgnoreCase {
			continue
		}
		if t.value = match.Fold(t.value); t.value == e.when[i].value {
			continue
		}
		if terms == nil {
			terms = slices.Clone(e.when)
		}
		if hasPer && noteOnVariable(e.when[i].value) == "" { // That note needs the value as it is written.
			terms[i] = t
		} else {
			t.isFolded = true
			terms = append(terms, t)
		}
	}
	if terms == nil {
		return e
	}
	slices.SortStableFunc(terms, compareTerms)
	folded := *e
	if folded.when = terms; hasPer {
		folded.when = slices.CompactFunc(terms, func(a, b term) bool { return compareTerms(a, b) == 0 })
	}
	return &folded
}

// notesOnCapitals notes each written descriptor that refines a derived one with a value that no request has.
func (d *Domain) notesOnCapitals() (notes Faults) {
	for _, p := range d.policies {
		if p.Spec != nil || len(d.routed) == 0 {
			continue
		}
		refined := d.Routed(p.Pattern.probe())
		for _, m := range p.Pattern {
			if refined.ignoresCase(m.key) && match.Fold(m.text) != m.text {
				notes = append(notes, p.descriptor.fault(p.File, "%s never applies, because %s has ignore_case for the key "+
					"%s: write its value in lower case", p.Endpoint.ID, refined.Endpoint.ID, m.key))
			} else if k := refined.keyWithScheme(m.key); k != nil && k.Respell(m.text) != m.text {
				scheme, _, _ := strings.Cut(k.Respell(m.text), " ")
				notes = append(notes, p.descriptor.fault(p.File, "%s never applies, because %s has one spelling for each "+
					"scheme in the key %s: write %s and one space", p.Endpoint.ID, refined.Endpoint.ID, m.key, scheme))
			}
		}
	}
	return notes
}

// unfoldedTerms returns the terms without those that fold has added, which say nothing of their own.
func (e *overrideEntry) unfoldedTerms() []term {
	isFolded := func(t term) bool { return t.isFolded }
	if !slices.ContainsFunc(e.when, isFolded) {
		return e.when
	}
	return slices.DeleteFunc(slices.Clone(e.when), isFolded)
}
