package yamlfile

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"
)

// MaxFaults is how many faults of one document are reported. A file that is no policy file at all would fill the
// screen.
const MaxFaults = 100

// Reader collects what is wrong in one document.
type Reader struct {
	File string // for messages

	faults   []Fault
	more     int // faults beyond MaxFaults
	repeated int // faults that equal an earlier one
}

// Fault reports a fault at the position of a node.
func (r *Reader) Fault(at *yaml.Node, format string, args ...any) {
	if len(r.faults) == MaxFaults {
		r.more++
		return
	}
	// An anchored value is read once for each alias.
	f := Fault{File: r.File, Text: fmt.Sprintf(format, args...)}
	if strings.Contains(f.Text, `\u00a0`) {
		f.Text += ` (\u00a0 is a non-breaking space: replace it with a plain one)`
	}
	if at != nil {
		f.Line, f.Column = at.Line, at.Column
	}
	if slices.Contains(r.faults, f) {
		r.repeated++
	} else {
		r.faults = append(r.faults, f)
	}
}

// Clone returns a reader with the same faults, whose further faults do not change r.
func (r *Reader) Clone() Reader {
	clone := *r
	clone.faults = slices.Clone(r.faults)
	return clone
}

// Count returns the number of errors so far, reported or not.
func (r *Reader) Count() int {
	return len(r.faults) + r.more + r.repeated
}

// Result returns the faults in the order of their positions.
func (r *Reader) Result() []Fault {
	faults := slices.Clone(r.faults)
	slices.SortStableFunc(faults, func(a, b Fault) int {
		return cmp.Or(cmp.Compare(a.Line, b.Line), cmp.Compare(a.Column, b.Column))
	})
	if r.more > 0 {
		last := faults[len(faults)-1]
		last.Text = fmt.Sprintf("and %d more errors", r.more)
		faults = append(faults, last)
	}
	return faults
}

// Mapping is a YAML mapping. Its methods read one field each, and report a value that is wrong. A field is known by
// being read: Done reports all others.
type Mapping struct {
	reader *Reader

	Node   *yaml.Node
	Name   string           // for messages: "a policy"
	Fields map[string]Field // a field that is looked up here does not become known
	Known  []string
}

// Field is a key of a mapping with its value.
type Field struct{ Key, Value *yaml.Node }

// NewMapping reads n as a mapping. If it is none, the fault shows the example, and ok is false.
func NewMapping(r *Reader, n *yaml.Node, name, example string) (m *Mapping, ok bool) {
	if n.Kind != yaml.MappingNode {
		r.Fault(n, "%s is %v, want a mapping like %s", name, Describe(n), example)
		return nil, false
	}
	m = &Mapping{reader: r, Node: n, Name: name, Fields: make(map[string]Field, len(n.Content)/2)}
	for i := 0; i+1 < len(n.Content); i += 2 {
		key := n.Content[i]
		switch earlier, found := m.Fields[key.Value]; {
		case key.Kind != yaml.ScalarNode:
			r.Fault(key, "%s has %v as a key, want a string", name, Describe(key))
		case found:
			r.Fault(key, "duplicate key %q: it is also on line %d, keep one", key.Value, earlier.Key.Line)
		default:
			m.Fields[key.Value] = Field{key, n.Content[i+1]}
		}
	}
	return m, true
}

// Done reports an "unknown key" error for each key that is not in m.Known.
func (m *Mapping) Done() {
	for i := 0; i+1 < len(m.Node.Content); i += 2 {
		key := m.Node.Content[i]
		if m.Fields[key.Value].Key == key && !slices.Contains(m.Known, key.Value) {
			m.reader.Fault(key, "unknown key %s in %s: %s", Quote(key.Value), m.Name, Suggest(key.Value, m.Known))
		}
	}
}

// Get returns the value of a field, nil if it is not there.
func (m *Mapping) Get(name string) *yaml.Node {
	if !slices.Contains(m.Known, name) {
		m.Known = append(m.Known, name)
	}
	return m.Fields[name].Value
}

// Has tells whether a field is there.
func (m *Mapping) Has(name string) bool { return m.Get(name) != nil }

// Require reports that a field is missing; why says what it is for.
func (m *Mapping) Require(name, why string) {
	if !m.Has(name) {
		m.reader.Fault(m.Node, "%s needs %s: %s", m.Name, name, why)
	}
}

// Refuse reports each of the fields that is there; why says what is wrong with it.
func (m *Mapping) Refuse(why string, names ...string) {
	for _, name := range names {
		if m.Has(name) {
			m.reader.Fault(m.Fields[name].Key, "%s %s", name, why)
		}
	}
}

// Only returns which of the fields is there, "" if none is. If several are, it reports all but the first and why there
// can be only one.
func (m *Mapping) Only(why string, names ...string) string {
	var found []string
	for _, name := range names {
		if m.Has(name) {
			found = append(found, name)
		}
	}
	if len(found) == 0 {
		return ""
	}
	slices.SortFunc(found, func(a, b string) int {
		x, y := m.Fields[a].Key, m.Fields[b].Key
		return cmp.Or(cmp.Compare(x.Line, y.Line), cmp.Compare(x.Column, y.Column))
	})
	for _, later := range found[1:] {
		m.reader.Fault(m.Fields[later].Key, "%s has both %s and %s: %s", m.Name, found[0], later, why)
	}
	if len(found) > 1 {
		return ""
	}
	return found[0]
}

