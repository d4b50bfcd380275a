package describe

import (
	"fmt"
	"strings"

	"github.com/honestlimit/ratelimit/internal/policy/match"
	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// priceDetails is an entry of prices, with what it inherits from the policy.
type priceDetails struct {
	// When has no values for a key with a bucket for each value, because those can be identities.
	When map[string][]string `json:"when"`
	// Sum has the price for each term, as in costDetails.
	Sum      map[string]float64 `json:"sum"`
	Estimate int64              `json:"estimate,omitempty"`
}

func entriesOf(s *match.Spec) []match.Price {
	if s == nil || s.Cost.Prices == nil {
		return nil
	}
	return s.Cost.Prices.Entries
}

func sumOf(u *match.Usage) map[string]float64 {
	sum := map[string]float64{}
	for _, t := range u.Terms() {
		sum[t.Key()] = fromMicros(t.Times)
	}
	return sum
}

// addPrices adds the fields included, final and prices.
func (d *costDetails) addPrices(s *match.Spec) {
	u := &s.Cost.Usage
	d.Final, d.Included = u.Final.Field, map[string]string{}
	for _, in := range u.Included {
		d.Included[u.Terms()[in.Part].Field] = u.Terms()[in.Whole].Field
	}
	for _, entry := range entriesOf(s) {
		when := map[string][]string{}
		for _, choice := range entry.When {
			key := s.Keys[choice.Key]
			if when[key.Name] = []string{}; key.Shared {
				when[key.Name] = append(when[key.Name], choice.Values...)
			}
		}
		d.Prices = append(d.Prices, priceDetails{when, sumOf(&entry.Cost.Usage), entry.Cost.Estimate})
	}
}

func includedTexts(u *match.Usage) (texts []string) {
	for _, in := range u.Included {
		texts = append(texts, u.Terms()[in.Part].Field+" is counted within "+u.Terms()[in.Whole].Field)
	}
	return texts
}

// priceTexts returns a text for each entry of prices.
func priceTexts(s *match.Spec) (texts []string) {
	for _, entry := range entriesOf(s) {
		var numbers []string
		for _, t := range entry.Cost.Usage.Terms() {
			numbers = append(numbers, t.Field+" times "+limit.FormatTokens(t.Times))
		}
		if entry.Cost.Estimate > 0 {
			numbers = append(numbers, fmt.Sprint("estimate ", entry.Cost.Estimate))
		}
		texts = append(texts, whenText(s, entry.When)+": "+strings.Join(numbers, ", "))
	}
	return texts
}

// whenText shows only the values of shared keys, because the others can be identities.
func whenText(s *match.Spec, when []match.Choice) string {
	var parts []string
	for _, choice := range when {
		key, values := s.Keys[choice.Key], fmt.Sprintf("(%d listed)", len(choice.Values))
		if key.Shared {
			values = strings.Join(choice.Values, "|")
		}
		parts = append(parts, key.Name+"="+values)
	}
	return strings.Join(parts, " ")
}

// priceRows writes the fields included, final and prices.
func (b *block) priceRows(s *match.Spec) {
	const most = 10
	if s == nil {
		return
	}
	b.row("included", includedTexts(&s.Cost.Usage)...)
	if final := s.Cost.Usage.Final; final.IsSet() {
		b.row("final", "a stream that is cut off after "+final.Field+" pays only its usage")
	}
	texts := priceTexts(s)
	if len(texts) > most {
		texts = append(texts[:most], fmt.Sprintf("and %d more, which check --json lists", len(texts)-most))
	}
	b.row("prices", texts...)
}

// setCost notes which entry of prices gives a request its cost, if any does.
func (m *Match) setCost(chosen *match.Cost) {
	entries := entriesOf(m.policy.Spec)
	if entries == nil || chosen == nil {
		return
	}
	m.cost = chosen
	for i := range entries {
		if &entries[i].Cost == chosen {
			m.PriceEntry = 1 + i
		}
	}
}

// pricedLimitRows is limitRows with the cost of the explained request in place of all prices.
func (m *Match) pricedLimitRows(b *block) {
	if m.cost == nil {
		b.limitRows(m.policy)
		return
	}
	text := "no entry fits, so the policy's own apply"
	if s := m.policy.Spec; m.PriceEntry > 0 {
		text = fmt.Sprintf("entry %d, for %s", m.PriceEntry, whenText(s, entriesOf(s)[m.PriceEntry-1].When))
	}
	b.row("prices", text)
	priced := *m.policy
	priced.Spec = new(*priced.Spec)
	priced.Spec.Cost = *m.cost
	priced.Spec.Cost.Prices = nil
	b.limitRows(&priced)
}

// priceFields returns the fields included, final and prices of p.
func priceFields(p *policy.Policy) []Field {
	var u match.Usage
	if p.Spec != nil {
		u = p.Spec.Cost.Usage
	}
	return []Field{
		{"included", includedTexts(&u)}, fieldIf(u.Final.IsSet(), "final", u.Final.Field), {"prices", priceTexts(p.Spec)},
	}
}
