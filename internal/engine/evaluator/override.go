package evaluator

import (
	"slices"

	"github.com/honestlimit/ratelimit/pkg/limit"
)

// Override is a rate limit override: a limit that Envoy sends with a descriptor. It takes the place of the policy's
// first limit, with the same algorithm and in the same bucket, unless it is a window of another length.
type Override struct {
	// Set tells whether there is one.
	Set bool
	// Requests are allowed in so many Seconds.
	Requests, Seconds int64
	// Invalid says why there are no Seconds. That is an error only for a policy that needs them.
	Invalid error
}

// apply puts the override into a rule.
func (o *Override) apply(r *Rule) error {
	switch {
	case !o.Set:
		return nil
	case r.hasTokens():
		return o.applyToTokens(r)
	case r.hasSlots():
		l := r.Policy.Limits[0]
		l.Capacity = min(o.Requests, limit.MaxRunning)
		r.Slots.Limits = []limit.Limit{l}
	}
	return nil
}

func (o *Override) applyToTokens(r *Rule) error {
	first := r.Tokens.Limits[0]
	if isFinal(first) {
		return nil
	}
	if o.Invalid != nil {
		return o.Invalid
	}
	l := o.limit(first)
	isOtherWindow := l != limit.None && l.Algorithm != limit.TokenBucket && l.Period != first.Period
	if isOtherWindow { // In one bucket, the shorter window would forget what the longer one has counted.
		l.Calendar = r.Policy.Calendars[l.Period]
		r.Tokens = withSuffix(r.Tokens, ":"+limit.FormatPeriod(l.Period))
	}
	r.Tokens.Limits = slices.Clone(r.Tokens.Limits)
	r.Tokens.Limits[0] = l
	return nil
}

func withSuffix(b limit.Bucket, suffix string) limit.Bucket {
	b.Key += suffix
	if b.MirrorKey != "" {
		b.MirrorKey += suffix
	}
	return b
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
