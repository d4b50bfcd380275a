package redisstore

import (
	"hash/maphash"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/honestlimit/ratelimit/internal/bucket/charging"
	"github.com/honestlimit/ratelimit/internal/bucket/stored"
	"github.com/honestlimit/ratelimit/pkg/limit"
)

// One cached denial of an enforced limit answers a request whatever the other buckets hold, because Redis would charge
// none of them. Those buckets are skipped. They show the numbers that they had in a denial of the last second, or none.
//
// Redis is asked all the same if a bucket charges denied requests, or if its answer is likely to matter: a bucket that
// was last seen without room may call for a longer wait, or may have to start its block. The exception is a blocked key
// that has just been denied another cost: a client could otherwise reach Redis by varying its cost.
//
// A request with limit.Charge.NeedsResult is answered from the cache only if all of its buckets have a denial.

// lastSeen is what a place remembers for the case that a bucket is skipped. It never decides a request, and it is kept
// apart from the denials so that it evicts none.
type lastSeen struct {
	// room is the result of a bucket that had room for a denied request.
	room atomic.Pointer[knownBucket]
	// emptyKey is the hash of a bucket that has no room before emptyUntil. These are plain numbers because allowed
	// requests write them too, and must not allocate.
	emptyKey   atomic.Uint64
	emptyUntil atomic.Int64
}

// lastSeen returns where a bucket is remembered, and its hash. That is another place than for its denial, so two
// buckets of a request hardly ever share both.
func (c *bucketCache) lastSeen(key string) (_ *lastSeen, hash uint64) {
	hash = maphash.String(c.seed, key)
	return &c.placeAt(hash >> 32).lastSeen, hash
}

// DenyFromCache fills results and returns true if cached denials answer a request whose buckets are in several stores.
// StoreOf returns the store of a bucket, or nil if it has none. If any of the stores has failed, the fail mode must
// decide.
func DenyFromCache(charges []limit.Charge, results []limit.Result, storeOf func(key string) *Store) bool {
	return denyFromCache(charges, results, func(key string) *bucketCache {
		if s := storeOf(key); s != nil && s.isCacheInUse() {
			return s.cache
		}
		return nil
	})
}

// denyFromCache is DenyFromCache for the caches of the stores.
func denyFromCache(charges []limit.Charge, results []limit.Result, cacheOf func(key string) *bucketCache) bool {
	longest := longestDenial(charges, cacheOf)
	if longest.cache == nil {
		return false
	}
	for i := range charges {
		ch, r := &charges[i], &results[i]
		c := cacheOf(ch.Key)
		if c == nil || ch.NeedsResult || !isFreeIfDenied(ch) {
			return false
		}
		if charging.IsReservation(ch) {
			*r = charging.NothingReserved() // A denial beside reserved tokens is not cached.
			continue
		}
		lacksRoom := true
		if i == longest.index {
			// The cache may have lost this denial by now. Without it, the request would be allowed and not charged.
			*r = longest.result
		} else if !c.repeatDenial(ch, r) {
			if c.answerBlocked(ch, charges, r) {
				continue
			}
			emptyFor := c.emptyFor(ch.Key)
			if emptyFor > longest.result.RetryAfter && !ch.Shadow {
				return false
			}
			*r, lacksRoom = c.skip(ch), emptyFor > 0
		}
		if lacksRoom && c.mayStartBlock(ch, charges) {
			return false
		}
	}
	longest.cache.denied.Add(1)
	return true
}

// foundDenial is a cached denial of one bucket of a request.
type foundDenial struct {
	cache  *bucketCache
	index  int // of the bucket's charge
	result limit.Result
}

// longestDenial returns the denial that has the longest wait. Its cache is nil if there is none.
func longestDenial(charges []limit.Charge, cacheOf func(key string) *bucketCache) (longest foundDenial) {
	for i := range charges {
		ch := &charges[i]
		if !ch.Votes() {
			continue
		}
		var r limit.Result
		if c := cacheOf(ch.Key); c != nil && c.repeatDenial(ch, &r) && r.RetryAfter > longest.result.RetryAfter {
			longest = foundDenial{cache: c, index: i, result: r}
		}
	}
	return longest
}

// isFreeIfDenied tells whether ch is the check of a request, and charges nothing if the request is denied.
func isFreeIfDenied(ch *limit.Charge) bool {
	isCheck := ch.Operation() == limit.Spend || ch.Operation() == limit.Acquire
	return isCheck && (ch.Charging == limit.IfAdmitted || ch.Charging == limit.AfterResponse && ch.Cost == 0)
}

