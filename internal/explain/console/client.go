package console

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"unicode"

	"github.com/honestlimit/ratelimit/internal/engine/evaluator"
	"github.com/honestlimit/ratelimit/internal/explain/describe"
	"github.com/honestlimit/ratelimit/internal/explain/lookup"
	"github.com/honestlimit/ratelimit/internal/policy/match"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// keys are what a person gives for a client.
type keys struct {
	// value has no key, and is empty if there are only pairs.
	value string
	pairs []policy.Entry
	// isText is true if value stands for the keys that are no addresses, even if it is one.
	isText bool
}

// splitWords splits a text at the spaces outside quotes, and removes those quotes.
func splitWords(text string) (words []string) {
	if !strings.ContainsAny(text, `'"`) { // The expression would take most of the time for a large file of names.
		return strings.FieldsFunc(text, unicode.IsSpace)
	}
	for _, w := range wordsOf(text) {
		words = append(words, w.text)
	}
	return words
}

// parseKeys reads a line of the file of names.
func parseKeys(text string) keys {
	if !strings.Contains(text, "=") && strings.TrimSpace(text) != "" {
		return keys{value: text}
	}
	pairs, err := describe.ParseDescriptor(splitWords(text))
	switch {
	case err != nil:
		return keys{value: text}
	case len(pairs) == 1 && strings.HasSuffix(text, "="): // Base64 can end so.
		return keys{value: text, pairs: pairs}
	default:
		return keys{pairs: pairs}
	}
}

// valueFor returns the value of a key. A value without a key stands for every key of its kind: addresses, or others.
func (k keys) valueFor(key string, isAddress bool) string {
	if k.has(key) {
		return policy.ValueOf(k.pairs, key)
	}
	if isAddress == k.isAddress() {
		return k.value
	}
	return ""
}

// isAddress tells whether the value without a key stands for an address or a network.
func (k keys) isAddress() bool {
	address, _, _ := strings.Cut(k.value, "/")
	_, err := netip.ParseAddr(address)
	return err == nil && !k.isText
}

// asInRequest spells a value as a request has it, which is what overrides are compared with: 7 for the path
// parameter 007. An address stays whole, because an override can name one address of a network.
func asInRequest(key match.Key, value string) string {
	if value == "" || key.Source == match.ClientAddress {
		return value
	}
	return key.Normalize(value)
}

// has tells whether there is a pair for the key. Its value can be empty, for a client that sends none.
func (k keys) has(key string) bool {
	return slices.ContainsFunc(k.pairs, func(e policy.Entry) bool { return e.Key == key })
}

// clientInquiry returns a call for each policy that counts by the given keys or by none, because it is not known which
// policies cover the same requests. Only the quotas share a call, in which one of them with room is enough.
func clientInquiry(domain *policy.Domain, given keys) inquiry {
	var in inquiry
	var lacking []dependency
	quotas, seen, fits := call{isOfClient: true}, map[string]bool{}, false
	listed, allowlisted, unlisted := given.listEntries(domain)
	counted := countedKeys(domain)
	for _, p := range domain.Policies() {
		b := given.bind(domain, p, counted)
		lacking, fits = append(lacking, b.lacking...), fits || b.isGiven && (b.entries != nil || b.undecided != nil)
		if p.Quota && !p.Shadow && b.entries == nil {
			quotas.alternatives = append(quotas.alternatives, b.lacking...)
		}
		if !b.isGiven && p.Kind() != policy.Counting {
			continue
		}
		if b.unjudged != nil {
			in.unjudged = append(in.unjudged, b.unjudged)
		}
		if in.undecided = append(in.undecided, b.undecided...); b.entries == nil {
			continue
		}
		in.unchecked = append(in.unchecked, lookup.UncheckedAddresses(p, b.entries)...)
		in.unchecked = append(in.unchecked, uncheckedCosts(p)...)
		in.unchecked = append(in.unchecked, uncheckedEstimates(p, b.entries)...)
		for _, entries := range [][]policy.Entry{lookup.WithAddresses(p, b.entries), b.entries} {
			name := fmt.Sprintf("%q", entries)
			if entries == nil || seen[name] {
				continue
			}
			seen[name] = true
			descriptors := [][]policy.Entry{entries}
			if allowlisted != nil && domain.Routed(entries) != nil {
				descriptors = append(descriptors, allowlisted)
			}
			if selected := domain.Match(entries); selected != nil && selected.Quota {
				quotas.descriptors = append(quotas.descriptors, descriptors...)
			} else {
				in.calls = append(in.calls, call{descriptors: descriptors, isOfClient: true, isNamed: b.isGiven})
			}
		}
	}
	if quotas.descriptors != nil {
		in.calls = append(in.calls, quotas)
	}
	if !fits { // The shared limits alone would look like an answer to a misspelt key.
		in.calls, in.undecided, in.unjudged = nil, nil, nil
	}
	lists := evaluator.Lookup(domain, listed)
	if len(lists) > 0 && lists[0].Listed() == policy.Deny && !seen[fmt.Sprintf("%q", listed)] {
		in.calls = slices.Insert(in.calls, 0, call{descriptors: [][]policy.Entry{listed}, isOfClient: true})
	}
	in.unchecked = append(in.unchecked, askFor(append(lacking, unlisted...))...)
	return in
}

