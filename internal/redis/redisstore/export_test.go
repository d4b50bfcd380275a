package redisstore

import (
	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/pkg/limit"
)

// What tests of the package's own parts need.
var (
	ErrLoad    = errLoad
	ErrReplica = errReplica
)

// NewBackoff, and what is done to a back-off.
var (
	NewBackoff = newBackoff
	Failed     = (*backoff).failed
	Connected  = (*backoff).connected
	Lost       = (*backoff).lost
	Wait       = (*backoff).wait
)

// Reserve is what Wait waits for.
func (b *backoff) Reserve(address string) (delay int64) {
	d, _ := b.reserve(address)
	return int64(d)
}

// BucketCache is the cache without a store around it.
type BucketCache = bucketCache

// NewBucketCache returns a cache that passes to giveBack what was charged in advance and not used.
func NewBucketCache(size int, giveBack func(unused limit.Charge)) *BucketCache {
	return newBucketCache(size, func(refunds []*failure.Call) {
		for _, c := range refunds {
			giveBack(c.Charges[0])
		}
	})
}

// CacheWithoutCollisions is for tests of several keys, which otherwise share a place now and then.
var CacheWithoutCollisions = cacheWithoutCollisions

// Cache returns the cache of a store.
func (s *Store) Cache() *BucketCache { return s.cache }

// What is done to a cache.
var (
	Question  = (*bucketCache).now
	Answer    = (*bucketCache).answer
	Pay       = (*bucketCache).pay
	PutBack   = (*bucketCache).putBack
	Ahead     = (*bucketCache).ahead
	Learn     = (*bucketCache).learn
	ForgetAll = (*bucketCache).forgetAll
)

// The bounds of a cache.
const (
	DenialLife      = denialLife
	BucketCacheSize = bucketCacheSize
)

// SetBounds makes the queue and the batches of a store small.
func (c *Config) SetBounds(queueSize, maxBatch int) { c.queueSize, c.maxBatch = queueSize, maxBatch }
