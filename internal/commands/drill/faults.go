package drill

import (
	"strings"
	"time"

	"github.com/honestlimit/ratelimit/internal/commands/lab"
	"github.com/honestlimit/ratelimit/internal/redis/redisconn"
)

// Topology is a set of Redis servers: one server, a master with two replicas and three Sentinels, or three masters with
// a replica each.
type Topology = redisconn.Topology

// The topologies.
const (
	Standalone = redisconn.Standalone
	Sentinel   = redisconn.Sentinel
	Cluster    = redisconn.Cluster
)

// Topologies are all of them.
var Topologies = []Topology{Standalone, Sentinel, Cluster}

// Outcome is what must come of a fault.
type Outcome uint8

// The outcomes.
const (
	// Unnoticed: Redis decides throughout.
	Unnoticed Outcome = 1 + iota
	// Outage: no other node becomes master, and Redis decides again once the fault is mended.
	Outage
	// Failover: another node becomes master, and decides once that is announced. A single server has an Outage instead.
	Failover
	// FailoverUnseen: another node becomes master, but the service cannot reach it until the fault is mended.
	FailoverUnseen
)

// Fault is one way to break Redis.
type Fault struct {
	// Name selects it; with the topology it is unique.
	Name string
	// Title names it in tables, Does says in a sentence what is done.
	Title, Does string
	// Command is the category and the variant under which `ratelimit drill` plays it; empty if it does not.
	Command string
	On      []Topology
	Outcome Outcome

	// emptied means that a master that nobody replaces comes back without data.
	emptied bool
	// splitBrain is how long the old master may go on admitting what its successor does not learn.
	splitBrain time.Duration
	// minReplicas is min-replicas-to-write; 0 is that of deploy/redis.
	minReplicas int
	steps       []step
}

// Drill is a fault on one topology.
type Drill struct {
	Fault
	On Topology
	// Category and Variant are what its report calls it.
	Category, Variant string
}

// Categories are those of the command line, in order.
var Categories = []string{"master-exit", "master-crash", "partition", "replica-lag", "sentinel-loss", "cluster"}

// Commands returns the drills of the command line: those of a category together, its default first.
func Commands() []Drill {
	var list []Drill
	for _, category := range Categories {
		for _, f := range Faults {
			if name, variant, _ := strings.Cut(f.Command, "/"); name == category {
				on := Sentinel
				if category == Cluster.String() {
					on = Cluster
				}
				list = append(list, Drill{Fault: f, On: on, Category: category, Variant: variant})
			}
		}
	}
	return list
}

// outcome is that of the fault on this topology.
func (d Drill) outcome() Outcome {
	if d.Outcome == Failover && d.On == Standalone {
		return Outage
	}
	return d.Outcome
}

// The nodes that faults happen to. redis-0 is the master at first, in a Cluster that of the buckets that are asked for.
// Node i of both kinds is thought to share a machine.
const (
	master    = "redis-0"
	sentinel0 = "sentinel-0"
	sentinel1 = "sentinel-1"
	sentinel2 = "sentinel-2"
	// replicas and replica stand for all replicas of redis-0, and for the last of them.
	replicas = "its replicas"
	replica  = "a replica"
)

// minReplicasMaxLag is that of deploy/redis/redis.conf. Redis checks it once a second.
const minReplicasMaxLag = 3 * time.Second

