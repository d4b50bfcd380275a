package simulation

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/honestlimit/ratelimit/test/simulation/world"
)

// These rules are for max_delay, which at most one policy of a history has.

// delayStep is what a delay is rounded up to.
const delayStep = 5 * ms

// overdraft is the debt into which a limiter may let a request take the bucket.
func (a *account) overdraft(r record) float64 {
	if r.isAbandoned() || r.CannotWait && !a.Shadow || r.Degraded && a.FallbackRate > 0 {
		return 0
	}
	return math.Floor(a.redis.tokens.refill * a.MaxDelay.Seconds())
}

// checkDelay checks that a request waits no longer than max_delay, and than the requests before it explain.
func (l *ledger) checkDelay(r record, enforced []*account) {
	var longest time.Duration
	for _, a := range enforced {
		if r.Answer != world.Allowed || a.overdraft(r) == 0 {
			continue
		}
		limit, _ := a.limits(r.check())
		if debt := a.bookFor(r).tokens.without(r.owns).most(r.check(), r.At) + a.need(r) - limit; debt > 0 {
			longest = min(a.MaxDelay, time.Duration(debt/a.redis.tokens.refill*float64(time.Second))+delayStep+ms)
		}
	}
	if r.Delay > longest {
		l.reportAnswer("long-delay", r, "has waited %v, and the queue explains %v", r.Delay, longest)
	}
}

// checkPaces checks that the requests which each limiter has allowed reach the backend within the burst and the rate.
func (a *account) checkPaces() {
	if a.MaxDelay == 0 || a.Shadow {
		return
	}
	a.checkPace(func(r record) bool { return !r.Degraded })
	for replica := range a.Replicas {
		if a.FallbackRate == 0 && !a.dies(replica, span{0, never}) {
			a.checkPace(func(r record) bool { return r.Degraded && r.Replica == replica })
		}
	}
}

func (a *account) checkPace(hasDecided func(record) bool) {
	served := slices.DeleteFunc(slices.Clone(a.records), func(r record) bool { return r.Answer != world.Allowed || !hasDecided(r) })
	slices.SortFunc(served, func(x, y record) int { return cmp.Compare(x.At+x.Delay, y.At+y.Delay) })
	for i, first := range served {
		decided, arrived := first.check(), span{first.At + first.Delay - delayStep, 0}
		var sent float64
		for _, r := range served[i:] {
			decided = span{min(decided.from, r.At), max(decided.to, r.Answered)}
			arrived.to = max(arrived.to, r.Answered+r.Delay)
			_, burst := a.limits(decided)
			most := burst + a.redis.tokens.refill*(arrived.to-arrived.from).Seconds() + a.turnsGivenBack(decided)
			if sent += a.need(r); sent > most+rounding && !a.losesData(span{0, decided.to}) {
				a.reportAnswer("too-fast", r, "makes %.0f tokens at the backend since %v, and %s allows %.2f", sent, arrived.from, a.ID, most)
			}
		}
	}
}

// turnsGivenBack returns the tokens of unserved requests that may have been refunded in s.
func (a *account) turnsGivenBack(s span) (tokens float64) {
	for _, ch := range a.redis.tokens.charges {
		if ch.isUnserved && ch.refunded.overlaps(s) && a.grants(sameTurn) {
			tokens += float64(ch.tokens)
		}
	}
	return tokens
}
