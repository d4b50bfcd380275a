package telemetry

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"

	"github.com/honestlimit/ratelimit/internal/observe/summary"
	"github.com/honestlimit/ratelimit/internal/policy/denial"
	"github.com/honestlimit/ratelimit/pkg/failure"
)

// History remembers how the counters have grown in the last quarter of an hour, for people to look at. It only reads
// them, so it costs a decision nothing.
type History struct {
	decisions *Decisions
	denials   *Denials
	requests  *Requests
	recent    atomic.Pointer[Recent]
}

// Recent is what a History knows at one moment. It does not change.
type Recent struct {
	// Steps is how many steps have ended, up to summary.TrendSteps.
	Steps int

	began, ended time.Time // of the last step
	counters     map[counterName]growth
	exemptions   map[summary.Query]exemption
}

// counterName names a counter of a policy or, without an endpoint, of the whole replica.
type counterName struct {
	endpointName
	counts counted
	label  string
}

type counted uint8

const (
	requests counted = iota
	denied
	failed
	withoutRedis
	nearLimit
	charged
	refunded
	delayed
	waited
	checks
	exempt
	listed       // of allowlists
	causes       // by failure.Cause
	limitDenials // by the name of the limit
	deniedFor    // by denial.Kind
	latencies    // by the index of the bucket
)

// growth is the value of a counter, and what it has gained in each step, without zeros at the start.
type growth struct {
	total int64
	steps []int64
}

// NewHistory returns a History of what its arguments count.
func NewHistory(decisions *Decisions, denials *Denials, requests *Requests) *History {
	h := &History{decisions: decisions, denials: denials, requests: requests}
	h.recent.Store(&Recent{ended: time.Now()})
	return h
}

// Run ends a step whenever the clock says so, until ctx ends.
func (h *History) Run(ctx context.Context) {
	for {
		select {
		case <-time.After(time.Until(time.Now().Truncate(summary.Step).Add(summary.Step))):
			h.recent.Store(h.next(h.recent.Load()))
		case <-ctx.Done():
			return
		}
	}
}

// Recent returns what is known now.
func (h *History) Recent() Recent { return *h.recent.Load() }

// next returns what is known after one more step. The counters of removed policies are gone then.
func (h *History) next(before *Recent) *Recent {
	r := &Recent{
		Steps: min(before.Steps+1, summary.TrendSteps), began: before.ended, ended: time.Now(),
		counters: make(map[counterName]growth, len(before.counters)),
	}
	record := func(name counterName, total int64, keep int) {
		if total == 0 {
			return
		}
		old := before.counters[name]
		if total < old.total { // The policy was removed, and added again.
			old = growth{}
		}
		steps := append(old.steps, total-old.total) // Readers of before do not see beyond its length.
		steps = steps[max(0, len(steps)-keep):]
		for len(steps) > 0 && steps[0] == 0 {
			steps = steps[1:]
		}
		if len(steps) == 0 {
			steps = nil
		}
		r.counters[name] = growth{total, steps}
	}
	h.readReplica(record)
	h.readPolicies(record)
	r.exemptions = r.followExemptions(before.exemptions)
	return r
}

type recorder func(name counterName, total int64, keep int)

func (h *History) readReplica(record recorder) {
	// A request is counted before its denial, so no total has more denials than requests in this order.
	record(counterName{counts: failed}, h.requests.failed.Load(), summary.TrendSteps)
	record(counterName{counts: denied}, h.requests.denied.Load(), summary.TrendSteps)
	record(counterName{counts: requests}, h.requests.total(), summary.TrendSteps)
	for _, c := range failure.Causes() {
		record(counterName{counts: causes, label: c.String()}, h.decisions.causes[c].Load(), summary.MinuteSteps)
	}
	record(counterName{counts: checks}, h.decisions.checks.Load(), summary.MinuteSteps)
	faster := make([]int64, len(latencyBuckets)+1)
	for _, observer := range h.decisions.latency {
		var m dto.Metric
		if histogram, ok := observer.(prometheus.Metric); ok && histogram.Write(&m) == nil {
			for i := range latencyBuckets {
				faster[i] += int64(m.GetHistogram().GetBucket()[i].GetCumulativeCount())
			}
			faster[len(latencyBuckets)] += int64(m.GetHistogram().GetSampleCount())
		}
	}
	for i, n := range faster {
		record(latencyName(i), n, summary.MinuteSteps)
	}
}

func latencyName(bucket int) counterName {
	return counterName{counts: latencies, label: string(rune('a' + bucket))}
}

