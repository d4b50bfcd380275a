package preflight

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/dustin/go-humanize/english"

	"github.com/honestlimit/ratelimit/internal/redis/redisconn"
)

// busSilenceWarn is how long a ping on the Cluster bus may go unanswered. A healthy node answers in one round trip.
const busSilenceWarn = 3 * time.Second

var clusterChecks = []check{
	{
		id: "slots", setups: clusterOnly,
		remedy: "redis-cli --cluster check HOST:PORT, then redis-cli --cluster fix HOST:PORT. A new Cluster needs " +
			"redis-cli --cluster create",
		run: func(d *deployment, f *findings) {
			var served int
			for _, p := range d.peers() {
				for _, r := range p.Slots {
					if !p.Is("fail") {
						served += int(r.Last-r.First) + 1
					}
				}
			}
			if len(d.peers()) > 0 && served < redisconn.Slots {
				f.fail("", "%d of %d slots have no living master", redisconn.Slots-served, redisconn.Slots)
			}
			for _, n := range f.answered(d.nodes, "CLUSTER NODES", "CLUSTER INFO") {
				if state := n.clusterInfo["cluster_state"]; state != "ok" {
					f.fail(n.address, "cluster_state is %s: it rejects every decision (CLUSTERDOWN)", state)
				}
				f.pass("all %d have a master", redisconn.Slots)
			}
		},
	},
	{
		id: "views", setups: clusterOnly,
		remedy: "wait for a failover or a migration to end. Otherwise look for a network partition, or for nodes that were " +
			"left behind without slots (CLUSTER FORGET)",
		run: func(d *deployment, f *findings) {
			asked := f.answered(d.nodes, "CLUSTER NODES", "CLUSTER INFO")
			if n := len(tally(asked, (*server).slotOwners)); n > 1 {
				f.fail("", "the nodes have %d different opinions on who owns which slot", n)
			}
			if n := len(tally(asked, func(s *server) string { return s.clusterInfo["cluster_current_epoch"] })); n > 1 {
				f.warn("", "the nodes have %d different opinions on the epoch", n)
			}
			if n := len(tally(asked, func(s *server) string { return strconv.Itoa(len(s.peers)) })); n > 1 {
				f.warn("", "the nodes have %d different opinions on how many nodes there are", n)
			}
			if len(asked) > 0 {
				f.pass("%s agree", english.Plural(len(asked), "node", ""))
			}
		},
	},
	{
		id: "migration", setups: clusterOnly,
		remedy: "let the migration end. If nobody runs one: redis-cli --cluster fix, or CLUSTER SETSLOT n STABLE",
		run: func(d *deployment, f *findings) {
			for _, n := range f.answered(d.nodes, "CLUSTER NODES") {
				if migrating := n.self().Migrating; len(migrating) > 0 {
					slot, _, _ := strings.Cut(strings.TrimPrefix(migrating[0], "["), "-") // [93->-id] or [93-<-id]
					f.warn(n.address, "%s migrating, such as %s: decisions on them may take two round trips",
						english.Plural(len(migrating), "slot", ""), slot)
				}
				f.pass("no slot is migrating")
			}
		},
	},
	{
		id: "cluster-replicas", setups: clusterOnly,
		remedy: "redis-cli --cluster add-node NEW HOST:PORT --cluster-slave --cluster-master-id ID",
		run:    checkClusterReplicas,
	},
	{
		id: "node-timeout", setups: clusterOnly,
		remedy: "CONFIG SET cluster-node-timeout 3000 on every node, and the same in redis.conf. Decisions on the slots of " +
			"a dead master are made without Redis for that time and about a second more",
		run: func(d *deployment, f *findings) {
			for _, n := range f.answered(d.nodes, "CONFIG GET") {
				checkDetection(d, f, n.address, milliseconds(n.config, "cluster-node-timeout"))
			}
		},
	},
	{
		id: "coverage", setups: clusterOnly,
		remedy: "CONFIG SET cluster-require-full-coverage no on every node, and the same in redis.conf",
		run: func(d *deployment, f *findings) {
			replicated := true
			for _, g := range d.groups() {
				healthy, unknown := d.healthy(g.replicas)
				replicated = replicated && healthy+unknown > 0
			}
			for _, n := range f.answered(d.nodes, "CONFIG GET") {
				switch {
				case n.config["cluster-require-full-coverage"] != "yes":
					f.pass("no: the loss of one master stops only its own slots")
				case replicated:
					f.warn(n.address, "the loss of one master stops all others until its replica is promoted")
				default:
					f.fail(n.address, "the loss of one master stops all others, and one has no replica")
				}
			}
		},
	},
	{
		id: "master-hosts", setups: clusterOnly,
		remedy: "spread the masters over at least three machines. CLUSTER FAILOVER at a replica moves a master",
		run: func(d *deployment, f *findings) {
			groups, on := d.groups(), map[string]int{}
			noFailover := func(format string, args ...any) {
				if d.managed() {
					f.skip("", fmt.Sprintf(format, args...)+", unless a provider replaces it: "+byProvider)
					return
				}
				f.fail("", format, args...)
			}
			for _, g := range groups {
				if n := d.node(g.address); n != nil {
					on[n.machine]++
				}
			}
			if n := len(groups); n > 0 && n < 3 {
				noFailover("%s: after the loss of one there is no majority, and no failover", english.Plural(n, "master", ""))
			}
			for _, machine := range slices.Sorted(maps.Keys(on)) {
				switch lost := on[machine]; {
				case machine == thisMachine:
					f.warn("", "%s on this machine, which is fine for a trial only", english.Plural(lost, "master", ""))
				case len(groups)-lost < len(groups)/2+1:
					noFailover("the loss of machine %s takes %d of %d masters: without a majority there is no failover",
						machine, lost, len(groups))
				default:
					f.pass("the loss of any machine leaves a majority of the %d masters", len(groups))
				}
			}
		},
	},
}

