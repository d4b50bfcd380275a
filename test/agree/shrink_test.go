package agree_test

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/honestlimit/ratelimit/test/lib/draw"
)

// shrinker has the smallest case so far, and its finding.
type shrinker struct {
	check
	small   draw.Case
	finding *finding
	rounds  int
}

// shrink removes the parts of a case without which a finding of the same kind remains: first whole policies and
// requests, and then their fields. It returns the text of what is left, and its finding.
func shrink(t *testing.T, c check, large *draw.Case, f *finding) (text string, last *finding) {
	s := &shrinker{check: c, small: *large, finding: f}
	s.small.Requests = s.small.Requests[:f.request+1]
	t.Run("shrink", func(t *testing.T) {
		var tails []*draw.Case
		for n := 16; n > 0; n /= 2 {
			tail := s.small
			tail.Requests = tail.Requests[max(0, len(tail.Requests)-n):]
			tails = append(tails, &tail)
		}
		s.keepLast(t, tails)
		for depth := 2; depth <= 5; depth++ {
			for s.removeAt(t, depth) {
			}
		}
	})
	return s.small.String(), s.finding
}

// findings plays cases in one Envoy. It returns nil for each that has no finding of the same kind.
func (s *shrinker) findings(t *testing.T, cases []*draw.Case) (all []*finding) {
	s.rounds++
	t.Run(fmt.Sprint(s.rounds), func(t *testing.T) { all = s.run(t, play(t, cases, tally{})) })
	for i, f := range all {
		if f != nil && f.kind != s.finding.kind {
			all[i] = nil
		}
	}
	return all
}

// keepLast continues with the last of the cases that still fails, and returns its index or -1.
func (s *shrinker) keepLast(t *testing.T, cases []*draw.Case) int {
	for i, f := range slices.Backward(s.findings(t, cases)) {
		if f != nil {
			s.small, s.finding = *cases[i], f
			return i
		}
	}
	return -1
}

// removeAt removes parts that are so many levels deep. Those that can go one at a time may not all go together, and
// it then returns true, because another turn may remove more.
func (s *shrinker) removeAt(t *testing.T, depth int) (mayRemoveMore bool) {
	var root yaml.Node
	_ = root.Encode(s.small)
	lacking := func(nodes []*yaml.Node) *draw.Case {
		var c draw.Case
		_ = without(&root, nodes).Decode(&c) // Each part of a case is optional.
		return &c
	}
	parts := map[string][]*yaml.Node{}
	collect(parts, &root, depth, "")
	names := slices.Sorted(maps.Keys(parts))
	var singly, together []*draw.Case
	for _, name := range names {
		singly = append(singly, lacking(parts[name]))
	}
	var needless []*yaml.Node
	for i, f := range s.findings(t, singly) {
		if f != nil {
			needless = append(needless, parts[names[i]]...)
			together = append(together, lacking(needless))
		}
	}
	if together == nil || s.keepLast(t, together[len(together)-1:]) == 0 {
		return false
	}
	return s.keepLast(t, together) >= 0
}

// collect adds the nodes that are so many levels below n to parts, by their place. The same field or header of all
// requests is one part, so that requests that are alike stay alike.
func collect(parts map[string][]*yaml.Node, n *yaml.Node, depth int, place string) {
	if depth == 0 {
		parts[place] = append(parts[place], n)
		return
	}
	for i, child := range n.Content {
		name := fmt.Sprint(i)
		switch {
		case n.Kind == yaml.MappingNode && i%2 == 0:
			continue
		case n.Kind == yaml.MappingNode:
			name = n.Content[i-1].Value
		case place == "/requests" && depth > 1:
			name = "all"
		case strings.HasPrefix(place, "/requests/"):
			name = child.Value[:max(0, strings.IndexAny(child.Value, ":="))]
		}
		collect(parts, child, depth-1, place+"/"+name)
	}
}

// without returns a copy of n that lacks some nodes.
func without(n *yaml.Node, nodes []*yaml.Node) *yaml.Node {
	kept := *n
	kept.Content = nil
	for _, child := range n.Content {
		if !slices.Contains(nodes, child) {
			kept.Content = append(kept.Content, without(child, nodes))
		} else if n.Kind == yaml.MappingNode {
			kept.Content = kept.Content[:len(kept.Content)-1] // its key
		}
	}
	return &kept
}
