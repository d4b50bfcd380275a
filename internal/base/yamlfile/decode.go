package yamlfile

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"regexp"
	"sort"
	"strconv"
	"strings"
	"unicode/utf8"

	"go.yaml.in/yaml/v3"
)

// The bounds of a policy file. 20,000 policies fit; a Kubernetes ConfigMap holds 1 MiB.
const (
	// MaxExportSize is for a file that is parsed in pieces. The other bounds hold for each of them.
	MaxExportSize = 64 << 20

	// MaxFileSize is for a text that is parsed at once, in bytes.
	MaxFileSize = 8 << 20
	// MaxValues is the number of lines and commas. A parsed value takes a hundred times the memory of a short text, so the
	// size alone bounds nothing.
	MaxValues = 500_000
)

// Check reports content that is no text or no YAML, whatever it says.
func Check(name string, content []byte) []Fault {
	if faults := CheckText(name, content); faults != nil {
		return faults
	}
	return decodeRaw(name, content, func(*yaml.Node) {})
}

// CheckText reports content that cannot be a policy file, whatever it says.
func CheckText(name string, content []byte) []Fault {
	if faults := checkSize(name, content); faults != nil {
		return faults
	}
	return CheckCharacters(name, content)
}

const splitIt = "split it, a domain can be spread over files"

// checkSize reports content that is too large to be parsed at once.
func checkSize(name string, content []byte) []Fault {
	if len(content) > MaxFileSize {
		return []Fault{{File: name, Text: fmt.Sprintf("the file is larger than %d MiB: %s", MaxFileSize>>20, splitIt)}}
	}
	if bytes.Count(content, []byte("\n"))+bytes.Count(content, []byte(",")) > MaxValues {
		text := fmt.Sprintf("the file has more than %d lines and commas: %s", MaxValues, splitIt)
		return []Fault{{File: name, Text: text}}
	}
	return nil
}

// CheckCharacters reports the first character that no YAML file may have.
func CheckCharacters(name string, content []byte) []Fault {
	for i := 0; i < len(content); {
		r, size := utf8.DecodeRune(content[i:])
		text := ""
		switch {
		case r == utf8.RuneError && size == 1:
			text = "this byte is not UTF-8: save the file as UTF-8"
		case r == 0: // UTF-16 without a byte order mark has one in most characters.
			text = "the control character U+0000 is not allowed: save the file as UTF-8"
		case r < ' ' && r != '\t' && r != '\n' && r != '\r', r >= 0x7f && r < 0xa0 && r != 0x85, r >= 0xfffe && r <= 0xffff:
			text = fmt.Sprintf("the control character %U is not allowed: remove it", r)
		}
		if text != "" {
			line, column := lineAndColumn(content, i)
			return []Fault{{File: name, Line: line, Column: column, Text: text}}
		}
		i += size
	}
	return nil
}

// lineAndColumn counts from 1, columns in characters.
func lineAndColumn(content []byte, at int) (line, column int) {
	begin := 1 + bytes.LastIndexByte(content[:at], '\n')
	return 1 + bytes.Count(content[:at], []byte("\n")), 1 + utf8.RuneCount(content[begin:at])
}

// Decode calls document with the root of each YAML document that is not empty, with aliases and merge keys
// expanded. It returns a fault if the content is neither JSON nor, from some point on, YAML.
func Decode(name string, content []byte, document func(root *yaml.Node)) []Fault {
	if isJSON(content) {
		document(decodeJSON(content, nil))
		return nil
	}
	e := newExpander(name)
	syntax := decodeRaw(name, content, func(root *yaml.Node) {
		if e.expandRoot(root) {
			document(root)
		}
	})
	return append(e.faults, syntax...)
}

// decodeRaw is Decode for YAML, without the expansion.
func decodeRaw(name string, content []byte, document func(root *yaml.Node)) []Fault {
	if err := decodeStream(bytes.NewReader(content), document); err != nil {
		return []Fault{syntaxFault(name, content, err.Error())}
	}
	return nil
}

func decodeStream(stream io.Reader, document func(root *yaml.Node)) error {
	decoder := yaml.NewDecoder(stream)
	for {
		var n yaml.Node
		err := decoder.Decode(&n)
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		if root := n.Content[0]; !IsNull(root) {
			document(root)
		}
	}
}

// IsNull tells whether n is null or left out.
func IsNull(n *yaml.Node) bool { return n.Kind == yaml.ScalarNode && n.ShortTag() == "!!null" }

var syntaxErrorForm = regexp.MustCompile(`^yaml: (?:line (\d+): )?(.*)$`)

// otherVersion is the parser's error for a directive like %YAML 1.2.
const otherVersion = "found incompatible YAML document"

var characterError = regexp.MustCompile(`^yaml: (control characters|invalid Unicode character|.* UTF-8 )`)

