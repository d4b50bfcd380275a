package problems

import (
	"fmt"
	"time"

	"github.com/honestlimit/ratelimit/internal/api/rlqs"
	"github.com/honestlimit/ratelimit/internal/observe/proxies"
	"github.com/honestlimit/ratelimit/internal/observe/summary"
	"github.com/honestlimit/ratelimit/internal/observe/telemetry"
	"github.com/honestlimit/ratelimit/internal/policy/denial"
	"github.com/honestlimit/ratelimit/internal/redis/cluster"
	"github.com/honestlimit/ratelimit/internal/redis/sentinel"
	"github.com/honestlimit/ratelimit/pkg/memstore"
	"github.com/honestlimit/ratelimit/pkg/policy"
	"github.com/honestlimit/ratelimit/pkg/rls"
)

// Snapshot is what a replica knows at one moment.
type Snapshot struct {
	Now, Started time.Time
	Serving      bool
	// IsShadow is true with --shadow.
	IsShadow bool

	// Policies is nil until a control plane has sent some.
	Policies *policy.Set
	Files    policy.Status
	// RejectedSince is zero unless the newest files have errors.
	RejectedSince time.Time
	Removal       Removal
	Warnings      []string
	Teams         []telemetry.Team
	Overrides     map[string]telemetry.OverrideCounts

	// Counting judges only by the store and the load.
	Counting telemetry.Enforcement
	// Servers are the Redis servers that decide. Without any, Memory is set. Sentinels can be nil.
	Servers   []cluster.ShardStats
	Sentinels *sentinel.Stats
	Memory    *memstore.Stats
	Evictions []telemetry.Eviction
	// KeyPrefix is what Redis has before the key of each bucket.
	KeyPrefix string
	// BreakerFlaps is true if a circuit breaker keeps opening.
	BreakerFlaps bool

	Callers   Callers
	Proxies   proxies.Status
	Quotas    rlqs.Stats
	Resources Resources
	InFlight  int

	Traffic     Traffic
	Requests    rls.Stats
	Denials     []telemetry.DenialCount
	FullBuckets []telemetry.FullBucket
	MissingKeys []telemetry.MissingKey
	Uncharged   []telemetry.UnchargedBudget
	// These are the policies that telemetry.Keys and Drops have found.
	DenyingPrivate, DenyingTheOnlyClient []telemetry.Suspect
	AllowingFewer                        []summary.Query
}

func (s *Snapshot) since(t time.Time) time.Duration { return s.Now.Sub(t) }

// Removal has the policies in use that an edit has removed.
type Removal struct {
	At       time.Time
	Policies []summary.Query
}

// Traffic is the recent history of a replica.
type Traffic struct {
	// Steps is how many steps the history has.
	Steps int
	Total summary.Trend
	// ByPolicy lacks the policies without requests.
	ByPolicy map[summary.Query]summary.Trend
	// DeniedForKey counts the denials for a missing key in the last recentSteps.
	DeniedForKey map[summary.Query]int64
	Exemptions   []telemetry.Exemption
	// Checks has the last recentSteps, the newest first.
	Checks []Checks
}

// Checks counts the calls of one step that had a policy.
type Checks struct{ All, WithoutRedis int64 }

// TrafficOf reads the history of a set of policies, which can be nil.
func TrafficOf(recent telemetry.Recent, set *policy.Set) Traffic {
	t := Traffic{Steps: recent.Steps, Total: recent.Trend("", ""), ByPolicy: map[summary.Query]summary.Trend{}}
	t.DeniedForKey, t.Exemptions = map[summary.Query]int64{}, recent.Exemptions()
	var newer Checks
	for steps := 1; steps <= recentSteps; steps++ {
		all, without, _ := recent.Checks(steps)
		t.Checks = append(t.Checks, Checks{all - newer.All, without - newer.WithoutRedis})
		newer = Checks{all, without}
	}
	for _, q := range policiesOf(set) {
		if trend := recent.Trend(q.Domain, q.Policy); len(trend.Requests) > 0 {
			t.ByPolicy[q] = trend
			t.DeniedForKey[q] = recent.DeniedFor(q.Domain, q.Policy, denial.MissingKey, recentSteps)
		}
	}
	return t
}

// policiesOf lists the policies of a set, which can be nil.
func policiesOf(set *policy.Set) (all []summary.Query) {
	if set == nil {
		return nil
	}
	for _, name := range set.Domains() {
		for _, p := range set.Domain(name).Policies() {
			all = append(all, summary.Query{Domain: name, Policy: p.Endpoint.ID})
		}
	}
	return all
}

func policyName(q summary.Query) string { return fmt.Sprintf("%s in %s", q.Policy, q.Domain) }
