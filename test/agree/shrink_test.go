package agree_test

import (
	"slices"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/honestlimit/ratelimit/test/draw"
)

// shrink removes the parts of a case without which a finding of the same kind remains: first whole policies and
// requests, and then their fields. It returns the text of what is left, and its finding.
func shrink(t *testing.T, c check, large *draw.Case, f *finding) (string, *finding) {
	small := *large
	small.Requests = small.Requests[:f.request+1]
	// attempt plays the case without each list of parts, all in one Envoy.
	attempt := func(root *yaml.Node, removals [][]*yaml.Node) (cases []*draw.Case, findings []*finding) {
		for _, parts := range removals {
			cases = append(cases, new(draw.Case))
			_ = without(root, parts).Decode(cases[len(cases)-1]) // Each part of a case is optional.
		}
		t.Run("shrink", func(t *testing.T) { findings = c.run(t, play(t, cases, tally{})) })
		return cases, findings
	}
	remains := func(other *finding) bool { return other != nil && other.kind == f.kind }
	for depth := 2; ; {
		var root yaml.Node
		_ = root.Encode(small)
		var singly, together [][]*yaml.Node
		for _, part := range partsAt(&root, depth) {
			singly = append(singly, []*yaml.Node{part})
		}
		if singly == nil {
			return small.String(), f
		}
		var needless []*yaml.Node
		_, findings := attempt(&root, singly)
		for i, other := range findings {
			if remains(other) {
				needless = append(needless, singly[i][0])
				together = append(together, slices.Clone(needless))
			}
		}
		// Parts that can go one at a time may not all go together. The rest gets another turn.
		removed := 0
		if together != nil {
			cases, findings := attempt(&root, together)
			for i, other := range findings {
				if remains(other) {
					small, f, removed = *cases[i], other, i+1
				}
			}
		}
		if removed == 0 || removed == len(needless) {
			depth++
		}
	}
}

// partsAt returns the items of lists and the values of mappings that are so many levels below n.
func partsAt(n *yaml.Node, depth int) (parts []*yaml.Node) {
	if depth == 0 {
		return []*yaml.Node{n}
	}
	for i, child := range n.Content {
		if n.Kind != yaml.MappingNode || i%2 == 1 {
			parts = append(parts, partsAt(child, depth-1)...)
		}
	}
	return parts
}

// without returns a copy of n that lacks some parts.
func without(n *yaml.Node, parts []*yaml.Node) *yaml.Node {
	kept := *n
	kept.Content = nil
	for _, child := range n.Content {
		if !slices.Contains(parts, child) {
			kept.Content = append(kept.Content, without(child, parts))
		} else if n.Kind == yaml.MappingNode {
			kept.Content = kept.Content[:len(kept.Content)-1] // its key
		}
	}
	return &kept
}
