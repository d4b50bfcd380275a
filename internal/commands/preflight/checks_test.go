package preflight

import (
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/honestlimit/ratelimit/internal/commands/report"
	"github.com/honestlimit/ratelimit/internal/redis/redisconn"
)

// fault is one thing that is wrong in a deployment that is healthy otherwise.
type fault struct {
	name  string
	setup func() *deployment
	plant func(*deployment)
	// check must come to status, with this in its reason.
	check  string
	status report.Status
	reason string
	// also lists the other checks whose status changes. All others must stay as they were.
	also []string
}

func everyNode(d *deployment, change func(*server)) {
	for _, n := range d.nodes {
		change(n)
	}
}

func everySentinel(d *deployment, change func(*server)) {
	for _, w := range d.sentinels {
		change(w)
	}
}

// copying has a replica report a copy in progress, and the master count so many replicas.
func copying(connected string) func(*deployment) {
	return func(d *deployment) {
		d.nodes[0].info["connected_slaves"] = connected
		maps.Copy(d.nodes[2].info, map[string]string{
			"master_link_status": "down", "master_sync_in_progress": "1", "master_link_down_since_seconds": "-1",
		})
	}
}

// hideReplica gives the last one replica-announced no.
func hideReplica(d *deployment) {
	d.nodes = d.nodes[:2]
	everySentinel(d, func(w *server) { w.master["num-slaves"], w.replicas = "2", w.replicas[:1] })
}

func setMaster(name, value string) func(*deployment) {
	return func(d *deployment) { everySentinel(d, func(w *server) { w.master[name] = value }) }
}

func setConfig(name, value string) func(*deployment) {
	return func(d *deployment) { everyNode(d, func(n *server) { n.config[name] = value }) }
}

func setInfo(name, value string) func(*deployment) {
	return func(d *deployment) { everyNode(d, func(n *server) { n.info[name] = value }) }
}

// view rewrites what every node of a Cluster sees.
func view(old, replacement string) func(*deployment) {
	return func(d *deployment) {
		for i, n := range d.nodes {
			n.peers = nodes(strings.ReplaceAll(clusterNodes(i), old, replacement))
		}
	}
}

func repeat(n int, d time.Duration) []time.Duration { return slices.Repeat([]time.Duration{d}, n) }

