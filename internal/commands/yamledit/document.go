// Package yamledit changes a YAML or JSON file of Envoy, and keeps the bytes of everything that has not changed. The
// caller reads a file with Read, edits the nodes below Document.Root, and gets the new file from Document.Text.
//
//	document.go  the API, and the formatting of a whole file whose text cannot be kept
//	aliases.go   turns copies back into aliases, and keeps the names of anchors apart
//	splice.go    writes only the fields and items that have changed
//	source.go    finds the bytes of a node in the file
//	layout.go    formats new nodes in the style of the file
//	json.go      writes nodes as JSON
//
// A node that the caller has added is called generated.
package yamledit

import (
	"bytes"
	"encoding/json"
	"errors"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/honestlimit/ratelimit/internal/commands/envoyconf"
)

// Document is a user's YAML or JSON file. It has no aliases, so an edit changes only the place where it is made.
type Document struct {
	// Root is the mapping at the top of the file. The caller edits it in place.
	Root *yaml.Node

	content []byte
	node    *yaml.Node // has the comments around Root
	isPart  func(*yaml.Node) bool
	isJSON  bool
	// origins has the position of each node that was read from the file. All other nodes are generated.
	origins map[*yaml.Node]position
}

// Read parses a user's file, which must be one YAML or JSON mapping. isPart recognizes the top node of a generated
// part, such as a filter. Each part gets its own names for anchors, and is never written within flow style when the
// whole file is formatted anew.
func Read(content []byte, isPart func(*yaml.Node) bool) (*Document, error) {
	node, err := readSingle(content)
	if err != nil {
		return nil, err
	}
	d := &Document{Root: node.Content[0], content: content, node: node, isPart: isPart, isJSON: json.Valid(content)}
	d.origins = map[*yaml.Node]position{}
	envoyconf.Walk(d.Root, func(n *yaml.Node) { d.origins[n] = positionOf(n) })
	return d, nil
}

func (d *Document) isGenerated(n *yaml.Node) bool {
	_, isFromFile := d.origins[n]
	return !isFromFile
}

// withLF is for the YAML library, which misplaces comments in a file with CRLF.
func withLF(content []byte) []byte { return bytes.ReplaceAll(content, []byte("\r\n"), []byte("\n")) }

// readSingle returns the only document of a file. Empty ones may follow it.
func readSingle(content []byte) (*yaml.Node, error) {
	all, err := envoyconf.Read(withLF(content))
	hasData := func(document *yaml.Node) bool { return !envoyconf.IsNull(document.Content[0]) }
	switch {
	case len(all) == 0 && err != nil:
		return nil, err
	case err != nil || len(all) > 1 && slices.ContainsFunc(all[1:], hasData):
		return nil, errors.New("the file has several YAML documents, of which Envoy reads only the first: split it")
	case len(all) == 0 || all[0].Content[0].Kind != yaml.MappingNode:
		return nil, errors.New("want a configuration of Envoy, with static_resources or resources")
	}
	return all[0], nil
}

// Text returns the file with the edits. If it has unusual syntax where it changes, the whole file is formatted anew,
// and isReformatted is true. The document cannot be edited afterwards.
func (d *Document) Text() (text string, isReformatted bool, err error) {
	d.renameGeneratedAnchors()
	text = splice(d)
	if result, err := readSingle([]byte(text)); err == nil && sameData(result.Content[0], d.Root) {
		return text, false, nil
	}
	text, err = d.reformatted()
	return text, true, err
}

// reformatted writes the whole document anew. It keeps values and comments, but not the layout.
func (d *Document) reformatted() (string, error) {
	if d.isJSON {
		return writeJSON(d.Root)
	}
	d.unfold(d.node)
	restoreAliases(d.node, map[string]*yaml.Node{})
	keepScalars(d.node, false)
	var out strings.Builder
	encoder := yaml.NewEncoder(&out)
	encoder.SetIndent(2)
	encoder.CompactSeqIndent()
	err := errors.Join(encoder.Encode(d.node), encoder.Close())
	return out.String(), err
}

// unfold writes what contains generated nodes in block style, so that those stay readable.
func (d *Document) unfold(n *yaml.Node) (isGenerated bool) {
	for _, child := range n.Content {
		isGenerated = d.unfold(child) || isGenerated
	}
	if isGenerated {
		n.Style &^= yaml.FlowStyle
	}
	return isGenerated || d.isPart(n)
}

// keepScalars avoids the styles in which the YAML library changes a value: it adds lines to folded text, and writes an
// omitted value in flow style as an empty string.
func keepScalars(n *yaml.Node, isInFlow bool) {
	if n.Style&yaml.FoldedStyle != 0 && strings.Contains(n.Value, "\n") {
		n.Style = n.Style&^yaml.FoldedStyle | yaml.LiteralStyle
	}
	if isInFlow && envoyconf.IsNull(n) && n.Value == "" {
		n.Value = "null"
	}
	for _, child := range n.Content {
		keepScalars(child, isInFlow || n.Style&yaml.FlowStyle != 0)
	}
}
