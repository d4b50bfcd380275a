package policy

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"maps"
	"math/big"
	"regexp"
	"slices"
	"strconv"

	"go.yaml.in/yaml/v3"

	"github.com/honestlimit/ratelimit/internal/base/yamlfile"
	"github.com/honestlimit/ratelimit/pkg/limit"
)

// linkOverrides checks the overrides of some documents against the policies of d, and adds them to d. It changes no
// document, because other versions of the domain share them.
func (d *Domain) linkOverrides(documents []document) (faults, warnings Faults) {
	keys := d.keys()
	l, faults := d.link(documents, keys, func(f *overrideForm) bool { return !d.needsTeams(f, keys) })
	if faults != nil {
		return faults, nil
	}
	l.addWarningsOf(documents)
	d.overrides, d.version = indexOverrides(l.linked), l.version()
	d.Index().List(l.callKeys)
	d.listAddress(l.callKeys)
	return nil, l.warn()
}

// link links the overrides of the chosen forms. It leaves out those with faults. An override without a policy can name
// the given keys.
func (d *Domain) link(
	documents []document, keys map[string]keyReading, chosen func(*overrideForm) bool,
) (l *linker, faults Faults) {
	documents = slices.Clone(documents)
	slices.SortStableFunc(documents, func(a, b document) int { return cmp.Compare(a.baseName(), b.baseName()) })
	count := 0
	for _, doc := range documents {
		for _, form := range doc.overrides.forms {
			if chosen(form) {
				count += form.uses
			}
		}
	}
	l = &linker{
		domain: d, keys: keys, linked: make([]linkedOverride, 0, count), callKeys: map[string]bool{},
	}
	for _, doc := range documents {
		faults = append(faults, l.linkList(doc.overrides, chosen)...)
	}
	return l, faults
}

// version returns that of the domain with the linked overrides.
func (l *linker) version() string {
	if len(l.linked) == 0 {
		return l.domain.version
	}
	hash, meaning := sha256.New(), []byte(nil)
	fmt.Fprintln(hash, l.domain.version)
	for i := range l.linked {
		meaning = l.linked[i].appendMeaning(meaning[:0])
		hash.Write(meaning)
	}
	return short(hash.Sum(nil))
}

// addWarningsOf adds the warnings from reading the overrides of documents.
func (l *linker) addWarningsOf(documents []document) {
	for _, doc := range documents {
		l.warnings.addAll(&doc.overrides.warnings)
	}
}

// warn returns all warnings about the linked overrides.
func (l *linker) warn() Faults {
	l.warnOfPlansOutOfOrder()
	l.warnOfRepeats()
	l.warnOfSmallLimits()
	l.warnOfSmallBursts()
	return l.warnings.result()
}

// linker links the overrides of one domain.
type linker struct {
	domain   *Domain
	keys     map[string]keyReading // of all policies
	linked   []linkedOverride
	callKeys map[string]bool // the keys of the overrides that name no policy
	warnings warningList

	idSuggester, keySuggester yamlfile.Suggester
}

// target is what the overrides of one form refer to.
type target struct {
	policy *Policy      // nil for the whole call
	keys   []keyReading // for the keys of the form
	probe  []Entry      // a descriptor that policy matches, and no policy with more specific values
}

func (l *linker) linkList(list *overrideList, chosen func(*overrideForm) bool) Faults {
	r := &reader{Reader: list.faults.Clone()} // The list is linked again at the next load.
	targets := make(map[*overrideForm]*target, len(list.forms))
	for _, form := range list.forms {
		if chosen(form) {
			targets[form] = l.target(r, form)
		}
	}
	var nodes yamlfile.Unpacker
	for i := range list.entries {
		e := &list.entries[i]
		t := targets[e.form]
		if t == nil {
			continue
		}
		o := linkedOverride{overrideEntry: l.fold(l.respell(e, t), t.policy), policy: t.policy}
		before := r.Count()
		if e.limits != "" {
			o.patches = r.patches(nodes.Unpack(e.limits), t.policy)
		}
		if r.Count() == before {
			l.linked = append(l.linked, o)
		}
	}
	return faultsOf(r.Result())
}