var faults = []fault{
	// network
	{
		"a replica is gone", healthySentinel, func(d *deployment) { d.nodes[2].err = "cannot be reached: refused" },
		"reachable", report.Fail, "refused",
		[]string{"replicas", "min-replicas"},
	},
	{
		"a node of a Cluster, given as one server", healthyStandalone,
		func(d *deployment) { d.nodes[0].crossSlot, d.nodes[0].redirects = true, true },
		"setup", report.Fail, "MOVED", nil,
	},
	{
		"a Cluster with one master, given as one server", healthyStandalone,
		func(d *deployment) { d.nodes[0].crossSlot, d.nodes[0].peers = true, nodes(clusterNodes(0)) },
		"setup", report.Warn, "is a Cluster", nil,
	},
	{
		"many servers behind one address", healthyStandalone, func(d *deployment) { d.nodes[0].crossSlot = true },
		"setup", report.Pass, "requests are split by slot", nil,
	},
	{
		"one server, given as a Cluster", healthyCluster, func(d *deployment) {
			d.nodes = d.nodes[:1]
			d.nodes[0].peers, d.nodes[0].unknown["CLUSTER NODES"] = nil, "ERR This instance has cluster support disabled"
		},
		"setup", report.Fail, "no node of a Cluster",
		[]string{
			"views", "migration", "cluster-replicas", "master-hosts", "slots", "role", "replication-link", "replication-lag",
			"min-replicas", "replica-hosts", "backlog", "output-buffer",
		},
	},
	{
		"a provider's Cluster with one master", healthyCluster, func(d *deployment) {
			for i, n := range d.nodes {
				one := strings.NewReplacer("10923-16383", "", "5461-10922", "", "0-5460", "0-16383")
				n.peers = nodes(one.Replace(clusterNodes(i)))
			}
			everyNode(d, func(n *server) { n.config, n.unknown["CONFIG GET"] = nil, "this server has no CONFIG GET" })
		},
		"master-hosts", report.Skip, "unless a provider replaces it",
		[]string{
			"coverage", "output-buffer", "node-timeout", "persistence", "min-replicas", "replica-read-only",
			"cluster-replicas", "replication-link",
		},
	},
	{
		"the admin's password is wrong", healthySentinel, func(d *deployment) {
			d.nodes[0].adminErr = "does not let the " +
				"admin in: WRONGPASS"
		},
		"admin", report.Warn, "WRONGPASS", nil,
	},
	{
		"no admin", healthySentinel, func(d *deployment) { d.cfg.Admin.Username = "" }, "admin", report.Skip, "no --admin-username",
		nil,
	},
	{
		"one server is older", healthySentinel, func(d *deployment) { d.nodes[1].info["redis_version"] = "7.0.15" },
		"version", report.Warn, "7.0.15 on 1", nil,
	},
	{"all are old", healthySentinel, func(d *deployment) {
		for _, s := range d.servers() {
			s.info["redis_version"] = "6.2.14"
		}
	}, "version", report.Warn, "tested with 7.0 and later", nil},
	{"too old", healthySentinel, func(d *deployment) {
		for _, s := range d.servers() {
			s.info["redis_version"] = "6.0.20"
		}
	}, "version", report.Fail, "6.0.20", nil},
	{
		"a certificate expires soon",
		healthySentinel, func(d *deployment) { d.sentinels[1].certificate.expires = now.Add(29 * 24 * time.Hour) },
		"tls", report.Warn, "29 days", nil,
	},
	{
		"a certificate is not trusted", healthySentinel, func(d *deployment) { d.nodes[1].certificate.err = "has expired" },
		"tls", report.Fail, "has expired", nil,
	},
	{
		"plain text over the network", healthySentinel, func(d *deployment) { d.nodes[1].certificate = nil },
		"tls", report.Warn, "plain text", nil,
	},
	{
		"a clock is ahead", healthySentinel, func(d *deployment) { d.nodes[1].clock.ahead = 150 * time.Millisecond },
		"clock", report.Warn, "10.0.0.2:6379 is 150ms ahead", nil,
	},
	{"two clocks drift apart", healthySentinel, func(d *deployment) {
		d.nodes[1].clock.ahead, d.nodes[2].clock.ahead = 600*time.Millisecond, -600*time.Millisecond
	}, "clock", report.Fail, "1.2s ahead of that of 10.0.0.3:6379", nil},
	{"slow now and then", healthySentinel, func(d *deployment) {
		d.nodes[0].latency = append(repeat(199, time.Millisecond), 21*time.Millisecond)
	}, "latency", report.Warn, "worst 21ms of 200 calls", nil},
	{
		"half the budget is gone",
		healthySentinel, func(d *deployment) { d.nodes[0].latency = repeat(9, 11*time.Millisecond) },
		"latency", report.Warn, "p99 11ms", nil,
	},
	{
		"too slow", healthySentinel, func(d *deployment) { d.nodes[0].latency = repeat(9, 21*time.Millisecond) },
		"latency", report.Fail, "p99 21ms", nil,
	},
	{"many connections", healthySentinel, setInfo("connected_clients", "1401"), "connections", report.Warn, "1401 of 2000", nil},
	{
		"hardly a connection left",
		healthySentinel, setInfo("connected_clients", "1801"), "connections", report.Fail, "1801 of 2000", nil,
	},
	{"connections were rejected", healthySentinel, func(d *deployment) {
		everyNode(d, func(n *server) { n.certificate = nil })
		setInfo("rejected_connections", "3")(d)
	}, "connections", report.Warn, "3 connections", []string{"tls"}},
	{"slow commands", healthySentinel, func(d *deployment) {
		d.nodes[0].slow = slowCommands{count: 2, worst: 50 * time.Millisecond}
	}, "slow", report.Warn, "2 commands took longer than 20ms in the last hour, the worst 50ms", nil},
	{
		"the latency monitor noted something",
		healthySentinel, func(d *deployment) { d.nodes[0].slow.events = []string{"30ms of fork"} },
		"slow", report.Warn, "fork", nil,
	},

	// access
	{"a command is missing on a replica", healthySentinel, func(d *deployment) {
		d.nodes[2].permissions = []permission{{command: "GET of rl:*", need: needed}}
	}, "acl", report.Fail, "may not send GET of rl:*", nil},
	{"a useful command is missing", healthySentinel, func(d *deployment) {
		d.sentinels[2].permissions[0] = permission{command: "SENTINEL MYID", need: useful}
	}, "acl", report.Warn, "can do without", nil},
	{"it could not be tried", healthySentinel, func(d *deployment) {
		d.nodes[2].permissions[0] = permission{command: "GET", need: needed, unknown: "does not answer"}
	}, "acl", report.Skip, "does not answer", nil},
	{
		"all-powerful", healthySentinel, func(d *deployment) { d.nodes[0].permissions[1].allowed = true },
		"acl-excess", report.Warn, "may also send FLUSHALL", nil,
	},
	{"powers unknown", healthySentinel, func(d *deployment) {
		d.nodes[0].permissions[1] = permission{command: "FLUSHALL", need: excess, unknown: "not permitted"}
	}, "acl-excess", report.Skip, "not permitted", nil},
	{
		"open to anybody",
		healthySentinel, func(d *deployment) { d.sentinels[0].open = true }, "default-user", report.Warn, "anybody", nil,
	},
	{
		"Sentinels use our account",
		healthySentinel, func(d *deployment) { d.nodes[1].users["sentinel"] = []string{"ratelimit"} },
		"accounts", report.Warn, "Sentinels log in", nil,
	},
	{
		"replicas use our account",
		healthySentinel, setConfig("masteruser", "ratelimit"), "accounts", report.Warn, "replicas log in",
		[]string{"replication-link"},
	},
	{
		"one password for all",
		healthySentinel, func(d *deployment) { d.samePassword = true }, "accounts", report.Warn, "same password", nil,
	},
	{
		"the script fails",
		healthySentinel, func(d *deployment) { d.nodes[1].script.run = "NOSCRIPT" }, "script", report.Fail, "NOSCRIPT", nil,
	},

	// memory
	{"no limit", healthySentinel, setInfo("maxmemory", "0"), "maxmemory", report.Warn, "no maxmemory", nil},
	{"noeviction", healthySentinel, setInfo("maxmemory_policy", "noeviction"), "eviction", report.Warn, "OOM", nil},
	{"allkeys", healthySentinel, setInfo("maxmemory_policy", "allkeys-lru"), "eviction", report.Warn, "allkeys-lru", nil},
	{"at random", healthySentinel, setInfo("maxmemory_policy",
		"volatile-random"), "eviction", report.Warn, "volatile-random", nil},
	{"filling up", healthySentinel, setInfo("used_memory", "386547057"), "headroom", report.Warn, "72 %", nil},
	{"full", healthySentinel, setInfo("used_memory", "499000000"), "headroom", report.Fail, "92 %", nil},
	{"evicting", healthySentinel, setInfo("evicted_keys", "7"), "headroom", report.Warn, "7 keys", nil},
	{"a snapshot may stop writes", healthySentinel, func(d *deployment) {
		setConfig("save", "3600 1")(d)
		setConfig("stop-writes-on-bgsave-error", "yes")(d)
	}, "persistence", report.Warn, "MISCONF", nil},
	{"a snapshot failed", healthySentinel, func(d *deployment) {
		setConfig("save", "3600 1")(d)
		setInfo("rdb_last_bgsave_status", "err")(d)
	}, "persistence", report.Fail, "last snapshot failed", nil},
	{"every decision is synced", healthySentinel, func(d *deployment) {
		setConfig("appendonly", "yes")(d)
		setConfig("appendfsync", "always")(d)
	}, "persistence", report.Warn, "waits for the disk", nil},
	{"the log cannot be written", healthySentinel, func(d *deployment) {
		setConfig("appendonly", "yes")(d)
		setInfo("aof_last_write_status", "err")(d)
	}, "persistence", report.Fail, "append-only file failed", nil},
	{"a long fork", healthySentinel, setInfo("latest_fork_usec", "30000"), "persistence", report.Warn, "30ms", nil},

	// replication
	{
		"the master is none", healthySentinel, func(d *deployment) { d.nodes[0].role = "slave" },
		"role", report.Fail, "is a slave",
		[]string{"replication-link", "latency"},
	},
	{
		"two masters", healthySentinel, func(d *deployment) { lead(d.nodes[2]) },
		"role", report.Fail, "is a master as well as 10.0.0.1:6379",
		[]string{"replicas", "min-replicas", "latency"},
	},
	{"nobody names a master", healthySentinel, func(d *deployment) { d.master = "" }, "role", report.Fail, "no Sentinel names " +
		"a master", []string{
		"replicas", "min-replicas", "backlog", "output-buffer", "replication-lag", "replica-hosts",
	}},
	{
		"a master of the Cluster is none", healthyCluster, func(d *deployment) { d.nodes[0].role = "slave" },
		"role", report.Fail, "should be a master and is a slave",
		[]string{"replication-link"},
	},
	{
		"one replica", healthySentinel, func(d *deployment) { d.nodes = d.nodes[:2] },
		"replicas", report.Warn, "one healthy replica of 1",
		[]string{"min-replicas"},
	},
	{
		"no replica", healthySentinel, func(d *deployment) { d.nodes = d.nodes[:1] },
		"replicas", report.Fail, "no healthy replica",
		[]string{"min-replicas", "replication-link", "replica-hosts"},
	},
	{"a link is down", healthySentinel, func(d *deployment) {
		d.nodes[2].info["master_link_status"], d.nodes[2].info["master_link_down_since_seconds"] = "down", "90"
	}, "replication-link", report.Fail, "no connection to its master for 1m30s", []string{"replicas", "min-replicas"}},
	{"a full copy", healthySentinel, copying("2"), "replication-link", report.Warn, "copying", []string{"replicas", "min-replicas"}},
	{"a rejected login", healthySentinel, copying("1"), "replication-link", report.Fail, "never been connected", []string{"replicas", "min-replicas"}},
	{"a rejected login in a Cluster", healthyCluster, func(d *deployment) {
		d.nodes[0].info["connected_slaves"] = "0"
		d.nodes[3].info["master_link_status"], d.nodes[3].info["master_sync_in_progress"] = "down", "1"
	}, "replication-link", report.Fail, "no connection", []string{"cluster-replicas"}},
	{"delayed reports", healthySentinel, func(d *deployment) {
		d.nodes[0].info["slave1"] = "ip=10.0.0.3,port=6379,state=online,offset=1000,lag=4"
	}, "replication-lag", report.Warn, "4s ago", nil},
	{"long delayed reports", healthySentinel, func(d *deployment) {
		d.nodes[0].info["slave1"] = "ip=10.0.0.3,port=6379,state=online,offset=1000,lag=11"
	}, "replication-lag", report.Fail, "11s ago", nil},
	{
		"far behind", healthySentinel, func(d *deployment) { d.nodes[0].info["master_repl_offset"] = "9999999" },
		"replication-lag", report.Warn, "9.5 MiB behind", nil,
	},
	{"writes go on alone", healthySentinel, setConfig("min-replicas-to-write",
		"0"), "min-replicas", report.Warn, "a second time", nil},
	{
		"no replica may be lost",
		healthySentinel, setConfig("min-replicas-to-write", "2"), "min-replicas", report.Fail, "after a failover", nil,
	},
	{"more than there are", healthySentinel, setConfig("min-replicas-to-write",
		"3"), "min-replicas", report.Fail, "rejects every", nil},
	{"an impatient master", healthySentinel, setConfig("min-replicas-max-lag",
		"1"), "min-replicas", report.Warn, "once a second", nil},
	{"a long split", healthySentinel, setConfig("min-replicas-max-lag", "11"), "min-replicas", report.Warn, "11 s", nil},
	{
		"a replica that takes writes", healthySentinel, func(d *deployment) { d.nodes[1].config["replica-read-only"] = "no" },
		"replica-read-only", report.Fail, "accepts writes as a replica", nil,
	},
	{
		"a replica that would write alone as a master",
		healthySentinel, func(d *deployment) { d.nodes[1].config["min-replicas-to-write"] = "0" },
		"min-replicas", report.Warn, "a second time", nil,
	},
	{
		"a replica with a short backlog",
		healthySentinel, func(d *deployment) { d.nodes[1].info["repl_backlog_size"] = "1048576" },
		"backlog", report.Warn, "needs 15 MiB", nil,
	},
	{"a replica with a small buffer", healthySentinel, func(d *deployment) {
		d.nodes[1].config["client-output-buffer-limit"] = "slave 1048576 0 0"
	}, "output-buffer", report.Warn, "1.0 MiB behind", nil},
	{
		"replicas on the master's machine",
		healthySentinel, func(d *deployment) { d.nodes[1].machine, d.nodes[2].machine = "10.0.0.1", "10.0.0.1" },
		"replica-hosts", report.Warn, "on its own machine", nil,
	},
	{"a master that is announced as 127.0.0.1", healthySentinel, func(d *deployment) {
		d.sentinels[1].replicas[0]["ip"] = "127.0.0.1"
	}, "names", report.Fail, "127.0.0.1:6379", nil},
	{"a short backlog", healthySentinel, setInfo("repl_backlog_size", "1048576"), "backlog", report.Warn, "needs 15 MiB", nil},
	{
		"a backlog too short for what is written", healthySentinel, func(d *deployment) { d.nodes[0].written = 1 << 20 },
		"backlog", report.Warn, "at 1.0 MiB/s", nil,
	},
	{"a backlog too short for a guess", healthySentinel, func(d *deployment) {
		d.cfg.Decisions = 0
		setInfo("repl_backlog_size", "1048576")(d)
	}, "backlog", report.Warn, "assuming 1000 decisions", nil},
	{
		"a small buffer", healthySentinel, setConfig("client-output-buffer-limit", "slave 1048576 0 0"),
		"output-buffer", report.Warn, "1.0 MiB behind", nil,
	},
	{
		"a buffer smaller than the backlog", healthySentinel, setConfig("client-output-buffer-limit", "slave 50331648 0 0"),
		"output-buffer", report.Warn, "although its backlog holds 64 MiB", nil,
	},
	{
		"a soft limit that is reached",
		healthySentinel, setConfig("client-output-buffer-limit", "slave 134217728 1048576 60"),
		"output-buffer", report.Warn, "writes 7.4 MiB in that time", nil,
	},
	{"priority 0 everywhere", healthySentinel, func(d *deployment) {
		everySentinel(d, func(w *server) { w.replicas[0]["slave-priority"], w.replicas[1]["slave-priority"] = "0", "0" })
	}, "priorities", report.Fail, "10.0.0.3:6379 has priority 0", nil},
	{"priority 0 but for one", healthySentinel, func(d *deployment) {
		everySentinel(d, func(w *server) { w.replicas[0]["slave-priority"] = "0" })
	}, "priorities", report.Warn, "only 10.0.0.3:6379", nil},
	{"the Sentinels know no replica yet", healthySentinel, func(d *deployment) {
		everySentinel(d, func(w *server) { w.replicas = nil })
	}, "priorities", report.Warn, "knows 0 of 2 replicas", nil},
	{"the first Sentinel reaches no replica", healthySentinel, func(d *deployment) {
		for _, r := range d.sentinels[0].replicas {
			r["flags"] = "s_down,slave"
		}
	}, "priorities", report.Fail, "no replica could be promoted", nil},
	{
		"the only replica would need another one", healthySentinel, func(d *deployment) { d.nodes = d.nodes[:2] },
		"min-replicas", report.Fail, "after a failover",
		[]string{"replicas"},
	},
	{"one of two replicas is hidden", healthySentinel, hideReplica, "replicas", report.Warn, "one healthy replica", nil},
	{"a hidden replica is down", healthySentinel, func(d *deployment) {
		hideReplica(d)
		d.nodes[0].info["connected_slaves"] = "1"
	}, "min-replicas", report.Fail, "rejects every decision", []string{"replicas"}},
	{"one of two replicas is copying", healthySentinel, func(d *deployment) {
		d.nodes[2].info["master_link_status"], d.nodes[2].info["master_sync_in_progress"] = "down", "1"
	}, "min-replicas", report.Warn, "so may a failover", []string{"replicas", "replication-link"}},
	{"the preferred replica would lack a replica", healthySentinel, func(d *deployment) {
		d.nodes[1].config["min-replicas-to-write"] = "2"
		everySentinel(d, func(w *server) { w.replicas[0]["slave-priority"] = "1" })
	}, "min-replicas", report.Fail, "after a failover", nil},
	{"a spare replica would move to the next master", healthyCluster, func(d *deployment) {
		view("slave id2", "slave id1")(d)
		d.nodes[3].config["min-replicas-to-write"] = "1"
	}, "min-replicas", report.Warn, "so may a failover", []string{"cluster-replicas"}},
	{"two of three Sentinels do not give their vote", healthySentinel, func(d *deployment) {
		for _, w := range d.sentinels[1:] {
			w.grants = map[attempt]grant{{"sentinel", voteCommand}: refused}
		}
	}, "ckquorum", report.Warn, "no vote", nil},
	{
		"the Sentinels' ACL user is unknown", healthySentinel, func(d *deployment) { d.nodes[1].users = nil },
		"priorities", report.Skip, "shows no Sentinel", nil,
	},

	// Sentinel
	{"two Sentinels", healthySentinel, func(d *deployment) {
		d.sentinels = d.sentinels[:2]
		setMaster("num-other-sentinels", "1")(d)
	}, "sentinels", report.Fail, "2 Sentinels", []string{"majority", "hosts"}},
	{"four Sentinels", healthySentinel, func(d *deployment) {
		d.sentinels = append(d.sentinels, newSentinel("10.0.1.4"))
		setMaster("num-other-sentinels", "3")(d)
	}, "sentinels", report.Warn, "than of 3", nil},
	{
		"one knows of fewer", healthySentinel, func(d *deployment) { d.sentinels[2].master["num-other-sentinels"] = "1" },
		"sentinels", report.Warn, "knows 2 Sentinels", nil,
	},
	{
		"one is down", healthySentinel, func(d *deployment) {
			d.sentinels[0].others[0]["flags"] = "" +
				"s_down,sentinel,disconnected"
		},
		"sentinels-down", report.Warn, "s_down", nil,
	},
	{
		"one is in tilt mode", healthySentinel, func(d *deployment) { d.sentinels[0].info["sentinel_tilt"] = "1" },
		"sentinels-down", report.Fail, "TILT", nil,
	},
	{
		"they name different masters", healthySentinel, func(d *deployment) { d.sentinels[1].master["ip"] = "10.0.0.2" },
		"agreement", report.Fail, "10.0.0.1:6379 (2), 10.0.0.2:6379 (1)", nil,
	},
	{"one does not know the name", healthySentinel, func(d *deployment) {
		d.sentinels[1].master = nil
		d.sentinels[1].unknown["SENTINEL MASTER"] = "SENTINEL MASTER: ERR No such master with that name"
	}, "agreement", report.Fail, "does not know the master's name", []string{
		"sentinels", "majority", "hosts", "names", "down-after", "failover-timeout", "parallel-syncs",
	}},
	{
		"settings differ", healthySentinel, func(d *deployment) { d.sentinels[1].master["parallel-syncs"] = "2" },
		"agreement", report.Warn, "parallel-syncs differs: 1 (2), 2 (1)",
		[]string{"parallel-syncs"},
	},
	{
		"epochs differ", healthySentinel, func(d *deployment) { d.sentinels[1].master["config-epoch"] = "3" },
		"agreement", report.Warn, "config-epoch differs", nil,
	},
	{
		"no quorum", healthySentinel, func(d *deployment) { d.sentinels[0].quorumErr = "NOQUORUM 1 usable Sentinels" },
		"ckquorum", report.Fail, "NOQUORUM", nil,
	},
	{
		"all must agree", healthySentinel, setMaster("quorum", "3"), "majority", report.Fail, "after the loss of one",
		[]string{"hosts"},
	},
	{
		"too few answer", healthySentinel, func(d *deployment) { d.sentinels[1].err, d.sentinels[2].err = "gone", "gone" },
		"majority", report.Fail, "no failover is possible",
		[]string{"reachable", "hosts"},
	},
	{
		"two dead ones count", healthySentinel, setMaster("num-other-sentinels", "4"), "majority", report.Fail,
		"3 of 5 Sentinels (quorum 2), and 3 answer: after the loss of one no failover",
		[]string{"hosts"},
	},
	{
		"a Sentinel with the master", healthySentinel, func(d *deployment) { d.sentinels[0].machine = "10.0.0.1" },
		"hosts", report.Warn, "a Sentinel shares the master's machine 10.0.0.1", nil,
	},
	{
		"two Sentinels with the master",
		healthySentinel, func(d *deployment) { d.sentinels[0].machine, d.sentinels[1].machine = "10.0.0.1", "10.0.0.1" },
		"hosts", report.Fail, "the loss of the master's machine 10.0.0.1 leaves 1 Sentinel, and a failover needs 2", nil,
	},
	{"two of five on one machine", healthySentinel, func(d *deployment) {
		d.sentinels = append(d.sentinels, newSentinel("10.0.1.4"), newSentinel("10.0.1.5"))
		setMaster("num-other-sentinels", "4")(d)
		d.sentinels[4].machine = d.sentinels[3].machine
	}, "hosts", report.Warn, "2 Sentinels share machine 10.0.1.4", nil},
	{
		"all on this machine",
		healthySentinel, func(d *deployment) { everySentinel(d, func(w *server) { w.machine = thisMachine }) },
		"hosts", report.Warn, "this machine", nil,
	},
	{
		"a file that cannot be written", healthySentinel, func(d *deployment) {
			d.sentinels[0].flushErr = "ERR Failed to " +
				"save config file"
		},
		"sentinel-config", report.Fail, "Failed to save", nil,
	},
	{
		"a file that does not last",
		healthySentinel, func(d *deployment) { d.sentinels[0].info["config_file"] = "/dev/shm/s.conf" },
		"sentinel-config", report.Warn, "/dev/shm/", nil,
	},
	{"names that are not resolved", healthySentinel, func(d *deployment) {
		everySentinel(d, func(w *server) { w.master["ip"] = "redis-0.example" })
	}, "names", report.Fail, "redis-0.example", nil},
	{"a master that announces no name", namedSentinel, func(d *deployment) {
		delete(d.nodes[0].config, "replica-announce-ip")
	}, "names", report.Warn, "return from a failover as its IP address", nil},
	{"a master that announces another name", namedSentinel, func(d *deployment) {
		d.nodes[0].config["replica-announce-ip"] = "redis-0.example"
	}, "names", report.Warn, "return from a failover as redis-0.example", nil},
	{"a master that is monitored by its address", namedSentinel, func(d *deployment) {
		d.master, d.nodes[0].address = "10.0.0.1:6379", "10.0.0.1:6379"
		setMaster("ip", "10.0.0.1")(d)
	}, "names", report.Warn, "return from a failover as redis-0", nil},
	{"a replica with two names", namedSentinel, func(d *deployment) {
		twin := maps.Clone(d.sentinels[1].replicas[0])
		twin["ip"] = "redis-1.example"
		d.sentinels[1].replicas = append(d.sentinels[1].replicas, twin)
	}, "names", report.Warn, "both redis-1.example:6379 and redis-1:6379", nil},
	{"names that are not announced", healthySentinel, func(d *deployment) {
		everySentinel(d, func(w *server) { w.hostnames["resolve-hostnames"] = "yes" })
	}, "names", report.Warn, "announces IP addresses", nil},
	{"names here, addresses there", healthySentinel, func(d *deployment) {
		d.sentinels[0].hostnames = redisconn.Fields{"resolve-hostnames": "yes", "announce-hostnames": "yes"}
	}, "names", report.Warn, "announce-hostnames differs", nil},
	{"the incident", healthySentinel, setMaster("down-after-milliseconds",
		"30000"), "down-after", report.Fail, "after 30s", []string{"failover-timeout"}},
	{"slow detection", healthySentinel, setMaster("down-after-milliseconds", "12000"), "down-after", report.Warn, "12s", nil},
	{"hasty detection", healthySentinel, setMaster("down-after-milliseconds",
		"500"), "down-after", report.Warn, "500ms of silence", nil},
	{
		"detection shorter than pauses",
		healthySentinel, func(d *deployment) { d.nodes[0].latency[2] = 400 * time.Millisecond },
		"down-after", report.Warn, "a call took 400ms",
		[]string{"latency"},
	},
	{"slow retries", healthySentinel, setMaster("failover-timeout", "120000"), "failover-timeout", report.Warn, "after 4m", nil},
	{
		"very slow retries",
		healthySentinel, setMaster("failover-timeout", "400000"), "failover-timeout", report.Fail, "13m20s", nil,
	},
	{
		"failovers given up early",
		healthySentinel, setMaster("failover-timeout", "4000"), "failover-timeout", report.Warn, "4s", nil,
	},
	{
		"failovers given up at once",
		healthySentinel, setMaster("failover-timeout", "2000"), "failover-timeout", report.Fail, "less than down-after", nil,
	},
	{
		"all copy at once",
		healthySentinel, setMaster("parallel-syncs", "2"), "parallel-syncs", report.Warn, "at the same time", nil,
	},

	// Cluster
	{"a slot without an owner", healthyCluster, view("0-5460", "1-5460"), "slots", report.Fail, "1 of 16384 slots", nil},
	{"a dead owner", healthyCluster, view("master - 0 0 2", "master,fail - 0 0 2"), "slots", report.Fail, "5461 of 16384", nil},
	{
		"a Cluster that is down", healthyCluster, func(d *deployment) { d.nodes[3].clusterInfo["cluster_state"] = "fail" },
		"slots", report.Fail, "CLUSTERDOWN", nil,
	},
	{"opinions on slots", healthyCluster, func(d *deployment) {
		d.nodes[3].peers = nodes(strings.ReplaceAll(clusterNodes(3), "0-5460", "0-5459"))
	}, "views", report.Fail, "2 different opinions on who owns which slot", nil},
	{
		"opinions on the epoch",
		healthyCluster, func(d *deployment) { d.nodes[3].clusterInfo["cluster_current_epoch"] = "5" },
		"views", report.Warn, "2 different opinions on the epoch", nil,
	},
	{
		"a node is not known to all", healthyCluster, func(d *deployment) { d.nodes[3].peers = d.nodes[3].peers[:5] },
		"views", report.Warn, "how many nodes", nil,
	},
	{"a move was left open", healthyCluster, view("0-5460", "0-5460 [93->-id1]"), "migration", report.Warn, "1 slot migrating, " +
		"such as 93", nil},
	{
		"a master without a replica", healthyCluster, func(d *deployment) { d.nodes[3].err = "gone" },
		"cluster-replicas", report.Fail, "of 1",
		[]string{"reachable"},
	},
	{
		"a replica that will not", healthyCluster, func(d *deployment) { d.nodes[3].config["cluster-replica-no-failover"] = "yes" },

		"cluster-replicas", report.Fail, "no healthy replica that can take over", nil,
	},
	{"a ping is on its way", healthyCluster, func(d *deployment) {
		d.nodes[0].peers[1].PongReceived, d.nodes[0].peers[3].PingSent = now, now.Add(-time.Second)
	}, "cluster-replicas", report.Pass, "can take over", nil},
	{"a ping is unanswered on a link that looks connected", healthyCluster, func(d *deployment) {
		d.nodes[0].peers[1].PongReceived, d.nodes[0].peers[3].PingSent = now, now.Add(-4*time.Second)
	}, "cluster-replicas", report.Warn, "Cluster bus", nil},
	{
		"slow detection in a Cluster",
		healthyCluster, setConfig("cluster-node-timeout", "15000"), "node-timeout", report.Warn, "15s", nil,
	},
	{
		"the incident in a Cluster",
		healthyCluster, setConfig("cluster-node-timeout", "60000"), "node-timeout", report.Fail, "1m", nil,
	},
	{"one for all", healthyCluster, setConfig("cluster-require-full-coverage",
		"yes"), "coverage", report.Warn, "until its replica", nil},
	{"one for all and no replica", healthyCluster, func(d *deployment) {
		setConfig("cluster-require-full-coverage", "yes")(d)
		d.nodes[3].err = "gone"
	}, "coverage", report.Fail, "one has no replica", []string{"reachable", "cluster-replicas"}},
	{
		"two masters on a machine", healthyCluster, func(d *deployment) { d.nodes[1].machine = d.nodes[0].machine },
		"master-hosts", report.Fail, "takes 2 of 3 masters", nil,
	},
	{
		"a Cluster on this machine",
		healthyCluster, func(d *deployment) { everyNode(d, func(n *server) { n.machine = thisMachine }) },
		"master-hosts", report.Warn, "this machine",
		[]string{"replica-hosts"},
	},
	{
		"replicas with their masters", healthyCluster, func(d *deployment) { d.nodes[3].machine = d.nodes[0].machine },
		"replica-hosts", report.Warn, "on its own machine", nil,
	},
}

