package yamlfile

import (
	"encoding/binary"

	"go.yaml.in/yaml/v3"
)

// Packed is a YAML node with its children and their positions, in about ten bytes for each in place of 160. It keeps
// what cannot be read yet, because the meaning of a limit depends on its policy.
type Packed string

// Pack returns n in its packed form.
func Pack(n *yaml.Node) Packed { return Packed(appendNode(make([]byte, 0, 128), n)) }

func appendNode(b []byte, n *yaml.Node) []byte {
	for _, number := range [...]int{int(n.Kind), int(n.Style), n.Line, n.Column, len(n.Content)} {
		b = binary.AppendUvarint(b, uint64(number))
	}
	b = appendText(b, n.Value)
	if n.Style&yaml.TaggedStyle != 0 { // Any other tag follows from the style and the value.
		b = appendText(b, n.Tag)
	}
	for _, child := range n.Content {
		b = appendNode(b, child)
	}
	return b
}

// appendText appends a text behind its length.
func appendText(b []byte, text string) []byte {
	return append(binary.AppendUvarint(b, uint64(len(text))), text...)
}

// Unpacker turns packed nodes back into nodes, whose memory it reuses.
type Unpacker struct {
	rest  string
	nodes []*yaml.Node
	used  int
}

// Unpack returns the node of p. It is valid until the next call.
func (u *Unpacker) Unpack(p Packed) *yaml.Node {
	u.rest, u.used = string(p), 0
	return u.node()
}

func (u *Unpacker) node() *yaml.Node {
	if u.used == len(u.nodes) {
		u.nodes = append(u.nodes, &yaml.Node{})
	}
	n := u.nodes[u.used]
	u.used++
	*n = yaml.Node{
		Kind: yaml.Kind(u.number()), Style: yaml.Style(u.number()), Line: u.number(), Column: u.number(),
		Content: n.Content[:0],
	}
	children := u.number()
	if n.Value = u.text(); n.Style&yaml.TaggedStyle != 0 {
		n.Tag = u.text()
	}
	for range children {
		n.Content = append(n.Content, u.node())
	}
	return n
}

func (u *Unpacker) number() int {
	number, size := binary.Uvarint([]byte(u.rest[:min(len(u.rest), binary.MaxVarintLen64)]))
	u.rest = u.rest[size:]
	return int(number)
}

func (u *Unpacker) text() (text string) {
	size := u.number()
	text, u.rest = u.rest[:size], u.rest[size:]
	return text
}
