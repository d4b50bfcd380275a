package yamlfile

import (
	"testing"

	"go.yaml.in/yaml/v3"
)

func TestUnpack_ReturnsWhatWasPacked(t *testing.T) {
	var nodes Unpacker // It is reused for a smaller node and for a larger one.
	texts := []string{"a: [1, '1', !!str 1, null]\nb: {é: 1.5}", "7", "\n\n- [[], {}]\n- [a, b, c, d, e, f, g, h]"}
	for _, text := range texts {
		var root *yaml.Node
		if faults := Decode("f", []byte(text), func(n *yaml.Node) { root = n }); faults != nil {
			t.Fatal(faults)
		}
		if got, want := describeNode(nodes.Unpack(Pack(root))), describeNode(root); got != want {
			t.Errorf("%q is unpacked as %s, want %s", text, got, want)
		}
	}
}
