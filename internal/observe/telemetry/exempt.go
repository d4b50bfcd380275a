package telemetry

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/honestlimit/ratelimit/internal/engine/evaluator"
	"github.com/honestlimit/ratelimit/internal/observe/summary"
	"github.com/honestlimit/ratelimit/internal/policy/match"
	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// If an allowlist has the address of a load balancer, every request is exempt. At night, an allowlisted monitor or
// batch looks the same, so what came before decides.

const (
	// periodSteps is the time in which requests are compared, and exemptSteps how long their numbers are kept.
	periodSteps = summary.MinuteSteps / 2
	exemptSteps = 3 * periodSteps
	// fewRequests prove nothing, and busyExempt are more in a period than a monitor sends.
	fewRequests, busyExempt = 5, 20
	// Nearly all requests are exempt if there are so many for each that is counted.
	exemptPerCounted = 20
)

// allowlists counts the requests that the decisions of a policy do not show as exempt.
type allowlists struct {
	// counts has an *atomic.Int64 by endpointName. For policy.OverrideID, it counts the requests that a list has exempted
	// from the whole domain. For a policy, it counts all that have matched, because other policies may still decide them.
	counts sync.Map
	// byKey has the counter of a policy by its *match.Key for the client address. That is nil unless a list names the
	// policy, so that other policies write nothing.
	byKey sync.Map
}

func (a *allowlists) count(domain *policy.Domain, e *evaluator.Evaluation) {
	switch {
	case domain == nil || e.Denial.Detail != "":
	case e.Decision.Cause == failure.CauseExempt:
		if e.Policy != nil && e.Policy.Endpoint.ID == policy.OverrideID {
			a.of(endpointName{domain.Name(), policy.OverrideID}).Add(1)
		}
		if e.Policy != nil && e.Policy.Kind() == policy.Counting {
			a.countMatches(domain, e.SentKeys)
		}
	default:
		a.countMatches(domain, e.SentKeys)
	}
}

func (a *allowlists) countMatches(domain *policy.Domain, keys []evaluator.SentKey) {
	for _, sent := range keys {
		if sent.Key.Source != match.ClientAddress || sent.Value == "" {
			continue
		}
		found, isKnown := a.byKey.Load(sent.Key)
		if !isKnown {
			found = a.counterFor(domain, sent.Key)
			a.byKey.Store(sent.Key, found)
		}
		if n := found.(*atomic.Int64); n != nil {
			n.Add(1)
		}
	}
}

func (a *allowlists) counterFor(domain *policy.Domain, key *match.Key) *atomic.Int64 {
	for _, p := range domain.Policies() {
		for i := 0; p.Spec != nil && i < len(p.Spec.Keys); i++ {
			if key == &p.Spec.Keys[i] && domain.SummarizeOverrides(time.Time{}, p).HasAllowlist {
				return a.of(endpointName{domain.Name(), p.Endpoint.ID})
			}
		}
	}
	return nil
}

func (a *allowlists) of(name endpointName) *atomic.Int64 {
	n, ok := a.counts.Load(name)
	if !ok {
		n, _ = a.counts.LoadOrStore(name, new(atomic.Int64))
	}
	return n.(*atomic.Int64)
}

// keepOnly forgets the policies before a reload, and the counts of those that are gone.
func (a *allowlists) keepOnly(exists map[endpointName]bool) {
	a.byKey.Clear()
	for name := range a.counts.Range {
		if !exists[name.(endpointName)] {
			a.counts.Delete(name)
		}
	}
}

// Exemption is a policy whose recent requests were nearly all exempt. Without a Policy, it is a whole domain.
type Exemption struct {
	summary.Query
	// IsInnocent is false if the exempt requests may be those of all clients.
	IsInnocent bool
}

// Exemptions returns them in no order.
func (r Recent) Exemptions() (all []Exemption) {
	for q, x := range r.exemptions {
		if x.isAll {
			all = append(all, Exemption{q, !x.isSuspect})
		}
	}
	return all
}

// exemptTraffic has the requests of a policy or a domain in each of the last periods, the newest first.
type exemptTraffic struct {
	counted, exempt [exemptSteps / periodSteps]int64
	everCounted     int64
}

// followExemptions returns what is known of each policy and domain after the last step of r.
func (r Recent) followExemptions(before map[summary.Query]exemption) map[summary.Query]exemption {
	traffic := map[summary.Query]exemptTraffic{}
	for name := range r.counters {
		if name.id == "" || name.counts != requests && name.counts != listed {
			continue
		}
		t, domain := r.exemptTraffic(name.endpointName), summary.Query{Domain: name.domain}
		whole := traffic[domain]
		if name.id == policy.OverrideID {
			whole.exempt = t.exempt
		} else {
			traffic[summary.Query{Domain: name.domain, Policy: name.id}] = t
		}
		for i, n := range t.counted { // Policies overlap, so their sum would be too high.
			whole.counted[i] = max(whole.counted[i], n)
		}
		whole.everCounted = max(whole.everCounted, t.everCounted)
		traffic[domain] = whole
	}
	now := make(map[summary.Query]exemption, len(traffic))
	for q, t := range traffic {
		now[q] = before[q].next(t, r.ended)
	}
	return now
}

func (r Recent) exemptTraffic(name endpointName) (t exemptTraffic) {
	of := func(what counted) growth { return r.counters[counterName{endpointName: name, counts: what}] }
	all, decided, matched := of(requests), of(exempt), of(listed)
	for i := range t.counted {
		sum := func(g growth) int64 {
			return summary.Sum(g.steps, (i+1)*periodSteps) - summary.Sum(g.steps, i*periodSteps)
		}
		t.counted[i] = max(0, sum(all)-sum(decided))
		t.exempt[i] = max(sum(decided), sum(matched)-t.counted[i])
	}
	t.everCounted = all.total - decided.total
	return t
}

// exemption is what the traffic of a policy or a domain has shown of its allowlists.
type exemption struct {
	isAll, isSuspect bool
	// peak is the most that a period has counted.
	peak int64
	// replaced is how many counted requests of a period have become exempt ones, and 0 if none have.
	replaced int64
	// last is when nearly all requests were last exempt, and heavy the time in which they were as many as by day.
	last  time.Time
	heavy streak
}

func (x exemption) next(t exemptTraffic, now time.Time) exemption {
	counted, exempt := t.counted[0], t.exempt[0]
	x.peak = max(x.peak, counted)
	isHalfBack := 2*counted >= x.replaced
	if isHalfBack || now.Sub(x.last) >= longPause {
		x.replaced = 0
	}
	x.isAll = exempt+t.exempt[1] >= fewRequests && exemptPerCounted*counted <= exempt
	if !x.isAll {
		return x
	}
	x.last = now
	lost, risen := max(t.counted[1], t.counted[2])-counted, exempt-min(t.exempt[1], t.exempt[2])
	hasLostThreeQuarters := lost >= 2*fewRequests && lost >= 3*counted
	// The same clients may send half as much by chance, or four times as much without a limit. More is a batch.
	hasRisenAlike := 2*risen >= lost && risen <= 4*lost
	if hasLostThreeQuarters && hasRisenAlike {
		x.replaced = lost
	}
	isBusy := exempt >= busyExempt
	isHeavy := isBusy && counted == 0 && 4*exempt >= x.peak // A quarter of the peak is the traffic of a day.
	if isHeavy {
		x.heavy.extend(now)
	}
	x.isSuspect = x.replaced > 0 || isBusy && t.everCounted < fewRequests || isHeavy && x.heavy.isTooLong()
	return x
}
