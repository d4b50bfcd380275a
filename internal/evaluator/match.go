package evaluator

import (
	"slices"

	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// Match is a policy that applies to a descriptor, and the buckets that the descriptor has in it.
type Match struct {
	Policy *policy.Policy
	// DryRun is true for a shadow policy that was selected apart from the active one. It must not affect any answer.
	DryRun bool
	// Tokens has the rate limits and Slots the concurrency limit. The key is empty if the policy has no such limit.
	Tokens, Slots limit.Bucket
	// Missing is a key of per that the request lacks, and for which it is denied.
	Missing *policy.Key
	// Always is the fixed answer of an allowlist or a denylist, which takes the place of the limits.
	Always policy.Always

	admitsCall bool          // an allowlist exempts the whole call
	route      *policy.Route // from which the descriptor is derived, if it is
}

// Buckets returns those of Tokens and Slots that the policy has.
func (m *Match) Buckets() []limit.Bucket {
	return slices.DeleteFunc([]limit.Bucket{m.Tokens, m.Slots}, func(b limit.Bucket) bool { return b.Key == "" })
}

// Blocks tells whether a limit is 0, so that every request is denied.
func (m *Match) Blocks() bool {
	isZero := func(l limit.Limit) bool { return l.Tokens() == 0 }
	return slices.ContainsFunc(m.Tokens.Limits, isZero) || slices.ContainsFunc(m.Slots.Limits, isZero)
}

// Lookup returns the matches of a descriptor: the active policy, and then the shadow policy, as far as there are any.
func Lookup(domain *policy.Domain, entries []policy.Entry) []Match {
	matches, _ := LookupDescriptor(domain, domain.Name(), Descriptor{Entries: entries}) // Only an Override can fail.
	return matches
}

// LookupDescriptor is Lookup with the limit that Envoy sends. The domain is nil if name is not configured.
func LookupDescriptor(domain *policy.Domain, name string, d Descriptor) ([]Match, error) {
	d.Entries = slices.Clone(d.Entries)
	matches, err := appendMatches(nil, domain, name, &d)
	return keepBlocks(matches), err
}

// LookupUnordered is Lookup for entries without an order, such as those of an RLQS bucket.
func LookupUnordered(domain *policy.Domain, entries []policy.Entry) (matches []Match) {
	active, shadow := domain.SelectUnordered(entries)
	overrides := domain.Overrides(nil, entries)
	for _, p := range [...]*policy.Policy{orListed(active, domain.Name(), overrides), shadow} {
		if p != nil {
			m := newMatch(p, p == shadow, p.Pattern.Order(entries))
			m.apply(overrides)
			matches = append(matches, m)
		}
	}
	return keepBlocks(matches)
}

// appendMatches appends what LookupDescriptor returns. It normalizes the entries of a derived descriptor in place.
func appendMatches(matches []Match, domain *policy.Domain, name string, d *Descriptor) ([]Match, error) {
	var active, shadow *policy.Policy
	var route *policy.Route
	var missing *policy.Key
	var overrides []*policy.Override
	isSkipped := false
	if domain != nil {
		overrides = domain.Overrides(make([]*policy.Override, 0, 4), d.Entries) // These see the whole IPv6 address.
		if p := domain.Routed(d.Entries); p != nil {
			route, missing = p.Route, p.Route.Normalize(d.Entries)
			isSkipped = missing != nil && (missing.IfMissing == policy.MissingSkip || p.Shadow || len(p.Limits) == 0)
		}
		active, shadow = domain.Select(d.Entries)
	}
	switch {
	case isSkipped:
		active, shadow, route, missing = nil, nil, nil, nil
	case !d.Override.Set:
	case domain == nil:
		active = policy.ForOverride(name, false, d.Entries)
	default:
		active = domain.Override(d.Entries)
	}
	for _, p := range [...]*policy.Policy{orListed(active, name, overrides), shadow} {
		if p == nil {
			continue
		}
		m := newMatch(p, p == shadow, d.Entries)
		m.route, m.Missing = route, missing
		if m.apply(overrides); d.Override.Set {
			if err := m.override(d); err != nil && !m.DryRun {
				return nil, err
			}
		}
		matches = append(matches, m)
	}
	return matches, nil
}

// orListed returns the active policy. A descriptor that has none, but is on an allowlist or a denylist, gets one
// without limits to carry that answer.
func orListed(active *policy.Policy, domain string, overrides []*policy.Override) *policy.Policy {
	if active == nil && slices.ContainsFunc(overrides, func(o *policy.Override) bool { return o.Policy == nil }) {
		active = policy.ForOverride(domain, true, nil)
		active.Limits = nil
	}
	return active
}

// apply applies those of the policy files' overrides that concern m.
func (m *Match) apply(overrides []*policy.Override) {
	isCopy := false
	for _, o := range overrides {
		switch {
		case o.Policy == nil:
			m.Always, m.admitsCall = max(m.Always, o.Always), m.admitsCall || o.Always == policy.Admit
		case o.Policy != m.Policy:
		case o.Always != "":
			m.Always = max(m.Always, o.Always)
		default:
			if !isCopy {
				m.Tokens.Limits, m.Slots.Limits, isCopy = slices.Clone(m.Tokens.Limits), slices.Clone(m.Slots.Limits), true
			}
			o.Apply(m.Tokens.Limits)
			o.Apply(m.Slots.Limits)
		}
	}
}

// keepBlocks takes back the allowlists of matches that have a limit of 0.
func keepBlocks(matches []Match) []Match {
	for i := range matches {
		if m := &matches[i]; m.Always == policy.Admit && m.Blocks() {
			m.Always = ""
		}
	}
	return matches
}

func newMatch(p *policy.Policy, dryRun bool, entries []policy.Entry) Match {
	bucket := func(p *policy.Policy) limit.Bucket {
		return limit.Bucket{Key: p.BucketKey(entries), Limits: p.Limits, Endpoint: &p.Endpoint}
	}
	m := Match{Policy: p, DryRun: dryRun}
	switch {
	case p.IsRunning():
		m.Slots = bucket(p)
	case p.Running != nil:
		m.Tokens, m.Slots = bucket(p), bucket(p.Running)
	case len(p.Limits) > 0:
		m.Tokens = bucket(p)
	}
	if p.Mirror != nil {
		if key := p.Mirror.BucketKey(entries); key != m.Tokens.Key {
			m.Tokens.MirrorKey = key
		}
	}
	return m
}

// Override is a rate limit override: a limit that Envoy sends with a descriptor. It takes the place of the policy's
// first limit, with the same algorithm and in the same bucket, unless it is a window of another length.
type Override struct {
	// Set tells whether there is one.
	Set bool
	// Requests are admitted in so many Seconds.
	Requests, Seconds int64
	// Invalid says why there are no Seconds. That is an error only for a policy that needs them.
	Invalid error
}

// override applies the override of d.
func (m *Match) override(d *Descriptor) error {
	o, p := &d.Override, m.Policy
	switch {
	case len(p.Limits) == 0 || !p.IsRunning() && isFinal(m.Tokens.Limits[0]):
		return nil
	case p.IsRunning():
		if l := p.Limits[0]; !d.Negative {
			l.Capacity = min(o.Requests, limit.MaxRunning)
			m.Slots.Limits = []limit.Limit{l}
		}
		return nil
	case o.Invalid != nil:
		return o.Invalid
	}
	first := m.Tokens.Limits[0]
	l := o.limit(first)
	if l != limit.None && l.Algorithm != limit.TokenBucket && l.Period != first.Period {
		// The shorter window would forget what the longer one has counted.
		suffix := ":" + limit.FormatPeriod(l.Period)
		l.Calendar = p.Calendars[l.Period]
		if m.Tokens.Key += suffix; m.Tokens.MirrorKey != "" {
			m.Tokens.MirrorKey += suffix
		}
	}
	m.Tokens.Limits = slices.Clone(m.Tokens.Limits)
	m.Tokens.Limits[0] = l
	return nil
}

// isFinal tells whether l is the same as "always: deny", whatever it counts.
func isFinal(l limit.Limit) bool {
	l.CountsRequests = false
	return l == limit.None
}

// limit returns l with the numbers of the override. A token bucket regains at most limit.MaxRate.
func (o *Override) limit(l limit.Limit) limit.Limit {
	period := o.Seconds * limit.Micro
	switch {
	case o.Requests == 0:
		return limit.None
	case l.Algorithm == limit.TokenBucket:
		rate := limit.Rate{Micro: min(o.Requests, limit.MaxRate*o.Seconds) * limit.Micro, Period: period}.Reduced()
		l.Capacity, l.Refill, l.Period = o.Requests*limit.Micro, rate.Micro, rate.Period
	default:
		l.Capacity, l.Period = o.Requests, period
	}
	return l
}
