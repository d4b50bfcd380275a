package generate

import (
	"errors"
	"slices"

	"go.yaml.in/yaml/v3"
)

// While a document is edited, each alias is a copy that has the name of its anchor. Those that are still equal become
// aliases again when it is written. So an edit reaches no listener that merely shares YAML with the edited one.

// maxCopiedNodes bounds the memory that the aliases of a file can take.
const maxCopiedNodes = 1_000_000

// expandAliases replaces aliases by copies, and leaves each mapping with one value for each key.
func expandAliases(document *yaml.Node) (err error) {
	copied, isExpanded := 0, map[*yaml.Node]bool{}
	walk(document, func(n *yaml.Node) {
		switch {
		case err != nil:
		case n.Kind == yaml.AliasNode && !isExpanded[n.Alias]:
			err = errors.New("the anchor " + n.Value + " contains itself")
		case n.Kind == yaml.AliasNode:
			alias := *n
			*n = *clone(alias.Alias)
			n.HeadComment, n.LineComment, n.FootComment = alias.HeadComment, alias.LineComment, alias.FootComment
			walk(n, func(*yaml.Node) { copied++ })
			if copied > maxCopiedNodes {
				err = errors.New("the aliases of the file expand to more than a million values")
			}
		case n.Kind == yaml.MappingNode:
			n.Content = distinctFields(mergedFields(n.Content))
		}
		if n.Anchor != "" {
			isExpanded[n] = true
		}
	})
	return err
}

// mergedFields writes out merge keys, which Envoy does not know. The fields that yield to others come first.
func mergedFields(fields []*yaml.Node) (all []*yaml.Node) {
	for field := range slices.Chunk(fields, 2) {
		if field[0].Tag != "!!merge" {
			all = append(all, field...)
			continue
		}
		for _, from := range items(field[1]) {
			if from.Kind == yaml.MappingNode {
				all = slices.Concat(from.Content, all)
			}
		}
	}
	return all
}

// distinctFields keeps the last value of a repeated key, as Envoy does.
func distinctFields(fields []*yaml.Node) (distinct []*yaml.Node) {
	positions := map[string]int{}
	for field := range slices.Chunk(fields, 2) {
		key := field[0]
		if key.Tag != ignoreTag {
			if i, isRepeated := positions[key.Value]; isRepeated {
				copy(distinct[i:], field)
				continue
			}
			positions[key.Value] = len(distinct)
		}
		distinct = append(distinct, field...)
	}
	return distinct
}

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

// clone returns a deep copy without comments.
func clone(n *yaml.Node) *yaml.Node {
	c := &yaml.Node{Kind: n.Kind, Style: n.Style, Tag: n.Tag, Value: n.Value, Anchor: n.Anchor}
	for _, child := range n.Content {
		c.Content = append(c.Content, clone(child))
	}
	return c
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