// worst returns the worst status of each check.
func worst(results []report.Result) map[string]report.Status {
	worst := map[string]report.Status{}
	for _, r := range results {
		worst[r.Check] = max(worst[r.Check], r.Status)
	}
	return worst
}

func healthyStandalone() *deployment {
	d := healthySentinel()
	d.setup, d.nodes, d.sentinels = redisconn.Standalone, d.nodes[:1], nil
	return d
}

var healthySetups = []func() *deployment{healthySentinel, namedSentinel, healthyCluster, healthyStandalone}

func TestChecks_PassWhenNothingIsWrong(t *testing.T) {
	for _, setup := range healthySetups {
		d := setup()
		for _, r := range runChecks(d) {
			if r.Status != report.Pass {
				t.Errorf("%v: %+v", d.setup, r)
			}
		}
	}
}

// The other nodes of a Cluster hear with a delay that a replica follows another master.
func TestChecks_BelieveAReplicaAboutItsMaster(t *testing.T) {
	d := healthyCluster()
	d.nodes[0].peers = nodes(strings.Replace(clusterNodes(0), "slave id1", "master -", 1))
	for _, r := range runChecks(d) {
		if r.Status != report.Pass {
			t.Errorf("%+v", r)
		}
	}
}

func TestChecks_FindEachFaultAndNothingElse(t *testing.T) {
	found := map[string]bool{}
	for _, c := range faults {
		healthy := worst(runChecks(c.setup()))
		d := c.setup()
		c.plant(d)
		results := runChecks(d)
		if !slices.ContainsFunc(results, func(r report.Result) bool {
			return r.Check == c.check && r.Status == c.status && strings.Contains(r.Reason, c.reason)
		}) {
			t.Errorf("%s: want %s to %v with %q, have:", c.name, c.check, c.status, c.reason)
			for _, r := range results {
				if r.Check == c.check {
					t.Errorf("  %+v", r)
				}
			}
		}
		for check, status := range worst(results) {
			found[check] = found[check] || status >= report.Warn
			expected := check == c.check || slices.Contains(c.also, check)
			if changed := status != healthy[check]; changed && !expected {
				t.Errorf("%s: %s is %v as well", c.name, check, status)
			} else if !changed && slices.Contains(c.also, check) {
				t.Errorf("%s: %s does not notice", c.name, check)
			}
		}
	}
	for _, c := range checks() {
		if !found[c.id] {
			t.Errorf("no fault makes %s warn or fail", c.id)
		}
	}
}

