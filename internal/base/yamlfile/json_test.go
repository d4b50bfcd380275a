package yamlfile

import (
	"fmt"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"
)

func describeNode(n *yaml.Node) string {
	text := fmt.Sprintf("%d:%d %s %q [", n.Line, n.Column, n.ShortTag(), n.Value)
	for _, child := range n.Content {
		text += describeNode(child)
	}
	return text + "]"
}

// JSON that the YAML parser can read has the same nodes either way.
func FuzzJSON(f *testing.F) {
	for _, text := range []string{
		`{"overrides":[{"when":{"é":["a\"b\\",1,-1.5e3,true,null]},"limits":{}},[]],"domain":"\u00e9\n"}`,
		"{\r\n\t\"overrides\" : [ 1 ,\n 2 ] }\n", `{"a":"\/\ud83d\ude00"}`, `{"overrides":null}`, `{"a`,
	} {
		f.Add([]byte(text))
	}
	f.Fuzz(func(t *testing.T, content []byte) {
		if faults, _ := invalidJSON("f", content); !isJSON(content) || CheckCharacters("f", content) != nil {
			return
		} else if faults != nil {
			t.Fatalf("%q: %v", content, faults)
		}
		got, want := describeNode(decodeJSON(content, nil)), ""
		jsonCuts(content, 1)
		hasOtherBreaks := strings.ContainsAny(strings.ReplaceAll(string(content), "\r\n", ""), "\r\u0085\u2028\u2029")
		isYAML := decodeRaw("f", content, func(root *yaml.Node) { want = describeNode(root) }) == nil
		if isYAML && !hasOtherBreaks && got != want {
			t.Errorf("%q\nJSON: %s\nYAML: %s", content, got, want)
		}
	})
}
