package match

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// maxCombinations bounds the buckets that one request can have in one policy.
const maxCombinations = 16

// Combinations has the values of the keys of a match. A key has several if the request repeats it with different
// values. A backend may read any of them, so each combination is charged.
type Combinations struct{ values [][]string }

// Combinations returns the values of the keys, which are valid until the next call for r. A missing value is empty.
func (m *Match) Combinations(r *Request) (Combinations, error) {
	r.values, r.keyValues = r.values[:0], r.keyValues[:0]
	count := 1
	for _, k := range m.Keys {
		values := r.valuesOf(k.Attribute)
		r.keyValues = append(r.keyValues, values)
		if count *= len(values); count > maxCombinations {
			return Combinations{}, fmt.Errorf("a request for %s has too many different values for %v", m.ID, k.Attribute)
		}
	}
	return Combinations{r.keyValues}, nil
}

// Len is the number of combinations, at least 1.
func (c Combinations) Len() int {
	count := 1
	for _, values := range c.values {
		count *= len(values)
	}
	return count
}

// Value returns the value of a key in a combination.
func (c Combinations) Value(combination, key int) string {
	for _, values := range c.values[:key] {
		combination /= len(values)
	}
	return c.values[key][combination%len(c.values[key])]
}

// valuesOf returns the distinct values of a key, of which there is at least one.
func (r *Request) valuesOf(a Attribute) []string {
	start := len(r.values)
	switch {
	case !r.tellsOf(a): // The address is the best that there is to tell clients apart.
		r.values = append(r.values, "(unsent) "+r.Client)
	case a.Source == Header:
		r.values = r.header(a).appendValues(r.values)
	default:
		text, _ := r.Lookup(a)
		r.values = append(r.values, text)
	}
	values := r.values[start:]
	slices.Sort(values)
	if values = slices.Compact(values); len(values) > 1 && values[0] == "" {
		return values[1:]
	}
	return values
}

// List notes the names of the keys that allowlists and denylists for the whole request have. It must be called before
// the index is used.
func (x *Index) List(names map[string]bool) {
	for _, s := range x.specs {
		for _, k := range s.Keys {
			if names[k.Name] && !slices.Contains(x.listed, k) {
				x.listed = append(x.listed, k)
			}
		}
	}
}

// Listed returns the keys that List has noted. They hold on every route, whichever policy defines them.
func (x *Index) Listed() []Key {
	if x == nil {
		return nil
	}
	return x.listed
}

// Values returns the values that a request has for a key of Index.Listed. They are valid until the next call for r.
func (r *Request) Values(k Key) []string {
	if !r.tellsOf(k.Attribute) {
		return nil
	}
	r.values = r.values[:0]
	return r.valuesOf(k.Attribute)
}

// unreadableCost is the cost of a request whose header has anything but digits. A backend may read any number from
// "+5", "1e3" or a repeated header.
const unreadableCost = 1_000_000_000

// Price returns what the request costs before its response.
func (m *Match) Price(r *Request) uint64 {
	if m.Cost.IsReported() {
		return 0
	}
	if !m.Cost.Header.IsSet() {
		return 1
	}
	h := r.header(m.Cost.Header)
	if !h.isPresent {
		return 1
	}
	if h.joined == "" || len(h.joined) > 9 || strings.Trim(h.joined, "0123456789") != "" {
		return unreadableCost
	}
	cost, _ := strconv.ParseUint(h.joined, 10, 32)
	return cost
}

// million is the unit of reported numbers.
const million = 1_000_000

// Reported returns the number that the call at the end of a request has for an attribute of the response, in
// millionths. It returns false if there is none, or it is no number from 0 up.
func (r *Request) Reported(a Attribute) (millionths uint64, ok bool) {
	const most = 1e12 // far above any limit
	text, _ := r.Lookup(a.As(Millionths))
	if n, err := strconv.ParseUint(text, 10, 64); err == nil && a.Source == ResponseMetadata {
		return min(n, most*million), true
	}
	text, _ = r.Lookup(a)
	text = strings.TrimSpace(text)
	if strings.Trim(text, "0123456789.eE+-") != "" { // ParseFloat also reads Inf, NaN and hexadecimal numbers.
		return 0, false
	}
	n, err := strconv.ParseFloat(text, 64)
	if err != nil || n < 0 {
		return 0, false
	}
	return uint64(min(n, most)*million + 0.5), true
}
