package generate

import (
	"slices"

	"go.yaml.in/yaml/v3"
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

// sameData tells whether two nodes differ at most in their style and comments.
func sameData(a, b *yaml.Node) bool {
	if a.Kind == yaml.AliasNode {
		a = a.Alias
	}
	if b.Kind == yaml.AliasNode {
		b = b.Alias
	}
	return a.Kind == b.Kind && a.ShortTag() == b.ShortTag() && a.Value == b.Value &&
		slices.EqualFunc(a.Content, b.Content, sameData)
}
