// Package scripts has the Lua script that decides requests in Redis, and encodes its argument and decodes its reply.
package scripts

import (
	"crypto/sha1"
	_ "embed"
	"encoding/binary"
	"encoding/hex"
	"math"
	"regexp"
	"strings"
	"sync"
	"time"

	"github.com/honestlimit/ratelimit/pkg/limit"
)

var (
	// Algorithms has the algorithms of pkg/limit as Lua functions. It does nothing by itself.
	//
	//go:embed limit.lua
	Algorithms string

	//go:embed old_buckets.lua
	oldBuckets string

	//go:embed convert.lua
	convert string

	//go:embed decide.lua
	decide string
)

// Decide returns the script that decides a batch of requests. AppendRequest writes its argument and ReadResults reads
// its reply. Send a short command first: Redis closes a connection that sends more than 16 KiB before a login, which
// would look like a broken connection and not like a missing password.
func Decide() string { return assembled() }

// assembled makes the script once, without comments: a Cluster may have hundreds of shards, each with its own store.
var assembled = sync.OnceValue(func() string {
	code := Algorithms + regexp.MustCompile(`-- scripts.go puts .*`).ReplaceAllLiteralString(decide, oldBuckets+convert)
	return regexp.MustCompile(`(?m)^ *(--.*\n)?| *--.*$`).ReplaceAllString(code, "")
})

// SHA returns the name that Redis gives to the script of Decide, which EVALSHA takes.
func SHA() string {
	sum := sha1.Sum([]byte(Decide()))
	return hex.EncodeToString(sum[:])
}

// Sizes of what decide.lua says of one limit, in bytes, and of the time that can follow.
const (
	resultSize = 1 + 2*7
	timeSize   = 7
)

// Codes of a result.
const (
	denied = iota
	admitted
	tooMuch // for a bucket that never holds as much as the cost
	unreadable
	ahead // admitted, and charged in advance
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

// Flags of a bucket, as in decide.lua.
const (
	flagLast = 1 << iota
	flagDenied
	flagNoVote
	flagReset
)

// The labels of a bucket, as decide.lua describes them.
const (
	labelsPrefix = "\xff\xff\x02"
	labelSize    = 12
)

// MaxAhead is the largest limit.Charge.Ahead.
const MaxAhead = 1_000_000

// AppendRequest appends the charges of one request, each with up to 99 limits, to the argument of the script. Their
// keys go to KEYS in the same order. If isDenied is true, another server has denied the request already: the script
// says what it would decide, and charges only what is charged always.
func AppendRequest(packed []byte, charges []limit.Charge, isDenied bool) []byte {
	for i := range charges {
		c := &charges[i]
		var flags byte
		if i == len(charges)-1 {
			flags |= flagLast
		}
		if isDenied {
			flags |= flagDenied
		}
		if !c.Votes() {
			flags |= flagNoVote
		}
		if c.Operation() == limit.Reset {
			flags |= flagReset
		}
		prefetch := c.Ahead
		if c.Returns() {
			prefetch = -c.ChargedAt
		}
		packed = appendLabels(appendDoubles(append(packed, flags), prefetch), c)
		for at, l := range c.Limits {
			d, calendar := c.Demand(at), calendarOf(&l)
			packed = append(packed, byte(d.When), byte(l.Algorithm))
			packed = appendDoubles(packed, l.Capacity, l.Refill+calendar, l.Period, d.Need, d.Amount) // never both
		}
	}
	return packed
}

// calendarOf encodes a calendar as 16 * Months + Shift. With a time zone or a start day, it is instead the negative of
// three numbers in quarters of an hour: the boundary between two windows that is nearest to now, and in ten bits each
// how much longer than the period those windows are, plus 512. The clock of Redis then chooses between the two.
func calendarOf(l *limit.Limit) int64 {
	const quarter = 900 * limit.Micro
	if c := &l.Calendar; c.Zone == "" && c.DayShift == 0 {
		return 16*int64(c.Months) + int64(c.Shift)
	}
	start, boundary := l.Around(time.Now().UnixMicro() - l.Period/2)
	_, end := l.Around(boundary)
	excess := func(length int64) int64 { return min(max((length-l.Period)/quarter+512, 0), 1023) }
	return -(boundary/quarter<<20 | excess(boundary-start)<<10 | excess(end-boundary))
}

// appendLabels appends the text with which the value of the bucket ends, with its length before it.
func appendLabels(b []byte, c *limit.Charge) []byte {
	b = binary.LittleEndian.AppendUint16(b, uint16(len(labelsPrefix)+labelSize*len(c.Limits)))
	b = append(b, labelsPrefix...)
	for i := range c.Limits {
		label := c.Label(i)
		b = binary.BigEndian.AppendUint64(b, uint64(label.Size)<<8|uint64(label.Kind))
		b = binary.BigEndian.AppendUint32(b, label.Name)
	}
	return b
}

// appendDoubles appends numbers in the form that Lua reads fastest.
func appendDoubles(b []byte, numbers ...int64) []byte {
	for _, n := range numbers {
		b = binary.LittleEndian.AppendUint64(b, math.Float64bits(float64(n)))
	}
	return b
}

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
			if code > ahead || wait > int64(limit.Forever/time.Microsecond) {
				return "", Malformed
			}
			r := limit.Result{Limit: at, Remaining: remaining, ResetAfter: time.Duration(wait) * time.Microsecond}
			switch code {
			case denied:
				r.RetryAfter = r.ResetAfter
			case admitted:
				r.Allowed = true
			case ahead:
				if len(reply) < timeSize {
					return "", Malformed
				}
				r.Allowed, r.Ahead, r.ChargedAt = true, charges[i].Ahead, readNumber(reply)
				r.Remaining += r.Ahead
				reply = reply[timeSize:]
			case tooMuch:
				r.RetryAfter = limit.Never
			case unreadable:
				reading = Unreadable
			}
			charges[i].Merge(&results[i], r)
		}
	}
	return reply, reading
}

