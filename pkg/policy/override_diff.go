package policy

import (
	"slices"
	"strings"
)

// DiffOverrides compares the overrides of d with those of an older version. An override has changed if it is for the
// same requests, with other numbers or another expiry. It has also changed if it now follows one that it used to
// precede, and both may apply to one request. Either domain can be nil.
//
// It is exported for the packages of this module, and a program that embeds the service does not need it.
func (d *Domain) DiffOverrides(old *Domain) (added, changed, removed []*Override) {
	before, after := old.linkedOverrides(), d.linkedOverrides()
	moved := movedOverrides(before, after)
	before, after, _ = withoutCommon(before, after, (*linkedOverride).appendMeaning)
	before, after, common := withoutCommon(before, after, (*linkedOverride).appendSelector)
	return exportAll(after), exportAll(append(common, moved...)), exportAll(before)
}

func (d *Domain) linkedOverrides() []linkedOverride {
	if d == nil {
		return nil
	}
	return d.overrides.all
}

// withoutCommon pairs overrides that have the same encoding. It returns the rest of each list, and those of b that
// were paired.
func withoutCommon(
	a, b []linkedOverride, encode func(*linkedOverride, []byte) []byte,
) (restOfA, restOfB, common []linkedOverride) {
	unpaired := make(map[string]int, len(a))
	for i := range a {
		unpaired[string(encode(&a[i], nil))]++
	}
	for _, o := range b {
		if key := string(encode(&o, nil)); unpaired[key] > 0 {
			unpaired[key]--
			common = append(common, o)
		} else {
			restOfB = append(restOfB, o)
		}
	}
	for _, o := range a {
		if key := string(encode(&o, nil)); unpaired[key] > 0 {
			unpaired[key]--
			restOfA = append(restOfA, o)
		}
	}
	return restOfA, restOfB, common
}

// movedOverrides returns those of next that have overtaken one of old in precedence, where that can change an answer.
func movedOverrides(old, next []linkedOverride) (moved []linkedOverride) {
	places := make(map[string][]int, len(old))
	for i := range old {
		meaning := string(old[i].appendMeaning(nil))
		places[meaning] = append(places[meaning], i)
	}
	denialsDiffer := slices.ContainsFunc(next, func(o linkedOverride) bool {
		return o.form.always == Deny && (o.form.response != nil || o.until != nil)
	})
	// Numbers compete within their policy. All denylists compete, under the key nil. Allowlists never do.
	rivals := map[*Policy]map[string]*latestPlaces{}
	for _, o := range next {
		meaning := string(o.appendMeaning(nil))
		if len(places[meaning]) == 0 || o.form.always == Admit || o.form.always == Deny && !denialsDiffer {
			continue
		}
		place, group := places[meaning][0], o.policy
		places[meaning] = places[meaning][1:]
		if o.form.always == Deny {
			group = nil
		}
		if rivals[group] == nil {
			rivals[group] = map[string]*latestPlaces{}
		}
		for _, seen := range rivals[group] {
			if seen.hasRivalAfter(&o, place) {
				moved = append(moved, o)
				break
			}
		}
		keys := ""
		for _, key := range o.form.keys {
			keys += key.text + "\n"
		}
		if rivals[group][keys] == nil {
			rivals[group][keys] = &latestPlaces{byValue: map[Entry]int{}, ofRanges: map[string]int{}}
		}
		rivals[group][keys].add(&o, place)
	}
	return moved
}

// latestPlaces has the latest places in the old version of some overrides with the same keys. It saves comparing every
// override with every other.
type latestPlaces struct {
	ofAll    int
	byValue  map[Entry]int
	ofRanges map[string]int // by key; it has every key of these overrides
}

func (l *latestPlaces) add(o *linkedOverride, place int) {
	l.ofAll = max(l.ofAll, place)
	for _, t := range o.when {
		e, isExact := o.entryOf(t)
		if isExact {
			l.byValue[e] = max(l.byValue[e], place)
			if _, hasKey := l.ofRanges[e.Key]; !hasKey {
				l.ofRanges[e.Key] = 0
			}
		} else {
			l.ofRanges[e.Key] = max(l.ofRanges[e.Key], place)
		}
	}
}

// hasRivalAfter tells whether one of the overrides came after a place, and may apply together with o. If in doubt, it
// returns true.
func (l *latestPlaces) hasRivalAfter(o *linkedOverride, place int) bool {
	mayShare := make([]bool, len(o.form.keys))
	for _, t := range o.when {
		e, isExact := o.entryOf(t)
		ofRanges, hasKey := l.ofRanges[e.Key]
		if !hasKey || !isExact || max(ofRanges, l.byValue[e]) > place {
			mayShare[t.key] = true
		}
	}
	return l.ofAll > place && !slices.Contains(mayShare, false)
}

// entryOf returns the key and value of a term, and whether it is sure that no other value matches the same requests.
func (o *linkedOverride) entryOf(t term) (e Entry, isExact bool) {
	isOneAddress := strings.HasSuffix(t.value, "/32") && !strings.Contains(t.value, ":")
	return Entry{o.form.keys[t.key].text, t.value}, t.value != "" && (!t.isRange || isOneAddress)
}

func exportAll(linked []linkedOverride) (all []*Override) {
	for i := range linked {
		all = append(all, linked[i].export())
	}
	return all
}
