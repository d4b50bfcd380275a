package telemetry

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/honestlimit/ratelimit/internal/engine/evaluator"
	"github.com/honestlimit/ratelimit/internal/observe/top"
	"github.com/honestlimit/ratelimit/internal/policy/denial"
	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// noPolicy stands for the endpoint ID of a request that is denied before any policy is found.
const noPolicy = "(none)"

// DenialCount tells how often a policy has denied requests for one cause, since the start.
type DenialCount struct {
	Domain     string      `json:"domain"`
	EndpointID string      `json:"endpoint_id"`
	For        denial.Kind `json:"denied_for"`
	Count      int64       `json:"count"`
	Last       time.Time   `json:"last"`
	// Detail says what was wrong with the last request, if that was invalid or lacked a key.
	Detail string `json:"detail,omitempty"`
}

type denialName struct {
	endpointName
	kind denial.Kind
}

// Denials counts every denied request by its policy and its cause. It is safe for concurrent use.
type Denials struct {
	decisions *Decisions

	mu     sync.Mutex
	counts map[denialName]DenialCount
}

// NewDenials returns a Denials with a metric in reg. It tells decisions of the requests that never get there.
func NewDenials(reg prometheus.Registerer, decisions *Decisions) *Denials {
	d := &Denials{decisions: decisions, counts: map[denialName]DenialCount{}}
	reg.MustRegister(collector(func(emit emit) {
		for _, c := range d.List() {
			emit(denialsTotal, float64(c.Count), c.Domain, c.EndpointID, string(c.For))
		}
	}))
	return d
}

// Count counts a call if its request is denied. The domain is nil if it is not configured.
func (d *Denials) Count(domain *policy.Domain, v *evaluator.Verdict) {
	if v.Denial.For == "" {
		return
	}
	name := denialName{endpointName{policy.OtherDomain, noPolicy}, v.Denial.For}
	if domain != nil {
		name.domain = domain.Name()
	}
	if v.Policy != nil {
		name.id = v.Policy.Endpoint.ID
	}
	now := time.Now()
	if v.Denial.Detail != "" {
		d.decisions.countUndecided(now, name, v.Denial.Detail)
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.counts[name] = DenialCount{name.domain, name.id, name.kind, d.counts[name].Count + 1, now, v.Denial.Detail}
}

// List returns the counts, the latest first.
func (d *Denials) List() []DenialCount {
	d.mu.Lock()
	all := slices.AppendSeq([]DenialCount{}, maps.Values(d.counts))
	d.mu.Unlock()
	slices.SortFunc(all, func(a, b DenialCount) int { // Rows of the same minute keep their order while somebody reads.
		return cmp.Or(b.Last.Truncate(time.Minute).Compare(a.Last.Truncate(time.Minute)),
			cmp.Compare(a.Domain, b.Domain), cmp.Compare(a.EndpointID, b.EndpointID), cmp.Compare(a.For, b.For))
	})
	return all
}

// Configure drops the counts of policies and domains that no longer exist.
func (d *Denials) Configure(endpoints []*limit.Endpoint) {
	exists := map[endpointName]bool{}
	keepDomain := func(name string) {
		exists[endpointName{name, noPolicy}], exists[endpointName{name, policy.OverrideID}] = true, true
	}
	keepDomain(policy.OtherDomain)
	for _, e := range endpoints {
		exists[endpointName{e.Domain, e.ID}] = true
		keepDomain(e.Domain)
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	maps.DeleteFunc(d.counts, func(name denialName, _ DenialCount) bool { return !exists[name.endpointName] })
}

// countUndecided shows a request that is denied without a plan in the history, the top lists and the log.
func (d *Decisions) countUndecided(now time.Time, name denialName, detail string) {
	d.checks.Add(1)
	if c, isPolicy := (*d.endpoints.Load())[name.endpointName]; isPolicy {
		c.recent.total.Add(1)
		c.recent.denied.Add(1)
	}
	if d.Top != nil {
		d.Top.Add(now, top.Name{Domain: name.domain, EndpointID: name.id, Kind: top.Denied}, "", 1)
	}
	suppressed, ok := d.sampler(failure.RateLimited, name.kind).take(now)
	if !ok {
		return
	}
	line := d.log.Warn().Str("domain", name.domain).Str("endpoint_id", name.id).Stringer("reason", failure.RateLimited).
		Stringer("cause", failure.CauseInvalid).Stringer("answer", failure.OverLimit).
		Str("denied_for", string(name.kind)).Str("why", detail)
	if suppressed > 0 {
		line = line.Int("suppressed", suppressed)
	}
	line.Msg("request denied")
}
