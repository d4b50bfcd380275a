package yamledit

import (
	"cmp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/honestlimit/ratelimit/internal/commands/envoyconf"
)

// splicer copies the text of a file from start to end, and writes only those fields and items anew that an edit has
// changed. Removing an entry takes out exactly the bytes that inserting it has added.
//
// Nodes that are called old are those of the text, with their aliases. The others are those of the edited document.
type splicer struct {
	*source
	document *Document
	layout   layout
	newline  string
	out      strings.Builder
	done     int // is the offset up to which the text is copied or dropped
	// anchors has the value that each anchor has at the end of out.
	anchors map[string]*yaml.Node
}

// splice returns the text of a document with its edits. The caller must check it: YAML has rare forms, such as keys
// after a question mark, that the splicer does not know.
func splice(d *Document) string {
	documents, _ := envoyconf.ReadAsWritten(withLF(d.content)) // Read has parsed the same.
	old := documents[0].Content[0]
	s := &splicer{source: newSource(string(d.content), d.isJSON), document: d, anchors: map[string]*yaml.Node{}}
	s.layout, s.newline = layoutOf(s.source, old), "\n"
	if strings.HasPrefix(s.text[s.lineEnd(0):], "\r\n") {
		s.newline = "\r\n"
	}
	s.update(old, d.Root, "")
	s.copyTo(len(s.text))
	return s.out.String()
}

func (s *splicer) copyTo(at int) {
	if at > s.done {
		s.out.WriteString(s.text[s.done:at])
		s.done = at
	}
}

func (s *splicer) drop(from, to int) {
	s.copyTo(from)
	s.done = max(s.done, to)
}

func (s *splicer) write(text string) { s.out.WriteString(strings.ReplaceAll(text, "\n", s.newline)) }

// entry is a field of a mapping, or an item of a list, which has no key.
type entry struct{ key, value *yaml.Node }

func (e entry) first() *yaml.Node { return cmp.Or(e.key, e.value) }

func entriesOf(n *yaml.Node) (all []entry) {
	for i, child := range n.Content {
		if n.Kind != yaml.MappingNode {
			all = append(all, entry{value: child})
		} else if i%2 == 1 {
			all = append(all, entry{n.Content[i-1], child})
		}
	}
	return all
}

// slot is an entry of the text, with what becomes of it.
type slot struct {
	old entry
	// edited is the entry that takes its place. It has no value if the old one is removed.
	edited entry
	// isSame is true if edited is a version of old, and not just in its place.
	isSame bool
	// inserted are the new entries before it.
	inserted []entry
}

func (s slot) isRemoved() bool { return s.edited.value == nil }

// fieldSlots pairs the fields of two mappings by their keys. It also returns the new fields that go last.
func (s *splicer) fieldSlots(old, edited *yaml.Node) (slots []slot, appended []entry) {
	for _, e := range entriesOf(old) {
		slots = append(slots, slot{old: e})
	}
	indexes := map[string][]int{}
	for i, at := range slots {
		indexes[at.old.key.Value] = append(indexes[at.old.key.Value], i)
	}
	for _, e := range entriesOf(edited) {
		same := indexes[e.key.Value]
		switch {
		case len(same) == 0:
			appended = append(appended, e)
			continue
		case e.key.Tag == envoyconf.IgnoreTag:
			indexes[e.key.Value], same = same[1:], same[:1]
		}
		for _, i := range same { // Of a repeated key, only the last value counts. The others stay as they are.
			slots[i].edited, slots[i].isSame = slots[i].old, true
		}
		last := &slots[same[len(same)-1]]
		last.edited = e
		// Envoy takes a single value for a list of one, so it need not become one.
		if v := e.value; s.document.isGenerated(v) && v.Kind == yaml.SequenceNode && len(v.Content) == 1 &&
			s.document.origins[v.Content[0]] == positionOf(last.old.value) {
			*v = *v.Content[0]
		}
	}
	// In JSON, a new last field would add a comma to the line before it.
	last := &slots[len(slots)-1]
	if appended != nil && last.isSame && s.isFlow(old) && s.startsLine(s.start(last.old.key)) {
		last.inserted, appended = appended, nil
	}
	return slots, fill(slots, appended)
}

// itemSlots pairs the items of two lists by their origin. It also returns the new items that go last.
func (s *splicer) itemSlots(old, edited *yaml.Node) (slots []slot, appended []entry) {
	indexes := map[position]int{}
	for i, e := range entriesOf(old) {
		slots, indexes[positionOf(e.value)] = append(slots, slot{old: e}), i
	}
	isGeneratedAgain := s.document.isGenerated(edited) && len(old.Content) == len(edited.Content)
	next := 0
	for j, e := range entriesOf(edited) {
		i, found := indexes[s.document.origins[e.value]]
		if isGeneratedAgain {
			i, found = j, true
		}
		if !found || i < next {
			appended = append(appended, e)
			continue
		}
		slots[i].edited, slots[i].isSame, slots[i].inserted = e, true, fill(slots[next:i], appended)
		next, appended = i+1, nil
	}
	return slots, fill(slots[next:], appended)
}

