// Package envoyconf reads the YAML and JSON files of Envoy as leniently as Envoy does, for generate and lint.
//
//	json.go       JSON, and what Envoy accepts beyond the standard
//	aliases.go    aliases, merge keys and repeated keys in YAML
//	filters.go    the description of an HTTP filter, and where generate and lint read one differently
//	headers.go    what filters may do to the headers of a request; lua.go reads their scripts
//	trail.go      what happens to one header on one route, in Envoy's order
//	readings.go   which headers the policies read, and where
//	missed.go     which of them are set only after the limits read them, or are removed before
//	providers.go  the providers of jwt_authn, and what reads their claims
//	harms.go      what the generated filters change for the user's; bodies.go and clusterheader.go have two such harms
//	gaps.go       ways around a policy: uncounted guesses, uploads without a length, and stripped prefixes
//	covered.go    which requests and routes a policy covers
//	probes.go     which routes without authentication and which health checks a policy covers
//	routing.go    which route and which filters a request meets; regex.go has sample paths, and fields.go reads nodes
//	runtime.go    which runtime keys change the wait of max_delay
package envoyconf

import (
	"encoding/json"
	"errors"
	"io"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/honestlimit/ratelimit/internal/base/yamlfile"
)

// Read parses a file of YAML or standard JSON. With an error, it returns the documents before the invalid one.
//
// Each mapping has one value for each key, and each alias has become a copy that has the name of its anchor. Nodes have
// their line and column. A copy has those of the alias, and the nodes below it those of their originals. In YAML, each
// \/ adds 8 to the columns after it in its line.
func Read(content []byte) (documents []*yaml.Node, err error) {
	documents, err = ReadAsWritten(content)
	if json.Valid(content) {
		return documents, err
	}
	isExpanded := map[*yaml.Node]bool{}
	for i, document := range documents {
		if err := expandAliases(document, isExpanded); err != nil {
			return documents[:i], err
		}
	}
	return documents, err
}

// ReadAsWritten is like Read, but leaves the aliases, merge keys and repeated keys of YAML as they are.
func ReadAsWritten(content []byte) (documents []*yaml.Node, err error) {
	if !json.Valid(content) {
		return readYAML(content)
	}
	document, err := readJSON(content)
	if err != nil {
		return nil, err
	}
	return []*yaml.Node{document}, nil
}

// longSlash stands for the escape \/, which Envoy knows and the YAML library does not.
const longSlash = `\U0000002f`

func readYAML(content []byte) (documents []*yaml.Node, err error) {
	escaped := strings.NewReplacer(`\\`, `\\`, `\/`, longSlash).Replace(string(content))
	decoder := yaml.NewDecoder(strings.NewReader(escaped))
	for {
		document := &yaml.Node{}
		if err := decoder.Decode(document); errors.Is(err, io.EOF) {
			return documents, nil
		} else if err != nil {
			return documents, yamlfile.Explain(content, err)
		}
		Walk(document, func(n *yaml.Node) { // Outside double quotes, it was no escape.
			for _, text := range []*string{&n.Value, &n.HeadComment, &n.LineComment, &n.FootComment} {
				*text = strings.ReplaceAll(*text, longSlash, `\/`)
			}
		})
		documents = append(documents, document)
	}
}

// IgnoreTag marks a key that Envoy does not read. Users keep anchors under such keys.
const IgnoreTag = "!ignore"

// IsNull tells whether a value is missing or null.
func IsNull(n *yaml.Node) bool { return n == nil || n.Tag == "!!null" }

// Items returns the elements of a list. Envoy takes a single value for a list of one, and flattens nested lists.
func Items(n *yaml.Node) (all []*yaml.Node) {
	if IsNull(n) {
		return nil
	}
	if n.Kind != yaml.SequenceNode {
		return []*yaml.Node{n}
	}
	for _, element := range n.Content {
		all = append(all, Items(element)...)
	}
	return all
}

// Walk calls visit with n and all nodes below it, the children first.
func Walk(n *yaml.Node, visit func(*yaml.Node)) {
	if n == nil {
		return
	}
	for _, child := range n.Content {
		Walk(child, visit)
	}
	visit(n)
}

// Clone returns a deep copy without comments.
func Clone(n *yaml.Node) *yaml.Node {
	c := &yaml.Node{Kind: n.Kind, Style: n.Style, Tag: n.Tag, Value: n.Value, Anchor: n.Anchor}
	c.Line, c.Column = n.Line, n.Column
	for _, child := range n.Content {
		c.Content = append(c.Content, Clone(child))
	}
	return c
}
