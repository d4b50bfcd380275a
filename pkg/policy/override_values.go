package policy

import (
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/honestlimit/ratelimit/internal/policy/match"
)

// keyReading is how some policies get the values of a key.
type keyReading struct {
	sources []match.Source // distinct; a descriptor that Envoy sends as it is has the empty one
	// isOnlyDerived is true if all of them have it in per, and sharesMissing if one has if_missing: share there.
	isOnlyDerived, sharesMissing bool
	// isOfTeams is true if only teams have the key. The source that one team chooses must not matter to the others.
	isOfTeams bool
	// hasScheme is true if one of them reads it from a header like authorization.
	hasScheme bool
}

// addressKey is the key by which an override without a policy can name the client's address, whatever keys the
// policies have.
var addressKey = match.Key{Name: string(match.ClientAddress), Attribute: match.Attribute{Source: match.ClientAddress}}

// keys returns those that an override without a policy can name. Only a described request is sure to have an address.
func (d *Domain) keys() map[string]keyReading {
	keys := keysOf(d.policies...)
	isDescribed := len(d.policies) == 0 || d.teams != nil || len(d.routed) > 0
	if _, isTaken := keys[addressKey.Name]; !isTaken && isDescribed {
		keys[addressKey.Name] = keyReading{sources: []match.Source{match.ClientAddress}, isOnlyDerived: true}
	}
	return keys
}

// listAddress has requests matched against the overrides with addressKey, if the listed keys have it and no policy
// does.
func (d *Domain) listAddress(listed map[string]bool) {
	if _, isTaken := keysOf(d.policies...)[addressKey.Name]; listed[addressKey.Name] && !isTaken {
		d.index.ListKey(addressKey)
	}
}

// keysOf returns the keys of some policies.
func keysOf(policies ...*Policy) map[string]keyReading {
	keys := map[string]keyReading{}
	for _, p := range policies {
		for _, m := range p.Pattern {
			k, isKnown := keys[m.key]
			if source := p.sourceOf(m.key); !slices.Contains(k.sources, source) {
				k.sources = append(k.sources, source)
			}
			k.isOnlyDerived = p.Spec != nil && (k.isOnlyDerived || !isKnown)
			k.sharesMissing = k.sharesMissing || p.sharesMissing(m.key)
			k.hasScheme = k.hasScheme || p.keyWithScheme(m.key) != nil
			keys[m.key] = k
		}
	}
	return keys
}

func (p *Policy) sourceOf(key string) match.Source {
	if p.Spec == nil && key == "remote_address" { // Envoy's action of that name sends the client's address.
		return match.ClientAddress
	}
	if p.Spec != nil {
		if i := slices.IndexFunc(p.Spec.Keys, func(k match.Key) bool { return k.Name == key }); i >= 0 {
			return p.Spec.Keys[i].Source
		}
	}
	return ""
}

// keyWithScheme returns the key of a name, if p reads it from a header like authorization. P can be nil.
func (p *Policy) keyWithScheme(name string) *match.Key {
	if p == nil || p.Spec == nil {
		return nil
	}
	if i := slices.IndexFunc(p.Spec.Keys, func(k match.Key) bool { return k.Name == name && k.HasScheme() }); i >= 0 {
		return &p.Spec.Keys[i]
	}
	return nil
}

// respell returns e with its values as requests have them, and warns of those that no request has. It returns a copy
// if anything changes.
func (l *linker) respell(e *overrideEntry, to *target) *overrideEntry {
	var added []term
	for _, t := range e.when {
		if t.isRange {
			if e.form.always == "" && to.policy.countsBeyond(e.form.keys[t.key].text, t.value) {
				l.warnings.add(e.form.file, t.position(), "these addresses share their bucket with the rest of their network, "+
					"and can use up its limit: name the whole network, or write always: admit")
			}
			continue
		}
		terms, warning := to.keys[t.key].spell(t)
		terms = append(terms, to.keys[t.key].spellScheme(t)...)
		switch key := e.form.keys[t.key].text; {
		case warning != "":
		case to.policy != nil:
			warning = l.unreachable(to, key, t, terms)
		case key == RouteKey && to.keys[t.key].isOnlyDerived && l.domain.Policy(t.value) == nil:
			warning = "no policy of this domain has this endpoint_id: correct it, or remove the override"
		}
		if warning != "" {
			l.warnings.add(e.form.file, t.position(), warning)
		}
		added = append(added, terms...)
	}
	if added == nil {
		return e
	}
	respelled := *e
	respelled.when = slices.Concat(e.when, added)
	slices.SortFunc(respelled.when, compareTerms)
	return &respelled
}

// notesOnEmptyValues notes each allowlist or denylist with "" that a request without the key does not always match.
func (d *Domain) notesOnEmptyValues() (notes Faults) {
	isUnshared := func(o *linkedOverride, key string) bool {
		if o.policy != nil {
			routed := d.Routed(o.policy.Pattern.probe())
			return routed != nil && !routed.sharesMissing(key)
		}
		return slices.ContainsFunc(d.policies, func(p *Policy) bool {
			return p.Spec != nil && p.Pattern.hasKey(key) && (o.form.always == Deny || !p.sharesMissing(key))
		})
	}
	for i := range d.overrides.all {
		o := &d.overrides.all[i]
		j := slices.IndexFunc(o.when, func(t term) bool { return t.value == "" && isUnshared(o, o.form.keys[t.key].text) })
		if o.form.always != "" && j >= 0 && len(notes) < maxNotes {
			notes = append(notes, o.when[j].position().fault(o.form.file, emptyValueNote))
		}
	}
	return notes
}

const emptyValueNote = "an empty value matches a request without this key only in a policy with " +
	"if_missing: share. Other policies with the key deny such a request, unless they have if_missing: skip, and other " +
	"routes ignore this list. Remove the value, or write (missing) if you mean the policies with share"

