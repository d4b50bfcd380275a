// Package suffix lists what is appended to the key of a bucket to name another bucket that belongs to it. The keys
// share a slot in a Redis Cluster.
package suffix

// These keys are stored in Redis, so they never change.
const (
	// Slots has the concurrency slots of a policy with running.
	Slots = ":running"
	// Block has the one token of block_for.
	Block = ":block"
	// Reserved has the estimates of running requests.
	Reserved = ":reserved"
	// Demand has what the RLQS clients of each service replica ask for.
	Demand = ":demand"
)

// These keys never reach Redis.
const (
	// Estimates counts the running requests with an estimate in the fallback limiter, and Credits the ends for which it
	// has counted no request. Both end in Slots, so that eviction treats them as concurrency limits.
	Estimates = ":estimates" + Slots
	Credits   = ":credits" + Slots
	// Rate counts requests per second in the fallback limiter, in place of slots that no call would release.
	Rate = ":rate"
	// Denied stands for a denylist in a call to a custom decider.
	Denied = ":denied"
)
