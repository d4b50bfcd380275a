package telemetry

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/honestlimit/ratelimit/internal/observe/proxies"
	"github.com/honestlimit/ratelimit/internal/observe/summary"
	"github.com/honestlimit/ratelimit/internal/redis/cluster"
	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// Runbook says what to do when limits are not enforced.
const Runbook = summary.Docs + "redis-down.md"

// Enforcement answers whether limits are enforced now. The admin page, /state and the log say it in the same words.
type Enforcement struct {
	// Enforced is the answer, and Text says it in a sentence.
	Enforced Degree `json:"enforced"`
	Text     string `json:"text"`
	// Instead says what takes the place of the shared limits while Redis does not decide.
	Instead string `json:"instead,omitempty"`
	// Since is when that began, if it is known.
	Since time.Time `json:"since,omitzero"`
	// Cause and Why tell what is wrong, and Runbook where to read what to do.
	Cause   failure.Cause `json:"cause,omitzero"`
	Why     string        `json:"why,omitempty"`
	Runbook string        `json:"runbook,omitempty"`
	// Trouble is zero unless decisions fail.
	Trouble Trouble `json:"-"`
}

// Degree says how far limits are enforced.
type Degree string

// The degrees.
const (
	Fully    Degree = "yes"
	Partly   Degree = "partly"
	NotAtAll Degree = "no"
)

// Trouble says why decisions fail.
type Trouble string

// The troubles. One client can cause LargeCallsDenied, an overload without harm to the others.
const (
	RedisFails       Trouble = "Redis fails"
	RedisSaturated   Trouble = "Redis is saturated"
	Overloaded       Trouble = "overloaded"
	LargeCallsDenied Trouble = "large calls are denied"
)

// The sentences about one Redis server.
const (
	enforced = "limits are enforced"
	away     = "Redis is unavailable: each policy follows its fail mode"
)

// Enforced judges by the Redis servers, of which there are none if the limits are in memory, and by what was decided in
// the last seconds.
func Enforced(servers []cluster.ShardStats, recent Recent) Enforcement {
	e := Enforcement{Enforced: Fully, Text: enforced}
	down, healthySince := 0, time.Time{}
	for _, s := range servers {
		if cluster.Works(s.Breaker.State, s.Store) {
			if s.Breaker.Since.After(healthySince) {
				healthySince = s.Breaker.Since
			}
			continue
		}
		down++
		if since := s.Breaker.DownSince; e.Since.IsZero() || !since.IsZero() && since.Before(e.Since) {
			e.Since = since
		}
		cause := s.Breaker.LastCause
		if last := s.Store.LastError; last.At.After(s.Breaker.LastFailure) {
			cause = last.Cause
		}
		if e.Cause != failure.CauseClusterDown { // A lost master makes the others refuse, and they say more than its silence.
			e.Cause = cause
		}
	}
	switch total, without, cause := recent.Checks(1); {
	case down > 0 && down == len(servers):
		e.Enforced, e.Text = NotAtAll, away
	case down > 0:
		e.Enforced, e.Text = Partly, fmt.Sprintf("unavailable masters: %d of %d. "+
			"For their buckets, each policy follows its fail mode", down, len(servers))
	case recent.began.Before(healthySince), without*100 <= total && cause != failure.CauseWrongType:
		e.Since = healthySince // What was decided without Redis were single requests, or it was before Redis came back.
		return e
	default:
		e.Enforced, e.Cause = Partly, cause
		if without == total {
			e.Enforced = NotAtAll
		}
		e.Text = fmt.Sprintf("%d of the last %d requests were decided without Redis", without, total)
		// In the queue of Redis, calls with a short timeout end before their round trip does.
		if cause.IsOverload() || cause == failure.CauseDeadline && isSaturated(servers) {
			return e.asOverload(servers, fmt.Sprintf("%d of the last %d requests followed their fail mode", without, total))
		}
	}
	e.Why, e.Runbook, e.Trouble = e.Cause.Meaning(), Runbook, RedisFails
	return e
}

func isSaturated(servers []cluster.ShardStats) bool {
	return slices.ContainsFunc(servers, func(s cluster.ShardStats) bool { return s.Store.Saturated })
}

// asOverload says whether Redis or this replica is the bottleneck.
func (e Enforcement) asOverload(servers []cluster.ShardStats, harm string) Enforcement {
	e.Runbook = overloadRunbook
	if isSaturated(servers) {
		e.Text, e.Trouble = "Redis is overloaded: "+harm, RedisSaturated
		e.Why = "Redis is the bottleneck: it gets more requests than it can decide, and round trips wait in its queue."
		return e
	}
	e.Text, e.Why, e.Trouble = overloaded+": "+harm, e.Cause.Meaning(), Overloaded
	return e
}

// Considering also judges by the proxies that harm requests. What is wrong with Redis comes first.
func (e Enforcement) Considering(status proxies.Status) Enforcement {
	count := status.Harmful
	if count == 0 || e.Enforced != Fully {
		return e
	}
	text := "1 proxy cannot enforce all policies"
	if count > 1 {
		text = fmt.Sprintf("%d proxies cannot enforce all policies", count)
	}
	return Enforcement{Enforced: Partly, Text: text, Why: "The configuration of Envoy was generated for other policies."}
}

// ConsideringProblem also judges by a problem that casts doubt on the limits. A warning is no certain harm, so it
// changes only the text.
func (e Enforcement) ConsideringProblem(p summary.Problem) Enforcement {
	switch {
	case e.Enforced != Fully:
		return e
	case p.Severity == summary.Warning:
		return Enforcement{Enforced: Fully, Text: "limits may not be enforced: " + p.Title, Why: p.Why}
	default:
		return Enforcement{Enforced: Partly, Text: p.Title, Why: p.Why, Since: p.Since}
	}
}

// ConsideringFailModes tells whether each replica enforces the limits while Redis does not. The set can be nil.
func (e Enforcement) ConsideringFailModes(set *policy.Set, denyOverLimit bool) Enforcement {
	if e.Trouble != RedisFails || set == nil {
		return e
	}
	var open, byError, overLimit bool
	for _, name := range set.Domains() {
		d := set.Domain(name)
		for _, p := range d.Policies() {
			switch {
			case p.Kind() != policy.Counting || p.Shadow:
			case p.Endpoint.FailMode == limit.FailOpen:
				open = true
			case d.DeniesOverLimit(denyOverLimit):
				overLimit = true
			default:
				byError = true
			}
		}
	}
	var ways []string
	if open {
		ways = append(ways, "by each replica")
	}
	switch {
	case overLimit && byError:
		ways = append(ways, "with 429 or 503")
	case overLimit:
		ways = append(ways, "with 429 (503 from generated filters and the HTTP API)")
	case byError:
		ways = append(ways, "with 503")
	}
	e.Instead = strings.Join(ways, ", or ")
	return e
}