// countsBeyond tells whether a key of p, which can be nil, counts by networks that are wider than a range.
func (p *Policy) countsBeyond(key, addresses string) bool {
	return p != nil && p.Spec != nil && slices.ContainsFunc(p.Spec.Keys, func(k match.Key) bool {
		network := k.Prefixes.ClientOf(addresses)
		return k.Name == key && !k.Shared && network != addresses && strings.Contains(network, "/")
	})
}

// spell returns what t has to match besides its text, or a warning.
func (k keyReading) spell(t term) (terms []term, warning string) {
	if t.value == "" || t.value == MissingValue {
		if k.isOnlyDerived && !k.sharesMissing {
			return nil, "a missing or empty value matches only with if_missing: share: add that to the key, or remove the value"
		}
		return nil, ""
	}
	if k.isOfTeams {
		return spellForEach(k.sources, t)
	}
	terms, warning = spellFor(k.sources[0], t)
	for _, source := range k.sources[1:] {
		if others, _ := spellFor(source, t); !slices.Equal(terms, others) {
			return nil, "the policies with this key read it from different sources, and only some have this value: " +
				"write one override for each policy"
		}
	}
	return terms, warning
}

// spellScheme returns t with its scheme as requests have it, if that is another text.
func (k keyReading) spellScheme(t term) []term {
	if !k.hasScheme || match.WithUsualScheme(t.value) == t.value {
		return nil
	}
	t.value = match.WithUsualScheme(t.value)
	return []term{t}
}

// spellForEach returns terms that hold for one source each. It warns only if the value suits none of the sources.
func spellForEach(sources []match.Source, t term) (terms []term, warning string) {
	suitsOne := false
	for _, source := range sources {
		t.source = idOf(source)
		var spelled []term
		spelled, warning = spellFor(source, t)
		terms, suitsOne = append(terms, spelled...), suitsOne || warning == ""
	}
	if suitsOne {
		return terms, ""
	}
	return terms, warning
}

func spellFor(source match.Source, t term) (terms []term, warning string) {
	if source == match.ClientAddress {
		for _, addresses := range parseAddresses(t.value) {
			t.value, t.isRange = addresses.String(), true
			terms = append(terms, t)
		}
		if terms == nil {
			warning = "this value matches no client: want an IP address or a CIDR range like 192.0.2.0/24, " +
				"without leading zeros"
		}
		return terms, warning
	}
	if source == match.Host && strings.Contains(t.value, "/") {
		return nil, "this value matches no host: want a hostname like api.example.com, without scheme and path"
	}
	warning = mistypedText(t.value)
	if canonical := source.Canonical(t.value); canonical != t.value {
		t.value = canonical
		terms = []term{t}
	}
	return terms, warning
}

// mistypedText returns a warning if the author of a value probably means something other than its exact text.
func mistypedText(value string) string {
	first, _ := utf8.DecodeRuneInString(value)
	last, _ := utf8.DecodeLastRuneInString(value)
	isHidden := func(r rune) bool { return r != ' ' && isInvisible(r) }
	switch {
	case isInvisible(first) || isInvisible(last) || strings.ContainsFunc(value, isHidden):
		return "this value has a space at one end or an invisible character, and is compared with it: remove that"
	case isMistypedAddress(value):
		return "this value is compared as text, and matches no address: want an IP address or a CIDR range " +
			"like 192.0.2.0/24, or a list of them in brackets"
	case strings.Contains(value, ",") && !strings.Contains(value, "="): // The subject of a certificate has both.
		return "this value is compared as one text, with its commas: for several values, write a list like [a, b]"
	case strings.Contains(value, "*"):
		return "the * in this value is compared as text: list the values, or write a policy with a wildcard"
	default:
		return ""
	}
}

// isMistypedAddress tells whether a value is meant as addresses, for a key that can have any text. One address with a
// port is not, because such a key may have just that.
func isMistypedAddress(value string) bool {
	if strings.Count(value, ".") < 3 && strings.Count(value, ":") < 2 {
		return false
	}
	_, isOneAddress := match.ParseRange(value)
	return !isOneAddress && parseAddresses(value) != nil
}

// probe returns a descriptor that p accepts, with a text that no file has in place of each wildcard.
func (p Pattern) probe() []Entry {
	const unknown = "\xff"
	entries := make([]Entry, len(p))
	for i, m := range p {
		entries[i] = Entry{Key: m.key, Value: m.text}
		if m.kind != exactValue {
			parts := slices.Concat([]string{m.glob.prefix}, m.glob.middle, []string{m.glob.suffix})
			entries[i].Value = strings.Join(parts, unknown)
		}
	}
	return entries
}

// unreachable returns a warning if the policy of an override never gets a request with the value of t, or with the
// other spelling that it has.
func (l *linker) unreachable(to *target, key string, t term, spellings []term) string {
	if len(spellings) > 0 {
		t = spellings[0]
	}
	if t.isRange {
		return ""
	}
	if l.domain.Routed(to.probe).ignoresCase(key) {
		t.value = match.Fold(t.value)
	}
	p, warning := to.policy, ""
	for i, m := range p.Pattern {
		if m.key != key {
			continue
		}
		generic := to.probe[i].Value
		to.probe[i].Value = t.value
		active, shadow := l.domain.Select(to.probe)
		to.probe[i].Value = generic
		switch {
		case active == p || shadow == p:
			return ""
		case m.Accepts(t.value):
			warning = "a more specific policy than " + p.Endpoint.ID + " gets the requests with this value: name that one"
		default:
			warning = "the descriptor of " + p.Endpoint.ID + " does not accept this value: correct it, or name another policy"
		}
	}
	return warning
}
