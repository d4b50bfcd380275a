package generate

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"time"

	"github.com/honestlimit/ratelimit/internal/match"
	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// Envoy tests each entry of the fallback for every request. Up to maxOwnBuckets policies that costs nothing measurable.
// Beyond that, policies with the same keys are divided into at most sharedBuckets groups.
const (
	maxOwnBuckets = 50
	sharedBuckets = 8
)

// minFloodRate is how many requests per second a key can make at least, if only their responses tell what they cost.
const minFloodRate = 100

// bucket is a token bucket in Envoy that limits the requests of some rules while the service is down.
type bucket struct {
	id    string
	rules []*policy.Policy
	limit limit.Limit
	keys  []match.Key
	cost  string // the hits_addend, "" for 1
	// countsCost tells whether the cost of an alternative takes the place of that.
	countsCost bool
}

// buckets returns a bucket for each limit of the rules, or fewer if there are many. Teams never share one.
func (s *stage) buckets(rules []*policy.Policy) (all []*bucket) {
	byTeam := map[string][]*policy.Policy{}
	for _, r := range rules {
		byTeam[r.Spec.Team] = append(byTeam[r.Spec.Team], r)
	}
	for _, team := range slices.Sorted(maps.Keys(byTeam)) {
		all = append(all, s.bucketsOfTeam(team, byTeam[team])...)
	}
	return all
}

func (s *stage) bucketsOfTeam(team string, rules []*policy.Policy) (all []*bucket) {
	for _, r := range rules {
		limits, isOwn := fallback(r)
		for i, l := range limits {
			b := &bucket{id: r.Endpoint.ID, rules: []*policy.Policy{r}, limit: l}
			if i > 0 {
				b.id += "/" + strconv.Itoa(1+i)
			}
			for _, key := range r.Spec.Keys {
				if isOwn && !key.Shared {
					b.keys = append(b.keys, key)
				}
			}
			if l.Tokens() == 0 { // Before 1.39, Envoy rejects an empty bucket.
				b.limit, b.cost = limit.NewFixedWindow(1, time.Second), "\nhits_addend: {number: 2} # never fits"
			} else if isOwn && !l.CountsRequests {
				b.cost, b.countsCost = fallbackCost(r), true
			}
			all = append(all, b)
		}
	}
	if len(rules) <= maxOwnBuckets {
		return all
	}
	if team != "" {
		team = " of the team " + team
	}
	s.warn("more than %d policies%s fail open, so while the service is down several share the bucket of the strictest",
		maxOwnBuckets, team)
	return shared(all)
}

// shared merges buckets with the same keys and the same cost. Neighbours by rate share the lowest rate and the smallest
// burst among them, so no policy gets more than its own limit.
func shared(all []*bucket) (fewer []*bucket) {
	type kind struct{ buckets []*bucket }
	kinds := make([]*kind, len(all))
	for i, b := range all {
		kinds[i] = &kind{[]*bucket{b}}
	}
	identity := func(k *kind) any {
		attributes := make([]match.Attribute, len(k.buckets[0].keys))
		for i, key := range k.buckets[0].keys {
			attributes[i] = key.Attribute
		}
		return []any{match.Sorted(attributes), k.buckets[0].cost, k.buckets[0].countsCost}
	}
	for _, k := range merged(kinds, identity, func(into, k *kind) { into.buckets = append(into.buckets, k.buckets...) }) {
		slices.SortStableFunc(k.buckets, func(a, b *bucket) int { return cmp.Compare(a.perSecond(), b.perSecond()) })
		for group := range slices.Chunk(k.buckets, (len(k.buckets)+sharedBuckets-1)/sharedBuckets) {
			fewer = append(fewer, strictest(group))
		}
	}
	return fewer
}

func (b *bucket) perSecond() float64 { return float64(b.limit.Tokens()) / b.limit.Window().Seconds() }

// strictest returns one bucket for several, of which the first has the lowest rate.
func strictest(group []*bucket) *bucket {
	one := *group[0]
	burst := one.limit.Tokens()
	for _, b := range group[1:] {
		burst = min(burst, b.limit.Tokens())
		if !slices.Contains(one.rules, b.rules[0]) {
			one.rules = append(one.rules, b.rules[0])
		}
	}
	window := time.Duration(float64(one.limit.Window()) * float64(burst) / float64(one.limit.Tokens()))
	one.limit = limit.NewFixedWindow(burst, max(window, time.Microsecond))
	return &one
}

