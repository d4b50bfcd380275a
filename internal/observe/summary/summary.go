// Package summary is what a replica tells about itself for the pages of the console, and the sum of several replicas.
//
//	summary.go  the JSON of /summary on the admin port
//	merge.go    adds up replicas
//	fetch.go    reads the admin ports of replicas
package summary

import (
	"time"

	"github.com/honestlimit/ratelimit/internal/observe/top"
	"github.com/honestlimit/ratelimit/internal/policy/denial"
)

// Step is the time that one number of a Trend covers. Steps begin at multiples of it, so that replicas agree.
const Step = 5 * time.Second

// The periods that the numbers cover, in steps.
const (
	MinuteSteps = int(time.Minute / Step)
	DenialSteps = 5 * MinuteSteps
	TrendSteps  = 15 * MinuteSteps
)

// Docs is the address of the documentation.
const Docs = "https://github.com/honestlimit/ratelimit/blob/main/docs/"

// Summary is the state and the recent traffic of one replica, or of several.
type Summary struct {
	Replica Replica `json:"replica"`
	// PolicyVersion is the same for replicas with the same policies.
	PolicyVersion string `json:"policy_version"`
	// Problems need a person, and have the worst first. Notices are harmless.
	Problems []Problem `json:"problems"`
	Notices  []Problem `json:"notices"`
	Store    Store     `json:"store"`
	Proxies  Proxies   `json:"proxies"`

	// Steps is how many steps the replica has counted, at most TrendSteps.
	Steps int   `json:"steps"`
	Trend Trend `json:"trend"`
	// Checks counts the calls of the last minute that had a policy. A request that needs an end causes two.
	Checks       int64 `json:"checks"`
	WithoutRedis int64 `json:"checks_without_redis"`
	// Latency counts those checks by the time in microseconds that they took at most.
	Latency map[int64]int64 `json:"latency"`

	Domains []Domain `json:"domains"`
	Denials []Denial `json:"denials"`
	// Top is nil without --top.
	Top    *top.Report `json:"top,omitempty"`
	Quotas []Quota     `json:"quotas,omitempty"`
}

// Replica identifies a process.
type Replica struct {
	// ID is random, so that a replica with two addresses is counted once.
	ID      string    `json:"id"`
	Host    string    `json:"host"`
	Version string    `json:"version"`
	Started time.Time `json:"started"`
}

// Severity says how bad a problem is.
type Severity string

// The severities. A Failure is harm that is certain. With a Warning, evidence is missing, or has an innocent reading.
const (
	Failure Severity = "failure"
	Warning Severity = "warning"
	Notice  Severity = "notice"
)

// Problem is something that is wrong.
type Problem struct {
	// Kind is the same word for all problems of one cause.
	Kind     string   `json:"kind"`
	Severity Severity `json:"severity"`
	Title    string   `json:"title"`
	Why      string   `json:"why,omitempty"`
	// Details are lines such as the errors of a file.
	Details []string `json:"details,omitempty"`
	Remedy  string   `json:"remedy,omitempty"`
	// Page is a path in the documentation.
	Page  string    `json:"page,omitempty"`
	Since time.Time `json:"since,omitzero"`
	// Replicas names those that have the problem, if others do not.
	Replicas []string `json:"-"`
}

// Store is where the counts are kept.
type Store struct {
	Name string `json:"name"`
	// State is a few words, and Severity is empty if that is fine.
	State    string   `json:"state"`
	Severity Severity `json:"severity,omitempty"`
	Note     string   `json:"note,omitempty"`
	// Servers and Keyspace, which names the database and the key prefix, are empty if the counts are in memory.
	Servers  []Server `json:"servers"`
	Keyspace string   `json:"keyspace,omitempty"`
	// ID is the same for replicas that use the same Redis, and empty while it is not known.
	ID string `json:"id,omitempty"`
	// Marks are random values that Redis had in the last periods, by their numbers. They tell a copy from its original.
	Marks map[int64]string `json:"marks,omitempty"`
}

// Server is a Redis server.
type Server struct {
	Address   string `json:"address"`
	Role      string `json:"role"`
	State     string `json:"state"`
	IsHealthy bool   `json:"healthy"`
}

