package policy

import (
	"cmp"
	"maps"
	"path/filepath"
	"slices"
)

// A load with errors still updates the domains that they do not concern. But an error can hide which domain it
// concerns: the name is misspelt, or the file cannot be read. This file decides which domains keep their version.

// places says where the domains of one load are written, also those with errors.
type places struct {
	origins map[string][]origin // by domain
	// named has the domains that a file with unclear content seems to name.
	named map[string]bool
	// isGuessed is true if overrides without a domain were given to the only one.
	isGuessed bool
	skipped   map[origin]Fault // see manifest
}

func newPlaces() *places {
	return &places{origins: map[string][]origin{}, named: map[string]bool{}, skipped: map[origin]Fault{}}
}

func (p *places) addFile(f *parsedFile) {
	for _, name := range f.named {
		p.named[name] = true
	}
	maps.Copy(p.skipped, f.skipped)
}

func (p *places) addDomain(name string, documents []document) {
	for _, d := range documents {
		p.origins[name], p.isGuessed = append(p.origins[name], d.origin), p.isGuessed || d.anyDomain
	}
}

// emptiedKeys returns an error for each key of a ConfigMap that an active domain came from, and that no longer looks
// like a policy file. Any other such key is skipped with a warning.
func (p *places) emptiedKeys(active *Set) (faults Faults) {
	if p == nil {
		return nil
	}
	for from, f := range p.skipped {
		if active.cameFrom(func(o origin) bool { return o == from }) {
			faults = append(faults, f)
		}
	}
	return faults
}

func (s *Set) cameFrom(isIt func(origin) bool) bool {
	for _, d := range s.domains {
		if slices.ContainsFunc(d.origins, isIt) {
			return true
		}
	}
	return false
}

// held returns which of the domains, active or new, must not change.
func (l *Loaded) held(active *Set, names []string) map[string]bool {
	held := map[string]bool{}
	if len(l.Unclear) == 0 && len(l.Faults) == 0 {
		return held
	}
	for _, name := range names {
		old, next := active.Domain(name), l.Domains[name]
		held[name] = len(l.Faults[name]) > 0 || len(l.Unclear) > 0 && old != nil && l.mayLose(old, next)
	}
	if l.places == nil {
		return held
	}
	for _, name := range names {
		isOnlyOne := len(names) == 1 || l.places.isGuessed
		hasUnclearFile := len(l.Unclear) > 0 && (isOnlyOne || l.places.named[name])
		held[name] = held[name] || hasUnclearFile || l.mayHaveMoved(active, name)
	}
	l.holdHeirs(active, names, held)
	return held
}

// concerns tells whether f is about a file, or about its directory.
func (f Fault) concerns(file string) bool {
	return f.File == file || filepath.Clean(f.File) == filepath.Dir(file)
}

// mayLose tells whether a file about which it is unclear what it says may have a part of old: if any of it came from
// there, or if next, which is nil if no file mentions the domain, lacks an endpoint.
func (l *Loaded) mayLose(old, next *Domain) bool {
	isUnclear := func(file string) bool {
		return slices.ContainsFunc(l.Unclear, func(f Fault) bool { return f.concerns(file) })
	}
	return !next.hasPoliciesOf(old) ||
		slices.ContainsFunc(old.origins, func(o origin) bool { return isUnclear(o.file) }) ||
		slices.ContainsFunc(old.policies, func(p *Policy) bool { return isUnclear(p.File) })
}

// hasPoliciesOf tells whether d, which can be nil, has every endpoint id and every team of other.
func (d *Domain) hasPoliciesOf(other *Domain) bool {
	lacksPolicy := func(p *Policy) bool { return d.Policy(p.Endpoint.ID) == nil }
	lacksTeam := func(t teamSpec) bool { return ownerOf(d.teams, t.name+".") == nil }
	return d != nil && !slices.ContainsFunc(other.policies, lacksPolicy) && !slices.ContainsFunc(other.teams, lacksTeam)
}

// mayHaveMoved tells whether an active domain lacks a policy or an override that may now be in a rejected file.
func (l *Loaded) mayHaveMoved(active *Set, name string) bool {
	old, next := active.Domain(name), l.Domains[name]
	if old == nil || next != nil && next.version == old.version || !l.hasStrayError(active, old) {
		return false
	}
	return !next.hasPoliciesOf(old) || !next.overrides.includes(&old.overrides)
}

// hasStrayError tells whether a rejected file may be meant for a domain, although it does not say so. Only a file that
// another active domain came from, and this one did not, is known to be none of its business.
func (l *Loaded) hasStrayError(active *Set, d *Domain) bool {
	for _, f := range l.Unclear {
		if !active.cameFrom(func(o origin) bool { return f.concerns(o.file) }) {
			return true
		}
	}
	for name := range l.Faults {
		other := active.Domain(name)
		if slices.ContainsFunc(l.places.origins[name], func(o origin) bool {
			return other == nil || !slices.Contains(other.origins, o) || slices.Contains(d.origins, o)
		}) {
			return true
		}
	}
	return false
}

// holdHeirs also holds each domain that would take over a document of a held one. Otherwise a file with the wrong
// domain would be active in both.
func (l *Loaded) holdHeirs(active *Set, names []string, held map[string]bool) {
	queue := slices.DeleteFunc(slices.Clone(names), func(name string) bool { return !held[name] })
	for ; len(queue) > 0; queue = queue[1:] {
		from := active.Domain(queue[0])
		if from == nil {
			continue
		}
		for _, name := range names {
			if !held[name] && l.inherits(cmp.Or(active.Domain(name), &Domain{name: name}), from) {
				held[name], queue = true, append(queue, name)
			}
		}
	}
}

// inherits tells whether the next version of heir has a new document in a file of another domain. If a file of that
// domain is gone, it may have been renamed, and a new policy with one of its endpoint ids counts too.
func (l *Loaded) inherits(heir, from *Domain) bool {
	next := l.Domains[heir.name]
	if next == nil {
		return false
	}
	isNewThere := func(o origin) bool { return countOf(next.origins, o) > countOf(heir.origins, o) }
	isGone := func(o origin) bool { return !slices.Contains(l.places.origins[from.name], o) }
	isTakenOver := func(p *Policy) bool { return heir.Policy(p.Endpoint.ID) == nil && from.Policy(p.Endpoint.ID) != nil }
	return slices.ContainsFunc(from.origins, isNewThere) ||
		slices.ContainsFunc(from.origins, isGone) && slices.ContainsFunc(next.policies, isTakenOver)
}

func countOf(origins []origin, o origin) (count int) {
	for _, other := range origins {
		if other == o {
			count++
		}
	}
	return count
}
