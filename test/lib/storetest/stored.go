package storetest

import (
	"strings"

	"github.com/honestlimit/ratelimit/pkg/limit"
)

// The parts of a stored value, which scripts/bucket.lua describes. Sizes are in bytes.
const (
	valuePrefix      = "\x00"
	labelsPrefix     = "\xff\xff\x02"
	numbersStateSize = 22
	admissionSize    = 12
)

// Stored is the state of one limit as the script stores it.
type Stored struct {
	Algorithm limit.Algorithm
	State     limit.State
}

// ReadBucket decodes what Redis holds of a bucket: a state for each limit. It returns nil if that is no bucket, or one
// in format 1, which only the script reads.
func ReadBucket(value string) []Stored {
	if !strings.HasPrefix(value, valuePrefix) {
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
	case (s.Algorithm == limit.TokenBucket || s.Algorithm == limit.FixedWindow) && len(value) == numbersStateSize:
		s.State = limit.State{At: readNumber(value[1:]), Level: readNumber(value[8:]) << 8 >> 8, Rest: readNumber(value[15:])}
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