// No page lists the checks, so the report has to explain them.
func TestChecks_ExplainEachFinding(t *testing.T) {
	for _, c := range faults {
		d := c.setup()
		c.plant(d)
		for _, r := range runChecks(d) {
			if r.Reason == "" {
				t.Errorf("%s: no reason in %+v", c.name, r)
			}
			if (r.Remedy != "") != (r.Status >= report.Warn) {
				t.Errorf("%s: each problem, and nothing else, must have a remedy: %+v", c.name, r)
			}
		}
	}
}

// A check skips what a server does not tell. It never takes that for good or bad.
func TestChecks_SkipWhatIsUnknown(t *testing.T) {
	for _, setup := range healthySetups {
		d := setup()
		for _, s := range d.servers() {
			*s = server{address: s.address, machine: s.machine, certificate: s.certificate, unknown: map[string]string{}}
			for _, command := range []string{
				"CLIENT LIST", "CLUSTER INFO", "CLUSTER NODES", "CONFIG GET", "EVALSHA", "INFO", "INFO replication", "ROLE",
				"SENTINEL CKQUORUM", "SENTINEL CONFIG GET", "SENTINEL FLUSHCONFIG", "SENTINEL MASTER", "SENTINEL REPLICAS",
				"SENTINEL SENTINELS", "SLOWLOG GET", "TIME",
			} {
				s.unknown[command] = "not permitted"
			}
		}
		for _, r := range runChecks(d) {
			known := []string{"reachable", "setup", "admin", "tls", "default-user", "script", "replica-hosts"}
			if r.Status != report.Skip && !slices.Contains(known, r.Check) {
				t.Errorf("%v: %+v", d.setup, r)
			}
		}
	}
}

