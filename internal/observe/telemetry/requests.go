package telemetry

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/honestlimit/ratelimit/internal/engine/evaluator"
	"github.com/honestlimit/ratelimit/internal/observe/top"
	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// Requests counts each request once, however many calls and policies it has, and what it has used in the end. It is
// safe for concurrent use.
type Requests struct {
	top            *top.Tracker
	byDomain       sync.Map // an *atomic.Int64 by name
	denied, failed atomic.Int64
	allowlists     allowlists
}

// NewRequests returns a Requests with a metric in reg. The tracker can be nil.
func NewRequests(reg prometheus.Registerer, tracker *top.Tracker) *Requests {
	r := &Requests{top: tracker}
	reg.MustRegister(collector(func(emit emit) {
		for name, n := range r.byDomain.Range {
			emit(requestsTotal, float64(n.(*atomic.Int64).Load()), name.(string))
		}
	}))
	return r
}

// Configure creates the series of each domain, so that its first request is visible.
func (r *Requests) Configure(endpoints []*limit.Endpoint) {
	exists := map[endpointName]bool{}
	for _, e := range endpoints {
		r.of(e.Domain)
		exists[endpointName{e.Domain, e.ID}], exists[endpointName{e.Domain, policy.OverrideID}] = true, true
	}
	r.allowlists.keepOnly(exists)
}

func (r *Requests) of(domain string) *atomic.Int64 {
	n, ok := r.byDomain.Load(domain)
	if !ok {
		n, _ = r.byDomain.LoadOrStore(domain, new(atomic.Int64))
	}
	return n.(*atomic.Int64)
}

// Any tells whether there has been a request since the start.
func (r *Requests) Any() bool { return r.total() > 0 }

func (r *Requests) total() (sum int64) {
	for _, n := range r.byDomain.Range {
		sum += n.(*atomic.Int64).Load()
	}
	return sum
}

// Count counts a call. The domain is nil if it is not configured.
func (r *Requests) Count(domain *policy.Domain, e *evaluator.Evaluation) {
	if e.BeginsRequest() {
		name := policy.OtherDomain
		if domain != nil {
			name = domain.Name()
		}
		r.of(name).Add(1)
	}
	r.allowlists.count(domain, e)
	if e.Denial.For != "" {
		r.denied.Add(1)
		if e.Decision.Answer() == failure.Unavailable {
			r.failed.Add(1)
		}
	}
	if r.top != nil {
		now := time.Now()
		for u := range e.Settled {
			r.top.Add(now, top.Name{Domain: u.Endpoint.Domain, EndpointID: u.Endpoint.ID, Kind: top.Charged}, u.Key, u.Tokens)
		}
	}
}
