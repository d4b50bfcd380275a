package policy

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"sort"
	"strconv"
	"strings"
	"unicode/utf8"

	"go.yaml.in/yaml/v3"
)

// Fault is one mistake in a policy file, or a file that could not be read.
type Fault struct {
	File string
	// Line and Column count from 1. They are 0 if the fault concerns the whole file, and Column alone if the whole line.
	Line, Column int
	// Text says what is wrong and what would be right.
	Text string
	// Err is the error of the operating system if the file could not be read, else nil.
	Err error
}

// Error returns the fault in the form file:line:column: text.
func (f Fault) Error() string {
	switch {
	case f.Line == 0:
		return f.File + ": " + f.Text
	case f.Column == 0:
		return fmt.Sprintf("%s:%d: %s", f.File, f.Line, f.Text)
	}
	return fmt.Sprintf("%s:%d:%d: %s", f.File, f.Line, f.Column, f.Text)
}

// Unwrap returns Err.
func (f Fault) Unwrap() error { return f.Err }

// Faults are the mistakes of one load, in the order of their positions.
type Faults []Fault

// Error returns one fault a line.
func (f Faults) Error() string {
	lines := make([]string, len(f))
	for i, fault := range f {
		lines[i] = fault.Error()
	}
	return strings.Join(lines, "\n")
}

// Unwrap returns the faults one by one.
func (f Faults) Unwrap() []error {
	errs := make([]error, len(f))
	for i, fault := range f {
		errs[i] = fault
	}
	return errs
}

func (f Faults) sorted() Faults {
	sorted := slices.Clone(f)
	slices.SortStableFunc(sorted, func(a, b Fault) int {
		return cmp.Or(cmp.Compare(a.File, b.File), cmp.Compare(a.Line, b.Line), cmp.Compare(a.Column, b.Column))
	})
	return sorted
}

// position is a place in a file.
type position struct{ line, column int }

func positionOf(n *yaml.Node) position {
	if n == nil {
		return position{}
	}
	return position{n.Line, n.Column}
}

func (p position) fault(file, format string, args ...any) Fault {
	return Fault{File: file, Line: p.line, Column: p.column, Text: fmt.Sprintf(format, args...)}
}

// maxFaults is how many faults of one document are reported. A file that is no policy file at all would fill the
// screen.
const maxFaults = 100

// reader collects what is wrong in one document.
type reader struct {
	file     string
	faults   Faults
	more     int // faults beyond maxFaults
	repeated int // faults that equal an earlier one
}

func (r *reader) fault(at *yaml.Node, format string, args ...any) {
	if len(r.faults) == maxFaults {
		r.more++
		return
	}
	// An anchored value is read once for each alias.
	if f := positionOf(at).fault(r.file, format, args...); slices.Contains(r.faults, f) {
		r.repeated++
	} else {
		r.faults = append(r.faults, f)
	}
}

// count returns the number of errors so far, reported or not.
func (r *reader) count() int {
	return len(r.faults) + r.more + r.repeated
}

func (r *reader) result() Faults {
	faults := r.faults.sorted()
	if r.more > 0 {
		last := faults[len(faults)-1]
		last.Text = fmt.Sprintf("and %d more errors", r.more)
		faults = append(faults, last)
	}
	return faults
}

// mapping is a YAML mapping. Its methods read one field each, and report a value that is wrong. A field is known by
// being read: done reports all others.
type mapping struct {
	*reader
	node   *yaml.Node
	name   string // for messages: "a policy"
	fields map[string]field
	known  []string
}

type field struct{ key, value *yaml.Node }

// mapping reads n as a mapping. If it is none, the fault shows the example, and ok is false.
func (r *reader) mapping(n *yaml.Node, name, example string) (m *mapping, ok bool) {
	if n.Kind != yaml.MappingNode {
		r.fault(n, "%s is %v, want a mapping like %s", name, described{n}, example)
		return nil, false
	}
	m = &mapping{reader: r, node: n, name: name, fields: make(map[string]field, len(n.Content)/2)}
	for i := 0; i+1 < len(n.Content); i += 2 {
		key := n.Content[i]
		switch earlier, found := m.fields[key.Value]; {
		case key.Kind != yaml.ScalarNode:
			r.fault(key, "%s has %v as a key, want a string", name, described{key})
		case found:
			r.fault(key, "duplicate key %q: it is also on line %d, keep one", key.Value, earlier.key.Line)
		default:
			m.fields[key.Value] = field{key, n.Content[i+1]}
		}
	}
	return m, true
}

