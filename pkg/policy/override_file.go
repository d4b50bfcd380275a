package policy

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"math"
	"net/http"
	"net/netip"
	"regexp"
	"slices"
	"strings"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/honestlimit/ratelimit/internal/base/yamlfile"
	"github.com/honestlimit/ratelimit/internal/policy/denial"
	"github.com/honestlimit/ratelimit/internal/policy/fingerprint"
	"github.com/honestlimit/ratelimit/internal/policy/match"
)

// overrideList has the overrides of one document, as far as they can be read without the policies. It is kept while
// its file does not change, and takes a tenth of the memory of its YAML nodes.
//
// Its errors and warnings reach the log and the admin port, so they quote nothing that may be a value of when. That
// includes unknown keys: without brackets, the second value of a list becomes a key.
type overrideList struct {
	count    int // of all items, also the invalid ones
	entries  []overrideEntry
	forms    []*overrideForm
	faults   *reader
	warnings warningList

	formsByIdentity map[string]*overrideForm
}

// overrideEntry is one item of overrides.
type overrideEntry struct {
	form   *overrideForm
	when   []term          // sorted by key and value
	limits yamlfile.Packed // empty if it has a fixed answer
	until  *time.Time
	line   int
}

// overrideForm is what many entries of a list have in common. Its positions are those in the first of them.
type overrideForm struct {
	file     string
	policy   *word // nil for the whole call
	always   Always
	keys     []word // of when, sorted
	identity string // equal for forms that say the same, apart from their response
	uses     int

	response     *denial.Response // nil if there is none
	responseText string           // its fingerprint
}

// word is a text and where the file has it.
type word struct {
	text string
	position
}

// node returns a node to report an error at.
func (p position) node() *yaml.Node { return &yaml.Node{Line: p.line, Column: p.column} }

// term is one value of when.
type term struct {
	value        string // an address or a range as netip.Prefix writes it
	key          int32  // an index of overrideForm.keys
	line, column int32
	isRange      bool
	source       sourceID // The term holds only for a key from this source. It is 0 for all sources.
	isFolded     bool     // The term is another one in folded case, and holds only where case is ignored.
}

// sourceID is a short form of a match.Source, because there can be very many terms.
type sourceID uint8

func idOf(source match.Source) sourceID {
	return sourceID(1 + slices.Index(keySources, string(source)))
}

func (t term) position() position { return position{int(t.line), int(t.column)} }

func compareTerms(a, b term) int {
	return cmp.Or(cmp.Compare(a.key, b.key), strings.Compare(a.value, b.value))
}

func (e *overrideEntry) has(key int32, value string) bool {
	_, found := slices.BinarySearchFunc(e.when, term{key: key, value: value}, compareTerms)
	return found
}

// accepts is has for a key that a policy reads from a source, with or without ignore_case.
func (e *overrideEntry) accepts(key int32, value string, source sourceID, ignoresCase bool) bool {
	i, _ := slices.BinarySearchFunc(e.when, term{key: key, value: value}, compareTerms)
	for ; i < len(e.when) && e.when[i].key == key && e.when[i].value == value; i++ {
		if t := &e.when[i]; (t.source == 0 || t.source == source) && (ignoresCase || !t.isFolded) {
			return true
		}
	}
	return false
}

func newOverrideList(file string) *overrideList {
	return &overrideList{faults: newReader(file), formsByIdentity: map[string]*overrideForm{}}
}

const overrideCount = "override_count"

// overrides adds the items of overrides to a list, which is complete then.
func (m *mapping) overrides(list *overrideList) {
	n := m.Get("overrides")
	switch {
	case n == nil || yamlfile.IsNull(n):
	case n.Kind == yaml.SequenceNode:
		for _, item := range n.Content {
			list.add(item)
		}
	default:
		m.Fault(n, "overrides must be a list")
	}
	list.formsByIdentity = nil
	before := m.Count()
	want := m.Integer(overrideCount, 0, math.MaxInt32, 0)
	switch count := m.Get(overrideCount); {
	case count == nil || m.Count() > before:
	case want != int64(list.count):
		m.Fault(count, "override_count is %d, but the list has %d overrides: export it again", want, list.count)
	case n != nil && count.Line > n.Line && !isFlow(m.Node):
		list.warnings.add(m.File, positionOf(count),
			"override_count is lost if the file is cut off: write it before overrides")
	}
}

func isFlow(n *yaml.Node) bool { return n.Style&yaml.FlowStyle != 0 }

// checkEnd reports a file that may be cut off within its last override, which override_count cannot show. Root is its
// last document.
func checkEnd(name string, root *yaml.Node, content []byte) Faults {
	count, items := yamlfile.Child(root, overrideCount), yamlfile.Child(root, "overrides").Content
	if count.IsZero() || len(items) == 0 || isFlow(items[len(items)-1]) {
		return nil
	}
	if marker := bytes.LastIndex(content, []byte("\n...")); marker >= 0 && endMarker.Match(content[marker:]) {
		return nil
	}
	return Faults{positionOf(count).fault(name, "the file may be cut off within its last override: "+
		"end it with a line of three dots (explicit_end=True in PyYAML), or write each override in braces")}
}

