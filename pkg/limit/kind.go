package limit

import "strings"

// Kind says what a bucket is for. Its algorithm does not tell: most kinds are sliding windows.
type Kind uint8

// The kinds.
const (
	// KindPlain has the limits of a policy, or any others that need no special treatment.
	KindPlain Kind = iota
	// KindBlock has the one token of block_for.
	KindBlock
	// KindReserved has the estimates of running requests: see Bucket.Reserve.
	KindReserved
	// KindPlaces counts the running requests with an estimate in the fallback limiter.
	KindPlaces
	// KindLooseSlots has concurrency slots in the fallback limiter: see Charge.Loosened.
	KindLooseSlots
)

// A suffix is appended to the key of a bucket to name another bucket that belongs to it. The keys share a slot in a
// Redis Cluster. These are stored in Redis, so they never change.
const (
	// SlotsSuffix has the concurrency slots of a policy with running.
	SlotsSuffix = ":running"
	// DemandSuffix has what the RLQS clients of each service replica ask for.
	DemandSuffix = ":demand"

	blockSuffix    = ":block"
	reservedSuffix = ":reserved"
)

// AsBlockFor returns b, which has the limit of block_for, as the block of the bucket with this key.
func (b Bucket) AsBlockFor(key string) Bucket {
	b.Key, b.Kind = key+blockSuffix, KindBlock
	return b
}

// IsBlockFor tells whether c checks or starts the block of the bucket of another charge.
func (c *Charge) IsBlockFor(other *Charge) bool {
	return c.Kind == KindBlock && strings.TrimSuffix(c.Key, blockSuffix) == other.Key
}
