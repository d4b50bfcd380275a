package scripts

import (
	"time"

	"github.com/honestlimit/ratelimit/pkg/limit"
)

// The reply of the script is one string with a result for each limit of each bucket, in order, and then the time of
// Redis. A result is a code, the remaining tokens and limit.Result.ResetAfter.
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
// the reply to the requests that follow. That is empty after the last one.
func ReadResults(reply string, charges []limit.Charge, results []limit.Result) (rest string, reading Reading) {
	unread, now := cutTime(reply)
	reading = Decided
	for i := range charges {
		for at := range charges[i].Limits {
			if len(unread) < resultSize {
				return "", Malformed
			}
			code, remaining, wait := unread[0], readSigned(unread[1:]), readNumber(unread[8:])
			unread, reply = unread[resultSize:], reply[resultSize:]
			if code > resultPrefetched || wait > int64(limit.Forever/time.Microsecond) {
				return "", Malformed
			}
			r := limit.Result{Limit: at, Remaining: remaining, ChargedAt: now}
			r.ResetAfter = time.Duration(wait) * time.Microsecond
			switch code {
			case resultDenied:
				r.RetryAfter = r.ResetAfter
				if l := &charges[i].Limits[at]; l.Algorithm == limit.Running {
					r.SlotAge = l.Window() - r.RetryAfter // The wait ends when that slot expires.
				}
			case resultAllowed:
				r.Allowed = true
			case resultPrefetched:
				r.Allowed, r.Ahead = true, charges[i].Ahead
				r.Remaining += r.Ahead
			case resultNeverFits:
				r.RetryAfter = limit.Never
			case resultUnreadable:
				reading = Unreadable
			}
			charges[i].Merge(&results[i], r)
		}
	}
	if unread == "" {
		return "", reading
	}
	return reply, reading
}

// cutTime returns the results of a reply, and the time that follows them. It is 0 if there is none, as in the reply of
// a stand-in for Redis.
func cutTime(reply string) (results string, now int64) {
	if len(reply)%resultSize != timeSize {
		return reply, 0
	}
	end := len(reply) - timeSize
	return reply[:end], readNumber(reply[end:])
}

// readNumber reads seven bytes, big endian.
func readNumber(s string) int64 {
	return int64(s[0])<<48 | int64(s[1])<<40 | int64(s[2])<<32 | int64(s[3])<<24 |
		int64(s[4])<<16 | int64(s[5])<<8 | int64(s[6])
}

// readSigned reads a number that can be negative.
func readSigned(s string) int64 { return readNumber(s) << 8 >> 8 }