// target finds the policy and the keys of a form. It returns nil if one does not exist.
func (l *linker) target(r *reader, form *overrideForm) *target {
	others := ""
	if form.uses > 1 {
		others = fmt.Sprintf(" (also in %d later overrides)", form.uses-1)
	}
	t, keys, suggester := &target{}, l.keys, &l.keySuggester
	if id := form.policy; id != nil {
		if t.policy = l.domain.Policy(id.text); t.policy == nil {
			r.Fault(id.node(), "no policy of this domain has the endpoint_id %s%s: %s", yamlfile.Quote(id.text), others,
				l.idSuggester.Suggest(id.text, l.domain.endpointIDs))
			return nil
		}
		keys, t.probe, suggester = keysOf(t.policy), t.policy.Pattern.probe(), &yamlfile.Suggester{}
	}
	for _, key := range form.keys {
		reading, found := keys[key.text]
		if !found {
			r.Fault(key.node(), "unknown key in when%s: %s%s", others,
				suggester.Suggest(key.text, maps.Keys(keys)), l.addressHint(key.text))
			return nil
		}
		t.keys = append(t.keys, reading)
		if t.policy == nil {
			l.callKeys[key.text] = true
		}
	}
	if t.policy == nil {
		l.warnOfSeparateKeys(form)
	}
	return t
}

// addressHint tells how to list the client's address, if an unknown key is likely meant as that.
func (l *linker) addressHint(key string) string {
	if _, exists := l.keys[addressKey.Name]; !exists || !addressLike.MatchString(key) {
		return ""
	}
	return ". For the address of the client, write client_address, in an override with always and without policy"
}

var addressLike = regexp.MustCompile(`(?i)client|addr|\bip\b|_ip|cidr|source`)

func (d *Domain) endpointIDs(yield func(string) bool) {
	for _, p := range d.policies {
		if !yield(p.Endpoint.ID) {
			return
		}
	}
}

// patches reads the limits of an override of p.
func (r *reader) patches(n *yaml.Node, p *Policy) (all []patch) {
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
			r.Fault(n, "%s allows every request, so it has no limit to change", p.Endpoint.ID)
		case i < 0:
			r.Fault(m.Fields[name].Key, "%s has no limit %s: %s",
				p.Endpoint.ID, yamlfile.Quote(name), yamlfile.Suggest(name, names))
		case i == len(p.Limits) || p.IsRunning():
			all = append(all, r.patch(m.Fields[name].Value, limit.Limit{Algorithm: limit.Running}, 0))
		case p.Limits[i] == limit.None:
			r.Fault(m.Fields[name].Key, "%s denies every request, and deny always wins: give it a window with limit: 0, "+
				"longer than a second", p.Endpoint.ID)
		default:
			all = append(all, r.patch(m.Fields[name].Value, p.Limits[i], i))
		}
	}
	return all
}

// patch reads the new numbers of limit l, which has an index in its policy.
func (r *reader) patch(n *yaml.Node, l limit.Limit, index int) patch {
	p, main := patch{index: uint8(index), isSlots: l.Algorithm == limit.Running}, "limit"
	if l.Algorithm == limit.TokenBucket {
		main = "rate"
	}
	// Every reload reads all limits, and most are one number for a window.
	isWindow := l.Algorithm == limit.FixedWindow || l.Algorithm == limit.SlidingWindow
	if size, ok := plainNumber(n); ok && isWindow && size <= limit.MaxCapacity {
		p.hasSize, p.size = true, size
		return p
	}
	if n.Kind != yaml.MappingNode { // This is the short form.
		n = &yaml.Node{Kind: yaml.MappingNode, Content: []*yaml.Node{{Kind: yaml.ScalarNode, Value: main}, n}}
	}
	m, _ := r.mapping(n, "a limit", "")
	defer m.Done()
	if len(m.Fields) == 0 {
		m.Require(main, "the new number")
	}
	switch p.hasSize = m.Has(main); l.Algorithm {
	case limit.TokenBucket:
		p.rate = yamlfile.Quantity(m.Mapping, main, ParseRate)
		p.size = m.Integer("burst", 1, limit.MaxCapacity, scaledBurst(l, p.rate))
		p.hasBurst = m.Has("burst")
	case limit.Running:
		p.size = m.Integer(main, 1, limit.MaxRunning, 0)
	default:
		p.size = m.Integer(main, 0, limit.MaxCapacity, 0)
		p.zone, p.startDay = m.billingPeriod(l)
	}
	return p
}

// plainNumber reads n if it is only digits, without a leading zero or a tag.
func plainNumber(n *yaml.Node) (int64, bool) {
	if n.Style&yaml.TaggedStyle != 0 || !isDigits(n.Value, 18) || n.Value[0] == '0' {
		return 0, false
	}
	number, err := strconv.ParseInt(n.Value, 10, 64)
	return number, err == nil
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
