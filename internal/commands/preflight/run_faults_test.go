package preflight_test

import (
	"strings"

	"github.com/honestlimit/ratelimit/internal/commands/report"
)

// command is sent to a node as the operator.
type command []any

func words(text string) command {
	var c command
	for word := range strings.FieldsSeq(text) {
		c = append(c, strings.ReplaceAll(word, `""`, ""))
	}
	return c
}

// fault is one misconfiguration, made and undone on a running set.
type fault struct {
	name string
	// on names the nodes, by the beginning of their names, that do what plant says, and later what undo says.
	// A semicolon separates commands.
	on, plant, undo string
	// want is what changes in the report, and nothing else may.
	want map[string]report.Status
	// say are parts of the reason and of the remedy of the first of want's checks.
	check, reason, remedy string
}

type status = map[string]report.Status

var sentinelFaults = []fault{
	{
		"the incident: 30 s to detect a dead master", "sentinel-",
		"sentinel set mymaster down-after-milliseconds 30000", "sentinel set mymaster down-after-milliseconds 5000",
		status{"down-after": report.Fail, "failover-timeout": report.Warn},
		"down-after", "30s", "SENTINEL SET",
	},
	{
		"ten seconds and more", "sentinel-",
		"sentinel set mymaster down-after-milliseconds 12000", "sentinel set mymaster down-after-milliseconds 5000",
		status{"down-after": report.Warn},
		"down-after", "12s", "3000",
	},
	{
		"failovers are retried slowly", "sentinel-",
		"sentinel set mymaster failover-timeout 400000", "sentinel set mymaster failover-timeout 30000",
		status{"failover-timeout": report.Fail},
		"failover-timeout", "13m20s", "30000",
	},
	{
		"all replicas copy at once", "sentinel-",
		"sentinel set mymaster parallel-syncs 5", "sentinel set mymaster parallel-syncs 1",
		status{"parallel-syncs": report.Warn},
		"parallel-syncs", "at the same time", "parallel-syncs 1",
	},
	{
		"every Sentinel must agree", "sentinel-",
		"sentinel set mymaster quorum 3", "sentinel set mymaster quorum 2",
		status{"majority": report.Fail},
		"majority", "needs 3 of 3", "quorum 2",
	},
	{
		"one Sentinel has another quorum", "sentinel-2",
		"sentinel set mymaster quorum 1", "sentinel set mymaster quorum 2",
		status{"agreement": report.Warn},
		"agreement", "quorum differs: 1 (1), 2 (2)", "every Sentinel",
	},
	{
		"one Sentinel resolves names", "sentinel-1",
		"sentinel config set resolve-hostnames yes", "sentinel config set resolve-hostnames no",
		status{"names": report.Warn},
		"names", "resolve-hostnames differs", "announce-hostnames",
	},
	{
		"a Sentinel lets anybody in", "sentinel-0",
		"acl setuser default on nopass", "acl setuser default off resetpass",
		status{"default-user": report.Warn},
		"default-user", "anybody", "ACL SETUSER default off",
	},
	{
		"a Sentinel's account misses a command that is only useful", "sentinel-0",
		"acl setuser ratelimit -sentinel|myid", "acl setuser ratelimit +sentinel|myid",
		status{"acl": report.Warn},
		"acl", "SENTINEL MYID", "docs/operate/redis.md#authentication-and-acl-users",
	},
	{
		"a Sentinel's account misses a command", "sentinel-0",
		"acl setuser ratelimit -sentinel|sentinels", "acl setuser ratelimit +sentinel|sentinels",
		status{"acl": report.Fail},
		"acl", "SENTINEL SENTINELS", "docs/operate/redis.md#authentication-and-acl-users",
	},
	{
		"no replica may be promoted", "redis-", // the master's own does not matter
		"config set replica-priority 0", "config set replica-priority 100",
		status{"priorities": report.Fail},
		"priorities", "has priority 0", "replica-priority 100",
	},
	{
		"only one replica may be promoted", "redis-1",
		"config set replica-priority 0", "config set replica-priority 100",
		status{"priorities": report.Warn},
		"priorities", "only ", "replica-priority 100",
	},
	{
		"the master writes without replicas", "redis-",
		"config set min-replicas-to-write 0", "config set min-replicas-to-write 1",
		status{"min-replicas": report.Warn},
		"min-replicas", "a second time", "min-replicas-to-write 1",
	},
	{
		"no replica may be lost", "redis-",
		"config set min-replicas-to-write 2", "config set min-replicas-to-write 1",
		status{"min-replicas": report.Fail},
		"min-replicas", "after a failover", "min-replicas-to-write 1",
	},
	{
		"one of two successors would lack a replica", "redis-1",
		"config set min-replicas-to-write 2", "config set min-replicas-to-write 1",
		status{"min-replicas": report.Warn},
		"min-replicas", "loss of one", "min-replicas-to-write 1",
	},
	{
		"more replicas demanded than there are", "redis-",
		"config set min-replicas-to-write 3", "config set min-replicas-to-write 1",
		status{"min-replicas": report.Fail, "script": report.Fail, "latency": report.Skip},
		"script", "NOREPLICAS", "",
	},
	{
		"a replica that would write without replicas if it led", "redis-1",
		"config set min-replicas-to-write 0", "config set min-replicas-to-write 1",
		status{"min-replicas": report.Warn},
		"min-replicas", "a second time", "every data node",
	},
	{
		"a replica that takes writes", "redis-2",
		"config set replica-read-only no", "config set replica-read-only yes",
		status{"replica-read-only": report.Fail},
		"replica-read-only", "accepts writes as a replica", "replica-read-only yes",
	},
	{
		"a short backlog", "redis-",
		"config set repl-backlog-size 1mb", "config set repl-backlog-size 64mb",
		status{"backlog": report.Warn},
		"backlog", "1.0 MiB lasts 8.1s", "repl-backlog-size",
	},
	{
		"a small buffer for replicas", "redis-",
		"config set client-output-buffer-limit replica_1mb_1mb_10",
		"config set client-output-buffer-limit replica_128mb_64mb_60",
		status{"output-buffer": report.Warn},
		"output-buffer", "1.0 MiB behind", "client-output-buffer-limit",
	},
	{
		"no limit of memory", "redis-0",
		"config set maxmemory 0", "config set maxmemory 512mb",
		status{"maxmemory": report.Warn},
		"maxmemory", "no maxmemory", "CONFIG SET maxmemory",
	},
	{
		"a full server refuses decisions", "redis-2",
		"config set maxmemory-policy noeviction", "config set maxmemory-policy volatile-ttl",
		status{"eviction": report.Warn},
		"eviction", "OOM", "volatile-ttl",
	},
	{
		"buckets in use are evicted", "redis-",
		"config set maxmemory-policy allkeys-lru", "config set maxmemory-policy volatile-ttl",
		status{"eviction": report.Warn},
		"eviction", "allkeys-lru", "volatile-ttl",
	},
	{
		"a snapshot that fails stops decisions", "redis-0",
		`config set save 36000_1 stop-writes-on-bgsave-error yes`, `config set save "" stop-writes-on-bgsave-error yes`,
		status{"persistence": report.Warn},
		"persistence", "MISCONF", "stop-writes-on-bgsave-error no",
	},
	{
		"every decision waits for the disk", "redis-1",
		"config set appendonly yes appendfsync always", "config set appendonly no appendfsync everysec",
		status{"persistence": report.Warn},
		"persistence", "waits for the disk", "everysec",
	},
	{
		"a replica's account misses a command of the script", "redis-2",
		"acl setuser ratelimit -get", "acl setuser ratelimit +get",
		status{"acl": report.Fail},
		"acl", "may not send GET of rl:*", "on every node",
	},
	{
		"an account that sees other keys", "redis-1",
		"acl setuser ratelimit ~*", "acl setuser ratelimit resetkeys ~rl:*",
		status{"acl-excess": report.Warn},
		"acl-excess", "GET of any key", "limit the ACL user",
	},
	{
		"an account that may empty the server", "redis-0",
		"acl setuser ratelimit +flushall", "acl setuser ratelimit -flushall",
		status{"acl-excess": report.Warn},
		"acl-excess", "FLUSHALL", "limit the ACL user",
	},
	{
		"an account that cannot use the script", "redis-0",
		"acl setuser ratelimit -evalsha", "acl setuser ratelimit +evalsha",
		status{"acl": report.Fail, "script": report.Fail, "latency": report.Skip},
		"script", "EVALSHA", "+evalsha",
	},
	{
		"a replica does not know our account", "redis-1",
		"acl setuser ratelimit off", "acl setuser ratelimit on",
		status{"reachable": report.Fail, "replicas": report.Warn, "min-replicas": report.Warn},
		"reachable", "WRONGPASS", "create the service's ACL user",
	},
	{
		"a data node lets anybody in", "redis-1",
		"acl setuser default on nopass", "acl setuser default off resetpass",
		status{"default-user": report.Warn},
		"default-user", "anybody", "ACL SETUSER default off",
	},
	{
		"replicas log in as the service", "redis-1",
		"config set masteruser ratelimit", "config set masteruser replication",
		status{"accounts": report.Warn, "replication-link": report.Warn},
		"accounts", `"ratelimit"`, "masteruser",
	},
	{
		"Sentinels may not save a new role", "redis-",
		"acl setuser sentinel -config|rewrite; config set min-replicas-to-write 0",
		"acl setuser sentinel +config|rewrite; config set min-replicas-to-write 1",
		status{"priorities": report.Fail, "min-replicas": report.Warn},
		"priorities", "may not send CONFIG REWRITE", "+config|rewrite",
	},
	{
		"Sentinels may not disconnect clients", "redis-",
		"acl setuser sentinel -client|kill", "acl setuser sentinel +client|kill",
		status{"priorities": report.Fail},
		"priorities", "may not send CLIENT KILL", "+client|kill",
	},
	{
		"Sentinels may not end a transaction", "redis-",
		"acl setuser sentinel -exec", "acl setuser sentinel +exec",
		status{"priorities": report.Fail},
		"priorities", "may not send EXEC", "+exec",
	},
	{
		"Sentinels may not change a role", "redis-",
		"acl setuser sentinel -slaveof -replicaof", "acl setuser sentinel +slaveof +replicaof",
		status{"priorities": report.Fail},
		"priorities", "may not send SLAVEOF", "+slaveof",
	},
	{
		"Sentinels may change a role only as REPLICAOF", "redis-",
		"acl setuser sentinel -slaveof", "acl setuser sentinel +slaveof",
		status{"priorities": report.Warn},
		"priorities", "may not send SLAVEOF", "+slaveof",
	},
	{
		"Sentinels change a role without a transaction", "redis-",
		"acl setuser sentinel -multi -exec", "acl setuser sentinel +multi +exec",
		status{"priorities": report.Warn},
		"priorities", "may not send MULTI, EXEC", "+multi +exec",
	},
	{
		"one replica can neither be promoted nor follow the other", "redis-1",
		"acl setuser sentinel -config|rewrite", "acl setuser sentinel +config|rewrite",
		status{"priorities": report.Fail},
		"priorities", "may not send CONFIG REWRITE", "every data node",
	},
	{
		"the old master cannot be made a replica", "redis-0",
		"acl setuser sentinel -config|rewrite", "acl setuser sentinel +config|rewrite",
		status{"priorities": report.Warn},
		"priorities", "may not send CONFIG REWRITE", "every data node",
	},
	{
		"no Sentinel gives its vote", "sentinel-",
		"acl setuser peer -sentinel|is-master-down-by-addr",
		"acl setuser peer +sentinel|is-master-down-by-addr",
		status{"ckquorum": report.Fail},
		"ckquorum", "no vote", "+sentinel|is-master-down-by-addr",
	},
	{
		"one Sentinel does not give its vote", "sentinel-2",
		"acl setuser peer -sentinel|is-master-down-by-addr",
		"acl setuser peer +sentinel|is-master-down-by-addr",
		status{"ckquorum": report.Warn},
		"ckquorum", "no vote", "+sentinel|is-master-down-by-addr",
	},
	{
		"no next master could be followed", "redis-",
		"acl setuser replication -psync", "acl setuser replication +psync",
		status{"replication-link": report.Fail},
		"replication-link", "may not send PSYNC", "+psync",
	},
	{
		"the next master would write without replicas", "redis-",
		"acl setuser replication -psync; config set min-replicas-to-write 0",
		"acl setuser replication +psync; config set min-replicas-to-write 1",
		status{"replication-link": report.Warn, "min-replicas": report.Warn},
		"replication-link", "may not send PSYNC", "+psync",
	},
	{
		"one of two successors could not be followed", "redis-1",
		"acl setuser replication -psync", "acl setuser replication +psync",
		status{"replication-link": report.Warn},
		"replication-link", "may not send PSYNC", "+psync",
	},
	{
		"the master has no login for its return", "redis-0",
		`config set masteruser ""`, "config set masteruser replication",
		status{"replication-link": report.Warn},
		"replication-link", "default (1), replication (2)", "The master needs them too",
	},
	{
		"a command took longer than the budget", "redis-0",
		"config set slowlog-log-slower-than 300000; eval " + busy + " 0; config set " + noSlowLog, "slowlog reset",
		status{"slow": report.Warn},
		"slow", "1 command took longer than 300ms", "SLOWLOG GET",
	},
}