// Proxies counts the proxies that have generated filters.
type Proxies struct {
	Current int `json:"current"`
	Stale   int `json:"stale"`
	// UnknownDomains are those that some proxies use, but that are not configured.
	UnknownDomains []string `json:"unknown_domains,omitempty"`
	Gaps           []Gap    `json:"gaps,omitempty"`
}

// Gap is a policy that some proxies cannot enforce. An empty EndpointID stands for those that are too many to list.
type Gap struct {
	Domain     string `json:"domain"`
	EndpointID string `json:"endpoint_id"`
}

// Trend has requests for each step. The last number is the newest, and zeros at the start are left out.
type Trend struct {
	Requests []int64 `json:"requests,omitempty"`
	// Denied is a part of Requests, and Failed the part of Denied that has failed closed.
	Denied []int64 `json:"denied,omitempty"`
	Failed []int64 `json:"failed,omitempty"`
}

// Sum adds up the last n steps.
func Sum(steps []int64, n int) (sum int64) {
	for _, count := range steps[max(0, len(steps)-n):] {
		sum += count
	}
	return sum
}

// Domain has the policies of a domain. Its Version is empty if all its files were rejected.
type Domain struct {
	Name     string    `json:"name"`
	Version  string    `json:"version"`
	LoadedAt time.Time `json:"loaded_at,omitzero"`
	// DeniesOverLimit is true if hand-written filters get OVER_LIMIT for a request that fails closed.
	DeniesOverLimit bool `json:"denies_over_limit,omitempty"`
	// Notes are sentences about its overrides and teams.
	Notes    []string `json:"notes,omitempty"`
	Policies []Policy `json:"policies"`
}

// Policy is a policy in words, and its traffic.
type Policy struct {
	ID     string   `json:"endpoint_id"`
	Match  string   `json:"match"`
	Limits []string `json:"limits"`
	// Outage says what requests get while Redis is down.
	Outage   string `json:"outage"`
	IsShadow bool   `json:"shadow,omitempty"`
	Counts   Counts `json:"last_minute,omitzero"`
	// Trend is left out if there are many policies, and Definition always, unless the Query names this policy.
	Trend      Trend `json:"trend,omitzero"`
	Definition []Row `json:"definition,omitempty"`
	// LimitDenials counts the denials of DenialSteps by the name of the limit, if there are several.
	LimitDenials map[string]int64 `json:"limit_denials,omitempty"`
}

// Row is a label and its values.
type Row struct {
	Label  string   `json:"label"`
	Values []string `json:"values"`
}

// Counts are numbers of the requests that a policy has applied to.
type Counts struct {
	Requests int64 `json:"requests,omitempty"`
	// Denied has those that a shadow policy would have denied, too.
	Denied       int64 `json:"denied,omitempty"`
	WithoutRedis int64 `json:"without_redis,omitempty"`
	NearLimit    int64 `json:"near_limit,omitempty"`
	// Used is in tokens, after refunds. It is negative if the refunds were for earlier requests.
	Used int64 `json:"used,omitempty"`
	// Delayed requests have waited for their turn, and Waited is the sum of their delays.
	Delayed int64         `json:"delayed,omitempty"`
	Waited  time.Duration `json:"waited_ns,omitempty"`
}

// Denial counts the requests that a policy has denied for one cause, in DenialSteps.
type Denial struct {
	Domain     string      `json:"domain"`
	EndpointID string      `json:"endpoint_id"`
	For        denial.Kind `json:"denied_for"`
	Count      int64       `json:"count"`
	// Detail says what was wrong with the last request, if that was invalid or lacked a key.
	Detail string `json:"detail,omitempty"`
}

// Quota is what RLQS has assigned to one Envoy for one policy.
type Quota struct {
	EndpointID string  `json:"endpoint_id"`
	Envoy      string  `json:"envoy"`
	Buckets    int     `json:"buckets"`
	Rate       float64 `json:"rate"`
	Tokens     int64   `json:"tokens"`
}

// Query names the policy whose page is wanted. The zero value asks for the overview.
type Query struct{ Domain, Policy string }
