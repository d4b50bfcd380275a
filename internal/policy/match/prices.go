package match

import (
	"math/bits"
	"slices"
	"strings"
)

// MaxPrices bounds the entries of a PriceList.
const MaxPrices = 1000

// PriceList is the field prices of a cost. It is immutable.
type PriceList struct {
	// Entries are in the order of the file. The first that fits applies.
	Entries []Price

	columns         []column
	highestEstimate int64
}

// Price is one entry of prices.
type Price struct {
	When []Choice
	// Cost is that of the policy, with the prices and the estimate of the entry. It has no Prices.
	Cost Cost
}

// Choice is one key of when.
type Choice struct {
	// Key is an index of Spec.Keys.
	Key int
	// Values are spelled as requests have them, and ranges as netip.Prefix writes them. They can be identities.
	Values []string
}

// column indexes the entries by a key that some of them name.
type column struct {
	key int
	// byValue has the entries that list a value, and others those that do not name the key.
	byValue map[string]*entrySet
	others  entrySet
	// lengths has the prefix lengths of the values that are address ranges.
	lengths []int
}

// entrySet has a bit for each entry of a PriceList.
type entrySet [(MaxPrices + 63) / 64]uint64

func firstEntries(count int) (s entrySet) {
	for i := range count / 64 {
		s[i] = 1<<64 - 1
	}
	s[count/64] = 1<<(count%64) - 1
	return s
}

func (s *entrySet) add(entry int) { s[entry/64] |= 1 << (entry % 64) }

func (s *entrySet) remove(entry int) { s[entry/64] &^= 1 << (entry % 64) }

func (s *entrySet) addAll(other *entrySet) {
	for i := range s {
		s[i] |= other[i]
	}
}

func (s *entrySet) keepOnly(other entrySet) {
	for i := range s {
		s[i] &= other[i]
	}
}

func (s *entrySet) first() (entry int, found bool) {
	for i, word := range s {
		if word != 0 {
			return 64*i + bits.TrailingZeros64(word), true
		}
	}
	return 0, false
}

// NewPriceList indexes up to MaxPrices entries.
func NewPriceList(entries []Price) *PriceList {
	l := &PriceList{Entries: entries}
	for i := range entries {
		l.highestEstimate = max(l.highestEstimate, entries[i].Cost.Estimate)
		for _, choice := range entries[i].When {
			l.columnOf(choice.Key).add(i, choice.Values)
		}
	}
	return l
}

func (l *PriceList) columnOf(key int) *column {
	if i := slices.IndexFunc(l.columns, func(c column) bool { return c.key == key }); i >= 0 {
		return &l.columns[i]
	}
	l.columns = append(l.columns, column{key: key, byValue: map[string]*entrySet{}, others: firstEntries(len(l.Entries))})
	return &l.columns[len(l.columns)-1]
}

func (c *column) add(entry int, values []string) {
	c.others.remove(entry)
	for _, value := range values {
		if c.byValue[value] == nil {
			c.byValue[value] = &entrySet{}
		}
		c.byValue[value].add(entry)
		if p, isRange := ParseRange(value); isRange && !slices.Contains(c.lengths, p.Bits()) {
			c.lengths = append(c.lengths, p.Bits())
		}
	}
}

// accepting returns the entries that a value of the key does not rule out.
func (c *column) accepting(value string) entrySet {
	all := c.others
	for _, spelling := range AppendRanges(append(make([]string, 0, 4), value), value, c.lengths) {
		if listed := c.byValue[spelling]; listed != nil {
			all.addAll(listed)
		}
	}
	return all
}

// HiddenBy returns an earlier entry that fits every request which this one fits.
func (l *PriceList) HiddenBy(entry int) (earlier int, found bool) {
	candidates, when := firstEntries(entry), l.Entries[entry].When
	for i := range l.columns {
		c := &l.columns[i]
		j := slices.IndexFunc(when, func(choice Choice) bool { return choice.Key == c.key })
		if j < 0 {
			candidates.keepOnly(c.others)
			continue
		}
		for _, value := range when[j].Values {
			candidates.keepOnly(c.accepting(value))
		}
	}
	return candidates.first()
}

// HighestEstimate returns the highest estimate of c and of its entries.
func (c *Cost) HighestEstimate() int64 {
	if c.Prices == nil {
		return c.Estimate
	}
	return max(c.Estimate, c.Prices.highestEstimate)
}

// CostFor returns the cost of the first entry of prices that fits, or else the policy's own. The function returns the
// value of Keys[key], which is empty if it is missing.
func (s *Spec) CostFor(valueOf func(key int) string) *Cost {
	l := s.Cost.Prices
	if l == nil {
		return &s.Cost
	}
	fitting := firstEntries(len(l.Entries))
	for i := range l.columns {
		c := &l.columns[i]
		fitting.keepOnly(c.accepting(s.Keys[c.key].Respell(valueOf(c.key))))
	}
	if entry, found := fitting.first(); found {
		return &l.Entries[entry].Cost
	}
	return &s.Cost
}

// ChooseCost selects the entry of prices for a request with these keys. There is none if a backend may read another
// value for a key that any entry names.
func (m *Match) ChooseCost(r *Request, c Combinations) {
	if m.Cost.Prices == nil {
		return
	}
	for i := range m.Cost.Prices.columns {
		if key := m.Cost.Prices.columns[i].key; len(c.values[key]) > 1 || m.isAmbiguous(r, m.Keys[key].Attribute) {
			return
		}
	}
	m.chosenCost = m.CostFor(func(key int) string { return c.values[key][0] })
}

// isAmbiguous tells whether a backend may read something else than the one value that a key has.
func (m *Match) isAmbiguous(r *Request, name Attribute) bool {
	switch {
	case !r.Sends(name):
		return true
	case name.Source == PathParam: // Another reading of the path may lack the parameter.
		return !m.IsSure
	case name.Source == Header, name.Source == Query, name.Source == Cookie:
		a := r.read(name) // Unlike the key, this has the empty values too.
		return len(a.values) > 1 || len(a.values) == 1 && strings.Contains(a.values[0], ",") || a.header.wasRemoved
	default:
		return false
	}
}

// ChosenCost returns what ChooseCost has selected, or else the policy's own cost.
func (m *Match) ChosenCost() *Cost {
	if m.chosenCost != nil {
		return m.chosenCost
	}
	return &m.Cost
}

// memory estimates the bytes of l, which can be nil.
func (l *PriceList) memory() (bytes int64) {
	const bytesPerEntry, bytesPerValue = 700, 220
	if l == nil {
		return 0
	}
	for i := range l.Entries {
		bytes += bytesPerEntry
		for _, choice := range l.Entries[i].When {
			bytes += int64(len(choice.Values) * bytesPerValue)
		}
	}
	return bytes
}
