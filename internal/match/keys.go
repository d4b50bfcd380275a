package match

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// MaxCombinations bounds the buckets that one request can have in one policy.
const MaxCombinations = 16

// Combinations has the values of the keys of a match. A key has several if the request repeats it with different
// values. A backend may read any of them, so each combination is charged.
type Combinations struct{ values [][]string }

// Combinations returns the values of the keys, which are valid until the next call for r. A missing value is empty.
func (m *Match) Combinations(r *Request) (Combinations, error) {
	r.values, r.keyValues = r.values[:0], r.keyValues[:0]
	count := 1
	for _, k := range m.Keys {
		if r.isTooLong(k.Attribute) {
			return Combinations{}, fmt.Errorf("a request for %s has more than 8 KiB for %v", m.ID, k.Attribute)
		}
		if r.HidesValues(k.Attribute) {
			return Combinations{}, fmt.Errorf("a request for %s has an empty %v", m.ID, k.InPlainForm())
		}
		values := r.valuesOf(k.Attribute, m.Alternatives)
		r.keyValues = append(r.keyValues, values)
		if count *= len(values); count > MaxCombinations {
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

// valuesOf returns the distinct values of a key, of which there is at least one. A path parameter is read by the
// alternatives.
func (r *Request) valuesOf(a Attribute, alternatives []*Alternative) []string {
	start := len(r.values)
	switch {
	case !r.tellsOf(a): // The address is the best that there is to tell clients apart.
		r.values = append(r.values, "(unsent) "+r.Client)
	case a.Source == PathParam:
		for _, alternative := range alternatives {
			for _, path := range r.readings {
				if alternative.Path.covers(path, false) {
					r.values = append(r.values, alternative.Path.parameter(a.Field, path))
				}
			}
		}
	default:
		r.values = r.appendValues(r.values, a)
	}
	if len(r.values) == start {
		r.values = append(r.values, "")
	}
	values := r.values[start:]
	for i, value := range values {
		values[i] = a.Source.Canonical(value)
	}
	slices.Sort(values)
	if values = slices.Compact(values); len(values) > 1 && values[0] == "" {
		return values[1:]
	}
	return values
}

// Canonical returns the one spelling of a value of this source under which it is a key. Two values that some backends
// take for the same share a bucket.
func (s Source) Canonical(value string) string {
	switch s {
	case Host:
		return hostname(value)
	case Query:
		return strings.ReplaceAll(value, " ", "+") // A key in base64 may arrive with either.
	case PathParam:
		value = strings.ToLower(unescape(value, anyByte))
		if number := strings.TrimPrefix(value, "+"); number != "" && isDigits(number) {
			return cmp.Or(strings.TrimLeft(number, "0"), "0")
		}
	default:
	}
	return value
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
	return r.valuesOf(k.Attribute, nil)
}
