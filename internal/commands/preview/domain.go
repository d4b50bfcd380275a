package preview

import (
	"cmp"
	"maps"
	"path/filepath"
	"reflect"
	"slices"
	"strings"

	"github.com/honestlimit/ratelimit/internal/policy/match"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// DomainChange is what changes in a domain outside its policies.
type DomainChange struct {
	Name    string       `json:"name"`
	ShardBy *FieldChange `json:"shard_by,omitempty"`
	Deny    *FieldChange `json:"deny,omitempty"`
	// Overrides are counted by what they do: "limits", "admit" or "deny". Their values are identities.
	Overrides map[string]Counts `json:"overrides,omitempty"`
	// OverridePlaces tells where the counted overrides are. A removed one is in the old version.
	OverridePlaces []OverrideChange `json:"override_places,omitempty"`
	// OverrideGroups tells what changes in them. It has at most maxGroups entries.
	OverrideGroups []OverrideGroup `json:"override_groups,omitempty"`
	Teams          []TeamChange    `json:"teams,omitempty"`
}

// TeamChange is an entry of teams that is "added", "changed" or "removed".
type TeamChange struct {
	Name   string        `json:"name"`
	Change string        `json:"change"`
	Fields []FieldChange `json:"fields"`
}

// compareDomain adds what changes outside the policies, which must have been compared. One version can be nil.
func (r *Report) compareDomain(name string, old, next *policy.Domain) {
	c := DomainChange{Name: name, Teams: compareTeams(old.Teams(), next.Teams())}
	overrides := slices.DeleteFunc(next.PairOverrides(old), func(p policy.OverridePair) bool {
		return p.New == nil && r.isOfInvalidTeam(p.Old.Policy)
	})
	c.addOverrides(overrides)
	isOtherVersion := old != nil && next != nil && old.Version() != next.Version()
	if isOtherVersion {
		c.ShardBy = compareField("shard_by", old.ShardBy(), next.ShardBy())
		c.Deny = compareField("deny", strings.Fields(string(old.DenyMode())), strings.Fields(string(next.DenyMode())))
	}
	hasSameLists := !slices.ContainsFunc(overrides, func(p policy.OverridePair) bool {
		return (p.Old == nil || p.New == nil) && cmp.Or(p.Old, p.New).Policy == nil
	})
	if isOtherVersion && len(r.invalidTeams) == 0 && hasSameLists {
		r.warnOfListedKeys(old, next, "are no longer checked against the %v on all routes, as no policy has this key")
		r.warnOfListedKeys(next, old, "are now checked against the %v on all routes, as a policy has this key")
	}
	isListed := func(p PolicyChange) bool { return p.Domain == name || p.OldDomain == name }
	switch {
	case c.ShardBy != nil || c.Deny != nil || len(c.Overrides) > 0 || len(c.Teams) > 0:
		r.Domains = append(r.Domains, c)
	case isOtherVersion && len(r.invalidTeams) == 0 && !slices.ContainsFunc(r.Policies, isListed):
		r.note("domain %s gets a new version, probably only for another order or spelling", name)
	}
	if isOtherVersion && hasOtherWildcardOrder(old, next) {
		r.note("the wildcards of domain %s have another order, and the first one that matches applies", name)
	}
}

// warnOfListedKeys warns of each key by which only one version applies its lists on all routes. So the edit of one
// policy can change the answers for the requests of others.
func (r *Report) warnOfListedKeys(one, other *policy.Domain, effect string) {
	if one.Index() == nil || other.Index() == nil {
		return
	}
	for _, k := range one.Index().Listed() {
		i := slices.IndexFunc(one.Policies(), func(p *policy.Policy) bool {
			return p.Spec != nil && slices.ContainsFunc(p.Spec.Keys, func(o match.Key) bool {
				return o.Name == k.Name && o.Attribute == k.Attribute
			})
		})
		if i >= 0 && !slices.Contains(other.Index().Listed(), k) {
			r.warn(one.Policies()[i], "allowlists and denylists with the key %s "+effect, k.Name, k.Attribute)
		}
	}
}

// hasOtherWildcardOrder is for the files of envoyproxy/ratelimit. In policy files, the order of policies means nothing.
func hasOtherWildcardOrder(old, next *policy.Domain) bool {
	hasStar := func(m policy.Matcher) bool { return strings.Contains(m.Value(), "*") }
	order := func(d, other *policy.Domain) []*policy.Policy {
		all := slices.DeleteFunc(d.Policies(), func(p *policy.Policy) bool {
			return other.Policy(p.Endpoint.ID) == nil || !slices.ContainsFunc(p.Pattern, hasStar)
		})
		slices.SortStableFunc(all, func(a, b *policy.Policy) int {
			return cmp.Or(cmp.Compare(a.Pattern[0].Key(), b.Pattern[0].Key()), cmp.Compare(a.Line, b.Line))
		})
		return all
	}
	isSame := func(a, b *policy.Policy) bool { return a.Endpoint.ID == b.Endpoint.ID }
	return old.Index() == nil && next.Index() == nil && !slices.EqualFunc(order(old, next), order(next, old), isSame)
}

func compareTeams(old, next map[string]policy.Team) (changes []TeamChange) {
	names := slices.AppendSeq(slices.Collect(maps.Keys(old)), maps.Keys(next))
	slices.Sort(names)
	for _, name := range slices.Compact(names) {
		before, after := old[name], next[name]
		if before.Directory = after.Directory; reflect.DeepEqual(before, after) {
			continue
		}
		c := TeamChange{Name: name, Change: "changed", Fields: []FieldChange{}}
		if before.Name == "" {
			c.Change = "added"
		} else if after.Name == "" {
			c.Change = "removed"
		}
		for _, f := range [...]*FieldChange{
			compareField("match", matchOf(before), matchOf(after)),
			compareField("if_invalid", strings.Fields(before.IfInvalid), strings.Fields(after.IfInvalid)),
		} {
			if f != nil {
				c.Fields = append(c.Fields, *f)
			}
		}
		changes = append(changes, c)
	}
	return changes
}

func matchOf(t policy.Team) (texts []string) {
	for _, a := range t.Match {
		texts = append(texts, a.String())
	}
	return texts
}

// teamKey tells the teams of all domains apart.
type teamKey struct{ domain, name string }

// findInvalidTeams notes the teams of the new version that have faults. Their policies would seem to be removed.
func (r *Report) findInvalidTeams(next *policy.Set, faults policy.Faults) {
	hasFault := map[string]bool{}
	for _, f := range faults {
		hasFault[filepath.Clean(f.File)], hasFault[filepath.Dir(f.File)] = true, true
	}
	r.invalidTeams = map[teamKey]bool{}
	for _, domain := range next.Domains() {
		teams := next.Domain(domain).Teams()
		for _, name := range slices.Sorted(maps.Keys(teams)) {
			if hasFault[teams[name].Directory] {
				r.invalidTeams[teamKey{domain, name}] = true
				r.note("the policies of the team %s in domain %s are not compared, because its files have errors", name, domain)
			}
		}
	}
}

// isOfInvalidTeam accepts nil.
func (r *Report) isOfInvalidTeam(p *policy.Policy) bool { return p != nil && r.invalidTeams[teamOf(p)] }

// teamOf returns a key without a name for a policy of the platform.
func teamOf(p *policy.Policy) teamKey {
	if p.Spec == nil {
		return teamKey{domain: p.Endpoint.Domain}
	}
	return teamKey{p.Endpoint.Domain, p.Spec.Team}
}
