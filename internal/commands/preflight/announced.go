package preflight

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/honestlimit/ratelimit/internal/redis/cluster"
	"github.com/honestlimit/ratelimit/internal/redis/redisconn"
)

// announcedAddress returns where the service looks for a node of a Cluster, or "". Like the service, it prefers what
// the other nodes report, because a node may not know its own address.
func (d *deployment) announcedAddress(n *server) string {
	id := n.self().ID
	for _, other := range up(d.nodes) {
		for _, p := range other.peers {
			if other != n && p.ID == id {
				return p.Address
			}
		}
	}
	return n.ownAddress
}

// askAtOwnAddresses asks each listed node of a Cluster again at the address that it announces, because a load balancer
// or a name can lead each connection to another node. A node keeps its listed address if it does not answer at the
// other, or if both stand for the same single IP address and port.
func (s *survey) askAtOwnAddresses(ctx context.Context, listed []*server) (nodes, aliases []*server) {
	var addresses []string
	for _, n := range up(listed) {
		if n.ownAddress != "" && n.ownAddress != n.address {
			addresses = append(addresses, n.ownAddress)
		}
	}
	direct := up(s.find(ctx, nil, addresses, s.askNode))
	for _, n := range listed {
		i := slices.IndexFunc(direct, func(d *server) bool { return d.address == n.ownAddress && d.self().ID == n.self().ID })
		if i < 0 || direct[i].id == s.locate(ctx, n.address).id {
			nodes = append(nodes, n)
			continue
		}
		if nodes = append(nodes, direct[i]); direct[i].id != n.id {
			aliases = append(aliases, n)
		}
	}
	return nodes, aliases
}

// askSentinels asks the Sentinels in --redis, and those that they announce. The answers at a name with several IP
// addresses can come from several Sentinels, so they do not replace those at an announced address.
func (s *survey) askSentinels(ctx context.Context) []*server {
	all := s.find(ctx, nil, s.url.Addresses, s.askSentinel)
	var accepting []string
	for _, w := range up(all) {
		if w.myID != "" { // Without it, splitAliases could not merge the two.
			w.id, accepting = s.locate(ctx, w.address).id, append(accepting, w.loggedInAt)
		}
	}
	for range 2 { // The first answer names all Sentinels, unless some of them are ill.
		all = s.find(ctx, all, announced(all, (*server).otherSentinels), s.askSentinel)
	}
	return slices.DeleteFunc(all, func(w *server) bool { // Its certificate may be only for the name.
		return w.err != "" && !w.isListed && slices.Contains(accepting, w.id)
	})
}

// tryAnnounced connects to each master of a Cluster that has answered at another address than it announces. The
// service uses the addresses in --redis only to find the masters.
func (s *survey) tryAnnounced(ctx context.Context, d *deployment) {
	each(d.masters(), func(n *server) {
		address, slots := d.announcedAddress(n), n.self().Slots
		if address == "" || address == n.address || len(slots) == 0 {
			return
		}
		n.announced = s.locate(ctx, address)
		c := s.connect(ctx, n.announced)
		if c == nil {
			return
		}
		defer c.close()
		if _, err := c.service.do(ctx, "EVALSHA", s.sha, 1, s.keyIn(slots[0])); isMoved(err) {
			n.announced.err = "leads to another node than the master that announces it"
		}
	})
}

// keyIn returns a key with one of these slots.
func (s *survey) keyIn(slots redisconn.SlotRange) string {
	for i := 0; ; i++ {
		key := fmt.Sprint(s.bucket, i)
		if slot := cluster.Slot(key); slots.First <= slot && slot <= slots.Last {
			return key
		}
	}
}

// endpoints returns all servers, and the announced addresses at which a master has failed.
func (d *deployment) endpoints() []*server {
	all := d.servers()
	for _, n := range d.nodes {
		if n.announced != nil && n.announced.err != "" {
			all = append(all, n.announced)
		}
	}
	return all
}

// plainAddress matches what is safe in a command. A server can announce any text.
var plainAddress = regexp.MustCompile(`^[\w.:\[\]-]+$`)

// natPairs returns the value of --redis-nat that maps each node's announced address to the one at which it has
// answered. It is empty unless s is the announced address of a Cluster's master.
func (d *deployment) natPairs(s *server) string {
	if !slices.ContainsFunc(d.nodes, func(n *server) bool { return n.announced == s }) {
		return ""
	}
	var pairs []string
	seen := map[string]bool{}
	for _, n := range up(d.nodes) {
		address := d.announcedAddress(n)
		if seen[address] {
			return "" // One address cannot lead to two nodes.
		}
		seen[address] = true
		if address != n.dialed && plainAddress.MatchString(address) && plainAddress.MatchString(n.dialed) {
			pairs = append(pairs, address+"="+n.dialed)
		}
	}
	return strings.Join(pairs, ",")
}