// fallbackKey returns the actions for a key that no service normalizes, and the entries that match any of their values.
func (s *stage) fallbackKey(r *policy.Policy, k match.Key) (actions []string, entries string) {
	// Envoy drops a descriptor with masked_remote_address if the request has no IP address.
	if k.Source == match.ClientAddress && s.address == remoteAddress && !s.mayLackIP {
		// With IPv4-mapped, NAT64 and Teredo addresses, many clients are in one /64. In CEL, the address has a port.
		sharesPrefix := "source.address.matches(" + celString(`^\[(::ffff|64:ff9b|2001:0?):`) + ")"
		return []string{
			"masked_remote_address: {v4_prefix_mask_len: 32, v6_prefix_mask_len: 64}",
			expression("mapped", sharesPrefix+" ? "+clientNote.inCEL()+" : ''"),
		}, "{key: masked_remote_address}, {key: mapped}"
	}
	return []string{expression(k.Name, s.fallbackValue(r, k.Attribute))}, "{key: " + quote(k.Name) + "}"
}

// headerCost returns the hits_addend for a request header, with bounds unless they are 0. Envoy drops a descriptor
// whose cost is no number up to a billion. A backend may read any number from "+5", "1e3" or a repeated header, so
// everything but digits costs that billion.
func headerCost(name string, minCost, maxCost int64) string {
	value := "request.headers[" + celString(name) + "]"
	isValid := value + ".matches('^[0-9]{1,9}$')"
	if maxCost > 0 {
		isValid += fmt.Sprintf(" && int(%s) <= %d", value, maxCost)
	}
	if minCost > 0 {
		value = fmt.Sprintf("(int(%s) < %d ? '%[2]d' : %[1]s)", value, minCost)
	}
	return "\nhits_addend:\n  format: " + quote(fmt.Sprintf(
		"%%CEL(%s in request.headers ? (%s ? %s : '1000000000') : '%d')%%", celString(name), isValid, value, max(1, minCost)))
}

// fallbackCost returns the hits_addend with the bounds that the service would apply.
func fallbackCost(r *policy.Policy) string {
	if header := r.Spec.Cost.Header; header.IsSet() {
		return headerCost(header.Field, r.MinCost, r.MaxCost)
	}
	return fixedCost(max(r.MinCost, r.Spec.Cost.Fixed))
}

func fixedCost(tokens int64) string {
	if tokens <= 1 {
		return ""
	}
	return fmt.Sprintf("\nhits_addend: {number: %d}", min(tokens, limit.MaxTokens))
}

// fallback returns the limits of a rule without the service, and whether they are its own, with a bucket for each key.
func fallback(r *policy.Policy) (limits []limit.Limit, isOwn bool) {
	isZero := func(l limit.Limit) bool { return l.Tokens() == 0 }
	if rate := r.Endpoint.Fallback; rate.Period > 0 && !slices.ContainsFunc(r.Limits, isZero) {
		return []limit.Limit{limit.NewTokenBucket(max(1, rate.Micro/rate.Period)*limit.Micro, rate)}, false
	}
	if r.IsRunning() { // Envoy cannot count concurrent requests, so it allows as many per second.
		return []limit.Limit{limit.NewFixedWindow(r.Limits[0].Capacity, time.Second)}, true
	}
	limits = slices.Clone(r.Limits)
	cost := &r.Spec.Cost
	mayBeFree := cost.IsReported() || cost.Refund.IsSet()
	for i, l := range limits {
		if mayBeFree && !l.CountsRequests && !isZero(l) {
			limits[i] = floodLimit(l, max(1, cost.Estimate))
		}
	}
	return limits, true
}

// floodLimit replaces a limit on usage that Envoy can neither learn nor refund. It allows as many requests as estimates
// fit into l, but its burst and its rate per second are at least minFloodRate.
func floodLimit(l limit.Limit, estimate int64) limit.Limit {
	requests := max(minFloodRate, l.Tokens()/estimate)
	flood := limit.NewFixedWindow(requests, min(l.Window(), time.Duration(requests)*(time.Second/minFloodRate)))
	flood.CountsRequests = true
	return flood
}

// tokenBucket writes a limit as a TokenBucket of Envoy, whose interval is at least 50 ms.
func tokenBucket(l limit.Limit) string {
	tokens, interval := l.Tokens(), l.Window()
	for ; interval < 50*time.Millisecond; interval *= 10 {
		tokens = min(10*tokens, limit.MaxCapacity)
	}
	return fmt.Sprintf("{max_tokens: %d, tokens_per_fill: %d, fill_interval: %s}",
		l.Tokens(), tokens, seconds((interval + time.Millisecond - 1).Truncate(time.Millisecond)))
}
