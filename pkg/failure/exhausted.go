package failure

import (
	"cmp"
	"hash/maphash"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/honestlimit/ratelimit/pkg/limit"
)

const (
	// exhaustedFor is the longest that a bucket is taken to be empty. It bounds how long a reset or a refund at another
	// replica goes unnoticed.
	exhaustedFor = time.Minute
	// These remember up to 65,536 buckets, in about 8 MB, and in 14 MB if each has been denied many different costs.
	exhaustedShards    = 64
	exhaustedShardSize = 1024
	maxShortages       = 4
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

// emptyBucket says what a bucket with these limits has lacked since some time.
type emptyBucket struct {
	limits    []limit.Limit
	since     time.Time
	shortages []shortage // by need; that of a greater need lasts at least as long
}

// shortage says that a bucket has no room for need, or more, until some time.
type shortage struct {
	need  int64
	until time.Time
}

func (s shortage) implies(o shortage) bool { return s.need <= o.need && !s.until.Before(o.until) }

// wait returns how long the bucket has no room for need. That is not positive if it may have room.
func (b emptyBucket) wait(need int64) time.Duration {
	for _, s := range slices.Backward(b.shortages) {
		if s.need <= need {
			return time.Until(s.until)
		}
	}
	return 0
}

// correct ends the shortages that the result of c disproves: at once, or when c has room.
func (b *emptyBucket) correct(c *limit.Charge, r *limit.Result, now time.Time) {
	hasRoom := now.Add(r.RetryAfter)
	for i := range b.shortages {
		if s := &b.shortages[i]; s.need <= c.Need() && s.until.After(hasRoom) && r.RetryAfter != limit.Never {
			s.until = hasRoom
		}
	}
	// A denial tells what is left in the limit with the longest wait. Another limit can have less.
	coversAllLimits := r.Allowed || len(c.Limits) == 1
	b.shortages = slices.DeleteFunc(b.shortages, func(s shortage) bool {
		return coversAllLimits && s.need <= r.Remaining || !s.until.After(now)
	})
}

// add inserts a shortage in place of those that follow from it. If there are too many, that of the greatest need goes.
func (b *emptyBucket) add(added shortage) {
	if slices.ContainsFunc(b.shortages, func(s shortage) bool { return s.implies(added) }) {
		return
	}
	kept := slices.DeleteFunc(b.shortages, added.implies)
	b.shortages = append(kept[:min(len(kept), maxShortages-1)], added)
	slices.SortFunc(b.shortages, func(x, y shortage) int { return cmp.Compare(x.need, y.need) })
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

// note remembers the buckets that these results show to be empty, and forgets what they disprove. Began is when their
// request has begun.
func (e *exhausted) note(charges []limit.Charge, results []limit.Result, began time.Time) {
	anyReserved := limit.AnyReserved(charges, results)
	for i := range charges {
		c, r := &charges[i], results[i]
		if !isRemembered(c) || c.Op == limit.Read || r.Skipped {
			continue
		}
		if c.Queue > 0 && !c.Endpoint.HasOwnFallback() { // A fallback rate has no queue.
			r, _ = c.QueueResult(r)
			c = new(c.WithoutQueue())
		}
		s, hash := e.shard(c.Key)
		s.note(hash, c, &r, began, !anyReserved || !limit.AnyReservedIn(c, charges, results))
	}
}

func (s *exhaustedShard) note(hash uint64, c *limit.Charge, r *limit.Result, began time.Time, isSettled bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	b, isKnown := s.buckets[hash]
	need, wait := shownShortage(c, r)
	// Concurrent requests get their results in any order, so this one can be from before the bucket ran out.
	mayBeOutdated := began.Before(b.since) && !c.Returns()
	if mayBeOutdated && (wait <= 0 || !isSettled) {
		return
	}
	delete(s.buckets, hash)
	if !isSettled || !isKnown && wait <= 0 {
		return
	}
	now := time.Now()
	if wait > 0 && b.wait(need) <= 0 {
		b.since = now
	}
	if c.Returns() || !slices.Equal(c.Limits, b.limits) {
		b.limits, b.shortages = c.Limits, b.shortages[:0]
	}
	if !mayBeOutdated {
		b.correct(c, r, now)
	}
	if wait > 0 {
		b.add(shortage{need, now.Add(min(wait, exhaustedFor))})
		if longer := wait + refillOfRest(c, r); longer > wait {
			b.add(shortage{c.Need(), now.Add(min(longer, exhaustedFor))})
		}
	}
	if len(b.shortages) == 0 {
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
	s.buckets[hash] = b
}

// shownShortage returns the least need for which the result of c shows no room, and for how long. The time is not
// positive if it shows none.
func shownShortage(c *limit.Charge, r *limit.Result) (need int64, wait time.Duration) {
	switch {
	case r.Allowed && r.Remaining > 0:
		return 0, 0
	case r.Allowed:
		return 1, r.ResetAfter
	case c.Limits[r.Limit].CountsRequests && c.Requests <= 1: // This limit denies any cost.
		return min(1, c.Need()), r.RetryAfter
	default:
		return c.Need(), r.RetryAfter
	}
}

// refillOfRest is for a result that shows no room. If c has taken the last tokens of a token bucket, it returns how
// long after the next token the same cost fits again, but at most exhaustedFor. Otherwise it returns 0.
func refillOfRest(c *limit.Charge, r *limit.Result) time.Duration {
	l := c.Limits[r.Limit]
	if !r.Allowed || l.Algorithm != limit.TokenBucket || l.CountsRequests || c.Need() <= 1 {
		return 0
	}
	seconds := min(float64(c.Need()-1)/l.PerSecond(), exhaustedFor.Seconds())
	return time.Duration(seconds * float64(time.Second)).Truncate(time.Millisecond)
}

// emptySince returns when the bucket was first seen as empty as it is, and false if it is not taken to be empty.
func (e *exhausted) emptySince(key string) (time.Time, bool) {
	s, hash := e.shard(key)
	s.mu.Lock()
	defer s.mu.Unlock()
	b := s.buckets[hash]
	return b.since, b.wait(math.MaxInt64) > 0
}

func (e *exhausted) forget(key string) {
	s, hash := e.shard(key)
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.buckets, hash)
}

// denial returns the index of a charge that the store would deny, and for how long at least. The time is 0 if no such
// charge is known.
func (e *exhausted) denial(charges []FallbackCharge) (index int, retryAfter time.Duration) {
	for i := range charges {
		c := &charges[i].Charge
		if !isRemembered(c) || c.Op != limit.Spend {
			continue
		}
		if wait := e.wait(c); wait > retryAfter {
			index, retryAfter = i, wait
		}
	}
	return index, retryAfter
}

func (e *exhausted) wait(c *limit.Charge) time.Duration {
	s, hash := e.shard(c.Key)
	s.mu.Lock()
	defer s.mu.Unlock()
	if b := s.buckets[hash]; slices.Equal(c.Limits, b.limits) {
		return b.wait(c.Need())
	}
	return 0
}
