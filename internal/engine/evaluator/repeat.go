package evaluator

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/honestlimit/ratelimit/internal/engine/receipt"
	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/pkg/limit"
)

// A release that waits in a replica without Redis keeps its client out of the other replicas too. Redis can get a
// release any number of times, so the proxy is asked to send such an end again. A usage report or a refund would count
// twice, so an end that has one is not repeated.
//
// The slot of a fallback limiter is in no Redis. Its end is repeated only until it has freed a slot in some replica,
// because it would otherwise free one in each.

const (
	// repeatsFor is longer than Envoy repeats a call.
	repeatsFor = 10 * time.Second
	// repeatsPerGeneration bounds the memory. An end is remembered until at least that many others have followed it.
	// Within Envoy's default timeout of 250 ms, which covers all attempts, that takes 40,000 ends per second.
	repeatsPerGeneration = 10_000
)

// releaseID names the end of a request by its slot in the first bucket.
type releaseID struct {
	key  string
	slot int64
}

// onlyReleases returns the ID of a call with a receipt that releases slots and does nothing else, or false.
func (e *Evaluation) onlyReleases() (releaseID, bool) {
	all := e.transactions.all
	if !e.hasReceipt || len(all) == 0 || slices.ContainsFunc(all, func(tx *transaction) bool {
		return !tx.release.isSet() || tx.request.isSet() || tx.report.isSet() || tx.refund.isSet()
	}) {
		return releaseID{}, false
	}
	return releaseID{all[0].Slots.Key, all[0].release.slot}, true
}

// hasFreedItsSlot tells whether an end has freed a slot of the fallback limiter, and has none to free in Redis.
func (e *Evaluation) hasFreedItsSlot() bool {
	mayBeInRedis := func(tx *transaction) bool { return tx.release.holder != receipt.FallbackLimiter }
	isFreed := func(tx *transaction) bool {
		return tx.slots != nil && !tx.slots.Unsure && tx.slots.Endpoint.FailMode == limit.FailOpen
	}
	return !slices.ContainsFunc(e.transactions.all, mayBeInRedis) && slices.ContainsFunc(e.transactions.all, isFreed)
}

// lacksRedis tells whether another replica may do better. It would not under overload.
func lacksRedis(c failure.Cause) bool {
	return c != failure.CauseNone && c != failure.CauseCanceled && !c.IsOverload()
}

// Repeats has the ends that this replica has asked to be repeated. A proxy can send one here again, where it must not
// free a second slot of the fallback limiter. It is safe for concurrent use, and its zero value is usable.
type Repeats struct {
	isUsed atomic.Bool

	mu             sync.Mutex
	current, older map[releaseID]bool // two generations
	last           time.Time          // when an end was added
}

// add forgets the older generation if the current one is full.
func (r *Repeats) add(id releaseID) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.current == nil || len(r.current) == repeatsPerGeneration {
		r.current, r.older = map[releaseID]bool{}, r.current
	}
	r.current[id], r.last = true, time.Now()
	r.isUsed.Store(true)
}

func (r *Repeats) has(id releaseID) bool {
	if !r.isUsed.Load() {
		return false
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if time.Since(r.last) > repeatsFor {
		r.current, r.older = nil, nil
		r.isUsed.Store(false)
	}
	return r.current[id] || r.older[id]
}
