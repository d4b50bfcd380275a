package policy

import (
	"bytes"
	"regexp"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/honestlimit/ratelimit/internal/base/textfile"
	"github.com/honestlimit/ratelimit/internal/base/yamlfile"
)

// topLevelKey finds a top-level key of either file format, also in text with a syntax error.
var topLevelKey = regexp.MustCompile(
	`(?m)(^|[{,]\s*)["']?(domain|descriptors|policies|overrides)["']?\s*:`)

// LooksLikeLimits tells whether content is meant as a policy file or as a file of envoyproxy/ratelimit, valid or not.
func LooksLikeLimits(content []byte) bool { return topLevelKey.Match(content) }

// Unpack replaces each Kubernetes manifest by the files in its ConfigMaps. They keep the name of the manifest and are
// padded, so that a position in them is the position in the manifest. The warnings name what was skipped.
func Unpack(files []File) (unpacked []File, warnings Faults) {
	for _, f := range files {
		m := unpack(f)
		for _, part := range m.files {
			unpacked = append(unpacked, part.File)
		}
		warnings = append(warnings, m.warnings...)
	}
	return unpacked, warnings
}

// unpack returns the files in a manifest. Any other file contains only itself.
func unpack(f File) manifest {
	m := manifest{name: f.Name, skipped: map[origin]Fault{}}
	mayBeManifest := f.Unread == nil && bytes.Contains(f.Content, []byte("ConfigMap"))
	if mayBeManifest && yamlfile.CheckText(f.Name, f.Content) == nil {
		m.lines = strings.Split(string(f.Content), "\n")
		syntax := yamlfile.Decode(f.Name, f.Content, m.resource)
		m.faults = append(m.faults, faultsOf(syntax)...)
	}
	switch {
	case !m.hasConfigMap:
		return manifest{files: []keyedFile{{File: f}}}
	case m.size > maxUnpacked:
		m.faults = Faults{{File: f.Name, Text: "the ConfigMaps have too many keys for one manifest: split it"}}
	case m.faults == nil && m.files == nil:
		m.faults = Faults{{File: f.Name, Text: "no ConfigMap in this manifest has a file with a domain under data"}}
	}
	if m.faults != nil {
		m.files = []keyedFile{{File: File{Name: f.Name, Unread: m.faults}}}
	}
	return m
}

// keyedFile is a file, and its key if it is from a ConfigMap.
type keyedFile struct {
	File
	key string
}

// maxUnpacked bounds the padding, which grows with the number of keys times the number of lines.
const maxUnpacked = 4 * yamlfile.MaxFileSize

// manifest collects the files in the ConfigMaps of one YAML file.
type manifest struct {
	name             string
	lines            []string
	hasConfigMap     bool
	files            []keyedFile
	size             int              // of files, in bytes
	skipped          map[origin]Fault // an error for each key without limits, in case that it had some before
	faults, warnings Faults
}

func (m *manifest) resource(n *yaml.Node) {
	skip := func(at *yaml.Node, what, why string) {
		m.warnings = append(m.warnings, positionOf(at).fault(m.name, "%s is not read: %s", yamlfile.Quote(what), why))
	}
	switch kind := yamlfile.Child(n, "kind").Value; kind {
	case "":
		m.faults = append(m.faults, positionOf(n).fault(m.name,
			"this document is not a Kubernetes resource: move it into the ConfigMap or into a separate file"))
	case "List":
		for _, item := range yamlfile.Child(n, "items").Content {
			m.resource(item)
		}
	case "ConfigMap":
		m.hasConfigMap = true
		if binary := yamlfile.Child(n, "binaryData"); len(binary.Content) > 0 {
			skip(binary, "binaryData", "put limits under data")
		}
		data := yamlfile.Child(n, "data").Content
		for i := 0; i+1 < len(data); i += 2 {
			switch key, value := data[i], data[i+1]; {
			case value.Kind != yaml.ScalarNode:
				m.faults = append(m.faults, positionOf(key).fault(m.name,
					"a value in a ConfigMap must be a string: write | after the key"))
			case !LooksLikeLimits([]byte(value.Value)):
				skip(key, key.Value, "it has no domain")
				m.skipped[origin{m.name, key.Value}] = positionOf(key).fault(m.name,
					"%s has lost its limits: write them again, or remove the key", yamlfile.Quote(key.Value))
			case value.Style&yaml.LiteralStyle != 0:
				m.addBlock(key.Value, value)
			default:
				m.addString(key.Value, value)
			}
		}
	default:
		skip(n, kind, "only ConfigMaps hold limits")
	}
}

// add adds a file whose text begins on the given line.
func (m *manifest) add(key string, line int, text string) {
	if m.size += line + len(text); m.size <= maxUnpacked {
		f := File{Name: m.name, Content: []byte(strings.Repeat("\n", line-1) + text)}
		m.files = append(m.files, keyedFile{f, key})
	}
}

var documentMarker = regexp.MustCompile(`^(---|\.\.\.)(\s|$)|^%`)

// addBlock adds a literal block. Lines keep their indentation, except those that YAML requires in the first column.
func (m *manifest) addBlock(key string, n *yaml.Node) {
	lines := strings.Split(n.Value, "\n")
	for i, line := range lines {
		if n.Line+i >= len(m.lines) || line == "" || documentMarker.MatchString(line) {
			continue
		}
		if original := strings.TrimSuffix(m.lines[n.Line+i], "\r"); strings.HasSuffix(original, line) {
			lines[i] = original
		}
	}
	m.add(key, n.Line+1, strings.Join(lines, "\n"))
}

// addString adds a quoted string, whose lines are not lines of the manifest. All of it is put on its first line.
func (m *manifest) addString(key string, n *yaml.Node) {
	var unended Faults
	content := textfile.Decode([]byte(n.Value))
	syntax := yamlfile.Decode(m.name, content, func(root *yaml.Node) {
		unended = checkEnd(m.name, root, content)
		toOneLine(root)
		text, err := yaml.Marshal(root)
		if err != nil {
			m.faults = append(m.faults, positionOf(n).fault(m.name, "%v", err))
		}
		m.add(key, n.Line, string(text))
	})
	for _, f := range append(faultsOf(syntax), unended...) {
		m.faults = append(m.faults, positionOf(n).fault(m.name, "line %d of this string: %s", f.Line, f.Text))
	}
}

func toOneLine(n *yaml.Node) {
	n.HeadComment, n.LineComment, n.FootComment = "", "", ""
	switch {
	case n.Kind != yaml.ScalarNode:
		n.Style = yaml.FlowStyle
	case n.ShortTag() == "!!null":
		n.Value = "null"
	case strings.Contains(n.Value, "\n"):
		n.Style = yaml.DoubleQuotedStyle
	}
	for _, c := range n.Content {
		toOneLine(c)
	}
}
