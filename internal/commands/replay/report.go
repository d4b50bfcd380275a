// Package replay decides the requests of access logs with the real evaluator, on the clock of the logs.
//
//	report.go   the result
//	replay.go   the run, its bounds, and the way of a request through the model of the proxy
//	needs.go    what the policies read from a log, and what it lacks
//	demand.go   the peak of each key
//	tally.go    the counts of requests and denials
package replay

import (
	"time"

	"github.com/honestlimit/ratelimit/pkg/limit"
)

// Report is the result of a replay. Scripts read its JSON, so fields can only be added.
type Report struct {
	Requests int `json:"requests"`
	// Denied counts the requests that an enforced policy denies.
	Denied int `json:"denied"`
	// NewlyDenied and NewlyAllowed compare with the old policies, and are 0 without those.
	NewlyDenied  int `json:"newly_denied"`
	NewlyAllowed int `json:"newly_allowed"`
	// AlreadyLimited counts the requests that were denied when they were logged.
	AlreadyLimited int `json:"already_limited"`
	// AssumedLimited counts those of them whose line shows no more than the status 429.
	AssumedLimited int `json:"assumed_limited,omitempty"`
	// Unrouted requests meet no policy, and Rejected ones only those with before_auth.
	Unrouted int `json:"unrouted"`
	Rejected int `json:"rejected"`

	From time.Time `json:"from"`
	To   time.Time `json:"to"`
	// Policies has those of the domain by endpoint id. Requests on a denylist that names no policy are under
	// policy.OverrideID.
	Policies []Policy `json:"policies"`
	// OldMissing has the old policies that could not be judged, with what they lack.
	OldMissing map[string][]string `json:"old_missing,omitempty"`
	// NewlyDeniedKeys and NewlyAllowedKeys have the keys with the most such requests, the most first.
	NewlyDeniedKeys  []Key `json:"newly_denied_keys,omitempty"`
	NewlyAllowedKeys []Key `json:"newly_allowed_keys,omitempty"`
	// MoreNewlyDeniedKeys and MoreNewlyAllowedKeys count the keys for which those lists have no room.
	MoreNewlyDeniedKeys  int `json:"more_newly_denied_keys,omitempty"`
	MoreNewlyAllowedKeys int `json:"more_newly_allowed_keys,omitempty"`

	// ReadsClient is true if a policy counts by the client address or tests it.
	ReadsClient bool `json:"-"`
	// SoleClient is the address that nearly all requests have, if there is one.
	SoleClient string `json:"-"`

	// Timeline has at most 120 equal steps from TimelineStart on.
	Timeline      []Step        `json:"-"`
	TimelineStart time.Time     `json:"-"`
	StepLength    time.Duration `json:"-"`
}

// Step counts the requests of a part of the time.
type Step struct{ Requests, Denied int }

// Policy is the result for one policy.
type Policy struct {
	EndpointID string `json:"endpoint_id"`
	// IsShadow is true in shadow mode. Denied then counts what the policy would deny.
	IsShadow   bool `json:"shadow,omitempty"`
	Requests   int  `json:"requests"`
	Denied     int  `json:"denied"`
	Keys       int  `json:"keys"`
	DeniedKeys int  `json:"denied_keys"`
	// IsUnreached is true if all the requests that it matches are denied before authentication.
	IsUnreached bool `json:"-"`
	// Missing has what the policy needs and a log lacks: an accesslog field, an attribute as the plain form names it,
	// Usage, or Descriptor. It is never nil. The numbers leave out the requests of such a log.
	Missing []string `json:"missing"`
	// MayCoverUnjudged is true if the policy may cover a request for which it lacks something.
	MayCoverUnjudged bool `json:"-"`
	// MostDenied has up to ten keys, the most denied first. It is never nil.
	MostDenied []Key   `json:"most_denied"`
	Limits     []Limit `json:"limits,omitempty"`
	// Delays is nil unless the policy has max_delay.
	Delays *Delays `json:"delays,omitempty"`
}

// Delays tells how many requests would have waited for their turn, and how long these would have waited.
type Delays struct {
	Requests int   `json:"requests"`
	Median   int64 `json:"median_ms"`
	P99      int64 `json:"p99_ms"`
	Longest  int64 `json:"longest_ms"`
}

// MoreDeniedKeys counts the keys for which MostDenied has no room.
func (p Policy) MoreDeniedKeys() int { return p.DeniedKeys - len(p.MostDenied) }

// What a policy can miss, besides the fields and attributes of a request.
const (
	// Usage is the attribute with the number that a response reports.
	Usage = "usage"
	// Descriptor is missed by a policy that has one in place of match. No log can have it.
	Descriptor = "descriptor"
)

// Key is a bucket of a policy. Its values are text from the log.
type Key struct {
	EndpointID string `json:"endpoint_id"`
	// Values has those of the keys of per, by their names.
	Values   map[string]string `json:"values"`
	Requests int               `json:"requests"`
	// Count is the number of requests that put the key on its list.
	Count int `json:"count"`
}

// Limit is the demand on one limit. The peak of a key is the smallest number that would not have denied it: the limit
// of a window or of running, or the burst of a token bucket at its rate. Keys with an override of it are left out.
type Limit struct {
	Name  string      `json:"name"`
	Limit limit.Limit `json:"-"`
	// Number is what the policy has.
	Number int64 `json:"number"`
	// Median, P99 and Highest describe the peak demands of the keys. A limit of Highest would deny no key, and a limit
	// of P99 would deny at most 1 % of them.
	Median  int64 `json:"peak_median"`
	P99     int64 `json:"peak_p99"`
	Highest int64 `json:"peak_highest"`
	// Peaks has that of each key, in ascending order.
	Peaks []int64 `json:"-"`
}
