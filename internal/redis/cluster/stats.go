package cluster

import (
	"cmp"
	"slices"
	"sync/atomic"
	"time"

	"github.com/honestlimit/ratelimit/internal/redis/redisstore"
	"github.com/honestlimit/ratelimit/pkg/failure"
)

// counts are what is counted while requests pass.
type counts struct {
	crossSlot, refundsDone, refundsLost, reloads, reloadsFailed atomic.Uint64
	redirects                                                   [redisstore.ClusterDown + 1]atomic.Uint64 // by kind
}

// Stats are the numbers of a store, as /state on the admin port shows them.
type Stats struct {
	// Slots counts those that have an owner.
	Slots int `json:"slots_owned"`
	// Seen is when a node last told the topology, zero if none ever did. Epoch is the highest configuration epoch in it.
	Seen  time.Time `json:"seen,omitzero"`
	Epoch uint64    `json:"epoch"`
	// Reloads counts how often the topology was asked for, ReloadsFailed how often in vain.
	Reloads       uint64 `json:"reloads"`
	ReloadsFailed uint64 `json:"reloads_failed"`
	// CrossSlot counts calls whose buckets were in several slots.
	CrossSlot uint64        `json:"cross_slot_requests"`
	Refunds   RefundStats   `json:"refunds"`
	Redirects RedirectStats `json:"redirects"`
	// Shards are those that are open, ordered by address.
	Shards []ShardStats `json:"shards"`
	// Store is the sum over all shards. It has no address, and the newest error.
	Store redisstore.Stats `json:"-"`
}

// ShardStats are the numbers of one shard.
type ShardStats struct {
	Address string `json:"address"`
	// Slots is how many it owns.
	Slots   int              `json:"slots"`
	Breaker failure.Snapshot `json:"breaker"`
	Store   redisstore.Stats `json:"redis"`
}

// RefundStats count the refunds of calls whose buckets were in several slots.
type RefundStats struct {
	// Done were given back. Lost were not, as far as is known, so that a bucket admits too little until it has refilled.
	Done, Lost uint64
	// InFlight are under way now.
	InFlight int
}

// RedirectStats count the calls that a node did not execute, by its answer.
type RedirectStats struct{ Moved, Ask, TryAgain, ClusterDown uint64 }

// Stats returns the numbers as they stand.
func (s *Store) Stats() Stats {
	c := &s.counts
	out := Stats{
		Reloads: c.reloads.Load(), ReloadsFailed: c.reloadsFailed.Load(), CrossSlot: c.crossSlot.Load(),
		Refunds: RefundStats{
			Done: c.refundsDone.Load(), Lost: c.refundsLost.Load(), InFlight: int(s.refunding.Load()),
		},
		Redirects: RedirectStats{
			Moved: c.redirects[redisstore.Moved].Load(), Ask: c.redirects[redisstore.Ask].Load(),
			TryAgain: c.redirects[redisstore.TryAgain].Load(), ClusterDown: c.redirects[redisstore.ClusterDown].Load(),
		},
		Shards: []ShardStats{},
	}
	s.mu.Lock()
	out.Seen, out.Epoch, out.Store.Cache = s.topology.seen, s.topology.epoch, s.past
	out.Store.LastError = s.noTopology
	s.mu.Unlock()
	r := cmp.Or(s.routes.Load(), &routes{})
	out.Store.NeverConnected = len(r.shards) == 0
	for i, sh := range r.shards {
		one := ShardStats{
			Address: sh.address, Slots: r.counts[i], Breaker: sh.breaker.Snapshot(), Store: sh.store.Stats(),
		}
		out.Shards = append(out.Shards, one)
		out.Slots += one.Slots
		out.Store = sum(out.Store, one.Store)
	}
	slices.SortFunc(out.Shards, func(a, b ShardStats) int { return cmp.Compare(a.Address, b.Address) })
	return out
}

func sum(a, b redisstore.Stats) redisstore.Stats {
	a.Connections += b.Connections
	a.Connected += b.Connected
	a.Queued += b.Queued
	a.InFlight += b.InFlight
	a.Saturated = a.Saturated || b.Saturated
	a.Cache.Denied += b.Cache.Denied
	a.Cache.Admitted += b.Cache.Admitted
	if b.LastError.At.After(a.LastError.At) {
		a.LastError = b.LastError
	}
	return a
}
