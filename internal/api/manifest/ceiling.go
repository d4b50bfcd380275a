package manifest

import (
	"cmp"
	"slices"
	"time"

	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// While the service is down, a proxy knows no overrides. So it only stops floods: it gives each key of a fail-open
// policy one token bucket, which no client within its plan can empty. Such a client is within each limit of the policy,
// so the bucket needs to cover only one of them.

// minFloodRate is how many requests per second a key can make at least, if a proxy cannot count what its limit counts.
const minFloodRate = 100

// Ceiling has the numbers of such a bucket. Its JSON is short, because a manifest has many.
type Ceiling struct {
	// Burst is 0 for a policy that denies every request.
	Burst     int64   `json:"b"`
	PerSecond float64 `json:"r"`
	// CountsRequests is true if a request takes one token, whatever it costs.
	CountsRequests bool `json:"q,omitempty"`
}

// OutageLimit is how a proxy limits the requests of a policy that fails open.
type OutageLimit struct {
	Ceiling
	Policy *policy.Policy
	// IsForAllKeys is true if the ceiling is the policy's fallback_rate_per_process, which all keys share.
	IsForAllKeys bool
	// HasAllowlist is true if the policy has allowlisted clients. In an outage, the proxy limits those too.
	HasAllowlist bool

	// alternatives are other ceilings that would do as well.
	alternatives []Ceiling
}

// OutageLimits returns one for each enforced policy with match or per that fails open, in the order of their IDs. It
// ignores the overrides that have expired at a time.
func OutageLimits(d Domain, at time.Time) (all []OutageLimit) {
	refinements := refinementsOf(d)
	quotas := map[string]Ceiling{} // the highest of each team
	for _, p := range Matched(d) {
		if p.Shadow || p.Kind() == policy.Admitting || p.Endpoint.FailMode != limit.FailOpen {
			continue
		}
		l := outageLimitOf(d, at, p, refinements[p])
		if p.Quota && !l.IsForAllKeys {
			quotas[p.Spec.Team] = l.raisedTo(quotas[p.Spec.Team])
		}
		all = append(all, l)
	}
	for i := range all {
		if l := &all[i]; l.Policy.Quota && !l.IsForAllKeys { // A request needs room in only one of its quotas.
			l.raiseTo(quotas[l.Policy.Spec.Team])
		}
	}
	return all
}

// refinementsOf returns the enforced policies with a written descriptor, by the policy whose derived one they refine.
func refinementsOf(d Domain) map[*policy.Policy][]*policy.Policy {
	refinements := map[*policy.Policy][]*policy.Policy{}
	for _, p := range d.Policies() {
		if p.Spec != nil || p.Shadow {
			continue
		}
		entries := make([]policy.Entry, len(p.Pattern))
		for i, m := range p.Pattern {
			entries[i] = policy.Entry{Key: m.Key(), Value: m.Value()}
		}
		refined := d.Routed(entries)
		refinements[refined] = append(refinements[refined], p)
	}
	return refinements
}

func outageLimitOf(d Domain, at time.Time, p *policy.Policy, refinements []*policy.Policy) OutageLimit {
	summary := d.SummarizeOverrides(at, p)
	ceilings := ceilingsOf(p, summary.Highest)
	l := OutageLimit{Policy: p, Ceiling: ceilings[0], alternatives: ceilings[1:]}
	l.HasAllowlist = summary.HasAllowlist || d.SummarizeOverrides(at, nil).HasAllowlist
	for _, other := range refinements {
		summary := d.SummarizeOverrides(at, other)
		l.HasAllowlist = l.HasAllowlist || summary.HasAllowlist || other.Kind() == policy.Admitting
		if other.Kind() == policy.Counting {
			l.raiseTo(ceilingsOf(p, summary.Highest)[0])
		}
	}
	if rate := p.Endpoint.Fallback; rate.Period > 0 && l.Burst > 0 {
		l.Ceiling = ceilingOf(limit.NewTokenBucket(max(1, rate.Micro/rate.Period)*limit.Micro, rate))
		l.CountsRequests, l.IsForAllKeys, l.alternatives = true, true, nil
	}
	return l
}

// ceilingsOf returns a ceiling for each limit that a proxy can count for the requests of p, from the shortest window
// on. If there is none, it returns one that bounds a flood.
func ceilingsOf(p *policy.Policy, limits []limit.Limit) (all []Ceiling) {
	if slices.ContainsFunc(limits, func(l limit.Limit) bool { return l.Tokens() == 0 }) {
		return []Ceiling{{}}
	}
	if l := limits[0]; l.Algorithm == limit.Running {
		requests := l.Capacity * minFloodRate
		return []Ceiling{{Burst: requests, PerSecond: float64(requests), CountsRequests: true}}
	}
	limits = slices.SortedStableFunc(slices.Values(limits), func(a, b limit.Limit) int {
		return cmp.Compare(a.Window(), b.Window())
	})
	cost := &p.Spec.Cost
	mayBeFree := cost.IsReported() || cost.Refund.IsSet()
	for _, l := range limits {
		if l.CountsRequests || !mayBeFree {
			c := ceilingOf(l)
			// A proxy cannot tell a request its turn, so the queue passes at once.
			c.Burst += l.QueueSize(p.MaxDelay())
			all = append(all, c)
		}
	}
	if all == nil {
		return []Ceiling{floodCeiling(ceilingOf(limits[0]), max(1, cost.Estimate))}
	}
	return all
}

// ceilingOf returns the smallest token bucket that allows all that l does.
func ceilingOf(l limit.Limit) Ceiling {
	c := Ceiling{Burst: l.Tokens(), PerSecond: l.PerSecond(), CountsRequests: l.CountsRequests}
	if l.Algorithm == limit.FixedWindow { // A client can use the end of one window and the start of the next.
		c.Burst = min(2*c.Burst, limit.MaxCapacity)
	}
	return c
}

// floodCeiling replaces a ceiling on usage, which a proxy can neither learn nor refund. It allows as many requests as
// estimates fit into that, and at least minFloodRate.
func floodCeiling(usage Ceiling, estimate int64) Ceiling {
	return Ceiling{
		Burst: max(minFloodRate, usage.Burst/estimate), PerSecond: max(minFloodRate, usage.PerSecond/float64(estimate)),
		CountsRequests: true,
	}
}

// raisedTo returns the smallest ceiling that allows all that c and other do.
func (c Ceiling) raisedTo(other Ceiling) Ceiling {
	return Ceiling{max(c.Burst, other.Burst), max(c.PerSecond, other.PerSecond), c.CountsRequests || other.CountsRequests}
}

func (l *OutageLimit) raiseTo(other Ceiling) {
	l.Ceiling = l.raisedTo(other)
	for i, c := range l.alternatives {
		l.alternatives[i] = c.raisedTo(other)
	}
}

// isMetBy tells whether a proxy with this ceiling denies no client within the limits, and all if those allow nothing.
func (l *OutageLimit) isMetBy(has Ceiling) bool {
	meets := func(needed Ceiling) bool {
		return has.raisedTo(needed) == has && has.CountsRequests == needed.CountsRequests &&
			(has.Burst == 0) == (needed.Burst == 0)
	}
	return meets(l.Ceiling) || slices.ContainsFunc(l.alternatives, meets)
}
