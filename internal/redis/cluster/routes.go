package cluster

import (
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/honestlimit/ratelimit/internal/redis/redisstore"
	"github.com/honestlimit/ratelimit/pkg/limit"
)

// Slots is the number of slots that the keys of a Cluster are spread over.
const Slots = 16384

// crcs are the CRC-16/XMODEM remainders of single bytes (polynomial 0x1021).
var crcs = func() (table [256]uint16) {
	for i := range table {
		crc := uint16(i) << 8
		for range 8 {
			carry := crc&0x8000 != 0
			crc <<= 1
			if carry {
				crc ^= 0x1021
			}
		}
		table[i] = crc
	}
	return table
}()

// Slot returns the slot of a key: the CRC-16 of its hash tag, or of the whole key if it has none, modulo Slots. See
// "Key distribution model" and "Hash tags" in the documentation of Redis Cluster.
func Slot(key string) uint16 {
	tagged := hashTag(key)
	crc := uint16(0)
	for i := range len(tagged) {
		crc = crc<<8 ^ crcs[byte(crc>>8)^tagged[i]]
	}
	return crc % Slots
}

// hashTag returns what is between the first { and the first } after it. If that is nothing, it returns the whole key.
func hashTag(key string) string {
	_, rest, found := strings.Cut(key, "{")
	if !found {
		return key
	}
	tag, _, found := strings.Cut(rest, "}")
	if !found || tag == "" {
		return key
	}
	return tag
}

// commonSlot returns the slot of all charges, or false if they have several.
func commonSlot(charges []limit.Charge) (slot uint16, common bool) {
	slot = Slot(charges[0].Key)
	for i := range charges[1:] {
		if Slot(charges[i+1].Key) != slot {
			return 0, false
		}
	}
	return slot, true
}

// slotSet is a set of slots.
type slotSet [Slots / 64]atomic.Uint64

func (s *slotSet) add(slot uint16)      { s[slot/64].Or(1 << (slot % 64)) }
func (s *slotSet) has(slot uint16) bool { return s[slot/64].Load()&(1<<(slot%64)) != 0 }

func (s *slotSet) clear() {
	for i := range s {
		s[i].Store(0)
	}
}

// routes say which shard decides the keys of each slot. They never change; a new topology gets new ones.
type routes struct {
	owners [Slots]uint16 // 1 + index into shards; 0 for a slot without an owner
	shards []*shard
	counts []int             // the slots of each shard
	named  map[string]*shard // by every address that nodes use for them, after NAT

	unnamed unnamedShards
}

// owner returns the shard of a slot, nil if there is none.
func (r *routes) owner(slot uint16) *shard {
	i := r.owners[slot]
	if i == 0 {
		return nil
	}
	return r.shards[i-1]
}

// storeOf returns the store of the shard that owns a bucket, nil if there is none.
func (r *routes) storeOf(key string) *redisstore.Store {
	if sh := r.owner(Slot(key)); sh != nil {
		return sh.store
	}
	return nil
}

// at returns the shard that nodes call by the address, nil if there is none.
func (r *routes) at(address string) *shard {
	if r == nil {
		return nil
	}
	return r.named[address]
}

// firstSlot returns the lowest slot of a shard, 0 if it has none.
func (r *routes) firstSlot(sh *shard) uint16 {
	return uint16(max(0, slices.Index(r.owners[:], 1+uint16(slices.Index(r.shards, sh)))))
}

// spare counts the shards that own no slot.
func (r *routes) spare() (n int) {
	for _, owned := range r.counts {
		if owned == 0 {
			n++
		}
	}
	return n
}

// with returns routes that know one shard more, which owns no slot.
func (r *routes) with(sh *shard) *routes {
	next := *r
	next.shards = append(slices.Clone(r.shards), sh)
	next.counts = append(slices.Clone(r.counts), 0)
	next.named = maps.Clone(r.named)
	next.named[sh.address] = sh
	return &next
}

// newRoutes makes the routes of a topology. A shard whose address stays the same goes on, with its connections and its
// breaker. The caller holds s.mu.
func (s *Store) newRoutes(t *topology, before *routes) *routes {
	next := &routes{named: map[string]*shard{}}
	slots := map[string]int{}
	for _, run := range t.runs() {
		slots[run[0].id] += len(run)
	}
	index := map[string]uint16{}
	add := func(n node) {
		address := s.cfg.reachedAt(n.address)
		i := slices.IndexFunc(next.shards, func(sh *shard) bool { return sh.address == address })
		if i < 0 {
			sh := s.keepOrOpen(address, slots[n.ID] > 0, before)
			if sh == nil {
				return
			}
			i = len(next.shards)
			next.shards, next.counts = append(next.shards, sh), append(next.counts, 0)
		}
		next.counts[i] += slots[n.ID]
		index[n.ID] = 1 + uint16(i)
		for _, name := range append(n.names, n.address) {
			next.named[s.cfg.reachedAt(name)] = next.shards[i]
		}
	}
	ids := slices.Sorted(maps.Keys(t.nodes))
	for _, id := range ids {
		if slots[id] > 0 && t.needsShard(t.nodes[id], true) {
			add(t.nodes[id])
		}
	}
	for _, id := range ids {
		if slots[id] == 0 && t.needsShard(t.nodes[id], false) && next.spare() < maxSpare {
			add(t.nodes[id])
		}
	}
	for first, run := range t.runs() {
		shard := index[run[0].id]
		for i := range run {
			next.owners[first+i] = shard
		}
	}
	for i, sh := range before.shards {
		isNew := before.counts[i] == 0 && time.Since(sh.opened) < spareTime
		if isNew && !slices.Contains(next.shards, sh) && next.named[sh.address] == nil && next.spare() < maxSpare {
			next = next.with(sh)
		}
	}
	next.unnamed = s.findUnnamed(t, next)
	return next
}

// keepOrOpen returns the shard that is at the address already, or a new one; nil if too many are open. A node that was
// still a replica when its shard was opened gets a new shard when it becomes an owner: what the breaker and the pauses
// between connections have learnt from the replica does not apply any more.
func (s *Store) keepOrOpen(address string, ownsSlot bool, before *routes) *shard {
	i := slices.IndexFunc(before.shards, func(sh *shard) bool { return sh.address == address })
	if i < 0 {
		return s.openShard(address)
	}
	sh := before.shards[i]
	wasReplica := before.counts[i] == 0 && !sh.works()
	if ownsSlot && wasReplica {
		return s.openShard(address)
	}
	return sh
}