// done reports the fields that nobody has read.
func (m *mapping) done() {
	for i := 0; i+1 < len(m.node.Content); i += 2 {
		key := m.node.Content[i]
		if m.fields[key.Value].key == key && !slices.Contains(m.known, key.Value) {
			m.fault(key, "unknown key %s in %s: %s", quote(key.Value), m.name, suggest(key.Value, m.known))
		}
	}
}

// get returns the value of a field, nil if it is not there.
func (m *mapping) get(name string) *yaml.Node {
	if !slices.Contains(m.known, name) {
		m.known = append(m.known, name)
	}
	return m.fields[name].value
}

func (m *mapping) has(name string) bool { return m.get(name) != nil }

// require reports that a field is missing; why says what it is for.
func (m *mapping) require(name, why string) {
	if !m.has(name) {
		m.fault(m.node, "%s needs %s: %s", m.name, name, why)
	}
}

// refuse reports each of the fields that is there; why says what is wrong with it.
func (m *mapping) refuse(why string, names ...string) {
	for _, name := range names {
		if m.has(name) {
			m.fault(m.fields[name].key, "%s %s", name, why)
		}
	}
}

// only returns which of the fields is there, "" if none is. If several are, it reports all but the first and why there
// can be only one.
func (m *mapping) only(why string, names ...string) string {
	var found []string
	for _, name := range names {
		if m.has(name) {
			found = append(found, name)
		}
	}
	if len(found) == 0 {
		return ""
	}
	slices.SortFunc(found, func(a, b string) int {
		x, y := m.fields[a].key, m.fields[b].key
		return cmp.Or(cmp.Compare(x.Line, y.Line), cmp.Compare(x.Column, y.Column))
	})
	for _, later := range found[1:] {
		m.fault(m.fields[later].key, "%s has both %s and %s: %s", m.name, found[0], later, why)
	}
	if len(found) > 1 {
		return ""
	}
	return found[0]
}

// text reads a text, "" if there is none or it is wrong.
func (m *mapping) text(name string) string {
	if n := m.get(name); n != nil {
		text, _ := m.textOf(n, name)
		return text
	}
	return ""
}

// choice reads one of the known words, "" if there is none or it is wrong.
func (m *mapping) choice(name string, known ...string) string {
	text := m.text(name)
	if slices.Contains(known, keyword(text)) {
		return keyword(text)
	}
	if n := m.get(name); n != nil && isText(n) {
		m.fault(n, "%s is %s: %s", name, quote(text), suggest(keyword(text), known))
	}
	return ""
}

// keyword returns the canonical spelling of a word like FAIL_OPEN or fail-open.
func keyword(text string) string { return strings.ReplaceAll(strings.ToLower(text), "-", "_") }

// isText tells whether n can be read as a string. Numbers, booleans and dates count as they are written: 007 is "007".
func isText(n *yaml.Node) bool {
	return n.Kind == yaml.ScalarNode &&
		slices.Contains([]string{"!!str", "!!int", "!!float", "!!bool", "!!timestamp"}, n.ShortTag())
}

// textOf reads n as a string. The name is for messages.
func (r *reader) textOf(n *yaml.Node, name string) (string, bool) {
	if isText(n) {
		return n.Value, true
	}
	if n.Kind == yaml.ScalarNode && n.Value != "" && n.Style&yaml.TaggedStyle == 0 {
		r.fault(n, "%s is %v, want a string: put it in quotes, %q", name, described{n}, clip(n.Value))
	} else {
		r.fault(n, "%s is %v, want a string", name, described{n})
	}
	return "", false
}

// integer reads a whole number from low to high. It returns absent if there is none, and 0 if it is wrong.
func (m *mapping) integer(name string, low, high, absent int64) int64 {
	n := m.get(name)
	if n == nil {
		return absent
	}
	return m.integerOf(n, name, low, high)
}

