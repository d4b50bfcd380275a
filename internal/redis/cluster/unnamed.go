package cluster

import (
	"net"
	"slices"
	"strconv"
	"strings"

	"github.com/honestlimit/ratelimit/pkg/failure"
)

// With "cluster-preferred-endpoint-type hostname", a redirection to a node without a hostname names only its port, as
// in "ASK 93 ?:6379". This file finds that node in the topology.

// unknownHost begins the address of such a redirection.
const unknownHost = "?:"

// unnamedShards are the shards that a redirection to unknownHost can mean.
type unnamedShards struct {
	byPort    map[string][]*shard // by the port that they announce
	importing map[uint16]*shard   // by the slot that is moving to them
}

// findUnnamed returns the shards of r whose nodes have no hostname.
func (s *Store) findUnnamed(t *topology, r *routes) unnamedShards {
	found := unnamedShards{byPort: map[string][]*shard{}, importing: map[uint16]*shard{}}
	shardOf := func(n node) *shard { return r.at(s.cfg.reachedAt(n.address)) }
	for _, n := range t.nodes {
		if _, port, err := net.SplitHostPort(n.Address); err == nil && n.Hostname == "" && shardOf(n) != nil {
			found.byPort[port] = append(found.byPort[port], shardOf(n))
		}
		for _, entry := range n.Migrating { // The source lists [93->-target], and the target [93-<-source].
			number, other, _ := strings.Cut(strings.Trim(entry, "[]"), "-")
			target := n
			if id, isSource := strings.CutPrefix(other, ">-"); isSource {
				target = t.nodes[id]
			}
			if slot, err := strconv.ParseUint(number, 10, 16); err == nil {
				found.importing[uint16(slot)] = shardOf(target)
			}
		}
	}
	for _, shards := range found.byPort {
		slices.SortFunc(shards, func(a, b *shard) int { return strings.Compare(a.address, b.address) })
	}
	return found
}

// next returns the shard to try after from, or nil if there is none. If the topology does not show the migration yet,
// the shards with that port are tried in turn. That is safe, because a wrong one only redirects the call again.
func (u unnamedShards) next(from *shard, slot uint16, port string) *shard {
	shards := u.byPort[port]
	if target := u.importing[slot]; target != from && slices.Contains(shards, target) {
		return target
	}
	after := slices.Index(shards, from) + 1
	for i := range shards {
		if sh := shards[(after+i)%len(shards)]; sh != from && sh.breaker.State() == failure.Closed {
			return sh
		}
	}
	return nil
}
