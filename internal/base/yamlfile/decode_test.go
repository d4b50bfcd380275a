package yamlfile

import (
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"
)

func TestExplain_GivesTheLineAndARemedy(t *testing.T) {
	const version = "not YAML: only version 1.1 can be declared: remove this %YAML line"
	const space = "not YAML: this is a non-breaking space (U+00A0): replace each with a plain space"
	for content, want := range map[string]string{
		"a: 1\n# caf\xe9\nb: 2\n":                           "line 2, column 6: this byte is not UTF-8: save the file as UTF-8",
		"a: 1\n# \x93so\x94\n":                              "line 2, column 3: this byte is not UTF-8: save the file as UTF-8",
		"a: 1\n# \xed\xa0\x80\n":                            "line 2, column 3: this byte is not UTF-8: save the file as UTF-8",
		"a: 1\n\n# \x1b[0m\n":                               "line 3, column 3: the control character U+001B is not allowed: remove it",
		"%YAML 1.2\n---\na: 1\n":                            "line 1, column 1: " + version,
		"# a\n\n%YAML 1.2\n---\na: 1\n":                     "line 3, column 1: " + version,
		"a:\n  b: 1\n\u00a0 c: 2\n  d: 3\n":                 "line 3, column 1: " + space,
		"# a:\u00a0b\na:\u00a01\nb: 2\n":                    "line 2, column 3: " + space,
		"a: 'b:\u00a0c'\nb:\n  c: 1\n\u00a0 d: 2\n  e: 3\n": "line 4, column 1: " + space,
		"a:\n-\u00a0b: 1\n  c: 2\n":                         "line 2, column 2: " + space,
		"a: 'b:\u00a0c'\nb: c: d\n":                         "yaml: line 2: mapping values are not allowed in this context",
		"a: 1\nb: c: d\n":                                   "yaml: line 2: mapping values are not allowed in this context",
	} {
		err := decodeStream(strings.NewReader(content), func(*yaml.Node) {})
		if err == nil {
			t.Fatalf("%q is accepted", content)
		}
		if got := Explain([]byte(content), err).Error(); got != want {
			t.Errorf("%q: got %q, want %q", content, got, want)
		}
	}
}
