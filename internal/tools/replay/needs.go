package replay

import (
	"encoding/json"
	"slices"
	"strconv"
	"strings"

	"github.com/honestlimit/ratelimit/internal/match"
	"github.com/honestlimit/ratelimit/internal/tools/accesslog"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// Attributes returns what Run reads of a request beyond its fields, for accesslog.Config.
func Attributes(cfg Config) []string {
	names := []string{Usage}
	for _, domain := range []*policy.Domain{cfg.Set.Domain(cfg.Domain), cfg.oldDomain()} {
		for _, a := range attributesOf(domain) {
			names = append(names, nameInLog(a))
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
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
	for _, p := range described(domain) {
		all = append(all, extraAttributes(p.Spec)...)
	}
	return match.Sorted(all)
}

func extraAttributes(s *match.Spec) []match.Attribute {
	return slices.DeleteFunc(s.Attributes(), func(a match.Attribute) bool {
		return a.Source == match.Query || a == match.GRPCStatus || a == match.Responder
	})
}

// described returns the policies with match or per.
func described(domain *policy.Domain) []*policy.Policy {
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
	// missing has what each policy lacks in the logs of a format, by endpoint id.
	missing map[*accesslog.Format]map[string][]string
	skipped map[*accesslog.Format]map[string]bool
}

// column is an attribute, and where accesslog.Request.Values has it.
type column struct {
	match.Attribute
	key   string
	index int
}

func newDescriber(domain *policy.Domain, names []string) *describer {
	d := &describer{
		domain: domain, missing: map[*accesslog.Format]map[string][]string{},
		skipped: map[*accesslog.Format]map[string]bool{},
	}
	for _, a := range attributesOf(domain) {
		c := column{a, a.Key(), slices.Index(names, nameInLog(a))}
		if a.Source == match.Cookie {
			c.key = nameInLog(a)
		}
		d.columns = append(d.columns, c)
	}
	var numbers []match.Attribute
	for _, p := range described(domain) {
		if terms := p.Spec.Cost.Usage.Terms(); len(terms) == 1 {
			numbers = append(numbers, terms[0].Attribute)
		}
	}
	if numbers = match.Sorted(numbers); len(numbers) == 1 {
		d.usage = column{numbers[0], numbers[0].Key(), slices.Index(names, Usage)}
	}
	return d
}

// skippedIn returns the policies that cannot be judged by the lines of a format.
func (d *describer) skippedIn(format *accesslog.Format) map[string]bool {
	if skipped, isKnown := d.skipped[format]; isKnown {
		return skipped
	}
	missing, skipped := map[string][]string{}, map[string]bool{}
	for _, p := range described(d.domain) {
		lacking := slices.DeleteFunc(d.needs(p, format), func(name string) bool {
			return !slices.Contains(format.Lacks, name)
		})
		for _, id := range append([]string{p.Endpoint.ID}, liftedBy(p)...) { // It may or may not lift those.
			if len(lacking) > 0 {
				missing[id], skipped[id] = append(missing[id], lacking...), true
			}
		}
	}
	d.missing[format], d.skipped[format] = missing, skipped
	return skipped
}

func liftedBy(p *policy.Policy) []string {
	if p.Shadow {
		return nil
	}
	return p.Replaces
}

// needs returns the fields and attributes without which the result of a policy would be a guess.
func (d *describer) needs(p *policy.Policy, format *accesslog.Format) (names []string) {
	s := p.Spec
	for _, a := range extraAttributes(s) {
		if name := nameInLog(a); a == d.usage.Attribute && slices.Contains(format.Lacks, name) {
			names = append(names, Usage)
		} else {
			names = append(names, name)
		}
	}
	tests := func(has func(match.Alternative) bool) bool {
		return slices.ContainsFunc(s.Alternatives, has) || slices.ContainsFunc(s.Except, has)
	}
	isAddress := func(c match.Condition) bool { return c.Source == match.ClientAddress }
	for name, isNeeded := range map[string]bool{
		accesslog.FieldHost: s.HasKey(match.Host) || tests(func(a match.Alternative) bool { return a.Hosts != nil }),
		accesslog.FieldClient: s.HasKey(match.ClientAddress) ||
			tests(func(a match.Alternative) bool { return slices.ContainsFunc(a.Conditions, isAddress) }),
		accesslog.FieldDuration: p.IsRunning() || p.Running != nil,
		accesslog.FieldStatus:   s.Cost.Usage.Statuses != nil,
	} {
		if isNeeded {
			names = append(names, name)
		}
	}
	return names
}

// allMissing returns what each policy lacks in any log so far.
func (d *describer) allMissing() map[string][]string {
	all := map[string][]string{}
	for _, missing := range d.missing {
		for id, names := range missing {
			all[id] = slices.Compact(slices.Sorted(slices.Values(append(all[id], names...))))
		}
	}
	return all
}

// describeStart fills a request that is empty.
func (d *describer) describeStart(r *match.Request, logged *accesslog.Request) {
	r.Method, r.Host, r.Path, r.Client, r.IsComplete = logged.Method, logged.Host, logged.Path, logged.Client, true
	r.Set(match.KeyPreflight, "") // No log tells a preflight from another request with the method OPTIONS.
	for _, c := range d.columns {
		switch value := logged.Values[c.index]; {
		case value == "" || c.IsOfResponse():
		case c.Source == match.ClaimValues:
			r.Set(c.key, claimValues(value))
		default:
			r.Set(c.key, value)
		}
	}
}

// claimValues returns a claim as the generated filters send it for a condition.
func claimValues(text string) string {
	if !strings.HasPrefix(text, "[") || !json.Valid([]byte(text)) {
		quoted, _ := json.Marshal(text) // A string has no error.
		text = string(quoted)
	}
	return `{"value":` + text + "}"
}

// describeEnd fills an empty request with the call at the end.
func (d *describer) describeEnd(r *match.Request, logged *accesslog.Request) {
	details := logged.Details
	switch {
	case details != "":
	case logged.Fate == accesslog.Limited:
		details = "request_rate_limited"
	case logged.Fate == accesslog.Served:
		details = "via_upstream"
	}
	r.Method = logged.Method
	r.Set(match.KeyStatus, strconv.Itoa(logged.Status))
	r.Set(match.KeyDetails, details)
	r.Set(match.KeyReached, strconv.FormatBool(logged.Fate == accesslog.Served))
	if logged.GRPCStatus != "" {
		r.Set(match.GRPCStatus.Key(), logged.GRPCStatus)
	}
	for _, c := range d.columns {
		if value := logged.Values[c.index]; value != "" && c.IsOfResponse() {
			r.Set(c.key, value)
		}
	}
	if d.usage.IsSet() && logged.Values[d.usage.index] != "" {
		r.Set(d.usage.key, logged.Values[d.usage.index])
	}
}
