package policy

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"unicode"
)

// Match returns the most specific policy for a descriptor, nil if none governs it. A policy governs a descriptor if
// its pattern has as many entries, with the same keys in the same order, and accepts every value. If several do, the
// first entry at which they differ decides: an exact value wins over a glob, a glob over any value, and of two globs
// the one with the longer text before its first star (see glob.rank). The order in the files has no influence. Match
// allocates nothing. It returns a shadow policy only if no enforced one matches.
//
// A domain of NewDomain has rules of its own instead.
func (d *Domain) Match(descriptor []Entry) *Policy {
	active, shadow := d.Select(descriptor)
	return cmp.Or(active, shadow)
}

// Select returns the policy that matches a descriptor as if there were no shadow policies, and the most specific shadow
// policy unless that is less specific than the first. Either can be nil. In a domain of NewDomain, the rules choose one
// active policy, which may itself be in shadow mode.
func (d *Domain) Select(descriptor []Entry) (active, shadow *Policy) {
	active, shadow = d.rules.Match(descriptor), d.shadows.match(descriptor)
	if active != nil && shadow != nil && active.Pattern.compare(shadow.Pattern) < 0 {
		return active, nil
	}
	return active, shadow
}

// Override returns the policy for a descriptor that brings a limit of its own: the active one, or one made
// for it. The first of its limits says how to count, and the descriptor how much.
func (d *Domain) Override(descriptor []Entry) *Policy { return d.rules.Override(descriptor) }

// tree has the rules of policy files.
type tree struct {
	node
	domain string
}

func (t *tree) Match(descriptor []Entry) *Policy { return t.match(descriptor) }

func (t *tree) Override(descriptor []Entry) *Policy {
	if p := t.match(descriptor); p != nil {
		return p
	}
	return ForOverride(t.domain, true, descriptor)
}

// Pattern is the descriptor of a policy, one Matcher for each entry.
type Pattern []Matcher

// String shows the entries in order, as in "endpoint_id=resumint.tailor, tenant=*".
func (p Pattern) String() string {
	entries := make([]string, len(p))
	for i, m := range p {
		entries[i] = m.String()
	}
	return strings.Join(entries, ", ")
}

// compare is negative if p is more specific than o.
func (p Pattern) compare(o Pattern) int { return slices.CompareFunc(p, o, Matcher.compare) }

// identity is equal for patterns that govern the same descriptors, and for no others.
func (p Pattern) identity() string {
	var id strings.Builder
	for _, m := range p {
		fmt.Fprintf(&id, "%q %d %q ", m.key, m.kind, m.text)
	}
	return id.String()
}

// Matcher is one entry of a policy's descriptor: a key, and which values it accepts.
type Matcher struct {
	key    string
	kind   matchKind
	text   string // the exact value, or the glob in its shortest spelling
	glob   glob
	shared bool // all values share one bucket
}

// matchKind says how a Matcher looks at a value. The most specific kind comes first.
type matchKind uint8

const (
	exactValue matchKind = 1 + iota
	globValue
	anyValue
)

// NewMatcher returns a Matcher for a value that is written as in a policy file: with stars for any text, and \* for a
// star. If it is shared, all values that it accepts share one bucket.
func NewMatcher(key, value string, shared bool) (Matcher, error) {
	parts, err := split(value)
	if err != nil {
		return Matcher{}, err
	}
	m, last := Matcher{key: key, shared: shared}, len(parts)-1
	switch {
	case last == 0:
		m.kind, m.text = exactValue, parts[0]
	case last == 1 && parts[0] == "" && parts[1] == "":
		m.kind = anyValue
	default:
		m.kind, m.glob = globValue, glob{prefix: parts[0], middle: parts[1:last], suffix: parts[last]}
		m.text = m.glob.String()
	}
	return m, nil
}

// Key is the key that an entry must have.
func (m Matcher) Key() string { return m.key }

// Value is the value as a policy file has it: with stars for any text, and "*" if every value is accepted.
func (m Matcher) Value() string {
	switch m.kind {
	case exactValue:
		return escape(m.text)
	case anyValue:
		return "*"
	case globValue:
	}
	return m.text
}

// Shared tells whether all values that m accepts charge one bucket.
func (m Matcher) Shared() bool { return m.shared }

// hasBuckets tells whether each value has a bucket of its own.
func (m Matcher) hasBuckets() bool { return m.kind != exactValue && !m.shared }

// String shows m as key=value, where a bare star is any value. Text that could be mistaken for something else is
// quoted.
func (m Matcher) String() string {
	text := m.Value()
	misleading := func(r rune) bool { return !unicode.IsPrint(r) || strings.ContainsRune(` ,="`, r) }
	if text == "" || strings.ContainsFunc(text, misleading) {
		text = strconv.Quote(text)
	}
	if m.shared {
		text += " (shared)"
	}
	return m.key + "=" + text
}

