package yamlfile

import (
	"slices"

	"go.yaml.in/yaml/v3"
)

// expander resolves the aliases and merge keys of one file in place. An alias shares the children of its anchor, but
// the parser reads them once for each use, so the expanded size is bounded. Errors quote no text of the file.
type expander struct {
	Reader
	anchors map[*yaml.Node]anchor // those that are completely expanded
	added   extent
}

func newExpander(file string) *expander {
	return &expander{Reader: Reader{File: file}, anchors: map[*yaml.Node]anchor{}}
}

// expandRoot expands a document, and tells whether the file is free of errors so far.
func (e *expander) expandRoot(root *yaml.Node) bool {
	if e.faults == nil {
		e.expand(root, inRoot)
	}
	return e.faults == nil
}

// extent is the size of a node after expansion.
type extent struct{ nodes, bytes int }

func (e extent) plus(o extent) extent { return extent{e.nodes + o.nodes, e.bytes + o.bytes} }

type anchor struct {
	size  extent
	scope scope
}

// scope is the part of a document that a node is in.
type scope uint8

const (
	inRoot scope = 1 + iota
	inPolicies
	inOverrides
	inWhen
)

// below returns the scope of the value of a key.
func (s scope) below(key string) scope {
	switch {
	case s == inRoot && key == "overrides":
		return inOverrides
	case s == inRoot && key != "<<":
		return inPolicies
	case s == inOverrides && key == "when":
		return inWhen
	}
	return s
}

// expand resolves n and everything below it. It stops at the first error.
func (e *expander) expand(n *yaml.Node, in scope) extent {
	if n.Kind == yaml.AliasNode {
		return e.resolve(n, in)
	}
	size := extent{1, len(n.Value)}
	for i, child := range n.Content {
		childIn := in
		if n.Kind == yaml.MappingNode && i%2 == 1 {
			childIn = in.below(n.Content[i-1].Value)
		}
		if size = size.plus(e.expand(child, childIn)); e.faults != nil {
			return size
		}
	}
	if n.Kind == yaml.MappingNode && slices.ContainsFunc(n.Content, isMergeKey) {
		e.merge(n)
	}
	if n.Anchor != "" {
		e.anchors[n] = anchor{size, in}
	}
	return size
}

// resolve replaces an alias with the node of its anchor, and keeps the position of the alias.
func (e *expander) resolve(n *yaml.Node, in scope) extent {
	a, complete := e.anchors[n.Alias]
	switch {
	case !complete:
		e.Fault(n, "this alias is recursive: move it out of the value that it refers to")
	case a.scope == inWhen && in != inWhen: // An error in any other field would quote the value.
		e.Fault(n, "an anchor inside when can only be used inside when: write the value out")
	case e.add(n, a.size):
		line, column := n.Line, n.Column
		*n = *n.Alias
		n.Line, n.Column = line, column
	}
	return a.size
}

// add counts size against the bounds of the file, and tells whether it fits.
func (e *expander) add(at *yaml.Node, size extent) bool {
	if e.added = e.added.plus(size); e.added.nodes > MaxValues || e.added.bytes > MaxFileSize {
		e.Fault(at, "aliases and merge keys expand to more than %d YAML nodes or %d MiB: split the file",
			MaxValues, MaxFileSize>>20)
		return false
	}
	return true
}

func isMergeKey(n *yaml.Node) bool { return n.Value == "<<" && n.ShortTag() == "!!merge" }

// merge replaces the merge key of a mapping with the fields of its sources. As YAML specifies, the mapping's own fields
// take precedence, and then those of earlier sources.
func (e *expander) merge(n *yaml.Node) {
	var fields, sources []*yaml.Node
	seen := map[string]bool{}
	for pair := range slices.Chunk(n.Content, 2) {
		switch {
		case !isMergeKey(pair[0]):
			fields, seen[pair[0].Value] = append(fields, pair...), true
		case sources != nil:
			e.Fault(pair[0], "duplicate merge key: use a list, like <<: [*a, *b]")
			return
		case pair[1].Kind == yaml.SequenceNode:
			sources = pair[1].Content
		default:
			sources = pair[1:]
		}
	}
	for _, source := range sources {
		if source.Kind != yaml.MappingNode {
			e.Fault(source, "a merge key needs a mapping or a list of mappings, like <<: *defaults")
			return
		}
		// Nested merge keys copy fields at every level, even without an alias.
		if !e.add(source, extent{nodes: len(source.Content) / 2}) {
			return
		}
		for pair := range slices.Chunk(source.Content, 2) {
			if !seen[pair[0].Value] {
				fields = append(fields, pair...)
			}
		}
		// A second pass keeps the duplicate keys of one source, so that the parser reports them.
		for pair := range slices.Chunk(source.Content, 2) {
			seen[pair[0].Value] = true
		}
	}
	n.Content = fields
}
