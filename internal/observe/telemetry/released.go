package telemetry

import "github.com/honestlimit/ratelimit/internal/redis/redisstore"

// Metrics that alerts and dashboards may still know by the names of commit 9bc9875 (1 December 2026). They can go with
// version 1.0. docs/reference/metrics.md does not list them.
var (
	storeLanes = Metric{
		Name: "ratelimit_store_lanes", Kind: Gauge, Help: "Deprecated: use ratelimit_store_connections.",
	}
	storeLanesConnected = Metric{
		Name: "ratelimit_store_lanes_connected", Kind: Gauge, Help: "Deprecated: use ratelimit_store_connections_ready.",
	}
	denyCacheTotal = Metric{
		Name: "ratelimit_deny_cache_total", Kind: Counter, Labels: []string{"result"},
		Help: "Deprecated: use ratelimit_bucket_cache_total{result=\"denied\"}.",
	}
	policyWatchFailed = Metric{
		Name: "ratelimit_policy_watch_failed", Kind: Gauge,
		Help: "Deprecated: always 0, because the policy files are looked at regularly, which cannot fail.",
	}
)

// releasedStore shows the statistics of a store under these names.
func (emit emit) releasedStore(now redisstore.Stats) {
	emit(storeLanes, float64(now.Connections))
	emit(storeLanesConnected, float64(now.Connected))
	emit(denyCacheTotal, float64(now.Cache.Denied), "hit")
}
