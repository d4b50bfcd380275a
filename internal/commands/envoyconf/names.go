package envoyconf

import "github.com/honestlimit/ratelimit/internal/policy/match"

// The names that generate writes and lint looks for. Deployed proxies have them, so they never change.
const (
	// Generated is the name of the generated filter and cluster, and begins the name of everything else that is generated.
	Generated = "ratelimit.generated"
	// Calls is the cluster that the generated filters call. It hands each call to the cluster Generated.
	Calls = Generated + ".calls"
	// Answers is the namespace of the dynamic metadata that the service returns.
	Answers = "envoy.filters.http.ratelimit"
	// ShadowResults is that of the rbac filter.
	ShadowResults = "envoy.filters.http.rbac"
	// ShadowPolicyKey follows a ShadowPrefix there. Its value is the first shadow rule that has matched.
	ShadowPolicyKey = "shadow_effective_policy_id"
)

// ShadowRules is what some generated shadow rules find.
type ShadowRules string

// The kinds of shadow rules.
const (
	// Selected rules find the requests to ask the service about.
	Selected ShadowRules = "selected"
	// Fallback rules find the bucket of a request while the service is down. Each filter adds a number to this name.
	Fallback ShadowRules = "fallback"
)

// ShadowPrefix begins the statistics and the metadata keys of some shadow rules of a stage.
func ShadowPrefix(stage match.Stage, rules ShadowRules) string {
	return "ratelimit_" + string(stage) + "_" + string(rules)
}

// UndecidedPattern is the regular expression for the OutageNote of a request that needs the outage filters.
func UndecidedPattern(s match.Stage) string { return string(s) + ":(" + match.Refused + ")?" }

// OutageAction names the action of the composite filter that has the outage filters.
const OutageAction = "ratelimit_outage_rules"

// OutageNote is the note from which that filter learns under Istio whether the service has decided in a stage.
func OutageNote(s match.Stage) string { return string(s) + ".mark" }
