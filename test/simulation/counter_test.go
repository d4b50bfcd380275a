package simulation

import (
	"cmp"
	"slices"
	"time"
)

// never is later than any history, and can still be added to.
const never = 100_000 * time.Hour

// span is the time in which something has happened. It includes both ends.
type span struct{ from, to time.Duration }

var notAtAll = span{never, never}

func (s span) contains(t time.Duration) bool { return s.from <= t && t <= s.to }

func (s span) overlaps(o span) bool { return s.from <= o.to && o.from <= s.to }

// charge is what the ledger knows about some tokens or a slot. Clients cannot see when exactly a store has counted them,
// and sometimes not whether it has.
type charge struct {
	// request is the index of its record.
	request        int
	tokens         int64
	made, refunded span
	// isSure is false if the charge may never have been made.
	isSure bool
	// isReport is true for usage that is charged without a check.
	isReport bool
	// isPenalty is true for the cost of a denied request that stays charged. It has no check either, so it is a report too.
	isPenalty bool
	// isUnserved is true if the store should not keep the charge, because it has not allowed the request.
	isUnserved bool
	// reservedUntil is the time before which the tokens are an estimate, and no usage.
	reservedUntil time.Duration
	// erased is when the charge has gone without a refund, for example by a reset.
	erased span
}

// counter bounds what one limit counts for one user.
type counter struct {
	algorithm algorithm
	window    time.Duration
	calendar  calendar
	// editedWindow takes the place of window at some time in edited, unless it is 0.
	editedWindow time.Duration
	edited       span
	// overstay is how much longer than its window a sliding window can count a charge.
	overstay time.Duration
	// overstayTokens is the most tokens that do so at one time.
	overstayTokens int64
	// capacity takes the place of the policy's limit, unless it is 0.
	capacity float64
	// refill is what a token bucket regains per second.
	refill float64
	// start is the clock at the start of the history, to which fixed windows are aligned.
	start time.Time
	// refundsRefill is whether a token bucket may take the refund of tokens that it has regained, and refundsErased
	// whether a limit may take that of an erased charge. Both then come off other charges.
	refundsRefill, refundsErased bool
	charges                      []charge
}

func (c *counter) add(ch charge) {
	if ch.tokens > 0 {
		ch.erased = notAtAll
		c.charges = append(c.charges, ch)
	}
}

// erase notes that all charges may be dropped at some time in s, or certainly are.
func (c *counter) erase(s span, isSure bool) {
	for i := range c.charges {
		ch := &c.charges[i]
		if ch.made.from <= s.to {
			ch.erased.from = min(ch.erased.from, s.from)
		}
		if isSure && ch.made.to < s.from {
			ch.erased.to = min(ch.erased.to, s.to)
		}
	}
}

func (c counter) without(isLeftOut func(charge) bool) counter {
	c.charges = slices.DeleteFunc(slices.Clone(c.charges), isLeftOut)
	return c
}

// windows returns the shortest and the longest window that the limit can have in s.
func (c *counter) windows(s span) (shortest, longest time.Duration) {
	switch {
	case c.editedWindow == 0 || s.to < c.edited.from:
		return c.window, c.window
	case s.from > c.edited.to:
		return c.editedWindow, c.editedWindow
	default:
		return min(c.window, c.editedWindow), max(c.window, c.editedWindow)
	}
}

// refills returns the least and the most that a token bucket regains per second in s.
func (c *counter) refills(s span) (slowest, fastest float64) {
	if c.editedWindow == 0 {
		return c.refill, c.refill
	}
	shortest, longest := c.windows(s)
	return c.refill * c.window.Seconds() / longest.Seconds(), c.refill * c.window.Seconds() / shortest.Seconds()
}

// expiry returns the bounds of the time at which a charge that is made at t leaves the window, by the limits until now.
func (c *counter) expiry(t, now time.Duration) span {
	switch c.algorithm {
	case slidingWindow:
		shortest, longest := c.windows(span{t, now})
		return span{t + shortest, t + longest}
	case fixedWindow:
		end := c.calendar.end(c.start.Add(t), c.window).Sub(c.start)
		return span{end, end}
	default:
		return notAtAll
	}
}

// least returns what the limit must have counted when it has made the last of the checks that were answered by s.to,
// if that was in s. Checks that overlap cannot be ordered, but the last one has seen them all.
//
// A token bucket counts, for any earlier moment, at least what was charged since then, less its refill. That also holds
// for a window, which has no refill.
func (c counter) least(s span) (least float64) {
	var counted, refunded []charge
	for _, ch := range c.charges {
		isMade := ch.made.to < s.from || !ch.isReport && ch.made.to <= s.to
		switch {
		case ch.refunded.from <= s.to:
			refunded = append(refunded, ch)
		case ch.isSure && isMade && s.to < min(ch.erased.from, c.expiry(ch.made.from, s.to).from):
			counted = append(counted, ch)
		}
	}
	// Once a refund has taken the charge of another request, the refund of that one takes a later charge in turn.
	mayStray := c.refundsRefill || slices.ContainsFunc(refunded, c.isErasedBeforeRefund)
	for _, first := range counted {
		since, sum := first.made.from, int64(0)
		for _, ch := range counted {
			if ch.made.from >= since {
				sum += ch.tokens
			}
		}
		for _, ch := range refunded {
			if ch.refunded.to >= since && (mayStray && ch.made.from < since || c.isErasedBeforeRefund(ch)) {
				sum -= ch.tokens
			}
		}
		_, refill := c.refills(span{since, s.to})
		least = max(least, float64(sum)-refill*(s.to-since).Seconds())
	}
	return least
}

func (c counter) isErasedBeforeRefund(ch charge) bool {
	isOwnReset := ch.erased.from == ch.refunded.from && !ch.isUnserved
	return c.refundsErased && ch.erased.from <= ch.refunded.to && !isOwnReset
}

// most returns what the limit can have counted at some time in s, less what expires or is regained until a later time.
func (c counter) most(s span, later time.Duration) float64 {
	most := c.mostWith(c.overstay, s, later)
	if c.overstay > 0 {
		most = min(most, c.mostWith(0, s, later)+float64(c.overstayTokens))
	}
	return most
}

func (c counter) mostWith(overstay time.Duration, s span, later time.Duration) (most float64) {
	var counted []charge
	for _, ch := range c.charges {
		ch.made.to = min(ch.made.to, s.to)
		if ch.made.from <= s.to && s.from <= min(ch.refunded.to, ch.erased.to) && later <= c.expiry(ch.made.to, s.to).to+overstay {
			counted = append(counted, ch)
		}
	}
	slices.SortFunc(counted, func(x, y charge) int { return cmp.Compare(y.made.to, x.made.to) })
	var sum int64
	for _, ch := range counted {
		sum += ch.tokens
		refill, _ := c.refills(span{ch.made.to, s.to})
		most = max(most, float64(sum)-refill*max(0, later-ch.made.to).Seconds())
	}
	return most
}
