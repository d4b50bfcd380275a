// This file says what the refund of a request does to a limit if it is known when that request was charged.
//
// Such a refund is called timed. It is a Refund with the Result.ChargedAt of its request as Charge.ChargedAt.
// The Lua files of the algorithms in scripts do the same in Redis.

package limit

import "cmp"

// IsTimedRefund tells whether c is a timed refund.
func (c *Charge) IsTimedRefund() bool {
	return c.ChargedAt != 0 && c.Ahead == 0 && c.Op == Refund
}

// ReturnsPrefetched tells whether c returns unused tokens of the prefetch at c.ChargedAt.
func (c *Charge) ReturnsPrefetched() bool {
	return c.ChargedAt != 0 && c.Ahead > 0 && c.Op == Refund
}

// TimedRefund returns s after the refund of tokens that were charged at chargedAt. The state is one that l.Advance
// returned for now. Times are in microseconds since the epoch.
//
//   - A token bucket takes the refund in full, up to its capacity.
//   - A fixed window takes it only if chargedAt lies in the current window.
//   - A sliding window takes it off the admission that holds the charge, unless the charge has left the window.
func (l Limit) TimedRefund(s State, now, tokens, chargedAt int64) State {
	switch l.Algorithm {
	case FixedWindow:
		current := l.Advance(State{}, now)
		start, _ := l.Around(now)
		if end := cmp.Or(current.Rest, current.At+l.Period); chargedAt < start || chargedAt >= end {
			return s
		}
	case SlidingWindow:
		return l.fromSlidingWindow(s, now, tokens, chargedAt)
	case TokenBucket, Running, Sum:
	}
	return l.Charge(s, now, -tokens)
}

// MinPrefetchWindow is the shortest sliding window that grants a prefetch. A charge that follows one is admitted at the
// time of the prefetched tokens, up to AheadTime later.
const MinPrefetchWindow = 8 * AheadTime

// fromSlidingWindow takes the tokens off the admissions that can hold the charge. It begins with the oldest, so that a
// wrong choice frees the tokens that would expire first.
func (l Limit) fromSlidingWindow(s State, now, tokens, chargedAt int64) State {
	if chargedAt+l.Period <= now {
		return s
	}
	latestAdmitted := chargedAt
	if l.Period >= MinPrefetchWindow.Microseconds() {
		latestAdmitted += AheadTime.Microseconds()
	}
	kept := make([]Admission, 0, len(s.Admitted))
	for _, a := range s.Admitted {
		if canHold := a.At >= chargedAt && (a.At-latestAdmitted)*WindowParts < l.Period; canHold {
			returned := min(tokens, a.Tokens)
			a.Tokens, tokens = a.Tokens-returned, tokens-returned
		}
		if a.Tokens > 0 {
			kept = append(kept, a)
		}
	}
	return State{Admitted: kept}
}