// integerOf reads n as a whole number from low to high. The name is for messages.
func (r *reader) integerOf(n *yaml.Node, name string, low, high int64) int64 {
	if n.ShortTag() == "!!str" && isDigits(n.Value, len(n.Value)) { // Templates often put numbers in quotes.
		n = &yaml.Node{Kind: yaml.ScalarNode, Value: n.Value, Line: n.Line, Column: n.Column}
	}
	// A number too large for YAML's integers is a float to it. For its author it is out of range, and not a fraction.
	huge := n.ShortTag() == "!!float" && strings.Trim(n.Value, "-+_0123456789") == ""
	if n.Kind != yaml.ScalarNode || n.ShortTag() != "!!int" && !huge {
		r.fault(n, "%s is %v, want a whole number from %d to %d", name, described{n}, low, high)
		return 0
	}
	if len(n.Value) > 1 && n.Value[0] == '0' && n.Value[1] >= '0' && n.Value[1] <= '9' {
		r.fault(n, "%s is %s, which YAML reads as octal: remove the leading zero", name, clip(n.Value))
		return 0
	}
	var v int64
	if err := n.Decode(&v); err != nil || v < low || v > high {
		r.fault(n, "%s is %s, want from %d to %d", name, clip(n.Value), low, high)
		return 0
	}
	return v
}

// flag reads true or false. A missing flag is false.
func (m *mapping) flag(name string) bool {
	n := m.get(name)
	if n == nil {
		return false
	}
	word := keyword(n.Value)
	if !isText(n) || word != "true" && word != "false" {
		m.fault(n, "%s is %v, want true or false", name, described{n})
	}
	return word == "true"
}

// list reads a list of 1 to most elements, which of names for messages.
func (m *mapping) list(name, of string, most int) []*yaml.Node {
	n := m.get(name)
	switch {
	case n == nil:
		return nil
	case n.Kind != yaml.SequenceNode || len(n.Content) == 0:
		m.fault(n, "%s is %v, want a list of at least one %s", name, described{n}, of)
		return nil
	case len(n.Content) > most:
		m.fault(n.Content[most], "%s has more than %d elements", name, most)
		return nil
	default:
		return n.Content
	}
}

// quantity reads a value with a unit, like 10/s. It is zero if there is none or parse refuses it.
func quantity[T any](m *mapping, name string, parse func(string) (T, error)) (v T) {
	n := m.get(name)
	if n == nil {
		return v
	}
	text := n.Value
	if n.Kind != yaml.ScalarNode {
		text = ""
	}
	v, err := parse(text)
	if err != nil {
		m.fault(n, "%s is %v: %v", name, described{n}, err)
	}
	return v
}

// described writes a node for people. It shows no more than the beginning of a value.
type described struct{ *yaml.Node }

// String writes the node.
func (n described) String() string {
	switch n.Kind {
	case yaml.MappingNode:
		return "a mapping"
	case yaml.SequenceNode:
		if len(n.Content) == 0 {
			return "an empty list"
		}
		return "a list"
	case yaml.ScalarNode, yaml.DocumentNode, yaml.AliasNode:
	}
	switch tag := n.ShortTag(); tag {
	case "!!str":
		return quote(n.Value)
	case "!!null":
		return "null"
	case "!!int", "!!float", "!!bool", "!!timestamp":
		return clip(n.Value)
	default:
		return "a value with the tag " + clip(tag)
	}
}

// clip shortens what a file says to what a message can show.
func clip(s string) string {
	const most = 40
	if len(s) <= most {
		return s
	}
	return strings.ToValidUTF8(s[:most], "") + "..."
}

func quote(s string) string { return strconv.Quote(clip(s)) }

// suggest ends the message about a word that is none of the known ones.
func suggest(word string, known []string) string {
	best, least := "", len(word)/3+1
	for _, k := range known {
		if len(word) > 2 && strings.Contains(k, word) {
			return fmt.Sprintf("did you mean %q?", k)
		}
		if d := distance(word, k); d <= least && (best == "" || d < least) {
			best, least = k, d
		}
	}
	const most = 20
	switch {
	case best != "":
		return fmt.Sprintf("did you mean %q?", best)
	case len(known) > most:
		return fmt.Sprintf("want one of %s or %d more", strings.Join(known[:most], ", "), len(known)-most)
	default:
		return "want one of " + strings.Join(known, ", ")
	}
}