func checkClusterReplicas(d *deployment, f *findings) {
	found := "every master has one that can take over"
	for _, g := range d.groups() {
		if len(f.answered(g.replicas, "CONFIG GET")) < len(up(g.replicas)) { // cluster-replica-no-failover is unknown.
			found = "every master has a connected replica"
		}
		healthy, unknown := d.healthy(d.successors(g))
		switch {
		case healthy > 0:
			f.pass("%s", found)
		case unknown > 0:
			f.skip(g.address, "not permitted: the health of "+english.Plural(unknown, "replica", "")+" is not known")
		case d.managed():
			r := f.warn(g.address, "has no healthy replica that can take over, of %d", len(g.replicas))
			r.Remedy = byProvider
		default:
			f.fail(g.address, "has no healthy replica that can take over, of %d: its slots are lost with it", len(g.replicas))
		}
	}
	checkBus(d, f)
}

// checkBus finds replicas that a master cannot reach on the Cluster bus, where it sends its vote. The state of the link
// does not show that: it is "connected" while a firewall drops the packets.
func checkBus(d *deployment, f *findings) {
	for _, m := range d.masters() {
		// The newest pong stands for the present, so that all times are of the master's clock.
		var newest time.Time
		for _, p := range m.peers {
			if p.PongReceived.After(newest) {
				newest = p.PongReceived
			}
		}
		for _, p := range m.peers {
			silent := !p.PingSent.IsZero() && newest.Sub(p.PingSent) > busSilenceWarn
			if !silent || p.Master == "" {
				continue
			}
			if replica := d.peer(p); replica != nil && replica.err == "" {
				r := f.warn(replica.address, "does not answer a master on the Cluster bus, and may not get the votes to take over")
				r.Remedy = "open its bus port to all other nodes, and check cluster-announce-bus-port. CLUSTER NODES " +
					"shows that port after the @"
			}
		}
	}
}

// byProvider is what to do where failovers do not depend on the nodes, or may not.
const byProvider = "ask the provider of this Redis what happens when a machine is lost. If you run it yourself, use " +
	"--admin-username"

// slotOwners returns who owns which slots, as the node sees it.
func (s *server) slotOwners() string {
	var owners []string
	for _, p := range s.peers {
		if len(p.Slots) > 0 {
			owners = append(owners, fmt.Sprint(p.ID, p.Slots))
		}
	}
	slices.Sort(owners)
	return strings.Join(owners, "\n")
}