// uncheckedCosts returns a sentence if the requests of p differ in their cost.
func uncheckedCosts(p *policy.Policy) []string {
	if p.Spec == nil {
		return nil
	}
	sentence := fmt.Sprintf("requests that cost more in %s. Describe a request", p.Endpoint.ID)
	differs := func(a match.Alternative) bool { return a.Cost != p.Spec.Alternatives[0].Cost }
	switch {
	case p.Spec.Cost.Header.IsSet():
		return []string{fmt.Sprintf("%s with its %v", sentence, p.Spec.Cost.Header)}
	case slices.ContainsFunc(p.Spec.Alternatives, differs):
		return []string{sentence}
	default:
		return nil
	}
}

// uncheckedEstimates returns a sentence if the estimate of p depends on a key that a descriptor has no value for.
func uncheckedEstimates(p *policy.Policy, entries []policy.Entry) []string {
	if p.Spec == nil || p.Spec.Cost.Prices == nil {
		return nil
	}
	for _, price := range p.Spec.Cost.Prices.Entries {
		for _, choice := range price.When {
			if e := entries[1+choice.Key]; e.Value == policy.MissingValue && price.Cost.Estimate != p.Spec.Cost.Estimate {
				return []string{fmt.Sprintf("requests with another estimate in %s. Add %s=VALUE", p.Endpoint.ID, e.Key)}
			}
		}
	}
	return nil
}

// listEntries returns what k has for the keys of the lists for whole requests, its addresses if they are on such an
// allowlist, and the keys that it lacks.
func (k keys) listEntries(domain *policy.Domain) (listed, allowlisted []policy.Entry, lacking []dependency) {
	var addresses []policy.Entry
	for _, key := range domain.Index().Listed() {
		e := policy.Entry{Key: key.Name, Value: asInRequest(key, k.valueFor(key.Name, key.Source == match.ClientAddress))}
		switch {
		case e.Value != "" && key.Source == match.ClientAddress:
			listed, addresses = append(listed, e), append(addresses, e)
		case e.Value != "":
			listed = append(listed, e)
		case !k.has(key.Name):
			lacking = append(lacking, dependency{key: key.Name})
		}
	}
	r := evaluator.Lookup(domain, addresses)
	if len(r) == 1 && r[0].Listed() == policy.Admit && r[0].Policy.Endpoint.ID == policy.OverrideID {
		allowlisted = addresses
	}
	return listed, allowlisted, lacking
}

// askFor returns a sentence for each key. A dependency without a policy is that of a list.
func askFor(lacking []dependency) (sentences []string) {
	var order []string
	users := map[string][]string{}
	for _, d := range lacking {
		if users[d.key] == nil {
			order = append(order, d.key)
		}
		user := "allowlists and denylists"
		if d.policy != nil {
			user = d.policy.Endpoint.ID
		}
		users[d.key] = append(users[d.key], user)
	}
	for _, key := range order[:min(len(order), listRows)] {
		names := users[key]
		if more := len(names) - listRows; more > 0 {
			names = append(names[:listRows], fmt.Sprintf("%d more", more))
		}
		sentences = append(sentences, fmt.Sprintf("%s, because the key %s is missing. Add %[2]s=VALUE",
			strings.Join(names, ", "), key))
	}
	return sentences
}

// countedKeys returns the keys for whose values some policy has separate buckets.
func countedKeys(domain *policy.Domain) map[string]bool {
	counted := map[string]bool{}
	for _, p := range domain.Policies() {
		entries, open := entriesOf(p)
		for _, i := range open {
			counted[entries[i].Key] = true
		}
	}
	return counted
}

// binding is what the keys of a client give for one policy. The zero value means that the policy is for other clients.
type binding struct {
	// entries is the descriptor, and nil if it would take a value that is not given.
	entries []policy.Entry
	// unjudged takes the place of entries if the client's own bucket is known, but its limits are not.
	unjudged []policy.Entry
	// isGiven is true if the policy has one of the client's keys.
	isGiven bool
	// lacking has the keys that are not given. Undecided has those on which the limits of a known bucket depend.
	lacking, undecided []dependency
}

