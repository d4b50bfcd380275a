package simulation

import (
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/honestlimit/ratelimit/test/simulation/world"
)

// These rules are for the headers in docs/reference/clients.md.

// shown is what the three x-ratelimit headers say.
type shown struct {
	text             string // of x-ratelimit-limit
	limit, remaining float64
	reset            time.Duration
}

func shownTo(r record) (h shown) {
	number := func(text string) float64 {
		n, err := strconv.Atoi(text)
		if err != nil {
			return -1
		}
		return float64(n)
	}
	h.text = r.Headers["x-ratelimit-limit"]
	limit, _, _ := strings.Cut(h.text, ",")
	h.limit, h.remaining = number(limit), number(r.Headers["x-ratelimit-remaining"])
	h.reset = time.Duration(number(r.Headers["x-ratelimit-reset"])) * time.Second
	return h
}

func (l *ledger) checkHeaders(r record, enforced []*account) {
	if r.Headers == nil { // The record was written by hand.
		return
	}
	if r.Answer == world.Denied {
		l.checkDenialHeaders(r)
	}
	if l.HandWritten { // Envoy makes the three headers from the statuses.
		return
	}
	visible := slices.DeleteFunc(slices.Clone(enforced), func(a *account) bool {
		return a.HidesHeaders || r.Degraded || r.Answer == world.Denied && a.ID != r.Policy
	})
	h := shownTo(r)
	if h.text == "" {
		isDue := func(a *account) bool {
			return r.Answer == world.Allowed && !a.Quota || r.Answer == world.Denied && a.Running == 0
		}
		if slices.ContainsFunc(visible, isDue) {
			l.reportAnswer("no-headers", r, "has no x-ratelimit-limit")
		}
		return
	}
	objection := "no such limit may be shown"
	for _, a := range visible {
		if _, most := a.left(r); r.Answer == world.Allowed && !a.Quota && h.remaining > most {
			l.reportAnswer("wrong-headers", r, "was shown %.0f remaining, and %s has at most %.0f", h.remaining, a.ID, most)
		}
		if objection != "" && a.isDescribedBy(h, r) {
			objection = a.objectTo(h, r)
		}
	}
	if objection != "" {
		l.reportAnswer("wrong-headers", r, "was shown %.0f of %s and a reset in %v, but %s", h.remaining, h.text, h.reset, objection)
	}
}

// checkDenialHeaders checks the reason, the policy's own response, and that retry-after is missing only for a slot.
func (l *ledger) checkDenialHeaders(r record) {
	p, reason, own := l.denier(r), "RATE_LIMITED", ""
	if r.Degraded {
		reason = "EMERGENCY_LOCAL_LIMIT"
	}
	if p.Status != 0 {
		own = p.ID
	}
	header := own
	if p.mayDenyByRate(r) {
		header = ""
	}
	switch {
	case r.Headers["x-ratelimit-decision"] != reason:
		l.reportAnswer("wrong-reason", r, "was denied with the reason %q", r.Headers["x-ratelimit-decision"])
	case r.Body != own || r.Headers["x-denied-by"] != header:
		l.reportAnswer("wrong-response", r, "was denied by %s with the body %q and the headers %v", p.ID, r.Body, r.Headers)
	case r.RetryAfter == 0 && (p.Running == 0 || p.Jitter > 0):
		l.reportAnswer("no-wait", r, "was denied by %s without retry-after", p.ID)
	}
}

// isDescribedBy tells whether x-ratelimit-limit has the size, the window and the name of this limit.
func (a *account) isDescribedBy(h shown, r record) bool {
	lowest, highest := a.limits(r.check())
	shortest, longest := a.redis.tokens.windows(r.check())
	name := [...]string{a.ID, secondName}[a.position]
	return (h.limit == lowest || h.limit == highest) && slices.ContainsFunc([]time.Duration{shortest, longest}, func(window time.Duration) bool {
		w := window.Seconds()
		if a.Algorithm == tokenBucket {
			w = w * h.limit / float64(a.rate())
		}
		if w != math.Floor(w) {
			return h.text == fmt.Sprintf("%.0f", h.limit)
		}
		return h.text == fmt.Sprintf("%.0f, %.0[1]f;w=%.0f;name=%q", h.limit, w, name)
	})
}