// busy is a script, in one word, that takes 400 ms of the server's time.
const busy = `local_t=redis.call('TIME')_local_s=t[1]*1000000+t[2]_while_true_do_t=redis.call('TIME')_` +
	`if_t[1]*1000000+t[2]-s>400000_then_return_1_end_end`

var clusterFaults = []fault{
	{
		"the incident in a Cluster", "redis-",
		"config set cluster-node-timeout 30000", "config set cluster-node-timeout 5000",
		status{"node-timeout": report.Fail},
		"node-timeout", "30s", "cluster-node-timeout 3000",
	},
	{
		"one dead shard stops all", "redis-1",
		"config set cluster-require-full-coverage yes", "config set cluster-require-full-coverage no",
		status{"coverage": report.Warn},
		"coverage", "stops all others", "cluster-require-full-coverage no",
	},
	{
		"a replica that will not take over", "redis-3",
		"config set cluster-replica-no-failover yes", "config set cluster-replica-no-failover no",
		status{"cluster-replicas": report.Fail},
		"cluster-replicas", "can take over", "add-node",
	},
	{
		"the next master would lack a replica", "redis-3",
		"config set min-replicas-to-write 1", "config set min-replicas-to-write 0",
		status{"min-replicas": report.Fail},
		"min-replicas", "after a failover", "min-replicas-to-write 0 with one",
	},
	{
		"the master would return as a user that does not exist", "redis-0",
		"config set masteruser nobody", "config set masteruser replication",
		status{"replication-link": report.Warn},
		"replication-link", `refuses replicas that log in as "nobody"`, "create that user",
	},
	{
		"a node whose account misses a command", "redis-4",
		"acl setuser ratelimit -asking", "acl setuser ratelimit +asking",
		status{"acl": report.Fail},
		"acl", "ASKING", "on every node",
	},
}
