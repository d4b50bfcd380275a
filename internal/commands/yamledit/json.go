package yamledit

import (
	"bytes"
	"encoding/json"
	"slices"

	"go.yaml.in/yaml/v3"
)

func writeJSON(root *yaml.Node) (string, error) {
	var compact, indented bytes.Buffer
	writeJSONValue(&compact, root)
	err := json.Indent(&indented, compact.Bytes(), "", "  ")
	return indented.String() + "\n", err
}

func writeJSONValue(out *bytes.Buffer, n *yaml.Node) {
	switch {
	case n.Kind == yaml.MappingNode:
		writeJSONContent(out, n, '{', '}')
	case n.Kind == yaml.SequenceNode:
		writeJSONContent(out, n, '[', ']')
	case slices.Contains([]string{"!!null", "!!bool", "!!int", "!!float"}, n.ShortTag()):
		out.WriteString(n.Value)
	default:
		encoder := json.NewEncoder(out)
		encoder.SetEscapeHTML(false)
		_ = encoder.Encode(n.Value) // It cannot fail for a string and a buffer.
	}
}

func writeJSONContent(out *bytes.Buffer, n *yaml.Node, opening, closing byte) {
	out.WriteByte(opening)
	for i, child := range n.Content {
		if followsKey := n.Kind == yaml.MappingNode && i%2 == 1; followsKey {
			out.WriteByte(':')
		} else if i > 0 {
			out.WriteByte(',')
		}
		writeJSONValue(out, child)
	}
	out.WriteByte(closing)
}
