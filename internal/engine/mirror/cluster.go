package mirror

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/pkg/limit"
)

// refundTimeout is how long a refund may take. It is not repeated, because it may have been executed.
const refundTimeout = 250 * time.Millisecond

// ClusterStore is a failure.Store in front of a Redis Cluster, where a second key is usually on another master than
// the own key. It sends the own keys in one call and each second key in another, in parallel. Only the own keys are
// required: a second key that fails or is slow is left out, so a lost master fails no more requests than it would
// without second keys.
//
// Like the Cluster's store, it refunds what one call has charged if another one denies the request.
type ClusterStore struct {
	Next failure.Store

	skipped, refundsLost atomic.Uint64
}

// Stats counts the failures that a ClusterStore did not pass on.
type Stats struct {
	// Skipped counts the second keys that were left out of a decision.
	Skipped uint64
	// RefundsLost counts the refunds that failed.
	RefundsLost uint64
}

// Stats returns the counts since the start.
func (s *ClusterStore) Stats() Stats {
	return Stats{Skipped: s.skipped.Load(), RefundsLost: s.refundsLost.Load()}
}

// Submit implements failure.Store.
func (s *ClusterStore) Submit(c *failure.Call) {
	if !slices.ContainsFunc(c.Charges, hasSecondKey) {
		s.Next.Submit(c)
		return
	}
	r := &request{store: s, call: c, flow: limit.Flow(c.Charges)}
	r.own = &part{}
	r.own.Call = c.Part(slices.Clone(c.Charges), func(*failure.Call) { r.completed(r.own) })
	for i, charge := range c.Charges {
		r.own.Charges[i].MirrorKey = "" // What is repeated or given back of this part concerns only the own keys.
		if hasSecondKey(charge) {
			r.seconds = append(r.seconds, second{part: r.newSecondPart(charge), index: i})
		}
	}
	// The last quarter of the time is the margin for an answer without the second keys.
	r.timer = time.AfterFunc(time.Until(c.Deadline)*3/4, r.stopWaiting)

	s.Next.Submit(r.own.Call)
	if r.hasFailed() { // An open circuit breaker fails a call immediately.
		return
	}
	for _, second := range r.seconds {
		s.Next.Submit(second.Call)
	}
}

// outcome is what became of a request.
type outcome uint8

const (
	undecided outcome = iota
	allowed
	denied
	failed
)

// request is a call with second keys on its way through a ClusterStore.
type request struct {
	store   *ClusterStore
	call    *failure.Call // must not be touched once it is completed
	flow    uint64
	own     *part
	seconds []second
	timer   *time.Timer

	mu                sync.Mutex
	hasStoppedWaiting bool    // for the second keys
	outcome           outcome // is set once
}

// part is one call to the Cluster.
type part struct {
	*failure.Call
	// isInTime is set under request.mu if the part completes while the request is undecided.
	isInTime bool
}

// second is the part for one second key.
type second struct {
	*part
	index int // of its charge in the request
}

// newSecondPart returns the part for the second key of a charge. Its master has no say in how long the request waits.
func (r *request) newSecondPart(c limit.Charge) *part {
	p := &part{}
	p.Call = failure.NewPart([]limit.Charge{onSecondKey(c)}, r.call.Deadline, func(*failure.Call) { r.completed(p) })
	p.Context, p.Route.Flow = r.call.Context, r.flow
	return p
}

// hasResults tells whether the Cluster has decided p in time.
func (p *part) hasResults() bool { return p.isInTime && p.Cause() == failure.CauseNone }

func (p *part) denies() bool { return p.hasResults() && failure.Vetoed(p.Charges, p.Results) }

func (r *request) hasFailed() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.outcome == failed
}

// completed is called for each part, on any goroutine.
func (r *request) completed(p *part) {
	r.mu.Lock()
	isDecided := r.outcome != undecided
	if !isDecided {
		p.isInTime = true
	}
	r.mu.Unlock()
	if isDecided {
		r.refund(p)
		return
	}
	r.finishIfReady()
}

func (r *request) stopWaiting() {
	r.mu.Lock()
	r.hasStoppedWaiting = true
	r.mu.Unlock()
	r.finishIfReady()
}

// decide returns the outcome by the parts that have completed. The caller holds r.mu.
func (r *request) decide() outcome {
	isPending := func(s second) bool { return !s.isInTime }
	switch {
	case !r.own.isInTime:
		return undecided
	case !r.own.hasResults():
		return failed
	case !r.hasStoppedWaiting && slices.ContainsFunc(r.seconds, isPending):
		return undecided
	case r.own.denies() || slices.ContainsFunc(r.seconds, second.denies):
		return denied
	default:
		return allowed
	}
}

// finishIfReady completes the call if nothing is left to wait for.
func (r *request) finishIfReady() {
	r.mu.Lock()
	isReady := false
	if r.outcome == undecided {
		r.outcome = r.decide()
		isReady = r.outcome != undecided
	}
	r.mu.Unlock()
	if isReady {
		r.finish()
	}
}

// finish puts the results together. It needs no lock, because nothing changes once the outcome is set.
func (r *request) finish() {
	r.timer.Stop()
	r.refund(r.own)
	copy(r.call.Results, r.own.Results)
	completion := r.own.Call
	for _, s := range r.seconds {
		switch {
		case s.hasResults():
			r.refund(s.part)
			keepTighter(&r.call.Results[s.index], s.Results[0])
		case s.isInTime && s.Bug() != nil:
			completion = s.Call
		case r.outcome != failed:
			r.store.skipped.Add(1)
		}
	}
	completeLike(r.call, completion)
}

// refund takes back what a completed part has charged although the outcome says that it should not have, and corrects
// its results. The request does not wait for the refund.
func (r *request) refund(p *part) {
	// The Cluster has already taken a part's own denial into account.
	if r.outcome == allowed || p.Cause() != failure.CauseNone || failure.Vetoed(p.Charges, p.Results) {
		return
	}
	var refunds []limit.Charge
	for i, charge := range p.Charges {
		_, isConditional := charge.Conditional()
		isUnwanted := isConditional || r.outcome == failed
		if result := &p.Results[i]; isUnwanted && charge.Cost > 0 && result.Allowed {
			refunds = append(refunds, charge.Inverse())
			result.Remaining += charge.Cost
			if result.Remaining == charge.Limits[result.Limit].Tokens() {
				result.ResetAfter = 0
			}
		}
	}
	if len(refunds) == 0 {
		return
	}
	r.store.Next.Submit(failure.NewPart(refunds, time.Now().Add(refundTimeout), func(refund *failure.Call) {
		if refund.Cause() != failure.CauseNone {
			r.store.refundsLost.Add(1)
		}
	}))
}
