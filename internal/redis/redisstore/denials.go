package redisstore

import (
	"hash/maphash"
	"slices"
	"sync/atomic"
	"time"

	"github.com/honestlimit/ratelimit/pkg/limit"
)

// One cached denial of an enforced limit answers a request whatever the other buckets hold, because Redis would charge
// none of them. Those buckets are skipped. They show the numbers that they had in a denial of the last second, or none.
//
// Redis is asked all the same if a bucket charges denied requests, or if its answer is likely to matter: a bucket that
// was last seen without room may call for a longer wait, or may have to start its block. So may a bucket that was last
// seen with another cost. That one is asked only outside a flood, or a client could reach Redis by varying its cost.
//
// A request with limit.Charge.NeedsResult is answered from the cache only if all of its buckets have a denial.

// floodGap is the longest pause within a flood. So a denied client that varies its cost reaches Redis at most ten more
// times per second, and not more often if it makes no pause.
const floodGap = 100 * time.Millisecond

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

// denyFromCache is DenyFromCache for the caches of the stores. If it returns false, the stores look at the parts of the
// request, and note it then.
func denyFromCache(charges []limit.Charge, results []limit.Result, cacheOf func(key string) *bucketCache) bool {
	found := repeatDenials(charges, results, cacheOf)
	if !found.isComplete && !found.skipOthers(charges, results, cacheOf) {
		return false
	}
	found.noteRequest(true)
	return true
}

// foundDenials is what the caches have for the buckets of a request.
type foundDenials struct {
	// cache is one that has a denial, or nil if none has.
	cache *bucketCache
	// longest has the longest wait among the denials that decide a request by themselves. It is nil if there is none.
	longest *knownBucket
	wait    time.Duration
	// isComplete is true if there is a denial, and no bucket lacks one.
	isComplete bool
}

// repeatDenials copies the cached denials into results, and marks the other buckets as skipped. A denial can leave the
// cache at any moment, so all further steps read it from results.
func repeatDenials(charges []limit.Charge, results []limit.Result, cacheOf func(string) *bucketCache) foundDenials {
	var found foundDenials
	lacksDenial := false
	for i := range charges {
		ch, r := &charges[i], &results[i]
		c := cacheOf(ch.Key)
		if c == nil {
			return foundDenials{}
		}
		if ch.IsEstimate && ch.Kind == limit.KindReserved {
			*r = limit.NothingReserved() // A denial beside reserved tokens is not cached.
			continue
		}
		k := c.findDenial(ch)
		if k == nil || k.need != ch.Need() || k.mustCharge(ch) {
			*r, lacksDenial = unread, true
			continue
		}
		*r = k.resultAt(c.now())
		if ch.Votes() && r.RetryAfter > found.wait {
			found.cache, found.longest, found.wait = c, k, r.RetryAfter
		} else if found.cache == nil {
			found.cache = c
		}
	}
	found.isComplete = found.cache != nil && !lacksDenial
	return found
}

// noteRequest records that a request has met these denials, and whether they have answered it.
func (f foundDenials) noteRequest(isAnswered bool) {
	if f.longest != nil {
		f.longest.lastUsed.Store(int64(f.cache.now()))
	}
	if isAnswered {
		f.cache.denied.Add(1)
	}
}

// isFlood tells whether the request closely follows another one that has met the longest denial, or Redis's reply.
func (f foundDenials) isFlood() bool {
	return f.cache.now()-time.Duration(f.longest.lastUsed.Load()) <= floodGap
}

// unread is the result of a skipped bucket of which no numbers are known.
var unread = limit.Result{Allowed: true, Skipped: true, Unread: true}

// skipOthers fills in the results that repeatDenials has marked as skipped. It returns false if Redis must be asked.
func (f foundDenials) skipOthers(
	charges []limit.Charge, results []limit.Result, cacheOf func(string) *bucketCache,
) bool {
	if f.longest == nil {
		return false
	}
	for i := range charges {
		ch, r := &charges[i], &results[i]
		c := cacheOf(ch.Key)
		if c == nil || ch.NeedsResult || !isFreeIfDenied(ch) {
			return false
		}
		block := blockOf(ch, charges)
		isBlocked := block >= 0 && !results[block].Allowed
		lacksRoom := !r.Allowed
		if r.Skipped {
			if !ch.Shadow && !f.isFlood() && c.mayLackRoom(ch, isBlocked) {
				return false
			}
			if isBlocked && c.repeatOtherCost(ch, r) {
				continue
			}
			emptyFor := c.emptyFor(ch.Key)
			if emptyFor > f.wait && !ch.Shadow {
				return false
			}
			*r, lacksRoom = c.skip(ch), emptyFor > 0
		}
		if mayStartBlock := lacksRoom && block >= 0 && !isBlocked; mayStartBlock {
			return false
		}
	}
	return true
}

