package server

import (
	"encoding/json"

	"github.com/honestlimit/ratelimit/internal/redis/cluster"
	"github.com/honestlimit/ratelimit/internal/redis/redisstore"
	"github.com/honestlimit/ratelimit/pkg/memstore"
)

// This file has the fields of /state of commit 9bc9875 (1 December 2026) that have another name today, or none. They
// are still there, so that an upgrade needs no preparation, and can go with version 1.0.

// oldRedis adds the old fields of a Redis server to those of today. What is no longer counted is 0.
type oldRedis struct {
	redisstore.Stats
	Lanes          int `json:"lanes"`
	LanesConnected int `json:"lanes_connected"`
	DenyCache      struct {
		Entries int    `json:"entries"`
		Hits    uint64 `json:"hits"`
		Kept    uint64 `json:"kept"`
		Evicted uint64 `json:"evicted"`
	} `json:"deny_cache"`
}

func describeOldRedis(now redisstore.Stats) oldRedis {
	r := oldRedis{Stats: now, Lanes: now.Connections, LanesConnected: now.Connected}
	r.DenyCache.Hits = now.Cache.Denied
	return r
}

type oldShard struct {
	cluster.ShardStats
	Redis oldRedis `json:"redis"`
}

type oldCluster struct {
	cluster.Stats
	Shards  []oldShard `json:"shards"`
	Refunds oldRefunds `json:"refunds"`
}

// oldRefunds adds the field for deferred refunds, which count as done today.
type oldRefunds struct {
	cluster.RefundStats
	Late uint64
}

// oldMemory adds names in small letters.
type oldMemory struct {
	memstore.Stats
	Buckets int    `json:"buckets"`
	Expired uint64 `json:"expired"`
	Evicted uint64 `json:"evicted"`
}

// MarshalJSON adds the old fields of /state.
func (p statePage) MarshalJSON() ([]byte, error) {
	type today statePage
	page := struct {
		today
		Redis   *oldRedis   `json:"redis,omitempty"`
		Cluster *oldCluster `json:"cluster,omitempty"`
		Memory  *oldMemory  `json:"memory,omitempty"`
	}{today: today(p)}
	if p.Redis != nil {
		page.Redis = new(describeOldRedis(*p.Redis))
	}
	if p.Cluster != nil {
		page.Cluster = &oldCluster{Stats: *p.Cluster, Shards: []oldShard{}}
		page.Cluster.Refunds.RefundStats = p.Cluster.Refunds
		for _, s := range p.Cluster.Shards {
			page.Cluster.Shards = append(page.Cluster.Shards, oldShard{s, describeOldRedis(s.Store)})
		}
	}
	if m := p.Memory; m != nil {
		page.Memory = &oldMemory{Stats: *m, Buckets: m.Buckets, Expired: m.Expired, Evicted: m.Evicted}
	}
	return json.Marshal(page)
}