// read returns the time in which Redis has had the numbers that r is shown.
func (a *account) read(r record) span {
	s := r.check()
	if r.Answer == world.Denied {
		s.from = a.cachedSince(r)
	}
	if a.mayPrefetch() {
		s.from = min(s.from, r.At-heldFor)
	}
	return s
}

// left returns the bounds of the tokens that are left after r.
func (a *account) left(r record) (least, most float64) {
	s, own := a.read(r), 0.0
	if r.Answer == world.Allowed {
		own = float64(a.price(r.Request))
	}
	lowest, highest := a.limits(s)
	others := a.redis.tokens.without(func(ch charge) bool { return r.owns(ch) && !ch.isPenalty })
	earlier := others.without(func(ch charge) bool { return ch.made.to >= s.from && ch.refunded.from > s.to })
	least, most = lowest-others.most(s, s.from)-own, highest-earlier.least(s)-own
	return max(0, math.Floor(least)), max(0, math.Floor(most+rounding))
}

// objectTo returns what is wrong with the numbers for this limit, or nothing.
func (a *account) objectTo(h shown, r record) string {
	least, most := a.left(r)
	if r.Answer == world.Denied && slices.ContainsFunc(a.redis.blocks, a.read(r).overlaps) {
		least = 0
	}
	if h.remaining < least || h.remaining > most {
		return fmt.Sprintf("%.0f to %.0f remain", least, most)
	}
	reset := span{r.RetryAfter - a.Jitter, r.RetryAfter}
	if r.Answer == world.Allowed {
		reset = a.nextToken(h, r)
	} else if a.Running > 0 && r.RetryAfter <= a.Jitter { // The request may lack only a slot.
		return ""
	}
	if !reset.contains(h.reset) {
		return fmt.Sprintf("the reset is in %v to %v", reset.from, reset.to)
	}
	return ""
}

// nextToken returns the bounds of x-ratelimit-reset for an allowed request.
func (a *account) nextToken(h shown, r record) span {
	c, s := &a.redis.tokens, a.read(r)
	var first span // when the count first goes down
	switch a.Algorithm {
	case tokenBucket:
		slowest, _ := c.refills(s)
		first = span{s.to + 1, s.to + time.Duration(float64(time.Second)/slowest)}
	case fixedWindow:
		first = span{c.expiry(s.from, s.to).from, c.expiry(s.to, s.to).to}
	case slidingWindow:
		first = span{c.expiry(s.from, s.to).from, c.expiry(s.to, s.to).to}
		for _, ch := range c.charges {
			soonest, latest := c.expiry(ch.made.from, s.to).from, c.expiry(min(ch.made.to, s.to), s.to).to
			if latest+c.overstay >= s.from && min(ch.refunded.to, ch.erased.to) >= s.from {
				first.from = min(first.from, soonest)
			}
			if ch.isSure && ch.made.to < s.from && soonest > s.to && min(ch.refunded.from, ch.erased.from) > s.to && !a.mayRefundOthers() {
				first.to = min(first.to, latest)
			}
		}
		first.to += c.overstay
	}
	reset := span{first.from - s.to, first.to - s.from + time.Second}
	if h.remaining == h.limit {
		reset.from = 0
	}
	if h.remaining == 0 { // It waits for debts, and for all other limits that have run out.
		reset.to = never
	}
	return reset
}

// mayRefundOthers tells whether a refund can come off the charge of another request, so that an older one stays.
func (a *account) mayRefundOthers() bool {
	return slices.ContainsFunc(a.redis.tokens.charges, func(ch charge) bool { return ch.refunded.from < never })
}
