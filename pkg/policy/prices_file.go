package policy

import (
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/honestlimit/ratelimit/internal/base/yamlfile"
	"github.com/honestlimit/ratelimit/internal/policy/match"
	"github.com/honestlimit/ratelimit/pkg/limit"
)

// priceFields reads the fields included, final and prices of a cost. The keys and the usage of s must have been read.
func (m *mapping) priceFields(s *match.Spec) {
	u := &s.Cost.Usage
	if u.Terms() == nil {
		m.Refuse("needs the numbers of response_header or response_metadata: add one of them, or remove it",
			"included", "final", "prices")
		return
	}
	u.Included = m.included(u)
	if u.Source == match.ResponseHeader {
		m.Refuse("has no use with response_header, because a header is final when it arrives: remove it", "final")
	} else {
		u.Final = attribute(match.ResponseMetadata, m.metadataField(m.Get("final"), "final"))
	}
	s.Cost.Prices = m.prices(s)
}

// termIn returns the position among the terms of u of the number that n names.
func (m *mapping) termIn(u *match.Usage, n *yaml.Node, where string) (position int, found bool) {
	field := m.termName(n, u.Source, where)
	position = slices.IndexFunc(u.Terms(), func(t match.Term) bool { return t.Field == field })
	if position < 0 && field != "" {
		m.Fault(n, "%s names %s, but the cost's own %s does not: add it there with its price, or correct the name",
			where, yamlfile.Quote(field), u.Source)
	}
	return position, position >= 0
}

// included reads which numbers are counted within others.
func (m *mapping) included(u *match.Usage) (all []match.Inclusion) {
	fields, ok := m.child("included", `{"llm:cached": "llm:input"}`)
	if !ok {
		return nil
	}
	for _, name := range fields.names() {
		f := fields.Fields[name]
		part, hasPart := m.termIn(u, f.Key, "included")
		whole, hasWhole := m.termIn(u, f.Value, "included")
		isChained := func(other match.Inclusion) bool { return other.Part == whole || other.Whole == part }
		switch {
		case !hasPart || !hasWhole:
		case slices.ContainsFunc(all, func(other match.Inclusion) bool { return other.Part == part }):
			m.Fault(f.Key, "included has %s twice: keep one", yamlfile.Quote(name))
		case part == whole || slices.ContainsFunc(all, isChained):
			m.Fault(f.Key, "a number in included cannot be both a part and a whole: name for each part the number "+
				"that has the total, and let no two parts overlap")
		default:
			all = append(all, match.Inclusion{Part: part, Whole: whole})
		}
	}
	slices.SortFunc(all, func(a, b match.Inclusion) int { return a.Part - b.Part })
	return all
}

// prices reads the entries of prices. It returns nil if there are none.
func (m *mapping) prices(s *match.Spec) *match.PriceList {
	var entries []match.Price
	var nodes []*yaml.Node
	// This list only reads when, and collects the notes.
	list := &overrideList{faults: m.reader}
	for _, n := range m.mayBeEmpty("prices", "entry", match.MaxPrices) {
		if fields, ok := m.mapping(n, "an entry of prices", "{when: {model: small}, response_metadata: {...}}"); ok {
			entries = append(entries, match.Price{When: fields.choices(s, list), Cost: fields.entryCost(s.Cost)})
			nodes = append(nodes, n)
			fields.Done()
		}
	}
	if len(entries) == 0 || len(entries) > match.MaxPrices {
		return nil
	}
	prices := match.NewPriceList(entries)
	for i, n := range nodes {
		if earlier, isHidden := prices.HiddenBy(i); isHidden {
			const text = "this entry of prices never applies, because the one on line %d fits first: move it up, or remove it"
			list.warnings.addOfKind(text, positionOf(n).fault(m.File, text, nodes[earlier].Line))
		}
	}
	m.noteHigherPrice(&s.Cost.Usage, entries, nodes)
	for key, k := range s.Keys {
		isKey := func(c match.Choice) bool { return c.Key == key }
		isNamed := slices.ContainsFunc(entries, func(p match.Price) bool { return slices.ContainsFunc(p.When, isKey) })
		if isNamed && !k.Shared {
			m.notes = append(m.notes, positionOf(m.Fields["prices"].Key).fault(m.File, "prices depend on the key %s, and "+
				"each of its values has its own budget. For one budget, add shared: true to that key", k.Name))
		}
	}
	for _, note := range list.warnings.shown.sorted() {
		note.Text = strings.ReplaceAll(note.Text, "the override", "the entry")
		m.notes = append(m.notes, note)
	}
	return prices
}