// fill puts new entries in the places of removed ones, and returns those that are left.
func fill(slots []slot, entries []entry) (left []entry) {
	for i := range slots {
		if slots[i].isRemoved() && len(entries) > 0 {
			slots[i].edited, entries = entries[0], entries[1:]
		}
	}
	return entries
}

// canUpdate tells whether the text of a node can stay, apart from the entries in it.
func (s *splicer) canUpdate(old, edited *yaml.Node) bool {
	switch {
	case old == edited:
		return true
	case old.Kind == yaml.AliasNode:
		return s.anchors[old.Value] != nil && sameData(s.anchors[old.Value], edited)
	case len(old.Content) == 0 || len(edited.Content) == 0:
		return sameData(old, edited)
	default:
		return old.Kind == edited.Kind
	}
}

// update writes the changes within a node. Lines in flow style need at least the indentation margin.
func (s *splicer) update(old, edited *yaml.Node, margin string) {
	if old.Anchor != "" {
		s.anchors[old.Anchor] = edited
	}
	if len(old.Content) == 0 || old == edited {
		return
	}
	pair := s.itemSlots
	if old.Kind == yaml.MappingNode {
		pair = s.fieldSlots
	}
	slots, appended := pair(old, edited)
	if s.isFlow(old) {
		s.updateFlow(slots, appended, margin)
	} else {
		s.updateBlock(slots, appended)
	}
}

func (s *splicer) blockStart(e entry) int {
	if e.key != nil {
		return s.start(e.key)
	}
	return s.dashBefore(e.value)
}

// updateBlock inserts lines right after the previous entry, so that a comment stays above the entry that it describes.
func (s *splicer) updateBlock(slots []slot, appended []entry) {
	first := s.blockStart(slots[0].old)
	margin := strings.Repeat(" ", len(s.beforeInLine(first)))
	end := func(i int) int { return s.lineEnd(s.end(slots[i].old.value)) }
	insert := func(at int, entries []entry) {
		s.copyTo(at)
		for _, e := range entries {
			s.write("\n" + margin + s.layout.blockEntry(s.withAliases(e), margin))
		}
	}
	for i, at := range slots {
		if len(at.inserted) > 0 && i == 0 {
			insert(s.lineEnd(s.previousToken(first)), at.inserted)
		} else if len(at.inserted) > 0 {
			insert(end(i-1), at.inserted)
		}
		if at.isSame && s.canUpdate(at.old.value, at.edited.value) {
			s.update(at.old.value, at.edited.value, margin+s.layout.indent)
			continue
		}
		start := s.blockStart(at.old)
		switch lineBreak, found := s.previousLineEnd(start); {
		case !at.isRemoved():
			s.drop(start, end(i))
			s.write(s.layout.blockEntry(s.withAliases(at.edited), margin))
		case found && s.startsLine(start):
			s.drop(lineBreak, end(i))
		default:
			s.drop(start, s.skip(end(i), whitespace))
		}
	}
	if len(appended) > 0 {
		insert(end(len(slots)-1), appended)
	}
}

func (s *splicer) updateFlow(slots []slot, appended []entry, margin string) {
	start := func(i int) int { return s.start(slots[i].old.first()) }
	end := func(i int) int { return s.end(slots[i].old.value) }
	for i, at := range slots {
		for _, e := range at.inserted {
			s.copyTo(start(i))
			s.writeFlow(e, margin)
			s.write(s.separatorLike(start(i)))
		}
		switch {
		case at.isSame && s.canUpdate(at.old.value, at.edited.value):
			s.update(at.old.value, at.edited.value, margin)
		case !at.isRemoved():
			s.drop(start(i), end(i))
			s.writeFlow(at.edited, margin)
		case i == 0 || slices.ContainsFunc(slots[i:], func(later slot) bool { return !later.isRemoved() }):
			s.drop(start(i), s.skip(end(i), nextComma))
		default:
			s.drop(end(i-1), end(i))
		}
	}
	for _, e := range appended {
		s.copyTo(end(len(slots) - 1))
		s.write(s.separatorLike(start(len(slots) - 1)))
		s.writeFlow(e, margin)
	}
}

// separatorLike returns a comma, with a line break if the entry at an offset has its own line.
func (s *splicer) separatorLike(at int) string {
	if s.startsLine(at) {
		return ",\n" + s.beforeInLine(at)
	}
	return "," + s.layout.space
}

// writeFlow writes an entry in flow style, indented like the line in which it starts.
func (s *splicer) writeFlow(e entry, margin string) {
	s.write(s.layout.flowEntry(s.withAliases(e), lastIndentation(s.out.String(), margin)))
}

// withAliases returns a copy of an entry, with the aliases that it can have at the end of the output.
func (s *splicer) withAliases(e entry) entry {
	e.value = withComments(e.value)
	if !s.isJSON {
		restoreAliases(e.value, s.anchors)
	}
	return e
}

// withComments returns a deep copy. Unlike that of envoyconf.Clone, it has the comments.
func withComments(n *yaml.Node) *yaml.Node {
	c := *n
	c.Content = nil
	for _, child := range n.Content {
		c.Content = append(c.Content, withComments(child))
	}
	return &c
}