// Stored is the state of one limit as decide.lua stores it.
type Stored struct {
	Algorithm limit.Algorithm
	State     limit.State
}

// ReadBucket decodes what Redis holds of a bucket: a state for each limit. It returns nil if that is no bucket, or one
// of release 9bc9875, which only the script reads.
func ReadBucket(value string) []Stored {
	if !strings.HasPrefix(value, "\x00") {
		if s, ok := readState(value); ok {
			return []Stored{s}
		}
		return nil
	}
	var all []Stored
	for rest := value[1:]; rest != ""; {
		if len(rest) < 2 {
			return nil
		}
		if strings.HasPrefix(rest, labelsPrefix) {
			break
		}
		size := int(rest[0])<<8 | int(rest[1])
		if len(rest) < 2+size {
			return nil
		}
		s, ok := readState(rest[2 : 2+size])
		if !ok {
			return nil
		}
		all, rest = append(all, s), rest[2+size:]
	}
	return all
}

func readState(value string) (s Stored, ok bool) {
	const numbersSize, admissionSize = 22, 12
	if value == "" {
		return s, false
	}
	s.Algorithm = limit.Algorithm(value[0])
	switch {
	case (s.Algorithm == limit.SlidingWindow || s.Algorithm == limit.Running) && len(value)%admissionSize == 1:
		for rest := value[1:]; rest != ""; rest = rest[admissionSize:] {
			// The number of tokens has five bytes. The two before it belong to the time, and are shifted out.
			tokens := readNumber(rest[5:]) & (1<<40 - 1)
			s.State.Admitted = append(s.State.Admitted, limit.Admission{At: readNumber(rest), Tokens: tokens})
		}
		return s, true
	case (s.Algorithm == limit.TokenBucket || s.Algorithm == limit.FixedWindow) && len(value) == numbersSize:
		s.State = limit.State{At: readNumber(value[1:]), Level: readSigned(value[8:]), Rest: readNumber(value[15:])}
		return s, true
	default:
		return s, false
	}
}

// readNumber reads seven bytes, big endian.
func readNumber(s string) int64 {
	return int64(s[0])<<48 | int64(s[1])<<40 | int64(s[2])<<32 | int64(s[3])<<24 |
		int64(s[4])<<16 | int64(s[5])<<8 | int64(s[6])
}

// readSigned reads a number that can be negative.
func readSigned(s string) int64 { return readNumber(s) << 8 >> 8 }
