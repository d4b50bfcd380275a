package match

import "slices"

// MaxTeamLimits bounds the limits of one team that can cover one request, and so the time that Redis takes for it. A
// request that repeats a header can still have more, so Match.Combinations holds its buckets to the same number.
const MaxTeamLimits = 500

// Estimates of memory, in bytes.
const (
	bytesPerAlternative = 250
	bytesPerHost        = 16
	bytesPerCondition   = 100
	bytesPerSegment     = 300 // in one tree of an Index
)

// ExtraMemory estimates the bytes of the alternatives of s after the first, and of its prices.
func (s *Spec) ExtraMemory() (bytes int64) {
	for _, a := range s.Alternatives[1:] {
		bytes += int64(bytesPerAlternative + len(a.Hosts)*bytesPerHost + len(a.Conditions)*bytesPerCondition)
	}
	return bytes + s.Cost.Prices.memory()
}

// ExtraIndexMemory estimates the bytes that an Index needs for specs, beyond one path for each of them.
func ExtraIndexMemory(specs []*Spec) (bytes int64) {
	lists := countHostLists(specs)
	for _, s := range specs {
		for i, a := range s.Alternatives {
			paths := len(lists.treesOf(a.Hosts))
			if i == 0 {
				paths--
			}
			bytes += int64(paths * len(a.Path.segments) * bytesPerSegment)
		}
	}
	return bytes
}

// Overlap is a group of specs that may all cover one request.
type Overlap struct {
	Weight  int   // the sum of their weights
	Example *Spec // one of the largest part of the group, nil if it is empty
	largest int   // the weight of that part
}

func (o Overlap) plus(other Overlap) Overlap {
	if other.largest > o.largest {
		o, other = other, o
	}
	o.Weight += other.Weight
	return o
}

func heavier(a, b Overlap) Overlap {
	if b.Weight > a.Weight {
		return b
	}
	return a
}

// HeaviestOverlap estimates the heaviest group of specs that cover one request. It assumes that a request has one value
// for each attribute, which fits one wildcard or range. It ignores except, and may count each alternative of a spec.
func HeaviestOverlap(specs []*Spec, weight func(*Spec) int) Overlap {
	var all []weighted
	for _, s := range specs {
		for i := range s.Alternatives {
			all = append(all, weighted{&s.Alternatives[i], s, weight(s)})
		}
	}
	return overlapBelow(all, 0)
}

// weighted is an alternative with the weight of its spec.
type weighted struct {
	*Alternative
	spec   *Spec
	weight int
}

// overlapBelow is HeaviestOverlap for alternatives whose paths agree in their first depth segments.
func overlapBelow(all []weighted, depth int) Overlap {
	var prefixes, exact, anySegment []weighted
	var names []segment // in order, so that the example is always the same
	named := map[segment][]weighted{}
	for _, a := range all {
		switch segments := a.Path.segments; {
		case len(segments) == depth && a.Path.isOpen():
			prefixes = append(prefixes, a)
		case len(segments) == depth:
			exact = append(exact, a)
		case segments[depth].parameter != "" && segments[depth].before+segments[depth].after == "":
			anySegment = append(anySegment, a)
		default:
			name := segment{before: toLower(segments[depth].before), after: toLower(segments[depth].after)}
			if named[name] == nil {
				names = append(names, name)
			}
			named[name] = append(named[name], a)
		}
	}
	var below Overlap
	for _, name := range names {
		below = heavier(below, overlapBelow(named[name], depth+1))
	}
	if anySegment != nil {
		below = below.plus(overlapBelow(anySegment, depth+1))
	}
	return overlapOnPath(prefixes).plus(heavier(overlapOnPath(exact), below))
}

// overlapOnPath is HeaviestOverlap for alternatives with the same path. It tells each from the others by its most
// selective demand.
func overlapOnPath(all []weighted) (sum Overlap) {
	switch len(all) {
	case 0:
		return Overlap{}
	case 1:
		return Overlap{all[0].weight, all[0].spec, all[0].weight}
	}
	type value struct {
		Attribute
		text string
	}
	uses := map[value]int{}
	for _, a := range all {
		for _, d := range a.demands() {
			for _, text := range d.Values {
				uses[value{d.Attribute, text}]++
			}
		}
	}
	weights, heaviest := map[value]int{}, map[Attribute]Overlap{}
	var attributes []Attribute
	for _, a := range all {
		selective, least := Condition{Values: []string{""}}, len(all)+1
		for _, d := range a.demands() {
			most := 0
			for _, text := range d.Values {
				most = max(most, uses[value{d.Attribute, text}])
			}
			if most > 0 && most < least {
				selective, least = d, most
			}
		}
		attributes = append(attributes, selective.Attribute)
		for _, text := range selective.Values {
			v := value{selective.Attribute, text}
			weights[v] += a.weight
			heaviest[v.Attribute] = heavier(heaviest[v.Attribute], Overlap{weights[v], a.spec, weights[v]})
		}
	}
	for _, attribute := range Sorted(attributes) {
		sum = sum.plus(heaviest[attribute])
	}
	return sum
}

// demands returns all that a asks of a request besides its path, as conditions with only Values.
func (a *Alternative) demands() []Condition {
	all := []Condition{{Attribute: requestHost, Values: a.Hosts}, {Attribute: requestMethod, Values: a.Methods}}
	for _, c := range a.Conditions {
		values := slices.Clip(c.Values)
		for _, w := range c.Patterns() {
			values = append(values, w.String())
		}
		for _, r := range c.Ranges {
			values = append(values, r.String())
		}
		all = append(all, Condition{Attribute: c.Attribute, Values: values})
	}
	return all
}