func TestChecks_SurviveServersThatSayNothing(t *testing.T) {
	for _, setup := range healthySetups {
		for _, err := range []string{"", "gone"} {
			d := setup()
			for _, s := range d.servers() {
				*s = server{address: s.address, err: err, unknown: map[string]string{"EVALSHA": "not measured"}}
			}
			runChecks(d)
		}
		runChecks(&deployment{setup: setup().setup, cfg: Config{}.withDefaults()})
	}
}

func TestChecks_AdviseAStartOnlyAfterPromotingALoneReplica(t *testing.T) {
	for _, isMasterDown := range []bool{true, false} {
		d := healthySentinel()
		down := []*server{d.nodes[1], d.sentinels[0], d.sentinels[1]}
		if isMasterDown {
			down = append(down, d.nodes[0])
		}
		for _, s := range down {
			s.err = "cannot be reached: refused"
		}
		d.sentinels[2].quorumErr, d.sentinels[2].others[0]["flags"] = "NOQUORUM", "s_down,sentinel"
		var got, want []string
		if isMasterDown {
			want = []string{"reachable", "sentinels-down", "ckquorum"}
		}
		for _, r := range runChecks(d) {
			if strings.HasPrefix(r.Remedy, "before you start any server") {
				got = append(got, r.Check)
			}
		}
		if got = slices.Compact(got); !slices.Equal(got, want) {
			t.Errorf("the master is down: %t. The step comes first in %q, want %q", isMasterDown, got, want)
		}
	}
}

func TestChecks_AdviseAResetOfSentinelsOnlyWhileThereIsAMaster(t *testing.T) {
	for isMasterDown, want := range map[bool][]string{true: nil, false: {"reachable", "sentinels-down"}} {
		d := healthySentinel()
		d.sentinels[0].err, d.sentinels[2].others[0]["flags"] = "cannot be reached: refused", "s_down,sentinel"
		if isMasterDown {
			d.nodes[0].err = "cannot be reached: refused"
		}
		var got []string
		for _, r := range runChecks(d) {
			if strings.Contains(r.Remedy, "SENTINEL RESET") {
				got = append(got, r.Check)
			}
		}
		if !slices.Equal(got, want) {
			t.Errorf("the master is down: %t. The reset is advised by %q, want %q", isMasterDown, got, want)
		}
	}
}

func TestChecks_ShortenALongReplyOfAServer(t *testing.T) {
	d := healthyStandalone()
	d.nodes[0].err = strings.Repeat("é", 10_000)
	if r := runChecks(d)[0]; len(r.Reason) > 603 || !strings.HasSuffix(r.Reason, "é...") {
		t.Errorf("%s has a reason of %d bytes", r.Check, len(r.Reason))
	}
}
