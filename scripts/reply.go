package scripts

import (
	"time"

	"github.com/honestlimit/ratelimit/pkg/limit"
)

// The reply of the script is one string with a result for each limit of each bucket, in order. A result is a code, the
// remaining tokens and limit.Result.ResetAfter. With resultPrefetched the time of the charge follows.
const (
	resultFormat = ">Bi7I7"
	resultSize   = 1 + 2*7
)

// The codes of a result.
const (
	resultDenied     = iota
	resultAllowed    // The limit has room.
	resultNeverFits  // The limit never holds as much as the cost.
	resultUnreadable // A key of the request holds something that is not a bucket.
	resultPrefetched // The limit has room, and has granted the prefetch.
)

// Reading says what ReadResults made of a part of the reply.
type Reading uint8

// The readings.
const (
	// Decided: the results are what the script decided.
	Decided Reading = 1 + iota
	// Unreadable: a key of this request holds something that is no bucket; nothing was charged.
	Unreadable
	// Malformed: this is no reply of the script.
	Malformed
)

// ReadResults reads the results of the next request, which made these charges, from the script's reply, and returns
// what follows it.
func ReadResults(reply string, charges []limit.Charge, results []limit.Result) (rest string, reading Reading) {
	reading = Decided
	for i := range charges {
		for at := range charges[i].Limits {
			if len(reply) < resultSize {
				return "", Malformed
			}
			code, remaining, wait := reply[0], readSigned(reply[1:]), readNumber(reply[8:])
			reply = reply[resultSize:]
			if code > resultPrefetched || wait > int64(limit.Forever/time.Microsecond) {
				return "", Malformed
			}
			r := limit.Result{Limit: at, Remaining: remaining, ResetAfter: time.Duration(wait) * time.Microsecond}
			switch code {
			case resultDenied:
				r.RetryAfter = r.ResetAfter
			case resultAllowed:
				r.Allowed = true
			case resultPrefetched:
				if len(reply) < timeSize {
					return "", Malformed
				}
				r.Allowed, r.Ahead, r.ChargedAt = true, charges[i].Ahead, readNumber(reply)
				r.Remaining += r.Ahead
				reply = reply[timeSize:]
			case resultNeverFits:
				r.RetryAfter = limit.Never
			case resultUnreadable:
				reading = Unreadable
			}
			charges[i].Merge(&results[i], r)
		}
	}
	return reply, reading
}
