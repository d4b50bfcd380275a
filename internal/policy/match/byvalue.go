package match

import (
	"slices"
	"strings"
)

// Many policies can share a host and a path, and differ only in the value of a header or a claim, such as one policy
// for each tenant. A node of the index finds those by the values of a request.

const (
	// crowded is the number of alternatives from which a node indexes them. Fewer are tested sooner than looked up.
	crowded = 8
	// maxIndexedValues bounds the memory that an alternative takes in the tree of each of its hosts.
	maxIndexedValues = 16
)

// placed is an alternative whose host and path lead to a node.
type placed struct {
	spec candidate
	*Alternative
}

// valueIndex has the specs that need an attribute to have one of some values.
type valueIndex struct {
	Attribute
	byValue map[string][]candidate
	all     []candidate
}

// attributeValue is a value that a condition accepts.
type attributeValue struct {
	Attribute
	value string
}

// fill gives n its alternatives. In a crowded node, each goes under the condition that it shares with the fewest.
func (n *node) fill(all []placed) {
	if len(all) < crowded {
		for _, p := range all {
			n.specs = append(n.specs, p.spec)
		}
		return
	}
	uses, indexes := countUses(all), map[Attribute]*valueIndex{}
	for _, p := range all {
		c := p.rarestCondition(uses)
		if c == nil {
			n.specs = append(n.specs, p.spec)
			continue
		}
		x := indexes[c.Attribute]
		if x == nil {
			x = &valueIndex{Attribute: c.Attribute, byValue: map[string][]candidate{}}
			indexes[c.Attribute], n.byValue = x, append(n.byValue, x)
		}
		x.all = append(x.all, p.spec)
		for _, value := range c.Values {
			x.byValue[value] = append(x.byValue[value], p.spec)
		}
	}
}

// countUses counts the conditions that accept each value.
func countUses(all []placed) map[attributeValue]int {
	uses := map[attributeValue]int{}
	for _, p := range all {
		for i := range p.Conditions {
			if c := &p.Conditions[i]; c.isIndexable() {
				for _, value := range c.Values {
					uses[attributeValue{c.Attribute, value}]++
				}
			}
		}
	}
	return uses
}

// rarestCondition returns nil if no condition can be indexed.
func (a *Alternative) rarestCondition(uses map[attributeValue]int) (rarest *Condition) {
	fewest := 0
	for i := range a.Conditions {
		c, count := &a.Conditions[i], 0
		if !c.isIndexable() {
			continue
		}
		for _, value := range c.Values {
			count = max(count, uses[attributeValue{c.Attribute, value}])
		}
		if rarest == nil || count < fewest {
			rarest, fewest = c, count
		}
	}
	return rarest
}

// isIndexable tells whether only a request with the very text of a value can meet c, as a value of the attribute or as
// an element of a header's list.
func (c *Condition) isIndexable() bool {
	isNoElement := func(value string) bool { return strings.Contains(value, ",") || trimBlanks(value) != value }
	hasOnlyValues := c.Source != ClientAddress && !c.HasPatterns() && !c.HasScheme()
	return hasOnlyValues && len(c.Values) <= maxIndexedValues && !slices.ContainsFunc(c.Values, isNoElement)
}

// collect adds the specs whose condition may hold. It must find all for which Condition.holds is not never.
func (x *valueIndex) collect(r *Request) {
	if !r.Sends(x.Attribute) || r.HidesValues(x.Attribute) || r.claimText(x.Attribute) != "" {
		r.candidates = append(r.candidates, x.all...)
		return
	}
	a := r.read(x.Attribute)
	if a.isTooLong || a.hasTooMany || !a.isOrdinary() {
		r.candidates = append(r.candidates, x.all...)
		return
	}
	for _, value := range a.values {
		r.candidates = append(r.candidates, x.byValue[value]...)
	}
	if x.Source == Header {
		for element := range strings.SplitSeq(a.header.joined, ",") {
			r.candidates = append(r.candidates, x.byValue[trimBlanks(element)]...)
		}
	}
}

func trimBlanks(text string) string { return strings.Trim(text, " \t") }