// bind puts the client's values into the descriptor of p.
func (k keys) bind(domain *policy.Domain, p *policy.Policy, counted map[string]bool) binding {
	var b binding
	var fixed, shared []int // the entries that are not given
	entries, open := entriesOf(p)
	at, hasBucket := k.placeOfValue(domain, p), true
	for i, m := range p.Pattern {
		value, isGiven := policy.ValueOf(k.pairs, m.Key()), k.has(m.Key())
		if i == at {
			value, isGiven = k.value, true
		}
		if p.Spec != nil && i > 0 {
			value = asInRequest(p.Spec.Keys[i-1], value)
		}
		switch {
		case isGiven && m.Value() != "*" && !m.Accepts(value):
			return binding{}
		case isGiven:
			entries[i].Value, b.isGiven = value, b.isGiven || !namesRoute(m)
		case namesRoute(m):
		case slices.Contains(open, i):
			b.lacking, hasBucket = append(b.lacking, dependency{p, m.Key()}), false
		case m.Value() == "*":
			shared, entries[i].Value = append(shared, i), policy.MissingValue
		case k.value != "" && counted[m.Key()] && len(open) == 0: // The value is for this key, and is another.
			return binding{}
		default:
			fixed = append(fixed, i)
		}
	}
	// A fixed value, such as path=/login, can be taken for granted only if the client's own bucket then decides: that
	// has usage only from requests with the value.
	for _, i := range fixed {
		key, rules := entries[i].Key, evaluator.Lookup(domain, entries)
		isCounted := len(rules) > 0 && rules[0].Action() == evaluator.Enforce
		if len(open) == 0 || counted[key] || domain.Routed(entries) != nil || !isCounted {
			b.lacking, hasBucket = append(b.lacking, dependency{p, key}), false
		}
	}
	// A shared key is no part of the bucket's name, so all its values are alike unless they select other limits. And
	// the usage under plan=free says nothing about a client that now has plan=pro.
	unknown := slices.Concat(fixed, shared)
	for _, i := range unknown {
		d := dependency{p, entries[i].Key}
		selectsOverride := slices.Contains(shared, i) && domain.OverridesDependOn(p, d.key)
		if hasBucket && (selectsOverride || selectsPolicy(domain, p, entries, unknown, i)) {
			b.lacking, b.undecided = append(b.lacking, d), append(b.undecided, d)
		}
	}
	if hasBucket && b.undecided == nil {
		b.entries = entries
	} else if hasBucket && len(open) > 0 {
		b.unjudged = entries
	}
	return b
}

// placeOfValue returns the entry of p that a value without a key stands for, and -1 if there is none.
func (k keys) placeOfValue(domain *policy.Domain, p *policy.Policy) int {
	if k.value == "" {
		return -1
	}
	entries, open := entriesOf(p)
	for i, m := range p.Pattern {
		if m.Value() != "*" && !namesRoute(m) && !k.has(m.Key()) && m.Accepts(k.value) {
			return i
		}
	}
	open = slices.DeleteFunc(open, func(i int) bool { return k.has(entries[i].Key) })
	if len(open) == 1 && k.valueFor(entries[open[0]].Key, isAddress(domain, entries, open[0])) != "" {
		return open[0]
	}
	return -1
}

// isAddress tells whether entry i of a descriptor is the address of the client.
func isAddress(domain *policy.Domain, entries []policy.Entry, i int) bool {
	if routed := domain.Routed(entries); routed != nil && i > 0 {
		return routed.Spec.Keys[i-1].Source == match.ClientAddress
	}
	return entries[i].Key == "remote_address"
}

// namesRoute tells whether m has a value that a route of Envoy sets, and that is the same for all clients.
func namesRoute(m policy.Matcher) bool {
	isRouteKey := m.Key() == policy.RouteKey || m.Key() == "generic_key" || m.Key() == "header_match"
	return isRouteKey && !strings.Contains(m.Value(), "*")
}

// selectsPolicy tells whether some value for entry i of a descriptor of p selects another policy in its place. The
// unknown entries can have any value.
func selectsPolicy(domain *policy.Domain, p *policy.Policy, entries []policy.Entry, unknown []int, i int) bool {
	own := p.Pattern[i].Value()
	isSelected := func(other *policy.Policy) bool {
		runsBeside := other.Shadow && own == "*"
		if runsBeside || len(other.Pattern) != len(entries) || other.Pattern[i].Value() == own {
			return false
		}
		for j, m := range other.Pattern {
			if m.Key() != entries[j].Key || !slices.Contains(unknown, j) && !m.Accepts(entries[j].Value) {
				return false
			}
		}
		return true
	}
	return slices.ContainsFunc(domain.Policies(), isSelected)
}
