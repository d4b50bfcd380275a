// This file names the bucket that remembers the estimates of running requests.
//
// An estimate is charged to the bucket of its policy like any cost, so the limit holds however many requests overlap.
// The same call to the store adds it to a second bucket, and the end of the request takes it off that one. Usage is
// what the first bucket holds beyond the second. The second is a sliding window that never denies, so a reservation
// whose end is lost expires there, and then counts as usage. Version 0.3.0 makes no reservations, so its estimates
// count as usage at once.

package charging

import (
	"strings"
	"time"

	"github.com/honestlimit/ratelimit/internal/bucket/stored"
	"github.com/honestlimit/ratelimit/pkg/limit"
)

// Reserve returns the charge that reserves tokens of b for at most the lifetime. Its Inverse ends the reservation.
func Reserve(b limit.Bucket, tokens int64, lifetime time.Duration) limit.Charge {
	window := limit.NewSlidingWindow(limit.MaxCapacity, min(lifetime, refundableFor(b.Limits)))
	b.Key, b.MirrorKey, b.Limits = b.Key+stored.ReservedSuffix, "", []limit.Limit{window}
	c := b.Spend(0, tokens, limit.IfAdmitted)
	c.Shadow, c.IsEstimate = true, true // Like any shadow charge, it cannot deny the request.
	return c
}

// refundableFor returns how long after a charge its refund can still make room in one of the limits.
func refundableFor(limits []limit.Limit) time.Duration {
	longest := time.Microsecond
	for _, l := range limits {
		switch {
		case l.CountsRequests:
		case l.Algorithm == limit.TokenBucket:
			return limit.Forever
		default:
			longest = max(longest, l.Window())
		}
	}
	return longest
}

// IsReservation tells whether c makes or ends a reservation.
func IsReservation(c *limit.Charge) bool {
	return strings.HasSuffix(c.Key, stored.ReservedSuffix) && len(c.Limits) == 1 &&
		c.Limits[0].Capacity == limit.MaxCapacity
}

// IsReservationFor tells whether c makes or ends a reservation in the bucket of another charge.
func IsReservationFor(c, other *limit.Charge) bool {
	return IsReservation(c) && strings.TrimSuffix(c.Key, stored.ReservedSuffix) == other.Key
}

// ReservedTokens returns how many are reserved, from the result of such a charge.
func ReservedTokens(r limit.Result) int64 { return limit.MaxCapacity - r.Remaining }

// NothingReserved is the result of such a charge if no tokens are reserved.
func NothingReserved() limit.Result { return limit.Result{Allowed: true, Remaining: limit.MaxCapacity} }

// AnyReserved tells whether a bucket of a call has reserved tokens. Its result can then change at any moment, so it
// must not be remembered.
func AnyReserved(charges []limit.Charge, results []limit.Result) bool {
	for i := range charges {
		if IsReservation(&charges[i]) && ReservedTokens(results[i]) > 0 {
			return true
		}
	}
	return false
}

// AnyReservedIn is AnyReserved for the bucket of c, which is one of the charges.
func AnyReservedIn(c *limit.Charge, charges []limit.Charge, results []limit.Result) bool {
	for i := range charges {
		if IsReservationFor(&charges[i], c) && ReservedTokens(results[i]) > 0 {
			return true
		}
	}
	return false
}
