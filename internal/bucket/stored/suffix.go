// This file lists what is appended to the key of a bucket to name another bucket that belongs to it. The keys share a
// slot in a Redis Cluster.

package stored

// These keys are stored in Redis, so they never change.
const (
	// SlotsSuffix has the concurrency slots of a policy with running.
	SlotsSuffix = ":running"
	// BlockSuffix has the one token of block_for.
	BlockSuffix = ":block"
	// ReservedSuffix has the estimates of running requests.
	ReservedSuffix = ":reserved"
	// DemandSuffix has what the RLQS clients of each service replica ask for.
	DemandSuffix = ":demand"
)

// These keys never reach Redis.
const (
	// EstimatesSuffix counts the running requests with an estimate in the fallback limiter, and CreditsSuffix the ends
	// for which it has counted no request. Both end in SlotsSuffix, so that eviction treats them as concurrency limits.
	EstimatesSuffix = ":estimates" + SlotsSuffix
	CreditsSuffix   = ":credits" + SlotsSuffix
	// RateSuffix counts requests per second in the fallback limiter, in place of slots that no call would release.
	RateSuffix = ":rate"
	// DeniedSuffix stands for a denylist in a call to a custom decider.
	DeniedSuffix = ":denied"
)