func (h *History) readPolicies(record recorder) {
	for name, c := range *h.decisions.endpoints.Load() {
		of := func(what counted) counterName { return counterName{endpointName: name, counts: what} }
		record(of(failed), c.recent.failed.Load(), summary.TrendSteps)
		record(of(denied), c.recent.denied.Load(), summary.TrendSteps)
		record(of(withoutRedis), c.recent.withoutRedis.Load(), summary.MinuteSteps)
		record(of(nearLimit), int64(c.nearLimit.Load()), summary.MinuteSteps)
		record(of(exempt), c.recent.exempt.Load(), exemptSteps)
		record(of(requests), c.recent.total.Load(), summary.TrendSteps)
		record(of(refunded), int64(c.refunded.Load()), summary.MinuteSteps)
		record(of(charged), int64(c.tokens.Load()), summary.MinuteSteps)
		record(of(delayed), c.recent.delayed.Load(), summary.MinuteSteps)
		record(of(waited), c.recent.waited.Load(), summary.MinuteSteps)
		for _, s := range h.decisions.limitDenials.of(name) {
			record(counterName{name, limitDenials, s.values[0]}, int64(s.Load()), summary.DenialSteps)
		}
	}
	for name, n := range h.requests.allowlists.counts.Range {
		record(counterName{endpointName: name.(endpointName), counts: listed}, n.(*atomic.Int64).Load(), exemptSteps)
	}
	for _, d := range h.denials.List() {
		record(counterName{endpointName{d.Domain, d.EndpointID}, deniedFor, string(d.For)}, d.Count, summary.DenialSteps)
	}
}

func (r Recent) sum(name counterName, steps int) int64 {
	return summary.Sum(r.counters[name].steps, steps)
}

// LastMinute returns the requests that a policy has applied to.
func (r Recent) LastMinute(domain, endpointID string) summary.Counts {
	sum := func(what counted) int64 {
		return r.sum(counterName{endpointName: endpointName{domain, endpointID}, counts: what}, summary.MinuteSteps)
	}
	return summary.Counts{
		Requests: sum(requests), Denied: sum(denied), WithoutRedis: sum(withoutRedis), NearLimit: sum(nearLimit),
		Used: sum(charged) - sum(refunded), Delayed: sum(delayed), Waited: time.Duration(sum(waited)) * time.Microsecond,
	}
}

// Trend returns the requests of a policy or, if both arguments are empty, of the replica.
func (r Recent) Trend(domain, endpointID string) summary.Trend {
	steps := func(what counted) []int64 {
		return slices.Clip(r.counters[counterName{endpointName: endpointName{domain, endpointID}, counts: what}].steps)
	}
	return summary.Trend{Requests: steps(requests), Denied: steps(denied), Failed: steps(failed)}
}

// LimitDenials returns the recent denials of a policy with several limits, by the name of the limit.
func (r Recent) LimitDenials(domain, endpointID string) map[string]int64 {
	byName := map[string]int64{}
	for name, c := range r.counters {
		if name.counts == limitDenials && name.endpointName == (endpointName{domain, endpointID}) && c.steps != nil {
			byName[name.label] = r.sum(name, summary.DenialSteps)
		}
	}
	return byName
}

// DeniedFor counts the requests that a policy has denied for one cause in the last steps.
func (r Recent) DeniedFor(domain, endpointID string, cause denial.Kind, steps int) int64 {
	return r.sum(counterName{endpointName{domain, endpointID}, deniedFor, string(cause)}, steps)
}

// Denials returns how many of these denials were recent. It leaves out the causes that had none.
func (r Recent) Denials(all []DenialCount) (recent []summary.Denial) {
	for _, d := range all {
		name := counterName{endpointName{d.Domain, d.EndpointID}, deniedFor, string(d.For)}
		if n := r.sum(name, summary.DenialSteps); n > 0 {
			recent = append(recent, summary.Denial{
				Domain: d.Domain, EndpointID: d.EndpointID, For: d.For, Count: n, Detail: d.Detail,
			})
		}
	}
	return recent
}

// Latency counts the checks of the last minute by the microseconds that they took at most. The slowest count as an
// hour.
func (r Recent) Latency() map[int64]int64 {
	byBound, faster := map[int64]int64{}, int64(0)
	for i, seconds := range append(slices.Clip(latencyBuckets), time.Hour.Seconds()) {
		if n := r.sum(latencyName(i), summary.MinuteSteps); n > faster {
			byBound[int64(seconds*1e6+0.5)], faster = n-faster, n
		}
	}
	return byBound
}

// Checks counts the checks of the last steps, all and those without Redis, and tells why most of these were.
func (r Recent) Checks(steps int) (total, without int64, cause failure.Cause) {
	most := int64(0)
	for _, c := range failure.Causes() {
		n := r.sum(counterName{counts: causes, label: c.String()}, steps)
		without += n
		if n > most && c.Meaning() != "" {
			most, cause = n, c
		}
	}
	return r.sum(counterName{counts: checks}, steps), without, cause
}