var endMarker = regexp.MustCompile(`^\n\.\.\.(\s|#.*)*$`)

var overrideKeys = []string{"policy", "when", "limits", "always", "response", "until"}

// add reads one item. It keeps no node.
func (l *overrideList) add(n *yaml.Node) {
	l.count++
	m, ok := l.fields(n)
	if !ok {
		return
	}
	e := overrideEntry{line: n.Line, until: m.until()}
	form := overrideForm{file: m.File, always: Always(m.Choice("always", string(Admit), string(Deny)))}
	if id := m.Text("policy"); m.Has("policy") {
		form.policy = &word{id, positionOf(m.Get("policy"))}
	}
	if m.Require("when", "the values that it applies to, by their key"); m.Has("when") {
		form.keys, e.when = l.conditions(m.Get("when"))
	}
	switch chosen := m.Only("keep one", "limits", "always"); {
	case chosen == "limits" && form.policy == nil:
		m.Require("policy", "the endpoint_id whose limits it changes")
	case chosen == "limits":
		if limits := m.Get(chosen); limits.Kind == yaml.MappingNode && len(limits.Content) == 0 {
			l.warnings.add(m.File, positionOf(limits), "limits is empty, so the override has no effect: add a limit")
		}
		e.limits = yamlfile.Pack(withWholeNumbers(m.Get(chosen)))
	case !m.Has("always"):
		m.Require("limits", "the new values by limit name (or use always)")
	}
	m.overrideResponse(&form)
	if form.policy == nil || yamlfile.IsText(m.Get("policy")) {
		e.form = l.intern(form)
		l.entries = append(l.entries, e)
	}
}

// overrideResponse reads the response of an override into its form.
func (m *mapping) overrideResponse(form *overrideForm) {
	if form.always == Admit {
		m.Refuse("has no effect with always: admit, which denies nothing: remove it", "response")
	} else if fields, ok := m.child("response", responseExample); ok {
		if fields.Fields["headers"].Key != nil {
			fields.Refuse("is a field of the policy's response: move it there, or write add_headers", "headers")
		}
		form.response = new(fields.response())
		if form.response.Status == http.StatusLengthRequired {
			fields.Fault(fields.Get("status"), "status is 411, which only a policy can choose: write 401, 402, 403 or 429")
		}
		form.responseText = fingerprint.Of(form.response)
	}
}

// fields reads an item as a mapping with known keys. An export has null for the columns that a row does not use, so
// that is the same as no field. A policy must not be null, because the override would then hold for all policies.
func (l *overrideList) fields(n *yaml.Node) (*mapping, bool) {
	if n.Kind != yaml.MappingNode {
		l.faults.Fault(n, "an override must be a mapping: %s", yamlfile.Suggest("", overrideKeys))
		return nil, false
	}
	for pair := range slices.Chunk(n.Content, 2) {
		if !slices.Contains(overrideKeys, pair[0].Value) {
			l.faults.Fault(pair[0], "unknown key in an override: %s", yamlfile.Suggest(pair[0].Value, overrideKeys))
			return nil, false
		}
	}
	m, _ := l.faults.mapping(n, "an override", "")
	m.Known = overrideKeys
	for _, name := range [...]string{"limits", "always", "response", "until"} {
		if m.Has(name) && yamlfile.IsNull(m.Get(name)) {
			delete(m.Fields, name)
		}
	}
	return m, true
}

// intern returns the form of the list that says the same as f.
func (l *overrideList) intern(f overrideForm) *overrideForm {
	identity := appendPacked(make([]byte, 0, 64), string(f.always))
	for _, key := range f.keys {
		identity = appendPacked(append(identity, 'k'), key.text)
	}
	if f.policy != nil {
		identity = appendPacked(append(identity, 'p'), f.policy.text)
	}
	withResponse := append(identity, f.responseText...)
	form := l.formsByIdentity[string(withResponse)]
	if form == nil {
		form = new(f)
		form.identity = string(identity)
		l.formsByIdentity[string(withResponse)], l.forms = form, append(l.forms, form)
	}
	form.uses++
	return form
}

// appendPacked is appendText with as few bytes for the length as it needs.
func appendPacked(b []byte, text string) []byte {
	return append(binary.AppendUvarint(b, uint64(len(text))), text...)
}

