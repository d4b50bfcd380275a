package summary

import "slices"

// Kind describes the problems of one cause. docs/alerts.md has a row for each.
type Kind struct {
	Name string
	// Severities are those that such a problem can have, apart from Notice.
	Severities []Severity
	// limitsHold is true if a warning of this kind gives no reason to doubt that limits are enforced.
	limitsHold bool
}

var red, amber, either = []Severity{Failure}, []Severity{Warning}, []Severity{Failure, Warning}

// ReplicaKinds are those that a replica finds.
var ReplicaKinds = []Kind{
	{Name: "no_policies", Severities: red},
	{Name: "shadow_mode", Severities: amber},
	{Name: "rejected_edit", Severities: either, limitsHold: true},
	{Name: "invalid_teams", Severities: either, limitsHold: true},
	{Name: "overload", Severities: either},
	{Name: "evictions", Severities: red},
	{Name: "memory", Severities: amber, limitsHold: true},
	{Name: "open_files", Severities: either, limitsHold: true},

	{Name: "without_redis", Severities: red},
	{Name: "flapping_redis", Severities: amber},
	{Name: "no_failover", Severities: amber, limitsHold: true},
	{Name: "redis_evictions", Severities: amber},
	{Name: "redis_lost_data", Severities: amber},

	{Name: NoCallers, Severities: amber},
	{Name: "proxies_gone", Severities: amber},
	{Name: "late_answers", Severities: either},
	{Name: "avoided", Severities: amber},
	{Name: "failed_handshakes", Severities: either},
	{Name: "rejected_calls", Severities: amber},
	{Name: "certificate", Severities: either, limitsHold: true},

	{Name: "stale_proxies", Severities: red},
	{Name: "unused_domains", Severities: amber},
	{Name: "undescribed_requests", Severities: amber},
	{Name: "missing_keys", Severities: amber},
	{Name: "private_addresses", Severities: amber},
	{Name: "same_key", Severities: amber},
	{Name: "stuck_slots", Severities: amber},
	{Name: "fewer_allowed", Severities: amber},
	{Name: "quiet_policies", Severities: amber},
	{Name: "removed_policies", Severities: amber},
	{Name: "unmatched", Severities: amber},
	{Name: "invalid_requests", Severities: amber},
	{Name: "uncharged_budgets", Severities: amber},
	{Name: "quotas", Severities: amber},
}

// ConsoleKinds are those that only the comparison of replicas finds.
var ConsoleKinds = []Kind{
	{Name: "other_stores", Severities: red},
	{Name: "no_shared_store", Severities: amber},
	{Name: "other_policies", Severities: amber, limitsHold: true},
	{Name: "silent_replicas", Severities: either, limitsHold: true},
	{Name: "old_replicas", Severities: amber, limitsHold: true},
}

// NoCallers is a problem of the service only if all replicas have it. Behind one shared address, a replica can be idle.
const NoCallers = "no_callers"

// CastsDoubt tells whether limits are, or may be, not enforced because of p.
func (p Problem) CastsDoubt() bool {
	isHarmless := func(k Kind) bool { return k.Name == p.Kind && k.limitsHold }
	return p.Severity != Warning || !slices.ContainsFunc(slices.Concat(ReplicaKinds, ConsoleKinds), isHarmless)
}