// noteHigherPrice notes only the first price of an entry that is above the policy's own.
func (m *mapping) noteHigherPrice(u *match.Usage, entries []match.Price, nodes []*yaml.Node) {
	own := u.Terms()
	for i := range entries {
		for j, t := range entries[i].Cost.Usage.Terms() {
			if t.Times > own[j].Times {
				m.noteAt(nodes[i], "this entry of prices has %s for %s, but a request that fits no entry pays only %s, "+
					"so a client gains by an unlisted or hidden value: make each of the policy's own prices the highest",
					limit.FormatTokens(t.Times), t.Field, limit.FormatTokens(own[j].Times))
				return
			}
		}
	}
}

// choices reads when of an entry of prices, like that of an override.
func (m *mapping) choices(s *match.Spec, list *overrideList) (all []match.Choice) {
	if m.Require("when", "the values that it applies to, like {model: small}"); !m.Has("when") {
		return nil
	}
	names, terms := list.conditions(m.Get("when"))
	for i, name := range names {
		key := slices.IndexFunc(s.Keys, func(k match.Key) bool { return k.Name == name.text })
		if key < 0 {
			m.Fault(name.node(), "this key of when is no key of per: add it there, like "+
				`model: {metadata: "llm:model", shared: true, if_missing: share}, or correct the name`)
			continue
		}
		var values []string
		for _, t := range terms {
			if int(t.key) != i {
				continue
			}
			spellings, note := pricedSpellings(s.Keys[key], t)
			if values = append(values, spellings...); note != "" {
				list.warnings.add(m.File, t.position(), note)
			}
		}
		slices.Sort(values)
		all = append(all, match.Choice{Key: key, Values: slices.Compact(values)})
	}
	return all
}

// pricedSpellings returns a value of when as requests have it, and a note if it is probably a mistake.
func pricedSpellings(k match.Key, t term) (values []string, note string) {
	switch {
	case t.isRange:
		return []string{t.value}, ""
	case t.value == "" || t.value == MissingValue:
		return nil, "a missing or empty value fits no entry of prices, so that leaving it out saves nothing: remove it"
	}
	terms, note := spellFor(k.Source, t)
	if terms == nil {
		terms = []term{t}
	}
	for _, spelled := range terms {
		values = append(values, k.Respell(spelled.value))
	}
	return values, note
}

// entryCost returns the cost of a policy with the prices and the estimate of an entry.
func (m *mapping) entryCost(c match.Cost) match.Cost {
	name := string(c.Usage.Source)
	other := map[match.Source]match.Source{
		match.ResponseHeader: match.ResponseMetadata, match.ResponseMetadata: match.ResponseHeader,
	}[c.Usage.Source]
	m.Refuse("is not where this cost reads its numbers: write "+name, string(other))
	if !m.Has("estimate") && !m.Has(string(other)) {
		m.Require(name, "the prices that differ from those of the policy (or use estimate)")
	}
	c.Estimate = m.Integer("estimate", 1, limit.MaxCapacity, c.Estimate)
	terms := c.Usage.Terms()
	prices, ok := m.child(name, "{"+yamlfile.Quote(terms[0].Field)+": 0.5}")
	if !ok {
		return c
	}
	var seen []int
	for _, field := range prices.names() {
		f := prices.Fields[field]
		switch i, found := m.termIn(&c.Usage, f.Key, "an entry of prices"); {
		case !found:
		case slices.Contains(seen, i):
			m.Fault(f.Key, "%s has %s twice: keep one", name, yamlfile.Quote(terms[i].Field))
		default:
			terms[i].Times, seen = m.price(f.Value, name), append(seen, i)
		}
	}
	c.Usage.SetTerms(terms)
	return c
}
