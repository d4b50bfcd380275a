package preview

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/honestlimit/ratelimit/internal/explain/describe"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// String shows the changes, the order and the notes, but not the warnings.
func (r *Report) String() string {
	var blocks []string
	for i := range r.Policies {
		blocks = append(blocks, r.Policies[i].String())
	}
	for i := range r.Domains {
		blocks = append(blocks, r.Domains[i].String())
	}
	for _, o := range r.Orders {
		blocks = append(blocks, o.String())
	}
	if len(r.Notes) > 0 {
		blocks = append(blocks, "note: "+strings.Join(r.Notes, "\nnote: ")+"\n")
	}
	if len(blocks) == 0 && r.IsCompared {
		return "no changes\n"
	}
	return describe.Wrap(strings.Join(blocks, "\n"))
}

func (c *PolicyChange) String() string {
	last, noun := cmp.Or(c.New, c.Old), "policy"
	if last.Always == policy.Admit {
		noun = "exemption"
	}
	text := fmt.Sprintf("%s %s %s of domain %s (%s:%d)\n", c.Change, noun, c.EndpointID, c.Domain, last.File, last.Line)
	for _, f := range c.Fields {
		switch {
		case f.Field == pricesField:
			text += f.priceRows()
		case c.Old == nil || c.New == nil:
			text += row(f.Field, strings.Join(slices.Concat(f.Old, f.New), "; "))
		default:
			text += f.String()
		}
	}
	return text
}

func (c *DomainChange) String() string {
	text := "domain " + c.Name + "\n"
	for _, f := range [...]*FieldChange{c.ShardBy, c.Deny} {
		if f != nil {
			text += f.String()
		}
	}
	for _, kind := range overrideKinds {
		if n, ok := c.Overrides[kind.key]; ok {
			text += row(kind.label, n.String())
		}
	}
	more := len(c.OverridePlaces)
	for _, g := range c.OverrideGroups[:min(maxGroupsInText, len(c.OverrideGroups))] {
		text += "\n" + g.String()
		more -= g.Count
	}
	if more > 0 {
		text += fmt.Sprintf("\nand %d more, which --json lists\n", more)
	}
	for _, t := range c.Teams {
		text += fmt.Sprintf("\n%s team %s of domain %s\n", t.Change, t.Name, c.Name)
		for _, f := range t.Fields {
			text += f.String()
		}
	}
	return strings.TrimPrefix(text, "domain "+c.Name+"\n\n") // The heading is left out if only teams change.
}

func (n *Counts) String() string {
	text := fmt.Sprintf("%d added, %d changed, %d removed", n.Added, n.Changed, n.Removed)
	if n.Tightened+n.Loosened > 0 {
		text += fmt.Sprintf(" (%d tightened, %d loosened)", n.Tightened, n.Loosened)
	}
	return text
}

func (g *OverrideGroup) String() string {
	text := cmp.Or(g.Effect, g.Change) + " " + g.noun
	if g.EndpointID != "" {
		text += " of policy " + g.EndpointID
	}
	text += fmt.Sprintf(" (%s:%d)", g.File, g.Line)
	if g.Count > 1 {
		text += fmt.Sprintf(", and %d more like it", g.Count-1)
	}
	text += "\n"
	if g.Change == "changed" && len(g.Fields) == 0 {
		return text + row("order", "the overrides or the limits of the policy have another order")
	}
	for _, f := range g.Fields {
		if g.Change == "changed" {
			text += f.String()
		} else {
			text += row(f.Field, strings.Join(slices.Concat(f.Old, f.New), "; "))
		}
	}
	return text
}

func (f *FieldChange) String() string {
	if f.Field == otherField {
		return row(f.Field, "the compiled policy differs in "+strings.Join(f.New, ", "))
	}
	values := func(all []string) string { return cmp.Or(strings.Join(all, "; "), "not set") }
	text := values(f.Old) + " -> " + values(f.New)
	if f.Effect != "" {
		text += " (" + f.Effect + ")"
	}
	return row(f.Field, text)
}

const pricesField = "prices"

// priceRows shows only the first few entries of prices that differ, because a list can have hundreds.
func (f *FieldChange) priceRows() (text string) {
	const most = 5
	if f.Effect == reordered {
		return row(f.Field, "the entries have another order, and the first that fits applies")
	}
	// An entry is written as "when: numbers".
	var changes []string
	gone, added := without(f.Old, f.New), without(f.New, f.Old)
	for _, entry := range added {
		when, numbers, _ := strings.Cut(entry, ": ")
		i := slices.IndexFunc(gone, func(old string) bool { return strings.HasPrefix(old, when+": ") })
		if i < 0 {
			changes = append(changes, "added "+entry)
			continue
		}
		changes, gone = append(changes, gone[i]+" -> "+numbers), slices.Delete(gone, i, i+1)
	}
	for _, entry := range gone {
		changes = append(changes, "removed "+entry)
	}
	if len(changes) > most {
		changes = append(changes[:most], fmt.Sprintf("and %d more, which --json lists", len(changes)-most))
	}
	label := f.Field
	for _, change := range changes {
		text, label = text+row(label, change), ""
	}
	return text
}

// without returns the elements of all that remain if each of others takes an equal one away.
func without(all, others []string) []string {
	rest := slices.Clone(all)
	for _, other := range others {
		if i := slices.Index(rest, other); i >= 0 {
			rest = slices.Delete(rest, i, i+1)
		}
	}
	return rest
}

func row(label, text string) string { return fmt.Sprintf("  %-14s  %s\n", label, text) }
