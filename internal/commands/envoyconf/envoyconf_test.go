package envoyconf_test

import (
	"fmt"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/honestlimit/ratelimit/internal/commands/envoyconf"
)

func TestRead_KeepsPositions(t *testing.T) {
	for content, want := range map[string]string{
		"{\"é\": 1,\r\n\r\n\t\"b\" : [null, \"\\/\"]}": "é@1:2 1@1:7 b@3:2 null@3:9 /@3:15",
		"a: &x {b: \"\\/\"}\r\n\r\nc: *x":              "a@1:1 b@1:8 /@1:11 c@3:1 b@1:8 /@1:11",
		"a: &x 1\n---\nb: *x":                          "a@1:1 1@1:4 b@3:1 1@3:4",
	} {
		documents, err := envoyconf.Read([]byte(content))
		var scalars []string
		for _, document := range documents {
			envoyconf.Walk(document, func(n *yaml.Node) {
				if n.Kind == yaml.ScalarNode {
					scalars = append(scalars, fmt.Sprintf("%s@%d:%d", n.Value, n.Line, n.Column))
				}
			})
		}
		if got := strings.Join(scalars, " "); err != nil || got != want {
			t.Errorf("%q: got %s, %v, want %s", content, got, err, want)
		}
	}
}
