package policy

import (
	"slices"
	"strings"
	"unicode/utf8"
)

// namedValue is a value of a key in the overrides of one policy.
type namedValue struct {
	policy     *Policy
	key, value string
}

// notesOnLaterLists notes each override for a single value that loses its number to a later list with that value, as
// when a customer is raised in a file that sorts before that of the plans.
func (d *Domain) notesOnLaterLists() (notes Faults) {
	// A value can be in each row of an export, as a plan is. The bound keeps the work linear.
	const mostForAValue = 8
	singles := map[namedValue][]*linkedOverride{}
	for i := range d.overrides.all {
		o := &d.overrides.all[i]
		if o.patches == nil {
			continue
		}
		isList := o.listKeys()
		for _, t := range o.when {
			v := namedValue{o.policy, o.form.keys[t.key].text, t.value}
			if !isList[t.key] {
				if len(singles[v]) < mostForAValue {
					singles[v] = append(singles[v], o)
				}
				continue
			}
			j := slices.IndexFunc(singles[v], o.replacesForGood)
			if j < 0 {
				continue
			}
			single := singles[v][j]
			note := single.position().fault(single.form.file, "this override loses to the later one at %s, whose list "+
				"has the same %s: move it below that, or give its file a name that sorts later", o.place(), v.key)
			if !slices.Contains(notes, note) { // A value can have several spellings.
				notes = append(notes, note)
			}
			if len(notes) == maxNotes {
				return notes
			}
		}
	}
	return notes
}

// listKeys tells for each key whether the file has several values for it.
func (e *overrideEntry) listKeys() []bool {
	isList := make([]bool, len(e.form.keys))
	for i := 1; i < len(e.when); i++ {
		if a, b := e.when[i-1], e.when[i]; a.key == b.key && a.position() != b.position() {
			isList[a.key] = true
		}
	}
	return isList
}

// replacesForGood tells whether o gives requests of an earlier override another number. One with an end or with more
// keys is an exception that is meant to win.
func (o *linkedOverride) replacesForGood(earlier *linkedOverride) bool {
	isException := o.until != nil || len(o.form.keys) > len(earlier.form.keys)
	// Both directions of beats have the same result, and this one does not read the whole list.
	return !isException && o.contradicts(earlier) && earlier.beats(o)
}

const curlyQuotesNote = `the curly quotes are part of this value, and are compared too: remove them, or write "..."`

// notesOnCurlyQuotes notes the values of overrides that were pasted from a chat or a word processor.
func (d *Domain) notesOnCurlyQuotes() (notes Faults) {
	for _, o := range d.overrides.all {
		i := slices.IndexFunc(o.when, func(t term) bool { return hasCurlyQuotes(t.value) })
		if i >= 0 && len(notes) < maxNotes {
			notes = append(notes, o.when[i].position().fault(o.form.file, curlyQuotesNote))
		}
	}
	return notes
}

// hasCurlyQuotes looks only at the first character, because a name can end with an apostrophe.
func hasCurlyQuotes(value string) bool {
	first, _ := utf8.DecodeRuneInString(value)
	return strings.ContainsRune("“”„‘’‚«»", first)
}
