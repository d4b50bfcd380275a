package envoyconf

import (
	"cmp"
	"slices"
	"strings"

	"github.com/honestlimit/ratelimit/internal/policy/match"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// reading is a header that a filter reads for the limits.
type reading struct {
	header   match.Attribute
	position int
	// hasCopy is true if the filter reads the client's value of a header that is gone.
	hasCopy bool
	// isEarly is true in the stage before authentication, and isExempting for an exception, which the copy does not meet.
	isEarly, isExempting bool
}

// policyReading has no policies if they are not known.
type policyReading struct {
	reading
	policies []reader
}

// reader is a policy that reads a header.
type reader struct {
	coverage
	// needsValue is true if it denies or miscounts a request without the header.
	needsValue bool
	// canBeMistaken is false if a miss is at most a warning.
	canBeMistaken bool
}

func newReader(p *policy.Policy, a match.Attribute) reader {
	s := p.Spec
	isNeeded := func(k match.Key) bool { return k.Attribute == a && k.IfMissing != match.MissingSkip }
	needsValue := slices.ContainsFunc(s.Keys, isNeeded) || s.Cost.Header == a || a.IsOfResponse()
	return reader{routeCoverage(s), needsValue, mistakeOf(p) == Mistake}
}

func (c Chain) policyReadings() (all []policyReading) {
	early, late, exist := c.stages()
	if !exist {
		return nil
	}
	if c.Domain == nil {
		for _, name := range HeaderNames(FindAll(c.Filters[late].Node, "request_headers"), "header_name") {
			all = append(all, policyReading{reading: c.readingAt(late, match.Attribute{Source: match.Header, Field: name})})
		}
		return all
	}
	for _, p := range c.Domain.Policies() {
		if p.Spec == nil {
			continue
		}
		stage := late
		if p.Spec.BeforeAuth {
			stage = early
		}
		for _, a := range p.Spec.Attributes() {
			r, isOfHeader := c.readingOf(a, stage)
			if !isOfHeader {
				continue
			}
			r.isEarly, r.isExempting = stage != late, r.hasCopy && p.Spec.ExemptsBy(a.Field, len(p.Replaces) > 0)
			i := slices.IndexFunc(all, func(other policyReading) bool { return other.reading == r })
			if i < 0 {
				i, all = len(all), append(all, policyReading{reading: r})
			}
			all[i].policies = append(all[i].policies, newReader(p, a))
		}
	}
	return all
}

// readingOf returns where an attribute is taken from a header, if it is.
func (c Chain) readingOf(a match.Attribute, stage int) (r reading, isOfHeader bool) {
	if a.Source == match.Header {
		return c.readingAt(stage, a), true
	}
	for i, f := range c.Filters {
		if a.Source == match.ResponseHeader && f.Name == Generated+".response" {
			return reading{header: a, position: i}, true
		}
		if header := f.copiesToMetadata(a); header != "" && i < stage {
			return reading{header: match.Attribute{Source: match.Header, Field: header}, position: i}, true
		}
	}
	return r, false
}

// copiesToMetadata returns the request header that a user's header_to_metadata filter writes to an attribute, or "".
func (f *Filter) copiesToMetadata(a match.Attribute) string {
	if f.isGenerated || f.own.Kind != "header_to_metadata" || a.AsText().Source != match.Metadata {
		return ""
	}
	for _, rule := range Items(Get(f.own.Fields, "request_rules")) {
		to := Get(rule, "on_header_present")
		namespace := cmp.Or(GetText(to, "metadata_namespace"), "envoy.filters.http.header_to_metadata")
		if namespace+":"+GetText(to, "key") == a.Field {
			return strings.ToLower(GetText(rule, "header"))
		}
	}
	return ""
}

func (c Chain) readingAt(stage int, header match.Attribute) reading {
	hasCopy := hasValue(c.Filters[stage].Node, header.As(match.SentFirstValue).Key())
	return reading{header: header, position: stage, hasCopy: hasCopy}
}

// routeCoverage returns the coverage of a policy for requests that meet its conditions, and those of no exception.
func routeCoverage(s *match.Spec) coverage {
	spec := &match.Spec{ID: s.ID, Alternatives: slices.Clone(s.Alternatives)}
	for i := range spec.Alternatives {
		spec.Alternatives[i].Conditions = nil
	}
	spec.Except = slices.DeleteFunc(slices.Clone(s.Except), func(a match.Alternative) bool { return a.Conditions != nil })
	return coverageOf(spec)
}

// hostSamples returns requests to a virtual host that the policy may cover.
func (c coverage) hostSamples(v *virtualHost) []request {
	return c.samples(&matcher{path: "/", isPrefix: true}, v.hosts)
}

// mayCover tells whether a sample of the route's requests, or of the policy's, belongs to both.
func (c coverage) mayCover(v *virtualHost, route *matcher) bool {
	samples := slices.Concat(c.samples(route, v.hosts), c.hostSamples(v))
	return slices.ContainsFunc(samples, func(r request) bool {
		return v.routes.firstMatch(r, route) == route && c.applies(r)
	})
}
