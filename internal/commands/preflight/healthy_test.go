package preflight

import (
	"fmt"
	"maps"
	"time"

	"github.com/honestlimit/ratelimit/internal/redis/redisconn"
)

// now is when the facts of these tests were gathered.
var now = time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC)

// healthySentinel is a master, two replicas and three Sentinels, each on a machine of its own, and nothing wrong.
func healthySentinel() *deployment {
	d := &deployment{
		setup: redisconn.Sentinel, now: now, cfg: Config{Decisions: 1000}.withDefaults(), account: "ratelimit",
		master: "10.0.0.1:6379",
	}
	d.cfg.Admin.Username = "operator"
	for i := range 3 {
		n := newNode(fmt.Sprintf("10.0.0.%d", i+1))
		if i > 0 {
			follow(n)
		} else {
			lead(n)
		}
		d.nodes = append(d.nodes, n)
	}
	for i := range 3 {
		d.sentinels = append(d.sentinels, newSentinel(fmt.Sprintf("10.0.1.%d", i+1)))
	}
	return d
}

// namedSentinel is healthySentinel with host names, as in the chart.
func namedSentinel() *deployment {
	d := healthySentinel()
	for i, n := range d.nodes {
		n.config["replica-announce-ip"] = fmt.Sprint("redis-", i)
		n.address = n.config["replica-announce-ip"] + ":6379"
	}
	d.master = d.nodes[0].address
	for _, w := range d.sentinels {
		w.hostnames = redisconn.Fields{"resolve-hostnames": "yes", "announce-hostnames": "yes"}
		for i, m := range w.watched() {
			m["ip"] = fmt.Sprint("redis-", i)
		}
	}
	return d
}

// healthyCluster is three masters on three machines, each with a replica on the next one.
func healthyCluster() *deployment {
	d := &deployment{setup: redisconn.Cluster, now: now, cfg: Config{Decisions: 3000}.withDefaults(), account: "ratelimit"}
	d.cfg.Admin.Username = "operator"
	for i := range 6 {
		host := fmt.Sprintf("10.0.0.%d", i%3+1)
		if i >= 3 {
			host = fmt.Sprintf("10.0.0.%d", (i+1)%3+1)
		}
		n := newNode(host)
		n.address = fmt.Sprintf("%s:%d", host, 7000+i)
		n.config["min-replicas-to-write"] = "0"
		if i >= 3 {
			follow(n)
		} else {
			lead(n)
			delete(n.info, "slave1")
			n.info["connected_slaves"] = "1"
		}
		n.clusterInfo = redisconn.Fields{"cluster_state": "ok", "cluster_current_epoch": "6", "cluster_known_nodes": "6"}
		n.peers = nodes(clusterNodes(i))
		d.nodes = append(d.nodes, n)
	}
	return d
}

// clusterNodes is CLUSTER NODES of the healthy Cluster as node i sees it.
func clusterNodes(i int) string {
	text := ""
	ranges := [...]string{"0-5460", "5461-10922", "10923-16383"}
	for j := range 6 {
		flags, of, owns, host := "master", "-", "", j%3+1
		if j >= 3 {
			flags, of, host = "slave", fmt.Sprint("id", j-3), (j+1)%3+1
		} else {
			owns = ranges[j]
		}
		if j == i {
			flags = "myself," + flags
		}
		text += fmt.Sprintf("id%d 10.0.0.%d:%d@17000 %s %s 0 0 %d connected %s\n", j, host, 7000+j, flags, of, j, owns)
	}
	return text
}

// nodes parses CLUSTER NODES.
func nodes(text string) []redisconn.ClusterNode {
	nodes, err := redisconn.ParseClusterNodes(text)
	if err != nil {
		panic(err)
	}
	return nodes
}

func newServer(host, port string) *server {
	return &server{
		address: host + ":" + port, dialed: host + ":" + port, machine: host, unknown: map[string]string{},
		certificate: &certificate{expires: now.Add(90 * 24 * time.Hour)},
		info:        redisconn.Fields{"redis_version": "7.2.4"},
		users:       map[string][]string{"sentinel": {"sentinel"}, "replica": {"replication"}},
		permissions: []permission{{command: "GET", need: needed, allowed: true}, {command: "FLUSHALL", need: excess}},
	}
}

func newNode(host string) *server {
	n := newServer(host, "6379")
	n.config = redisconn.Fields{
		"min-replicas-to-write": "1", "min-replicas-max-lag": "3", "save": "", "appendonly": "no",
		"client-output-buffer-limit": "normal 0 0 0 slave 134217728 67108864 60 pubsub 0 0 0", "masteruser": "replication",
		"latency-monitor-threshold": "10", "replica-read-only": "yes", "cluster-node-timeout": "3000", "" +
			"cluster-require-full-coverage": "no",
	}
	maps.Copy(n.info, map[string]string{
		"connected_clients": "20", "maxclients": "2000", "maxmemory": "536870912", "maxmemory_policy": "volatile-ttl",
		"used_memory": "53687091", "latest_fork_usec": "500", "repl_backlog_size": "67108864", "run_id": host,
	})
	return n
}

func lead(n *server) {
	n.role, n.info["role"] = "master", "master"
	n.info["master_repl_offset"], n.info["connected_slaves"] = "1000", "2"
	n.info["slave0"] = "ip=10.0.0.2,port=6379,state=online,offset=1000,lag=1"
	n.info["slave1"] = "ip=10.0.0.3,port=6379,state=online,offset=1000,lag=0"
	n.latency = []time.Duration{time.Millisecond, time.Millisecond, 2 * time.Millisecond}
}

func follow(n *server) {
	n.role, n.info["role"] = "slave", "slave"
	n.info["master_link_status"] = "up"
	n.info["slave_priority"] = "100"
	n.info["slave_repl_offset"] = "1000"
	n.unknown["EVALSHA"] = "not measured: not the master"
}

func newSentinel(host string) *server {
	w := newServer(host, "26379")
	w.master = redisconn.Fields{
		"ip": "10.0.0.1", "port": "6379", "config-epoch": "4", "quorum": "2", "down-after-milliseconds": "3000",
		"failover-timeout": "30000", "parallel-syncs": "1", "num-other-sentinels": "2",
	}
	w.hostnames = redisconn.Fields{"resolve-hostnames": "no", "announce-hostnames": "no"}
	w.info["sentinel_tilt"], w.info["config_file"] = "0", "/data/sentinel.conf"
	for i := 2; i <= 3; i++ {
		w.replicas = append(w.replicas, redisconn.Fields{
			"ip": fmt.Sprintf("10.0.0.%d", i), "port": "6379", "flags": "slave", "slave-priority": "100",
			"slave-repl-offset": fmt.Sprint(1000 + i), "runid": fmt.Sprint("run", i), "master-link-status": "ok",
			"info-refresh": "200",
		})
		w.others = append(w.others, redisconn.Fields{
			"ip": fmt.Sprintf("10.0.1.%d", i), "port": "26379", "flags": "sentinel",
		})
	}
	return w
}