// conditions reads when.
func (l *overrideList) conditions(n *yaml.Node) (keys []word, terms []term) {
	switch {
	case n.Kind != yaml.MappingNode:
		l.faults.Fault(n, "when must be a mapping like {tenant: acme}")
		return nil, nil
	case len(n.Content) == 0:
		l.faults.Fault(n, "when is empty: want a key of the descriptor and its value, like {tenant: acme}")
	}
	pairs := slices.Collect(slices.Chunk(n.Content, 2))
	slices.SortStableFunc(pairs, func(a, b []*yaml.Node) int { return strings.Compare(a[0].Value, b[0].Value) })
	for i, pair := range pairs {
		key, values := pair[0], pair[1:]
		if i > 0 && key.Value == keys[i-1].text {
			l.faults.Fault(key, "duplicate key in when: it is also on line %d, keep one", keys[i-1].line)
		}
		keys = append(keys, word{key.Value, positionOf(key)})
		if yamlfile.IsNull(pair[1]) {
			l.warnings.add(l.faults.File, positionOf(key), "this key of when has no value, so the override matches "+
				"nothing: give it one, or leave the override out")
		}
		if pair[1].Kind == yaml.SequenceNode || yamlfile.IsNull(pair[1]) {
			values = pair[1].Content
		}
		terms = slices.Grow(terms, len(values))
		for _, value := range values {
			terms = append(terms, l.term(int32(i), value))
		}
	}
	slices.SortFunc(terms, compareTerms)
	return keys, terms
}

func (l *overrideList) term(key int32, n *yaml.Node) term {
	t := term{value: n.Value, key: key, line: int32(n.Line), column: int32(n.Column)} // Numbers count as they are written.
	switch addresses, isRange := match.ParseRange(n.Value); {
	case n.Kind != yaml.ScalarNode || yamlfile.IsNull(n):
		l.faults.Fault(n, "a key of when must have a value or a list of values")
	case isRange && !hasPort(n.Value):
		t.value, t.isRange = addresses.String(), true
		if written, err := netip.ParsePrefix(n.Value); err == nil && written.Bits() < 8 && written != written.Masked() {
			l.warnings.add(l.faults.File, positionOf(n), "this range is far wider than its address suggests: "+
				"check the prefix length, or write the first address of the range")
		}
	case strings.Contains(n.Value, "/") && rangeForm.MatchString(n.Value):
		l.faults.Fault(n, "invalid CIDR range: want a full address, a slash and a prefix length")
	case n.ShortTag() == "!!float" && floatID.MatchString(n.Value):
		l.warnings.add(l.faults.File, positionOf(n), "this number is compared as it is written, with its fraction or "+
			"exponent: export IDs as strings, or put the value in quotes if requests have it so")
	}
	return t
}

// floatID is an ID that has been through a floating-point column.
var floatID = regexp.MustCompile(`^\d+(\.0+|\.\d+[eE]\+\d+)$`)

// withWholeNumbers returns limits with 5000 in place of 5000.00, which is how a decimal column is exported. It does not
// change n, which an alias may share. It leaves 5.000, which can also mean five thousand.
func withWholeNumbers(n *yaml.Node) *yaml.Node {
	whole, fraction, isDecimal := strings.Cut(n.Value, ".")
	mayBeThousands := len(whole) <= 3 && len(fraction) == 3
	if isDecimal && isDigits(whole, len(whole)) && fraction != "" && strings.Trim(fraction, "0") == "" && !mayBeThousands {
		return &yaml.Node{Kind: yaml.ScalarNode, Value: whole, Line: n.Line, Column: n.Column}
	}
	for i := 1; i < len(n.Content); i += 2 {
		if value := withWholeNumbers(n.Content[i]); value != n.Content[i] {
			n = new(*n)
			n.Content = slices.Clone(n.Content)
			n.Content[i] = value
		}
	}
	return n
}

// durationPrefix is what people write before a duration from now.
var durationPrefix = regexp.MustCompile(`^(in |now ?)?\+? ?`)

// durationFromNow reads a text like "1h" or "in 2 days". Dates are far more common, so it rejects those quickly.
func durationFromNow(text string) (micros int64, err error) {
	if strings.Contains(text, "-") {
		return 0, errDuration
	}
	return parseDuration(durationPrefix.ReplaceAllString(text, ""))
}

// until reads when an override expires, nil for never.
func (m *mapping) until() *time.Time {
	n := m.Get("until")
	if n == nil || n.Value == "infinity" { // That is PostgreSQL's timestamp for never.
		return nil
	}
	text := n.Value
	if micros, err := durationFromNow(text); err == nil {
		at := time.Now().Add(time.Duration(micros) * time.Microsecond).UTC()
		m.Fault(n, "until is %v, but a duration would begin again at each reload. For that long from now, write until: %s",
			yamlfile.Describe(n), at.Format(time.RFC3339))
		return nil
	}
	until, err := yamlfile.ParseTime(text)
	if errors.Is(err, yamlfile.ErrNoZone) {
		m.Fault(n, "until is %v, which %v", yamlfile.Describe(n), err)
		return nil
	}
	if err != nil || until.IsZero() {
		m.Fault(n, "until is %v, want a date, or a time with its zone like 2027-01-31T00:00:00Z", yamlfile.Describe(n))
	}
	return &until
}
