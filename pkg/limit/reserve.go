// This file names the bucket that remembers the estimates of running requests.
//
// An estimate is charged to the bucket of its policy like any cost, so the limit holds however many requests overlap.
// The same call to the store adds it to a second bucket, and the end of the request takes it off that one. Usage is
// what the first bucket holds beyond the second. The second is a sliding window that never denies, so a reservation
// whose end is lost expires there, and then counts as usage.

package limit

import (
	"strings"
	"time"
)

// Reserve returns the charge that reserves tokens of b for at most the lifetime. Its Inverse ends the reservation.
func (b Bucket) Reserve(tokens int64, lifetime time.Duration) Charge {
	window := NewSlidingWindow(MaxCapacity, min(lifetime, refundableFor(b.Limits)))
	b.Key, b.MirrorKey, b.Kind, b.Limits = b.Key+reservedSuffix, "", KindReserved, []Limit{window}
	c := b.Spend(0, tokens, IfAdmitted)
	c.Shadow, c.IsEstimate = true, true // Like any shadow charge, it cannot deny the request.
	return c
}

// refundableFor returns how long after a charge its refund can still make room in one of the limits.
func refundableFor(limits []Limit) time.Duration {
	longest := time.Microsecond
	for _, l := range limits {
		switch {
		case l.CountsRequests:
		case l.Algorithm == TokenBucket:
			return Forever
		default:
			longest = max(longest, l.Window())
		}
	}
	return longest
}

// IsReservationFor tells whether c makes or ends a reservation in the bucket of another charge.
func (c *Charge) IsReservationFor(other *Charge) bool {
	return c.Kind == KindReserved && strings.TrimSuffix(c.Key, reservedSuffix) == other.Key
}

// ReservedTokens returns how many are reserved, from the result of such a charge.
func (r Result) ReservedTokens() int64 { return MaxCapacity - r.Remaining }

// NothingReserved is the result of such a charge if no tokens are reserved.
func NothingReserved() Result { return Result{Allowed: true, Remaining: MaxCapacity} }

// AnyReserved tells whether a bucket of a call has reserved tokens. Its result can then change at any moment, so it
// must not be remembered.
func AnyReserved(charges []Charge, results []Result) bool {
	for i := range charges {
		if charges[i].Kind == KindReserved && results[i].ReservedTokens() > 0 {
			return true
		}
	}
	return false
}

// AnyReservedIn is AnyReserved for the bucket of c, which is one of the charges.
func AnyReservedIn(c *Charge, charges []Charge, results []Result) bool {
	for i := range charges {
		if charges[i].IsReservationFor(c) && results[i].ReservedTokens() > 0 {
			return true
		}
	}
	return false
}
