// This file says what the refund of a request does to a limit if it is known when that request was charged.
//
// Such a refund is called timed. It is a limit.Refund with the limit.Result.ChargedAt of its request as
// limit.Charge.ChargedAt. The Lua files of the algorithms in scripts do the same in Redis.

package charging

import (
	"cmp"

	"github.com/honestlimit/ratelimit/internal/bucket/stored"
	"github.com/honestlimit/ratelimit/pkg/limit"
)

// IsTimedRefund tells whether c is a timed refund.
func IsTimedRefund(c *limit.Charge) bool {
	return c.ChargedAt != 0 && c.Ahead == 0 && c.Operation() == limit.Refund
}

// ReturnsPrefetched tells whether c returns unused tokens of the prefetch at c.ChargedAt.
func ReturnsPrefetched(c *limit.Charge) bool {
	return c.ChargedAt != 0 && c.Ahead > 0 && c.Operation() == limit.Refund
}

// TimedRefund returns s after the refund of tokens that were charged at chargedAt. The state is one that l.Advance
// returned for now. Times are in microseconds since the epoch.
//
//   - A token bucket takes the refund in full, up to its capacity.
//   - A fixed window takes it only if chargedAt lies in the current window.
//   - A sliding window takes it off the admission that holds the charge, unless the charge has left the window.
func TimedRefund(l limit.Limit, s limit.State, now, tokens, chargedAt int64) limit.State {
	switch l.Algorithm {
	case limit.FixedWindow:
		current := l.Advance(limit.State{}, now)
		start, _ := l.Around(now)
		if end := cmp.Or(current.Rest, current.At+l.Period); chargedAt < start || chargedAt >= end {
			return s
		}
	case limit.SlidingWindow:
		return fromSlidingWindow(l, s, now, tokens, chargedAt)
	case limit.TokenBucket, limit.Running, limit.Sum:
	}
	return l.Charge(s, now, -tokens)
}

// MinPrefetchWindow is the shortest sliding window that grants a prefetch. A charge that follows one is admitted at the
// time of the prefetched tokens, up to limit.AheadTime later.
const MinPrefetchWindow = 8 * limit.AheadTime

// fromSlidingWindow takes the tokens off the admissions that can hold the charge. It begins with the oldest, so that a
// wrong choice frees the tokens that would expire first.
func fromSlidingWindow(l limit.Limit, s limit.State, now, tokens, chargedAt int64) limit.State {
	if chargedAt+l.Period <= now {
		return s
	}
	latestAdmitted := chargedAt
	if l.Period >= MinPrefetchWindow.Microseconds() {
		latestAdmitted += limit.AheadTime.Microseconds()
	}
	kept := make([]limit.Admission, 0, len(s.Admitted))
	for _, a := range s.Admitted {
		if canHold := a.At >= chargedAt && (a.At-latestAdmitted)*stored.WindowParts < l.Period; canHold {
			returned := min(tokens, a.Tokens)
			a.Tokens, tokens = a.Tokens-returned, tokens-returned
		}
		if a.Tokens > 0 {
			kept = append(kept, a)
		}
	}
	return limit.State{Admitted: kept}
}
