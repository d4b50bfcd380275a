package problems

import (
	"github.com/honestlimit/ratelimit/internal/redis/sentinel"
	"github.com/honestlimit/ratelimit/pkg/failure"
)

const (
	firstConnectionPage = "redis-down.md#if-a-replica-has-never-connected"
	// schemeSetting chooses between one server, Sentinels and a Cluster.
	schemeSetting = "the scheme of --redis (REDIS_TYPE in drop-in mode)"
)

// hasUnreachedServer tells whether the replica has never connected to Redis, or to one of a Cluster's masters.
func (s *Snapshot) hasUnreachedServer() bool {
	for _, server := range s.Servers {
		if server.Store.NeverConnected {
			return true
		}
	}
	return false
}

// mayBeWrongSetting is false if Redis itself has named its trouble.
func mayBeWrongSetting(cause failure.Cause) bool {
	return lastingRemedies[cause] == "" && cause != failure.CauseLoading && cause != failure.CauseBusy
}

// firstConnectionRemedy names the settings that look like an outage if they are wrong. Sentinels can be nil.
func firstConnectionRemedy(sentinels *sentinel.Stats) string {
	var settings string
	switch {
	case sentinels == nil:
		settings = schemeSetting + ", its host, port and database, whether it needs TLS (--redis-tls), and for a " +
			"Cluster's announced addresses --redis-nat"
	case sentinels.Master == "":
		settings = schemeSetting + ", its hosts, ports and master name, and --sentinel-tls"
	default:
		settings = "--redis-tls, the database in --redis, and for the master's announced address --redis-nat"
	}
	return "This replica has never connected to that Redis, so check its settings first: " + settings +
		". ratelimit preflight tests them. If one is wrong, correct it and restart the service."
}