// distance is the number of bytes to insert, delete or replace that makes a into b (Levenshtein). A much longer word is
// no misspelling and not worth the time.
func distance(a, b string) int {
	if len(a) > 2*len(b)+8 {
		return len(a)
	}
	row := make([]int, len(b)+1)
	for j := range row {
		row[j] = j
	}
	for i := range len(a) {
		diagonal := row[0]
		row[0] = i + 1
		for j := range len(b) {
			change := diagonal
			if a[i] != b[j] {
				change++
			}
			diagonal = row[j+1]
			row[j+1] = min(change, row[j+1]+1, row[j]+1)
		}
	}
	return row[len(b)]
}

// The bounds of a policy file. 20,000 policies fit; a Kubernetes ConfigMap holds 1 MiB.
const (
	// maxExportSize is for a file that is parsed in pieces. The other bounds hold for each of them.
	maxExportSize = 64 << 20

	maxFileSize = 8 << 20
	// maxValues is the number of lines and commas. A parsed value takes a hundred times the memory of a short text, so the
	// size alone bounds nothing.
	maxValues = 500_000
)

// CheckYAML reports content that is no text or no YAML, whatever it says.
func CheckYAML(name string, content []byte) Faults {
	if faults := checkText(name, content); faults != nil {
		return faults
	}
	return decodeRaw(name, content, func(*yaml.Node) {})
}

// checkText reports content that cannot be a policy file, whatever it says.
func checkText(name string, content []byte) Faults {
	if faults := checkSize(name, content); faults != nil {
		return faults
	}
	return checkCharacters(name, content)
}

const splitIt = "split it, a domain can be spread over files"

// checkSize reports content that is too large to be parsed at once.
func checkSize(name string, content []byte) Faults {
	if len(content) > maxFileSize {
		return Faults{{File: name, Text: fmt.Sprintf("the file is larger than %d MiB: %s", maxFileSize>>20, splitIt)}}
	}
	if bytes.Count(content, []byte("\n"))+bytes.Count(content, []byte(",")) > maxValues {
		return Faults{{File: name, Text: fmt.Sprintf("the file has more than %d lines and commas: %s", maxValues, splitIt)}}
	}
	return nil
}

func checkCharacters(name string, content []byte) Faults {
	for i := 0; i < len(content); {
		r, size := utf8.DecodeRune(content[i:])
		text := ""
		switch {
		case r == utf8.RuneError && size == 1:
			text = "this byte is not UTF-8, which a policy file must be"
		case r < ' ' && r != '\t' && r != '\n' && r != '\r', r >= 0x7f && r < 0xa0 && r != 0x85, r >= 0xfffe && r <= 0xffff:
			text = fmt.Sprintf("the control character %U is not allowed", r) // in no YAML file
		}
		if text != "" {
			line, column := lineAndColumn(content, i)
			return Faults{{File: name, Line: line, Column: column, Text: text}}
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

// decodeDocuments calls document with the root of each YAML document that is not empty, with aliases and merge keys
// expanded. It returns a fault if the content is neither JSON nor, from some point on, YAML.
func decodeDocuments(name string, content []byte, document func(root *yaml.Node)) Faults {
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

// decodeRaw is decodeDocuments for YAML, without the expansion.
func decodeRaw(name string, content []byte, document func(root *yaml.Node)) Faults {
	if err := decodeStream(bytes.NewReader(content), document); err != nil {
		return Faults{syntaxFault(name, content, err.Error())}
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
		if root := n.Content[0]; !isNull(root) {
			document(root)
		}
	}
}

func isNull(n *yaml.Node) bool { return n.Kind == yaml.ScalarNode && n.ShortTag() == "!!null" }

var syntaxErrorForm = regexp.MustCompile(`^yaml: (?:line (\d+): )?(.*)$`)

// syntaxFault puts an error of the YAML parser where its cause is. For some errors the parser tells where the enclosing
// collection begins, for some it counts lines from 0, and for some it tells nothing.
func syntaxFault(name string, content []byte, err string) Fault {
	parts := syntaxErrorForm.FindStringSubmatch(err)
	if parts == nil {
		return Fault{File: name, Text: "not YAML: " + err}
	}
	line, _ := strconv.Atoi(parts[1])
	text := parts[2]
	switch {
	case text == "did not find expected key" || text == "did not find expected '-' indicator":
		line = firstBrokenLine(content, text)
		text += ": check the indentation of this line, and do not mix list items with keys"
	case text == "did not find expected alphabetic or numeric character":
		text = "invalid alias or anchor: put a value that begins with * or & in quotes"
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
