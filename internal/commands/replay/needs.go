package replay

import (
	"maps"
	"slices"
	"strings"

	"github.com/honestlimit/ratelimit/internal/commands/accesslog"
	"github.com/honestlimit/ratelimit/internal/policy/match"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// preflightField tells a CORS preflight from another request with the method OPTIONS. No policy fails without it.
const preflightField = "header." + match.PreflightHeader

// Attributes returns what Run reads of a request beyond its fields, for accesslog.Config.
func Attributes(cfg Config) []string {
	names := []string{Usage, preflightField}
	for _, domain := range []*policy.Domain{cfg.Set.Domain(cfg.Domain), cfg.oldDomain()} {
		for _, a := range attributesOf(domain) {
			names = append(names, nameInLog(a))
		}
		if slices.ContainsFunc(policiesWithMatch(domain), func(p *policy.Policy) bool { return readsQuery(p.Spec) }) {
			names = append(names, accesslog.FieldQuery)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// Optional returns the Attributes that need no number in any line, for accesslog.Config: final can have any value, and
// an included number, such as the cached tokens, may never occur.
func Optional(cfg Config) (names []string) {
	for _, p := range slices.Concat(policiesWithMatch(cfg.Set.Domain(cfg.Domain)), policiesWithMatch(cfg.oldDomain())) {
		u := &p.Spec.Cost.Usage
		for _, in := range u.Included {
			names = append(names, nameInLog(u.Terms()[in.Part].Attribute))
		}
		isFinal := func(t match.Term) bool { return t.Attribute == u.Final }
		if u.Final.IsSet() && !slices.ContainsFunc(u.Terms(), isFinal) {
			names = append(names, nameInLog(u.Final))
		}
	}
	return names
}

// nameInLog returns the field of a JSON line that an attribute is read from.
func nameInLog(a match.Attribute) string {
	if a.IsOfResponse() {
		return a.Key()
	}
	return a.InPlainForm().Key()
}

// attributesOf returns what the policies of a domain, which can be nil, read beyond the fields of a request.
func attributesOf(domain *policy.Domain) (all []match.Attribute) {
	for _, p := range policiesWithMatch(domain) {
		all = append(all, extraAttributes(p.Spec)...)
	}
	return match.Sorted(all)
}

func extraAttributes(s *match.Spec) []match.Attribute {
	return slices.DeleteFunc(s.Attributes(), func(a match.Attribute) bool {
		return a.Source == match.Query || a == match.GRPCStatus || a == match.Responder || a == match.CanWait
	})
}

// policiesWithMatch returns the policies with match or per.
func policiesWithMatch(domain *policy.Domain) []*policy.Policy {
	if domain == nil {
		return nil
	}
	return slices.DeleteFunc(domain.Policies(), func(p *policy.Policy) bool { return p.Spec == nil })
}

// describer gives the evaluator what a log says about a request, as a proxy would.
type describer struct {
	domain  *policy.Domain
	columns []column
	// usage is what the attribute Usage stands for. It is not set if the policies read several numbers, such as tokens
	// and dollars.
	usage column
	// preflight is the index of preflightField.
	preflight int
	gaps      map[*accesslog.Format]*gaps
	// missing has what each policy has lacked for some request, by endpoint id.
	missing map[string][]string
	// mayCover has the policies that were skipped for a request which they may cover.
	mayCover map[string]bool
}

// gaps are what the policies lack in the lines of one format.
type gaps struct {
	lacking map[string][]string // by endpoint id
	always  map[string]bool     // the policies that are skipped for all those lines
	// partly has the alternatives that cannot be tested, without their conditions, of policies that also have others.
	// Such a policy is skipped only for their requests. It is nil if there are none.
	partly *match.Index
	// reach has the testable part of each policy. It is nil if none is ever skipped.
	reach *match.Index
}

// column is an attribute, and where accesslog.Request.Values has it.
type column struct {
	match.Attribute
	key   string
	index int
	// isLate is true for a claim or metadata, which no filter has set before authentication.
	isLate bool
}

func newDescriber(domain *policy.Domain, names []string) *describer {
	d := &describer{domain: domain, gaps: map[*accesslog.Format]*gaps{}, missing: map[string][]string{}}
	d.preflight, d.mayCover = slices.Index(names, preflightField), map[string]bool{}
	for _, a := range attributesOf(domain) {
		name := nameInLog(a)
		c := column{Attribute: a, key: a.Key(), index: slices.Index(names, name)}
		c.isLate = strings.HasPrefix(name, "jwt_claim.") || strings.HasPrefix(name, "metadata.")
		if a.Source == match.Cookie || a.IsJSON() {
			c.key = name
		}
		d.columns = append(d.columns, c)
	}
	var numbers []match.Attribute
	for _, p := range policiesWithMatch(domain) {
		if terms := p.Spec.Cost.Usage.Terms(); len(terms) == 1 {
			numbers = append(numbers, terms[0].Attribute)
		}
	}
	if numbers = match.Sorted(numbers); len(numbers) == 1 {
		d.usage = column{Attribute: numbers[0], key: numbers[0].Key(), index: slices.Index(names, Usage)}
	}
	return d
}

// skipped returns the policies that cannot be judged for a request, by endpoint id.
func (d *describer) skipped(r *match.Request, format *accesslog.Format) map[string]bool {
	g := d.gaps[format]
	if g == nil {
		g = d.findGaps(format)
		d.gaps[format] = g
	}
	skipped := g.always
	if untested, _ := g.partly.Match(r); len(untested) > 0 { // The evaluator meets the same error.
		skipped = maps.Clone(g.always)
		for _, m := range untested {
			d.skip(skipped, d.domain.Policy(m.ID), g.lacking[m.ID])
		}
	}
	reached, _ := g.reach.Match(r)
	for _, m := range reached {
		if skipped[m.ID] {
			d.mayCover[m.ID] = true
		}
	}
	return skipped
}

// skip adds a policy that lacks something, and those that it may or may not replace.
func (d *describer) skip(skipped map[string]bool, p *policy.Policy, lacking []string) {
	ids := []string{p.Endpoint.ID}
	if !p.Shadow {
		ids = append(ids, p.Replaces...)
	}
	for _, id := range ids {
		skipped[id] = true
		d.missing[id] = slices.Compact(slices.Sorted(slices.Values(append(d.missing[id], lacking...))))
	}
}

func (d *describer) findGaps(format *accesslog.Format) *gaps {
	g := &gaps{lacking: map[string][]string{}, always: map[string]bool{}}
	var partly []*match.Spec
	for _, p := range policiesWithMatch(d.domain) {
		lacking := d.lacking(p, p.Spec, format)
		if len(lacking) == 0 {
			continue
		}
		alone, untested := *p.Spec, &match.Spec{ID: p.Endpoint.ID}
		for _, a := range p.Spec.Alternatives {
			if alone.Alternatives = []match.Alternative{a}; len(d.lacking(p, &alone, format)) > 0 {
				a.Conditions = nil
				if slices.Contains(lacking, accesslog.FieldHost) {
					a.Hosts = nil
				}
				untested.Alternatives = append(untested.Alternatives, a)
			}
		}
		if len(untested.Alternatives) == len(p.Spec.Alternatives) {
			d.skip(g.always, p, lacking)
		} else {
			g.lacking[p.Endpoint.ID], partly = lacking, append(partly, untested)
		}
	}
	if partly != nil {
		g.partly = match.NewIndex(partly, nil)
	}
	if partly != nil || len(g.always) > 0 {
		var reach []*match.Spec
		for _, p := range policiesWithMatch(d.domain) {
			reach = append(reach, d.testable(p.Spec, format))
		}
		g.reach = match.NewIndex(reach, nil)
	}
	return g
}

// testable returns a spec for all requests that s may cover, which needs nothing that a format lacks.
func (d *describer) testable(s *match.Spec, format *accesslog.Format) *match.Spec {
	isUntestable := func(a match.Alternative) bool {
		return len(d.lacking(&policy.Policy{}, &match.Spec{Alternatives: []match.Alternative{a}}, format)) > 0
	}
	t := &match.Spec{ID: s.ID, BeforeAuth: s.BeforeAuth, Except: slices.DeleteFunc(slices.Clone(s.Except), isUntestable)}
	for _, a := range s.Alternatives {
		a.Conditions = slices.DeleteFunc(slices.Clone(a.Conditions), func(c match.Condition) bool {
			return isUntestable(match.Alternative{Conditions: []match.Condition{c}})
		})
		if isUntestable(match.Alternative{Hosts: a.Hosts}) {
			a.Hosts = nil
		}
		t.Alternatives = append(t.Alternatives, a)
	}
	return t
}

// lacking returns the fields and attributes that a format lacks, and without which the result of a policy with this
// spec would be a guess.
func (d *describer) lacking(p *policy.Policy, s *match.Spec, format *accesslog.Format) (names []string) {
	for _, a := range extraAttributes(s) {
		if name := nameInLog(a); a == d.usage.Attribute && slices.Contains(format.Lacks, name) {
			names = append(names, Usage)
		} else {
			names = append(names, name)
		}
	}
	for name, isNeeded := range map[string]bool{
		accesslog.FieldHost:     s.HasKey(match.Host) || tests(s, func(a match.Alternative) bool { return a.Hosts != nil }),
		accesslog.FieldClient:   readsClient(s),
		accesslog.FieldQuery:    readsQuery(s),
		accesslog.FieldDuration: p.IsRunning() || p.Running != nil,
		accesslog.FieldStatus:   s.Cost.Usage.Statuses != nil,
	} {
		if isNeeded {
			names = append(names, name)
		}
	}
	return slices.DeleteFunc(names, func(name string) bool { return !slices.Contains(format.Lacks, name) })
}

func tests(s *match.Spec, has func(match.Alternative) bool) bool {
	return slices.ContainsFunc(s.Alternatives, has) || slices.ContainsFunc(s.Except, has)
}

func readsClient(s *match.Spec) bool {
	isAddress := func(c match.Condition) bool { return c.Source == match.ClientAddress }
	return s.HasKey(match.ClientAddress) ||
		tests(s, func(a match.Alternative) bool { return slices.ContainsFunc(a.Conditions, isAddress) })
}

func readsQuery(s *match.Spec) bool {
	return slices.ContainsFunc(s.Attributes(), func(a match.Attribute) bool { return a.Source == match.Query })
}

// describeStart adds what the filters of r.Stage send.
func (d *describer) describeStart(r *match.Request, logged *accesslog.Request) {
	r.Method, r.Host, r.Path, r.Client, r.IsComplete = logged.Method, logged.Host, logged.Path, logged.Client, true
	if logged.Values[d.preflight] != "" || slices.Contains(logged.Format.Lacks, preflightField) {
		r.Set(match.KeyPreflight, "") // It matters only with the method OPTIONS.
	}
	for _, c := range d.columns {
		isKnown := !c.IsOfResponse() && (!c.isLate || r.Stage == match.Late)
		switch value := logged.Values[c.index]; {
		case value == "" || !isKnown:
		case c.isLate && logged.IsJSON != nil && logged.IsJSON[c.index]:
			r.SetJSON(c.Attribute, value)
		default:
			r.Set(c.key, value)
		}
	}
}

// responseEntries returns what the policies read from a response, beyond its status.
func (d *describer) responseEntries(logged *accesslog.Request) (entries []policy.Entry) {
	add := func(key, value string) {
		if value != "" {
			entries = append(entries, policy.Entry{Key: key, Value: value})
		}
	}
	add(match.GRPCStatus.Key(), logged.GRPCStatus)
	for _, c := range d.columns {
		if c.IsOfResponse() {
			add(c.key, logged.Values[c.index])
		}
	}
	if d.usage.IsSet() {
		add(d.usage.key, logged.Values[d.usage.index])
	}
	return entries
}
