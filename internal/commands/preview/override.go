package preview

import (
	"cmp"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"time"

	"github.com/honestlimit/ratelimit/internal/explain/describe"
	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// An export from a database can change each of 100,000 overrides in another way, so the groups of a domain are bounded.
const maxGroups, maxGroupsInText = 1000, 10

// Counts are numbers of overrides. The tightened and the loosened are among the changed.
type Counts struct {
	Added     int `json:"added"`
	Changed   int `json:"changed"`
	Removed   int `json:"removed"`
	Tightened int `json:"tightened,omitempty"`
	Loosened  int `json:"loosened,omitempty"`
}

// OverrideChange is an override that is "added", "changed" or "removed".
type OverrideChange struct {
	Change string `json:"change"`
	File   string `json:"file"`
	Line   int    `json:"line"`
	// Effect is "tightened" or "loosened" if only limits change, and all in that direction.
	Effect string `json:"effect,omitempty"`
}

// OverrideGroup stands for the overrides that change in the same way. It has the place of the first.
type OverrideGroup struct {
	OverrideChange
	Count int `json:"count"`
	// Kind is a key of DomainChange.Overrides.
	Kind       string `json:"kind"`
	EndpointID string `json:"endpoint_id,omitempty"`
	// Fields is empty for a changed override if only an order changes.
	Fields []FieldChange `json:"fields"`

	noun string
}

// overrideKinds has the key of each kind of override in JSON, and in text the label of its counts and the noun for one.
var overrideKinds = []struct {
	always           policy.Always
	key, label, noun string
}{
	{"", "limits", "overrides", "override"},
	{policy.Admit, "admit", "allowlist", "allowlist"},
	{policy.Deny, "deny", "denylist", "denylist"},
}

func (c *DomainChange) addOverrides(pairs []policy.OverridePair) {
	c.Overrides = map[string]Counts{}
	var groups []*OverrideGroup
	byContent := map[string]*OverrideGroup{}
	for _, kind := range overrideKinds {
		for _, p := range pairs {
			if cmp.Or(p.New, p.Old).Always != kind.always {
				continue
			}
			g := compareOverride(p)
			g.Kind, g.noun = kind.key, kind.noun
			c.count(g)
			content := fmt.Sprintf("%q %q %q %q", g.Kind, g.Change, g.EndpointID, g.Fields)
			if byContent[content] == nil {
				byContent[content], groups = g, append(groups, g)
			}
			byContent[content].Count++
		}
	}
	slices.SortStableFunc(groups, func(a, b *OverrideGroup) int { return cmp.Compare(a.rank(), b.rank()) })
	for _, g := range groups[:min(maxGroups, len(groups))] {
		c.OverrideGroups = append(c.OverrideGroups, *g)
	}
}

// count adds one override to the counts and the places.
func (c *DomainChange) count(g *OverrideGroup) {
	n := c.Overrides[g.Kind]
	switch g.Change {
	case "added":
		n.Added++
	case "changed":
		n.Changed++
	case "removed":
		n.Removed++
	}
	switch g.Effect {
	case "tightened":
		n.Tightened++
	case "loosened":
		n.Loosened++
	}
	c.Overrides[g.Kind], c.OverridePlaces = n, append(c.OverridePlaces, g.OverrideChange)
}

// rank orders the groups, so that many new customers do not hide the cut of a plan.
func (g *OverrideGroup) rank() int {
	if slices.ContainsFunc(g.Fields, func(f FieldChange) bool { return f.Effect == "tightened" }) {
		return 0
	}
	return 1 + slices.Index([]string{"changed", "removed", "added"}, g.Change)
}

func compareOverride(p policy.OverridePair) *OverrideGroup {
	last, none := cmp.Or(p.New, p.Old), &policy.Override{}
	g := &OverrideGroup{
		OverrideChange: OverrideChange{Change: "changed", File: last.File, Line: last.Line},
		Fields:         overrideFields(cmp.Or(p.Old, none), cmp.Or(p.New, none)),
	}
	if last.Policy != nil {
		g.EndpointID = last.Policy.Endpoint.ID
	}
	hasOtherEffect := func(f FieldChange) bool { return f.Effect != g.Fields[0].Effect }
	switch {
	case p.Old == nil:
		g.Change = "added"
	case p.New == nil:
		g.Change = "removed"
	case len(g.Fields) > 0 && !slices.ContainsFunc(g.Fields, hasOtherEffect):
		g.Effect = g.Fields[0].Effect
	}
	return g
}

func overrideFields(old, next *policy.Override) []FieldChange {
	changes := compareLimits(old.Limits(), next.Limits())
	if c := compareField("until", expiryOf(old), expiryOf(next)); c != nil {
		changes = append(changes, *c)
	}
	if !reflect.DeepEqual(old.Response, next.Response) {
		changes = append(changes, FieldChange{
			Field: "response", Old: describeResponse(old, old), New: describeResponse(next, old),
		})
	}
	return changes
}

// compareLimits gives a limit an effect only if both versions set it. Otherwise the number that applies in its place
// can be that of the policy or of any other override.
func compareLimits(old, next map[string]limit.Limit) []FieldChange {
	changes := []FieldChange{}
	names := slices.AppendSeq(slices.Collect(maps.Keys(old)), maps.Keys(next))
	slices.Sort(names)
	for _, name := range slices.Compact(names) {
		texts := func(limits map[string]limit.Limit) []string {
			if l, isSet := limits[name]; isSet {
				return []string{describe.Limit(l)}
			}
			return nil
		}
		c := compareField("limits."+name, texts(old), texts(next))
		if c == nil {
			continue
		}
		if len(c.Old) > 0 && len(c.New) > 0 {
			c.Effect = direction(old[name], next[name], implies, "tightened", "loosened")
		}
		changes = append(changes, *c)
	}
	return changes
}

func expiryOf(o *policy.Override) []string {
	if o.Until.IsZero() {
		return nil
	}
	return []string{o.Until.UTC().Format(time.RFC3339Nano)}
}

// describeResponse tells of the body and the headers only whether they differ from the old ones, because they can name
// a customer.
func describeResponse(o, previous *policy.Override) []string {
	texts := []string{}
	if o.Response == nil {
		return texts
	}
	r, old := o.Response, cmp.Or(previous.Response, o.Response)
	addIf := func(isSet bool, text string) {
		if isSet {
			texts = append(texts, text)
		}
	}
	body, headers := "a body", "add_headers"
	if old.Body != "" && (old.Body != r.Body || old.ContentType != r.ContentType) {
		body = "another body"
	}
	if old.Headers != nil && !slices.Equal(old.Headers, r.Headers) {
		headers = "other add_headers"
	}
	addIf(r.Status != 0, fmt.Sprint("status ", r.Status))
	addIf(r.Jitter != 0, "jitter "+limit.FormatPeriod(r.Jitter.Microseconds()))
	addIf(r.Body != "", body)
	addIf(r.Headers != nil, headers)
	return texts
}