// Accepts tells whether m accepts a value.
func (m Matcher) Accepts(value string) bool {
	switch m.kind {
	case exactValue:
		return m.text == value
	case globValue:
		return m.glob.matches(value)
	case anyValue:
	}
	return true
}

// compare is negative if m is more specific than o.
func (m Matcher) compare(o Matcher) int {
	return cmp.Or(cmp.Compare(m.kind, o.kind), m.glob.rank().compare(o.glob.rank()), cmp.Compare(m.text, o.text))
}

// glob is a text with stars, each of which stands for any characters, slashes and none at all included.
type glob struct {
	prefix, suffix string   // the text before the first star and after the last
	middle         []string // the texts between stars
}

// rank orders globs by how specific they are: the longer prefix first, then more text, then fewer stars, then the
// longer suffix.
type rank struct{ prefix, text, stars, suffix int }

func (g glob) rank() rank {
	r := rank{prefix: len(g.prefix), text: len(g.prefix) + len(g.suffix), stars: 1 + len(g.middle), suffix: len(g.suffix)}
	for _, part := range g.middle {
		r.text += len(part)
	}
	return r
}

func (r rank) compare(o rank) int {
	return cmp.Or(cmp.Compare(o.prefix, r.prefix), cmp.Compare(o.text, r.text), cmp.Compare(r.stars, o.stars),
		cmp.Compare(o.suffix, r.suffix))
}

func (g glob) matches(s string) bool {
	return len(s) >= len(g.prefix)+len(g.suffix) && strings.HasPrefix(s, g.prefix) &&
		strings.HasSuffix(s, g.suffix) && g.matchesMiddle(s[len(g.prefix):len(s)-len(g.suffix)])
}

// matchesMiddle looks for the texts between stars in a value without prefix and suffix. The first occurrence of each
// is good enough, because a star follows it.
func (g glob) matchesMiddle(s string) bool {
	for _, part := range g.middle {
		i := strings.Index(s, part)
		if i < 0 {
			return false
		}
		s = s[i+len(part):]
	}
	return true
}

// String writes g so that NewMatcher reads it back.
func (g glob) String() string {
	parts := slices.Concat([]string{g.prefix}, g.middle, []string{g.suffix})
	for i := range parts {
		parts[i] = escape(parts[i])
	}
	return strings.Join(parts, "*")
}

var errEscape = errors.New(`a backslash must be followed by * or another backslash; write \\ for a literal backslash`)

