package yamledit

import (
	"cmp"
	"fmt"
	"slices"

	"go.yaml.in/yaml/v3"

	"github.com/honestlimit/ratelimit/internal/commands/envoyconf"
)

// While a document is edited, each alias is a copy that has the name of its anchor. Those that are still equal become
// aliases again when it is written. So an edit reaches no listener that merely shares YAML with the edited one.

// restoreAliases lets the first node with an anchor define it. Later ones become aliases if they are equal to it.
func restoreAliases(n *yaml.Node, defined map[string]*yaml.Node) {
	switch first := defined[n.Anchor]; {
	case n.Anchor == "":
	case first == nil:
		defined[n.Anchor] = n
	case sameData(first, n):
		*n = yaml.Node{
			Kind: yaml.AliasNode, Value: n.Anchor, Alias: first,
			HeadComment: n.HeadComment, LineComment: n.LineComment, FootComment: n.FootComment,
		}
	default:
		n.Anchor = ""
	}
	for _, child := range n.Content {
		restoreAliases(child, defined)
	}
}

// renameGeneratedAnchors numbers the anchors of a generated part whose names the user or another part has taken. Envoy
// accepts a repeated anchor, but it would capture the user's later aliases, and other tools reject it.
func (d *Document) renameGeneratedAnchors() {
	isTaken := map[string]bool{}
	envoyconf.Walk(d.Root, func(n *yaml.Node) { isTaken[n.Anchor] = isTaken[n.Anchor] || !d.isGenerated(n) })
	var rename func(n *yaml.Node, names map[string]string)
	rename = func(n *yaml.Node, names map[string]string) {
		if n.Anchor != "" && d.isGenerated(n) {
			if names[n.Anchor] == "" {
				name := n.Anchor
				for i := 2; isTaken[name]; i++ {
					name = fmt.Sprint(n.Anchor, "_", i)
				}
				names[n.Anchor], isTaken[name] = name, true
			}
			n.Anchor = names[n.Anchor]
		}
		for _, child := range n.Content {
			if startsPart := d.isGenerated(child) && (!d.isGenerated(n) || d.isPart(child)); startsPart {
				rename(child, map[string]string{})
			} else {
				rename(child, names)
			}
		}
	}
	rename(d.Root, map[string]string{})
}

// sameData tells whether two nodes differ at most in their style, their comments and the order of fields.
func sameData(a, b *yaml.Node) bool {
	a, b = cmp.Or(a.Alias, a), cmp.Or(b.Alias, b)
	return a.Kind == b.Kind && tagOf(a) == tagOf(b) && (a.Value == b.Value || envoyconf.IsNull(a)) &&
		slices.EqualFunc(sortedContent(a), sortedContent(b), sameData)
}

// tagOf returns the type of a node. JSON has one type for all numbers.
func tagOf(n *yaml.Node) string {
	if tag := n.ShortTag(); tag != "!!int" {
		return tag
	}
	return "!!float"
}

func sortedContent(n *yaml.Node) []*yaml.Node {
	if n.Kind != yaml.MappingNode {
		return n.Content
	}
	byKey := func(a, b []*yaml.Node) int { return cmp.Compare(a[0].Value, b[0].Value) }
	return slices.Concat(slices.SortedStableFunc(slices.Chunk(n.Content, 2), byKey)...)
}