// Text reads a text, "" if there is none or it is wrong.
func (m *Mapping) Text(name string) string {
	if n := m.Get(name); n != nil {
		text, _ := m.reader.TextOf(n, name)
		return text
	}
	return ""
}

// Choice reads one of the known words, "" if there is none or it is wrong.
func (m *Mapping) Choice(name string, known ...string) string {
	text := m.Text(name)
	if slices.Contains(known, Keyword(text)) {
		return Keyword(text)
	}
	if n := m.Get(name); n != nil && IsText(n) {
		m.reader.Fault(n, "%s is %s: %s", name, Quote(text), Suggest(Keyword(text), known))
	}
	return ""
}

// Keyword returns the canonical spelling of a word like FAIL_OPEN or fail-open.
func Keyword(text string) string { return strings.ReplaceAll(strings.ToLower(text), "-", "_") }

// IsText tells whether n can be read as a string. Numbers, booleans and dates count as they are written: 007 is "007".
func IsText(n *yaml.Node) bool {
	return n.Kind == yaml.ScalarNode &&
		slices.Contains([]string{"!!str", "!!int", "!!float", "!!bool", "!!timestamp"}, n.ShortTag())
}

// TextOf reads n as a string. The name is for messages.
func (r *Reader) TextOf(n *yaml.Node, name string) (string, bool) {
	if IsText(n) {
		return n.Value, true
	}
	if n.Kind == yaml.ScalarNode && n.Value != "" && n.Style&yaml.TaggedStyle == 0 {
		r.Fault(n, "%s is %v, want a string: put it in quotes, %q", name, Describe(n), Clip(n.Value))
	} else {
		r.Fault(n, "%s is %v, want a string", name, Describe(n))
	}
	return "", false
}

// Integer reads a whole number from low to high. It returns absent if there is none, and 0 if it is wrong.
func (m *Mapping) Integer(name string, low, high, absent int64) int64 {
	n := m.Get(name)
	if n == nil {
		return absent
	}
	return m.reader.IntegerOf(n, name, low, high)
}

// IntegerOf reads n as a whole number from low to high. The name is for messages.
func (r *Reader) IntegerOf(n *yaml.Node, name string, low, high int64) int64 {
	isDigits := n.Value != "" && strings.Trim(n.Value, "0123456789") == ""
	if n.ShortTag() == "!!str" && isDigits { // Templates often put numbers in quotes.
		n = &yaml.Node{Kind: yaml.ScalarNode, Value: n.Value, Line: n.Line, Column: n.Column}
	}
	// A number too large for YAML's integers is a float to it. For its author it is out of range, and not a fraction.
	huge := n.ShortTag() == "!!float" && strings.Trim(n.Value, "-+_0123456789") == ""
	if n.Kind != yaml.ScalarNode || n.ShortTag() != "!!int" && !huge {
		r.Fault(n, "%s is %v, want a whole number from %d to %d", name, Describe(n), low, high)
		return 0
	}
	if len(n.Value) > 1 && n.Value[0] == '0' && n.Value[1] >= '0' && n.Value[1] <= '9' {
		r.Fault(n, "%s is %s, which YAML reads as octal: remove the leading zero", name, Clip(n.Value))
		return 0
	}
	var v int64
	if err := n.Decode(&v); err != nil || v < low || v > high {
		r.Fault(n, "%s is %s, want from %d to %d", name, Clip(n.Value), low, high)
		return 0
	}
	return v
}

// Flag reads true or false. A missing flag is false.
func (m *Mapping) Flag(name string) bool {
	n := m.Get(name)
	if n == nil {
		return false
	}
	word := Keyword(n.Value)
	if !IsText(n) || word != "true" && word != "false" {
		m.reader.Fault(n, "%s is %v, want true or false", name, Describe(n))
	}
	return word == "true"
}

// List reads a list of 1 to most elements, which of names for messages.
func (m *Mapping) List(name, of string, most int) []*yaml.Node {
	n := m.Get(name)
	switch {
	case n == nil:
		return nil
	case n.Kind != yaml.SequenceNode || len(n.Content) == 0:
		m.reader.Fault(n, "%s is %v, want a list of at least one %s", name, Describe(n), of)
		return nil
	case len(n.Content) > most:
		m.reader.Fault(n.Content[most], "%s has more than %d elements", name, most)
		return nil
	default:
		return n.Content
	}
}

// Quantity reads a value with a unit, like 10/s. It is zero if there is none or parse refuses it.
func Quantity[T any](m *Mapping, name string, parse func(string) (T, error)) (v T) {
	n := m.Get(name)
	if n == nil {
		return v
	}
	text := n.Value
	if n.Kind != yaml.ScalarNode {
		text = ""
	}
	v, err := parse(text)
	if err != nil {
		m.reader.Fault(n, "%s is %v: %v", name, Describe(n), err)
	}
	return v
}
