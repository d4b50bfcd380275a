package failure

import (
	"hash/maphash"
	"slices"
	"sync"
	"time"

	"github.com/honestlimit/ratelimit/internal/queue"
	"github.com/honestlimit/ratelimit/internal/reserve"
	"github.com/honestlimit/ratelimit/pkg/limit"
)

const (
	// exhaustedFor is the longest that a bucket is taken to be empty. It bounds how long a reset or a refund at another
	// replica goes unnoticed.
	exhaustedFor = time.Minute
	// These remember up to 65,536 buckets, in about 6 MB.
	exhaustedShards    = 64
	exhaustedShardSize = 1024
)

// exhausted remembers the fail_open buckets that the store has found empty. The fallback limiter starts with full
// buckets, so a client could otherwise get its limit a second time by causing a timeout.
type exhausted struct {
	seed   maphash.Seed
	shards [exhaustedShards]exhaustedShard
}

type exhaustedShard struct {
	mu      sync.Mutex
	buckets map[uint64]emptyBucket // by the hash of the key
}

// emptyBucket says that a bucket with these limits has fewer tokens than need, from one time until another.
type emptyBucket struct {
	limits       []limit.Limit
	need         int64
	since, until time.Time
}

// isRemembered tells whether the bucket of c is of interest. A slot can be released at any moment, and an exhausted
// quota alone denies nothing.
func isRemembered(c *limit.Charge) bool {
	return c.Endpoint != nil && c.Endpoint.FailMode == limit.FailOpen && !c.IsSlot() && !c.Quota
}

func (e *exhausted) shard(key string) (s *exhaustedShard, hash uint64) {
	hash = maphash.String(e.seed, key)
	return &e.shards[hash%exhaustedShards], hash
}

// note remembers the buckets that these results show to be empty, and forgets the others.
func (e *exhausted) note(charges []limit.Charge, results []limit.Result) {
	anyReserved := reserve.Any(charges, results)
	for i := range charges {
		c, r := &charges[i], results[i]
		if !isRemembered(c) || c.Operation() == limit.Read {
			continue
		}
		if c.Queue > 0 && !hasOwnFallback(c.Endpoint) { // A fallback rate has no queue.
			r, _ = queue.Result(c, r)
			c = new(queue.Original(*c))
		}
		s, hash := e.shard(c.Key)
		s.note(hash, c, &r, !anyReserved || !hasReserved(c, charges, results))
	}
}

// hasReserved tells whether a call shows reserved tokens in the bucket of c. They can come back at any moment.
func hasReserved(c *limit.Charge, charges []limit.Charge, results []limit.Result) bool {
	for i := range charges {
		if reserve.IsFor(&charges[i], c) && reserve.Tokens(results[i]) > 0 {
			return true
		}
	}
	return false
}

func (s *exhaustedShard) note(hash uint64, c *limit.Charge, r *limit.Result, isSettled bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	known := s.buckets[hash]
	delete(s.buckets, hash)
	need, wait := int64(1), r.ResetAfter
	if !r.Allowed {
		need, wait = c.Need(), r.RetryAfter
	}
	if r.Allowed && r.Remaining > 0 || wait <= 0 || !isSettled {
		return
	}
	if s.buckets == nil {
		s.buckets = map[uint64]emptyBucket{}
	}
	if len(s.buckets) == exhaustedShardSize {
		for random := range s.buckets {
			delete(s.buckets, random)
			break
		}
	}
	now := time.Now()
	if !known.until.After(now) {
		known.since = now
	}
	until := now.Add(min(wait, exhaustedFor))
	s.buckets[hash] = emptyBucket{limits: c.Limits, need: need, since: known.since, until: until}
}

// emptySince returns when the bucket was first seen empty, and false if it is not taken to be empty.
func (e *exhausted) emptySince(key string) (time.Time, bool) {
	s, hash := e.shard(key)
	s.mu.Lock()
	defer s.mu.Unlock()
	b := s.buckets[hash]
	return b.since, time.Until(b.until) > 0
}

func (e *exhausted) forget(key string) {
	s, hash := e.shard(key)
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.buckets, hash)
}

// denial returns the index of a charge that the store would deny, and for how long at least. The time is 0 if no such
// charge is known.
func (e *exhausted) denial(charges []limit.Charge) (index int, retryAfter time.Duration) {
	for i := range charges {
		c := &charges[i]
		if !isRemembered(c) || c.Operation() != limit.Spend {
			continue
		}
		s, hash := e.shard(c.Key)
		s.mu.Lock()
		b, isKnown := s.buckets[hash]
		s.mu.Unlock()
		if !isKnown || c.Need() < b.need || !slices.Equal(c.Limits, b.limits) {
			continue
		}
		if wait := time.Until(b.until); wait > retryAfter {
			index, retryAfter = i, wait
		}
	}
	return index, retryAfter
}