// blockOf returns the index of the charge that checks the block of ch, or -1 if its policy has no block_for. A bucket
// and its block have the same hash slot, and so the same cache.
func blockOf(ch *limit.Charge, charges []limit.Charge) int {
	return slices.IndexFunc(charges, func(other limit.Charge) bool { return other.IsBlockFor(ch) })
}

// isFreeIfDenied tells whether ch is the check of a request, and charges nothing if the request is denied.
func isFreeIfDenied(ch *limit.Charge) bool {
	isCheck := ch.Op == limit.Spend || ch.Op == limit.Acquire
	return isCheck && (ch.Charging == limit.IfAdmitted || ch.Charging == limit.AfterResponse && ch.Cost == 0)
}

// findDenial returns the cached denial of the bucket of ch, for whatever cost, or nil if there is none.
func (c *bucketCache) findDenial(ch *limit.Charge) *knownBucket {
	if c.places.Load() == nil {
		return nil
	}
	k := c.find(ch.Key)
	if k == nil || k.result.Allowed || c.now() >= k.until || !isCacheable(ch) || !k.hasLimitsOf(ch) {
		return nil
	}
	return k
}

// mustCharge tells whether Redis has to count ch, although it would deny ch as it has before.
func (k *knownBucket) mustCharge(ch *limit.Charge) bool {
	if ch.Charging == limit.AfterResponse {
		return ch.Always() && ch.Cost != 0
	}
	// A fixed window with nothing left stays shut until it ends.
	isShut := len(k.limits) == 1 && k.limits[0].Algorithm == limit.FixedWindow && k.result.Remaining <= 0
	return ch.Always() && (ch.Cost != 0 || limit.CountsRequests(ch.Limits)) && !isShut
}

// repeatOtherCost fills r and returns true if the bucket of ch, whose key is blocked, has a cached denial of another
// cost. That denial is repeated if ch has to wait at least as long. Otherwise the bucket is skipped, which leaves the
// wait of the block.
func (c *bucketCache) repeatOtherCost(ch *limit.Charge, r *limit.Result) bool {
	k := c.findDenial(ch)
	if k == nil || ch.Shadow {
		return false
	}
	l := k.limits[k.result.Limit]
	if k.need <= ch.Need() || l.CountsRequests || l.Algorithm == limit.FixedWindow && k.result.Remaining < ch.Need() {
		*r = k.resultAt(c.now())
	} else {
		*r = c.skip(ch)
	}
	return true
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
	if k := c.findRoom(ch); k != nil && fits(ch, &k.result) {
		return k.result
	}
	return unread
}

// mayLackRoom tells whether the bucket of ch is blocked or was seen in the last second, and has not had room for so
// high a cost since it was last empty.
func (c *bucketCache) mayLackRoom(ch *limit.Charge, isBlocked bool) bool {
	switch k := c.findRoom(ch); {
	case k != nil && k.need < ch.Need():
		return true
	case k != nil && c.emptyFor(ch.Key) <= 0:
		return false
	default:
		return isBlocked || c.findDenial(ch) != nil
	}
}

// findRoom returns what noteRoom has remembered of the bucket of ch in the last second, or nil.
func (c *bucketCache) findRoom(ch *limit.Charge) *knownBucket {
	s, _ := c.lastSeen(ch.Key)
	k := s.room.Load()
	if k == nil || k.key != ch.Key || !c.counts(k.asked) || c.now() >= k.until || !k.hasLimitsOf(ch) {
		return nil
	}
	return k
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
	if !r.Allowed || !isFreeIfDenied(ch) || ch.Kind == limit.KindReserved {
		return
	}
	r.Skipped, r.Ahead = true, 0
	s, _ := c.lastSeen(ch.Key)
	s.room.Store(&knownBucket{
		key: ch.Key, limits: ch.Limits, endpoint: ch.Endpoint, asked: asked, until: asked + denialLife,
		need: ch.Need(), result: r,
	})
}

// NoteRoom tells the cache that another store has just denied the request of ch. R is the result of ch without its
// charge, which is given back.
func (s *Store) NoteRoom(ch *limit.Charge, r limit.Result) {
	if s.cache.size > 0 {
		s.cache.noteRoom(ch, r, s.cache.now())
	}
}
