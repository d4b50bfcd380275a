package policy

import (
	"crypto/sha256"
	"fmt"
	"maps"
	"math/big"
	"regexp"
	"slices"
	"strings"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/honestlimit/ratelimit/internal/match"
	"github.com/honestlimit/ratelimit/pkg/limit"
)

// overrideList returns the entries of overrides. They are read when all policies of the domain are known.
func (m *mapping) overrideList() []*yaml.Node {
	switch n := m.get("overrides"); {
	case n == nil || n.ShortTag() == "!!null":
	case n.Kind == yaml.SequenceNode:
		return n.Content
	default:
		m.fault(n, "overrides must be a list")
	}
	return nil
}

// readOverrides adds the overrides of some documents to d.
func (d *Domain) readOverrides(documents []document) (faults Faults) {
	r := overrideReader{policies: map[string]*Policy{}, keys: map[string]bool{}}
	var all []*Override
	if !slices.ContainsFunc(documents, func(d document) bool { return len(d.overrides) > 0 }) {
		return nil
	}
	for _, p := range d.policies {
		r.policies[p.Endpoint.ID] = p
		for _, m := range p.Pattern {
			r.keys[m.key] = true
		}
	}
	hash := sha256.New()
	fmt.Fprintln(hash, d.version)
	for _, doc := range documents {
		r.reader = &reader{file: doc.file}
		for _, n := range doc.overrides {
			if o, id := r.override(n); o != nil {
				all = append(all, o)
				fmt.Fprintf(hash, "%s %s %d %q %v\n", id, o.Always, o.Until.UnixMicro(), o.when, o.patches)
			}
		}
		faults = append(faults, r.result()...)
	}
	if faults == nil {
		d.overrides, d.version = indexOverrides(all), short(hash.Sum(nil))
		match.IndexOf(d).List(keysForWholeCall(all))
	}
	return faults
}

// keysForWholeCall returns the keys of the overrides that name no policy.
func keysForWholeCall(all []*Override) map[string]bool {
	keys := map[string]bool{}
	for _, o := range all {
		for _, c := range o.when {
			if o.Policy == nil {
				keys[c.key] = true
			}
		}
	}
	return keys
}

// overrideReader reads overrides. Its faults reach the log and the admin port, so they quote nothing that may be a
// value of when. That includes unknown keys: without brackets, the second value of a list becomes a key.
type overrideReader struct {
	*reader
	policies map[string]*Policy
	keys     map[string]bool // of all descriptors
}

// fields reads n as a mapping with known keys.
func (r overrideReader) fields(n *yaml.Node, name string, known []string) (*mapping, bool) {
	if n.Kind != yaml.MappingNode {
		r.fault(n, "%s must be a mapping: %s", name, suggest("", known))
		return nil, false
	}
	for pair := range slices.Chunk(n.Content, 2) {
		if !slices.Contains(known, pair[0].Value) {
			r.fault(pair[0], "unknown key in %s: %s", name, suggest(pair[0].Value, known))
			return nil, false
		}
	}
	return r.mapping(n, name, "")
}

func (r overrideReader) override(n *yaml.Node) (o *Override, id string) {
	m, ok := r.fields(n, "an override", []string{"policy", "when", "limits", "always", "until"})
	if !ok {
		return nil, ""
	}
	o = &Override{File: r.file, Line: n.Line, Always: Always(m.choice("always", string(Admit), string(Deny)))}
	if id = m.text("policy"); m.has("policy") {
		if o.Policy = r.policies[id]; o.Policy == nil {
			r.fault(m.get("policy"), "no policy of this domain has the endpoint_id %s: %s", quote(id),
				suggest(id, slices.Sorted(maps.Keys(r.policies))))
			return nil, ""
		}
	}
	if m.require("when", "the values that it applies to, by their key"); m.has("when") {
		o.when = r.conditions(m.get("when"), o.Policy)
	}
	switch chosen := m.only("keep one", "limits", "always"); {
	case chosen == "limits" && o.Policy == nil:
		m.require("policy", "the endpoint_id whose limits it changes")
	case chosen == "limits":
		o.patches = r.patches(m.get(chosen), o.Policy)
	case !m.has("always"):
		m.require("limits", "the new values by limit name (or use always)")
	}
	if until := m.get("until"); until != nil {
		var err error
		if o.Until, err = time.Parse(time.RFC3339, until.Value); err != nil {
			o.Until, err = time.Parse(time.DateOnly, until.Value)
		}
		if err != nil || o.Until.IsZero() {
			r.fault(until, "until is %v, want a date, or a time with its zone like 2027-01-31T00:00:00Z", described{until})
		}
	}
	return o, id
}

// rangeForm is what an author means as a CIDR range.
var rangeForm = regexp.MustCompile(`^(\d+(\.\d+){2,3}|[[:xdigit:].]*:[[:xdigit:]:.]*:[[:xdigit:].]*)/\d+$`)