// split cuts a value at its stars and resolves its escapes. Stars in a row are one star.
func split(value string) ([]string, error) {
	parts := []string{""}
	for {
		last := len(parts) - 1
		special := strings.IndexAny(value, `*\`)
		if special < 0 {
			parts[last] += value
			return parts, nil
		}
		parts[last] += value[:special]
		value = value[special:]
		switch {
		case value[0] == '*':
			if last == 0 || parts[last] != "" {
				parts = append(parts, "")
			}
			value = value[1:]
		case len(value) > 1 && (value[1] == '*' || value[1] == '\\'):
			parts[last] += value[1:2]
			value = value[2:]
		default:
			return nil, errEscape
		}
	}
}

var escaper = strings.NewReplacer(`\`, `\\`, `*`, `\*`)

func escape(s string) string { return escaper.Replace(s) }

// node is a place in the tree of a domain's patterns: the entries on the way to it have been matched. A lookup costs
// one map access for each entry and each rank of globs, not for each policy. Only globs with the same prefix and the
// same suffix are tried one after the other.
type node struct {
	policy *Policy            // of the pattern that ends here, nil if none does
	next   map[string]*values // by the key of the next entry
}

// values has what patterns accept for one key, and where each of them goes on.
type values struct {
	exact map[string]*node
	globs []globs // the most specific rank first
	any   *node
}

// globs has the globs of one rank by their prefix and suffix, each list in the order of their texts.
type globs struct {
	rank   rank
	byEnds map[[2]string][]globNode
}

type globNode struct {
	text string
	glob glob
	node *node
}

// match returns the most specific policy for the rest of a descriptor.
func (n *node) match(rest []Entry) *Policy {
	if len(rest) == 0 {
		return n.policy
	}
	v := n.next[rest[0].Key]
	if v == nil {
		return nil
	}
	value, rest := rest[0].Value, rest[1:]
	if next := v.exact[value]; next != nil {
		if p := next.match(rest); p != nil {
			return p
		}
	}
	for i := range v.globs {
		prefix, suffix := v.globs[i].rank.prefix, len(value)-v.globs[i].rank.suffix
		if prefix > suffix {
			continue
		}
		for _, g := range v.globs[i].byEnds[[2]string{value[:prefix], value[suffix:]}] {
			if g.glob.matchesMiddle(value[prefix:suffix]) {
				if p := g.node.match(rest); p != nil {
					return p
				}
			}
		}
	}
	if v.any != nil {
		return v.any.match(rest)
	}
	return nil
}

// insert puts p where its pattern ends.
func (n *node) insert(p *Policy) {
	for _, m := range p.Pattern {
		if n.next == nil {
			n.next = map[string]*values{}
		}
		v := n.next[m.key]
		if v == nil {
			v = &values{exact: map[string]*node{}}
			n.next[m.key] = v
		}
		n = v.node(m)
	}
	n.policy = p
}

// node returns the node behind m. If there is none, it makes one.
func (v *values) node(m Matcher) *node {
	switch m.kind {
	case exactValue:
		if v.exact[m.text] == nil {
			v.exact[m.text] = &node{}
		}
		return v.exact[m.text]
	case anyValue:
		if v.any == nil {
			v.any = &node{}
		}
		return v.any
	case globValue:
	}
	r, ends := m.glob.rank(), [2]string{m.glob.prefix, m.glob.suffix}
	i, found := slices.BinarySearchFunc(v.globs, r, func(g globs, r rank) int { return g.rank.compare(r) })
	if !found {
		v.globs = slices.Insert(v.globs, i, globs{rank: r, byEnds: map[[2]string][]globNode{}})
	}
	same := v.globs[i].byEnds[ends]
	j, found := slices.BinarySearchFunc(same, m.text, func(g globNode, text string) int {
		return cmp.Compare(g.text, text)
	})
	if !found {
		same = slices.Insert(same, j, globNode{text: m.text, glob: m.glob, node: &node{}})
		v.globs[i].byEnds[ends] = same
	}
	return same[j].node
}

// Explanation tells a person why a descriptor is governed by one policy and not by the others.
type Explanation struct {
	// Policy is what Match returns, nil for none.
	Policy *Policy
	// Shadow is the shadow policy that runs beside Policy, nil for none.
	Shadow *Policy
	// Misses are other policies of the domain, the nearest first.
	Misses []Miss
	// Omitted is the number of policies that are further away than those in Misses.
	Omitted int
}

// Miss tells why a policy does not govern a descriptor.
type Miss struct {
	Policy *Policy
	// Why has words from the policies, and none from the request.
	Why string

	fits int // how much of the descriptor fits
}

// Explain tells which policy governs a descriptor and why the others do not. It looks at every policy of the domain,
// so it is for people and not for requests.
func (d *Domain) Explain(descriptor []Entry) Explanation {
	const most = 20
	if p := d.Routed(descriptor); p != nil {
		descriptor = slices.Clone(descriptor)
		for i, k := range p.Spec.Keys {
			descriptor[1+i].Value = k.Normalize(descriptor[1+i].Value)
		}
	}
	var e Explanation
	if e.Policy, e.Shadow = d.Select(descriptor); e.Policy == nil {
		e.Policy, e.Shadow = e.Shadow, nil
	}
	for _, p := range d.policies {
		switch {
		case p == e.Policy || p == e.Shadow:
		case p.Shadow && e.Shadow != nil:
			e.Misses = append(e.Misses, miss(p, e.Shadow, descriptor))
		default:
			e.Misses = append(e.Misses, miss(p, e.Policy, descriptor))
		}
	}
	slices.SortStableFunc(e.Misses, func(a, b Miss) int {
		if a.fits == b.fits && a.fits > 3*len(descriptor) {
			return a.Policy.Pattern.compare(b.Policy.Pattern)
		}
		return cmp.Compare(b.fits, a.fits)
	})
	if over := len(e.Misses) - most; over > 0 {
		e.Misses, e.Omitted = e.Misses[:most], over
	}
	return e
}

// miss finds the first reason why p does not govern a descriptor that winner, if any, does.
func miss(p, winner *Policy, descriptor []Entry) Miss {
	for i := range min(len(p.Pattern), len(descriptor)) {
		switch m := p.Pattern[i]; {
		case m.key != descriptor[i].Key:
			return Miss{p, fmt.Sprintf("entry %d must have the key %q", i+1, m.key), 3*i + 1}
		case !m.Accepts(descriptor[i].Value):
			return Miss{p, fmt.Sprintf("entry %d must be %v", i+1, m), 3*i + 2}
		}
	}
	if n := len(p.Pattern); n != len(descriptor) {
		return Miss{p, fmt.Sprintf("wants a descriptor of length %d", n), 3 * min(n, len(descriptor))}
	}
	i := 0
	for winner != nil && i < len(descriptor) && p.Pattern[i].compare(winner.Pattern[i]) == 0 {
		i++
	}
	if winner == nil || i == len(descriptor) || p.Pattern[i].compare(winner.Pattern[i]) < 0 { // only with NewDomain
		return Miss{p, "matches, but another rule was chosen first, and matching does not backtrack", 3*len(descriptor) + 1}
	}
	why := fmt.Sprintf("matches, but entry %d is less specific: %v, where %s has %v",
		i+1, p.Pattern[i], winner.Endpoint.ID, winner.Pattern[i])
	return Miss{p, why, 3*len(descriptor) + 1}
}