// Explain adds the line and a remedy to the parser's errors about the characters or the YAML version of content. Envoy
// accepts such files, so their authors do not expect an error. Any other error is returned as it is.
func Explain(content []byte, err error) error {
	var faults []Fault
	switch text := err.Error(); {
	case characterError.MatchString(text):
		faults = CheckCharacters("", content)
	case strings.HasSuffix(text, otherVersion):
		faults = []Fault{syntaxFault("", content, text)}
	default:
		faults = checkSpaces("", content, text)
	}
	if faults == nil {
		return err
	}
	return fmt.Errorf("line %d, column %d: %s", faults[0].Line, faults[0].Column, faults[0].Text)
}

// syntaxFault puts an error of the YAML parser where its cause is. For some errors the parser tells where the enclosing
// collection begins, for some it counts lines from 0, and for some it tells nothing.
func syntaxFault(name string, content []byte, err string) Fault {
	if faults := checkSpaces(name, content, err); faults != nil {
		return faults[0]
	}
	parts := syntaxErrorForm.FindStringSubmatch(err)
	if parts == nil {
		return Fault{File: name, Text: "not YAML: " + err}
	}
	line, _ := strconv.Atoi(parts[1])
	text := parts[2]
	switch {
	case text == otherVersion:
		line, text = line+1, "only version 1.1 can be declared: remove this %YAML line"
	case text == "did not find expected key" || text == "did not find expected '-' indicator":
		line = firstBrokenLine(content, text)
		text += ": check the indentation of this line, and do not mix list items with keys"
	case text == "did not find expected alphabetic or numeric character":
		text = "invalid alias or anchor: put a value that begins with * or & in quotes"
	case text == "did not find expected ',' or '}'":
		line, text = line+1, text+": close the braces, and put a value with ? { } [ or ] in quotes"
	case strings.HasPrefix(text, "did not find expected"):
		line++
	case strings.HasPrefix(text, "unknown anchor '"):
		line, _ = lineAndColumn(content, max(0, bytes.Index(content, []byte("*"+strings.Split(text, "'")[1]))))
		// The name is left out because it may be an identity.
		text = "unknown anchor: define it first, or put a value that begins with * in quotes"
	}
	lines := bytes.Split(content, []byte("\n"))
	line = min(max(line, 1), len(lines))
	at := lines[line-1]
	indent := at[:len(at)-len(bytes.TrimLeft(at, " \t"))]
	if tab := bytes.IndexByte(indent, '\t'); tab >= 0 {
		return Fault{File: name, Line: line, Column: tab + 1, Text: "a tab indents this line, want spaces"}
	}
	return Fault{File: name, Line: line, Column: len(indent) + 1, Text: "not YAML: " + text}
}

const nonBreakingSpace = "\u00a0"

// spaceOfSyntax finds a non-breaking space where YAML needs a plain one: in an indentation, or after a dash or a colon.
var spaceOfSyntax = regexp.MustCompile(`(?m)^(?:[ -]*|[^#"'\n]*?:)` + nonBreakingSpace)

// checkSpaces reports a non-breaking space if it has caused an error of the parser. Text from a web page or a chat has
// those, and an editor does not show them.
func checkSpaces(name string, content []byte, err string) []Fault {
	found := spaceOfSyntax.FindIndex(content)
	if found == nil || checkSize(name, content) != nil {
		return nil
	}
	plain := bytes.ReplaceAll(content, []byte(nonBreakingSpace), []byte(" "))
	if still := decodeStream(bytes.NewReader(plain), func(*yaml.Node) {}); still != nil && still.Error() == err {
		return nil
	}
	line, column := lineAndColumn(content, found[1]-len(nonBreakingSpace))
	return []Fault{{
		File: name, Line: line, Column: column,
		Text: "not YAML: this is a non-breaking space (U+00A0): replace each with a plain space",
	}}
}

// firstBrokenLine returns the first line with which the parser complains so. A block that ends too early is no error,
// so the complaint begins with the line that causes it and stays.
func firstBrokenLine(content []byte, complaint string) int {
	lines := bytes.SplitAfter(content, []byte("\n"))
	return 1 + sort.Search(len(lines)-1, func(i int) bool {
		decoder := yaml.NewDecoder(bytes.NewReader(bytes.Join(lines[:i+1], nil)))
		for {
			var n yaml.Node
			if err := decoder.Decode(&n); err != nil {
				return strings.HasSuffix(err.Error(), complaint)
			}
		}
	})
}

// Child returns the value of a key in a mapping, or an empty node.
func Child(n *yaml.Node, key string) *yaml.Node {
	for i := 0; n.Kind == yaml.MappingNode && i+1 < len(n.Content); i += 2 {
		if n.Content[i].Value == key {
			return n.Content[i+1]
		}
	}
	return &yaml.Node{}
}