// Faults are all that there are, in the order of the tables.
var Faults = []Fault{
	{
		Name: "stall", Title: "Redis stalls for 100 ms", On: Topologies, Outcome: Outage,
		Does:  "The master's process is stopped for 100 ms: a fork, a slow command, a noisy neighbour.",
		steps: []step{inject(freeze(master)), wait(100 * time.Millisecond), mend(thaw(master))},
	},
	{
		Name: "kill", Title: "Redis is killed", On: Topologies, Outcome: Failover,
		Does: "The master's process is killed, and started again later.", Command: "cluster/kill", emptied: true,
		steps: []step{inject(kill(master)), untilReplaced, mend(start(master))},
	},
	{
		Name: "freeze", Title: "Redis hangs", On: Topologies, Outcome: Failover,
		Does:    "The master's process is stopped: connections stay open, and nobody answers.",
		Command: "cluster/freeze",
		steps:   []step{inject(freeze(master)), untilReplaced, mend(thaw(master))},
	},
	{
		Name: "stop", Title: "Redis is told to stop", On: Topologies, Outcome: Failover,
		Does: "The master ends in order, and is started again later.", Command: "master-exit/stop", emptied: true,
		steps: []step{inject(stop(master)), untilReplaced, mend(start(master))},
	},
	{
		Name: "reboot", Title: "Redis restarts at once, empty", On: Topologies, Outcome: Outage, emptied: true,
		Does: "The master's process is killed and started again at once. Nothing is kept; its replicas copy that.",
		steps: []step{
			inject(kill(master)), worsen(start(master)), until("the master serves again", servesSlots),
			mend(note("the master serves again")),
		},
	},
	{
		Name: "machine", Title: "the master's machine is lost", On: []Topology{Sentinel}, Outcome: Failover,
		Does: "The master and the Sentinel on its machine are killed at once.", Command: "master-crash/kill",
		steps: []step{inject(kill(master, sentinel0)), untilReplaced, mend(start(master, sentinel0))},
	},
	{
		Name: "machine-freeze", Title: "the master's machine hangs", On: []Topology{Sentinel}, Outcome: Failover,
		Does:    "The master and the Sentinel on its machine are stopped at once: connections stay open, nobody answers.",
		Command: "master-crash/freeze",
		steps:   []step{inject(freeze(master, sentinel0)), untilReplaced, mend(thaw(master, sentinel0))},
	},
	{
		Name: "blackhole", Title: "the network swallows everything", On: Topologies, Outcome: Failover,
		Does:  "The master is cut off from everybody, the service too: nothing arrives, and nothing is refused.",
		steps: []step{inject(cutOff(master)), untilReplaced, mend(heal)},
	},
	{
		Name: "machine-cut", Title: "the master's machine is cut off", On: []Topology{Sentinel}, Outcome: Failover,
		Does:    "The master and the Sentinel on its machine are cut off from everybody else, the service too.",
		Command: "partition/master",
		steps: []step{
			inject(cutOff(master, sentinel0)), refusesWrites, untilReplaced, startsNoFailover(sentinel0), mend(heal),
		},
	},
	{
		Name: "service-cut", Title: "the service is left with the old master", On: []Topology{Sentinel},
		Does:    "The service is cut off with the master and one Sentinel; the others fail over without it.",
		Outcome: FailoverUnseen, Command: "partition/service",
		splitBrain: minReplicasMaxLag + time.Second,
		steps: []step{
			inject(cutOff(master, sentinel0, lab.Clients)), refusesWrites, untilReplaced, startsNoFailover(sentinel0),
			mend(heal),
		},
	},
	{
		Name: "minority-cut", Title: "a replica's machine is cut off", On: []Topology{Sentinel}, Outcome: Unnoticed,
		Does:    "A replica and the Sentinel on its machine are cut off: a minority, which must not fail over.",
		Command: "partition/minority",
		steps: []step{
			inject(cutOff("redis-2", sentinel2)), longEnough, startsNoFailover(sentinel2),
			quorum("CKQUORUM fails for the minority alone", sentinel0, sentinel1), mend(heal),
		},
	},
	{
		Name: "slower", Title: "answers take 5 to 10 ms longer", On: Topologies, Outcome: Unnoticed,
		Does:  "What the master answers is held back by 5 to 10 ms: less than the budget.",
		steps: []step{inject(delay(master, 5*time.Millisecond)), lasting, mend(delay(master, 0))},
	},
	{
		Name: "slow", Title: "answers take 30 to 60 ms longer", On: Topologies, Outcome: Outage,
		Does:  "What the master answers is held back by 30 to 60 ms: more than the budget, too little for a failover.",
		steps: []step{inject(delay(master, 30*time.Millisecond)), lasting, mend(delay(master, 0))},
	},
	{
		Name: "flush", Title: "the script is flushed", On: Topologies, Outcome: Unnoticed,
		Does:  "`SCRIPT FLUSH` on the master.",
		steps: []step{inject(tell(master, "SCRIPT FLUSH"))},
	},
	{
		Name: "oom", Title: "Redis is out of memory", On: Topologies, Outcome: Outage,
		Does: "`maxmemory` is below what is used, and `maxmemory-policy` is `noeviction`: every write is refused (OOM).",
		steps: []step{
			inject(tell(master, "CONFIG SET maxmemory 1 maxmemory-policy noeviction")), lasting,
			mend(tell(master, "CONFIG SET maxmemory 512mb maxmemory-policy volatile-ttl")),
		},
	},
	{
		Name: "password", Title: "the password is wrong", On: Topologies, Outcome: Outage,
		Does:  "The ACL user of the service gets another password, and its connections are closed.",
		steps: []step{inject(wrongPassword), lasting, mend(rightPassword)},
	},
	{
		Name: "readonly", Title: "somebody demotes the master", On: []Topology{Standalone},
		Does:    "`REPLICAOF` on the master, of a server that does not exist: it answers READONLY.",
		Outcome: Outage,
		steps:   []step{inject(tell(master, "REPLICAOF 127.0.0.1 1")), lasting, mend(tell(master, "REPLICAOF NO ONE"))},
	},
	{
		Name: "readonly", Title: "somebody demotes the master", On: []Topology{Sentinel},
		Does: "The same under Sentinels, which replace it.", Outcome: Failover,
		steps: []step{inject(tell(master, "REPLICAOF 127.0.0.1 1")), untilReplaced},
	},
	{
		Name: "noreplicas", Title: "too few replicas (`min-replicas-to-write`)", On: []Topology{Sentinel, Cluster},
		Does:    "All replicas of the master freeze. Once it misses them it answers NOREPLICAS; the fault counts from there.",
		Outcome: Outage, minReplicas: 1,
		steps: []step{
			prepare(freeze(replicas)), until("the master misses its replicas", replicasMissed),
			inject(note("the master misses its replicas")), lasting, worsen(thaw(replicas)),
			until("the master counts its replicas", replicasCounted), mend(note("the master counts its replicas again")),
		},
	},
	{
		Name: "lagging", Title: "the master dies while a replica hangs", On: []Topology{Sentinel}, Outcome: Failover,
		Does:    "The master is killed while one replica is frozen: that replica must not be promoted.",
		Command: "replica-lag/freeze", minReplicas: lab.None, // with two of three nodes away the last would refuse writes
		steps: []step{
			prepare(freeze("redis-1")), noticed, inject(kill(master)), untilReplaced, promotes("redis-2"),
			mend(start(master)), mend(thaw("redis-1")),
		},
	},
	{
		Name: "slow-replica", Title: "the master dies while a replica lags", On: []Topology{Sentinel}, Outcome: Failover,
		Does:    "The master is killed while one replica receives a trickle: the one that has more is promoted.",
		Command: "replica-lag/slow", minReplicas: lab.None,
		steps: []step{
			prepare(throttle("redis-1", 1500)), noticed, inject(kill(master)), untilReplaced, promotes("redis-2"),
			mend(start(master)), mend(throttle("redis-1", 0)),
		},
	},
	{
		Name: "planned", Title: "a planned failover", On: []Topology{Sentinel}, Outcome: Failover, splitBrain: time.Minute,
		Does:  "`SENTINEL FAILOVER`.",
		steps: []step{inject(tell(sentinel0, "SENTINEL FAILOVER "+lab.MasterName)), untilReplaced},
	},
	{
		Name: "planned", Title: "a planned failover", On: []Topology{Cluster}, Outcome: Failover, splitBrain: time.Minute,
		Does:  "`CLUSTER FAILOVER` at the replica.",
		steps: []step{inject(tell(replica, "CLUSTER FAILOVER")), untilReplaced},
	},
	{
		Name: "replica", Title: "a replica is killed", On: []Topology{Sentinel, Cluster}, Outcome: Unnoticed,
		Does:  "A replica of the master is killed, and started again.",
		steps: []step{inject(kill(replica)), lasting, mend(start(replica))},
	},
	{
		Name: "sentinels", Title: "all Sentinels are lost", On: []Topology{Sentinel}, Outcome: Unnoticed,
		Does: "All three Sentinels are killed, and started again. The master lives.",
		steps: []step{
			inject(kill(sentinel0, sentinel1, sentinel2)), lasting, mend(start(sentinel0, sentinel1, sentinel2)),
		},
	},
	{
		Name: "two-sentinels", Title: "two Sentinels are lost", On: []Topology{Sentinel}, Outcome: Unnoticed,
		Does:    "One Sentinel dies, then a second: no majority is left, and the master lives.",
		Command: "sentinel-loss/two",
		steps: []step{
			inject(kill(sentinel2)), noticed, quorum("CKQUORUM holds with one Sentinel lost", sentinel0, sentinel1),
			worsen(kill(sentinel1)), quorum("CKQUORUM fails with two Sentinels lost"), raisesAlert, longEnough,
			mend(start(sentinel1, sentinel2)), quorum("CKQUORUM holds again", sentinel0, sentinel1, sentinel2),
		},
	},
	{
		Name: "no-majority", Title: "Redis hangs, and no majority is left", On: []Topology{Sentinel}, Outcome: Outage,
		Does:    "Two Sentinels are killed, then the master freezes: nobody may replace it.",
		Command: "sentinel-loss/master",
		steps: []step{
			prepare(kill(sentinel1, sentinel2)), inject(freeze(master)), longEnough, mend(thaw(master)),
			start(sentinel1, sentinel2),
		},
	},
	{
		Name: "migrate", Title: "a slot moves", On: []Topology{Cluster}, Outcome: Unnoticed, Command: "cluster/migrate",
		Does:  "The slot of a hot key moves to another master, and is half moved for 2 s (ASK, then MOVED).",
		steps: []step{inject(beginToMoveSlot), wait(2 * time.Second), mend(finishToMoveSlot)},
	},
	{
		Name: "reshard", Title: "200 slots move", On: []Topology{Cluster}, Outcome: Unnoticed, Command: "cluster/reshard",
		Does:  "200 slots move to another master, one after the other, those of the hot keys among them.",
		steps: []step{inject(moveSlots), mend(note("they have moved"))},
	},
}
