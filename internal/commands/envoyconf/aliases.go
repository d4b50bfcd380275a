package envoyconf

import (
	"errors"
	"slices"

	"go.yaml.in/yaml/v3"
)

// maxCopiedNodes bounds the memory that the aliases of a file can take.
const maxCopiedNodes = 1_000_000

// expandAliases replaces aliases by copies, and leaves each mapping with one value for each key. It adds the
// anchors of the document to isExpanded, because a later document may use them.
func expandAliases(document *yaml.Node, isExpanded map[*yaml.Node]bool) (err error) {
	copied := 0
	Walk(document, func(n *yaml.Node) {
		switch {
		case err != nil:
		case n.Kind == yaml.AliasNode && !isExpanded[n.Alias]:
			err = errors.New("the anchor " + n.Value + " contains itself")
		case n.Kind == yaml.AliasNode:
			alias := *n
			*n = *Clone(alias.Alias)
			n.Line, n.Column = alias.Line, alias.Column
			n.HeadComment, n.LineComment, n.FootComment = alias.HeadComment, alias.LineComment, alias.FootComment
			Walk(n, func(*yaml.Node) { copied++ })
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
		for _, from := range Items(field[1]) {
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
		if key.Tag != IgnoreTag {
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