func (r overrideReader) conditions(n *yaml.Node, p *Policy) (all []condition) {
	var keys []string
	if p == nil {
		keys = slices.Sorted(maps.Keys(r.keys))
	} else {
		for _, m := range p.Pattern {
			keys = append(keys, m.key)
		}
	}
	m, ok := r.fields(n, "when", keys)
	if !ok {
		return nil
	}
	if len(m.fields) == 0 {
		r.fault(n, "when is empty: %s", suggest("", keys))
	}
	for _, key := range m.names() {
		c, list := condition{key: key}, []*yaml.Node{m.fields[key].value}
		if list[0].Kind == yaml.SequenceNode || list[0].ShortTag() == "!!null" {
			list = list[0].Content
		}
		for _, value := range list {
			text := value.Value // Numbers count as they are written.
			switch addresses, isRange := parseRange(text); {
			case value.Kind != yaml.ScalarNode || value.ShortTag() == "!!null":
				r.fault(value, "%s must have a value or a list of values", quote(key))
			case isRange && text[0] != '[' && strings.Count(text, ":") != 1: // With a port, it is exact text.
				text = addresses.String()
			case rangeForm.MatchString(text):
				r.fault(value, "invalid CIDR range: want a full address, a slash and a prefix length")
			}
			c.values = append(c.values, text)
		}
		slices.Sort(c.values)
		all = append(all, c)
	}
	return all
}

func (r overrideReader) patches(n *yaml.Node, p *Policy) (all []patch) {
	names := p.Endpoint.LimitNames
	if p.Running != nil || p.IsRunning() {
		names = append(slices.Clip(names), running)
	}
	m, ok := r.mapping(n, "limits", "{monthly: 1000}")
	if !ok {
		return nil
	}
	for _, name := range m.names() {
		switch i := slices.Index(names, name); {
		case len(names) == 0:
			r.fault(n, "%s allows every request, so it has no limit to change", p.Endpoint.ID)
		case i < 0:
			r.fault(m.fields[name].key, "%s has no limit %s: %s", p.Endpoint.ID, quote(name), suggest(name, names))
		case i == len(p.Limits) || p.IsRunning():
			all = append(all, r.patch(m.fields[name].value, limit.Limit{Algorithm: limit.Running}, 0))
		case p.Limits[i] == limit.None:
			r.fault(m.fields[name].key, "%s denies every request, and deny always wins: give it a window with limit: 0, "+
				"longer than a second", p.Endpoint.ID)
		default:
			all = append(all, r.patch(m.fields[name].value, p.Limits[i], i))
		}
	}
	return all
}

// patch reads the new numbers of limit l, which has an index in its policy.
func (r overrideReader) patch(n *yaml.Node, l limit.Limit, index int) patch {
	p, main := patch{index: uint8(index), isSlots: l.Algorithm == limit.Running}, "limit"
	if l.Algorithm == limit.TokenBucket {
		main = "rate"
	}
	if n.Kind != yaml.MappingNode { // This is the short form.
		n = &yaml.Node{Kind: yaml.MappingNode, Content: []*yaml.Node{{Kind: yaml.ScalarNode, Value: main}, n}}
	}
	m, _ := r.mapping(n, "a limit", "")
	defer m.done()
	if len(m.fields) == 0 {
		m.require(main, "the new number")
	}
	switch p.hasSize = m.has(main); l.Algorithm {
	case limit.TokenBucket:
		p.rate = quantity(m, main, ParseRate)
		p.size = m.integer("burst", 1, limit.MaxCapacity, scaledBurst(l, p.rate))
	case limit.Running:
		p.size = m.integer(main, 1, limit.MaxRunning, 0)
	default:
		p.size = m.integer(main, 0, limit.MaxCapacity, 0)
		p.zone, p.startDay = m.billingPeriod(l)
	}
	return p
}

// scaledBurst returns the burst that goes with a new rate of a token bucket.
func scaledBurst(l limit.Limit, rate limit.Rate) int64 {
	if rate.Period == 0 || l.Tokens() == oneSecondOf(limit.Rate{Micro: l.Refill, Period: l.Period}) {
		return oneSecondOf(rate)
	}
	burst := big.NewRat(l.Capacity, limit.Micro)
	burst.Mul(burst, big.NewRat(rate.Micro, rate.Period)).Mul(burst, big.NewRat(l.Period, l.Refill))
	if burst.Cmp(big.NewRat(limit.MaxCapacity, 1)) >= 0 {
		return limit.MaxCapacity
	}
	whole := new(big.Int).Quo(burst.Num(), burst.Denom()).Int64()
	if burst.IsInt() {
		return whole
	}
	return whole + 1
}
