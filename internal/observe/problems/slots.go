package problems

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/honestlimit/ratelimit/internal/observe/summary"
	"github.com/honestlimit/ratelimit/internal/observe/telemetry"
	"github.com/honestlimit/ratelimit/internal/observe/top"
	"github.com/honestlimit/ratelimit/internal/policy/denial"
)

// A slot whose release was lost looks like that of a long request. So a full bucket needs a person only if something
// has happened since its oldest slot was taken that can lose a release.

// stuckAfter is how long a bucket must have denied all its requests.
const stuckAfter = 30 * time.Second

// addStuckSlots adds the concurrency limits that deny all requests of a client or of a policy, and returns their
// policies.
func (f *findings) addStuckSlots(s *Snapshot) map[summary.Query]bool {
	lost := summary.Problem{
		Kind: "stuck_slots", Severity: summary.Warning, Title: "a concurrency limit may have lost slots",
		Why: "It denies all requests of a client. Either earlier ones still run, or their slots were not released.",
		Remedy: "If no request runs that long, free the slots with the command shown, as a Redis user that may DEL. " +
			"Raising policy_version frees those of all clients. Otherwise they expire after for_at_most.",
		Page: "guides/concurrency.md#after-a-crash",
	}
	busy := summary.Problem{
		Kind: "stuck_slots", Severity: summary.Notice, Title: "a concurrency limit denies all requests",
		Why:    "Long requests hold all slots. Nothing suggests that a release was lost.",
		Remedy: "If more requests should run concurrently, raise the limit.", Page: problemsPage,
	}
	deniesAll := map[summary.Query]bool{}
	for _, q := range s.denying(denial.ConcurrencyLimit) {
		last := periodOf(s.Traffic.ByPolicy[q], 0)
		deniesAll[q] = last.denied >= leastDenied && last.allowed <= 0
	}
	isNamed, hasBuckets := map[summary.Query]bool{}, map[summary.Query]bool{}
	for _, b := range s.FullBuckets {
		q := summary.Query{Domain: b.Domain, Policy: b.EndpointID}
		hasBuckets[q] = true
		if why := s.whySuspect(&b, deniesAll[q]); why != "" {
			isNamed[q] = true
			line := fmt.Sprintf("%s, bucket %s: %s%s", policyName(q), top.Hash(b.Key), why, s.howToFree(&b))
			lost.Details = append(lost.Details, line)
		}
	}
	for q, denies := range deniesAll {
		switch {
		case !denies || isNamed[q]:
			continue
		case hasBuckets[q]:
			busy.Details = append(busy.Details, policyName(q))
		default: // There was no room to follow its buckets.
			lost.Details = append(lost.Details, policyName(q)+": the age of its slots is unknown")
		}
		isNamed[q] = true
	}
	slices.Sort(lost.Details)
	slices.Sort(busy.Details)
	if len(lost.Details) > 0 {
		f.add(lost)
	} else {
		f.addListed(busy)
	}
	return isNamed
}

// whySuspect tells why a full bucket may have lost a slot, and is empty if nothing suggests that. Only a proxy that has
// left is reason enough while the policy allows other requests. The text has no times, so that replicas give the same.
func (s *Snapshot) whySuspect(b *telemetry.FullBucket, policyDeniesAll bool) string {
	isStuck := policyDeniesAll || b.LastDenial.Sub(b.FirstDenial) >= stuckAfter
	switch {
	case isStuck && b.OldestSlot.Before(s.Proxies.Left[b.Domain]):
		return "a slot was taken before a proxy left"
	case !policyDeniesAll:
		return ""
	case b.OldestSlot.Before(s.Started):
		return "a slot was taken before a replica started"
	case s.hadOutageAfter(b.OldestSlot):
		return "a slot was taken before a Redis outage ended"
	case !s.Proxies.Generated[b.Domain] || s.Callers.LastCheck.IsZero():
		return "no health checks of a generated proxy show whether its caller has left"
	default:
		return ""
	}
}

func (s *Snapshot) hadOutageAfter(t time.Time) bool {
	for i := range s.Servers {
		if breaker := &s.Servers[i].Breaker; !breaker.DownSince.IsZero() || breaker.Since.After(t) {
			return true
		}
	}
	return false
}

// howToFree returns a sentence with the command that frees the slots of a bucket, or "" if they are not in Redis.
// "ratelimit bucket --reset" would need the client's keys, of which the service keeps only a hash.
func (s *Snapshot) howToFree(b *telemetry.FullBucket) string {
	if s.Memory != nil {
		return ""
	}
	key := strings.ReplaceAll(s.KeyPrefix+b.Key, "'", `'\''`)
	return fmt.Sprintf(`. To free its slots: redis-cli -c -u "$REDIS_URL" DEL '%s'`, key)
}