// repeatDenial fills r and returns true if the bucket of ch has a cached denial for it.
func (c *bucketCache) repeatDenial(ch *limit.Charge, r *limit.Result) bool {
	if c.places.Load() == nil {
		return false
	}
	k := c.find(ch.Key)
	if k == nil || k.result.Allowed {
		return false
	}
	now := c.now()
	if now >= k.until || !k.answer(ch, r) {
		return false
	}
	k.countDown(r, now)
	return true
}

// answerBlocked fills r and returns true if the key of ch is blocked, and its bucket has a cached denial of another
// cost. That denial is repeated if ch has to wait at least as long. Otherwise the bucket is skipped, which leaves the
// wait of the block.
func (c *bucketCache) answerBlocked(ch *limit.Charge, charges []limit.Charge, r *limit.Result) bool {
	if _, hasBegun := c.block(ch, charges); !hasBegun || ch.Shadow || !isCacheable(ch) {
		return false
	}
	k := c.find(ch.Key)
	now := c.now()
	if k == nil || k.result.Allowed || now >= k.until || !k.hasLimitsOf(ch) {
		return false
	}
	l := k.limits[k.result.Limit]
	if k.need <= ch.Need() || l.CountsRequests || l.Algorithm == limit.FixedWindow && k.result.Remaining < ch.Need() {
		*r = k.result
		k.countDown(r, now)
	} else {
		*r = c.skip(ch)
	}
	return true
}

// mayStartBlock tells whether the bucket of ch has block_for, and its block is not known to have begun.
func (c *bucketCache) mayStartBlock(ch *limit.Charge, charges []limit.Charge) bool {
	exists, hasBegun := c.block(ch, charges)
	return exists && !hasBegun
}

// block tells whether the bucket of ch has block_for, and whether its block is known to have begun. A bucket and its
// block have the same hash slot, and so the same cache.
func (c *bucketCache) block(ch *limit.Charge, charges []limit.Charge) (exists, hasBegun bool) {
	i := slices.IndexFunc(charges, func(other limit.Charge) bool {
		key, isBlock := strings.CutSuffix(other.Key, stored.BlockSuffix)
		return isBlock && key == ch.Key
	})
	return i >= 0, i >= 0 && c.repeatDenial(&charges[i], new(limit.Result))
}

// emptyFor returns how long a bucket has no room according to the last reply of Redis, however old that is. The time is
// not positive if the bucket may have room.
func (c *bucketCache) emptyFor(key string) time.Duration {
	s, hash := c.lastSeen(key)
	if s.emptyKey.Load() != hash {
		return 0
	}
	return time.Duration(s.emptyUntil.Load()) - c.now()
}

// skip returns the result of a bucket that is not asked.
func (c *bucketCache) skip(ch *limit.Charge) limit.Result {
	s, _ := c.lastSeen(ch.Key)
	k := s.room.Load()
	isRecent := k != nil && k.key == ch.Key && c.counts(k.asked) && c.now() < k.until
	if isRecent && k.hasLimitsOf(ch) && fits(ch, &k.result) {
		return k.result
	}
	return limit.Result{Allowed: true, Skipped: true, Unread: true}
}

// fits tells whether r leaves room for a request like that of ch.
func fits(ch *limit.Charge, r *limit.Result) bool {
	return r.Remaining >= max(ch.Demand(r.Limit).Need, 1)
}

// noteEmpty remembers how long at least the bucket of ch has no room, or forgets that if r shows room.
func (c *bucketCache) noteEmpty(ch *limit.Charge, r *limit.Result, asked time.Duration) {
	if ch.IsSlot() { // A request can end at any moment.
		return
	}
	switch s, hash := c.lastSeen(ch.Key); {
	case !r.Allowed || !fits(ch, r):
		s.emptyUntil.Store(int64(asked + r.ResetAfter))
		s.emptyKey.Store(hash)
	case s.emptyKey.Load() == hash:
		s.emptyKey.Store(0)
	}
}

// noteRoom remembers the numbers of a bucket that had room for a denied request, and was not charged.
func (c *bucketCache) noteRoom(ch *limit.Charge, r limit.Result, asked time.Duration) {
	if !r.Allowed || !isFreeIfDenied(ch) || charging.IsReservation(ch) {
		return
	}
	r.Skipped, r.Ahead = true, 0
	s, _ := c.lastSeen(ch.Key)
	s.room.Store(&knownBucket{
		key: ch.Key, limits: ch.Limits, endpoint: ch.Endpoint, asked: asked, until: asked + denialLife, result: r,
	})
}

// NoteRoom tells the cache that another store has just denied the request of ch. R is the result of ch without its
// charge, which is given back.
func (s *Store) NoteRoom(ch *limit.Charge, r limit.Result) {
	if s.cache.size > 0 {
		s.cache.noteRoom(ch, r, s.cache.now())
	}
}
