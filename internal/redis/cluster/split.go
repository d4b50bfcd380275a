package cluster

import (
	"slices"
	"sync"
	"time"

	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/pkg/limit"
)

const (
	// refundTimeout is how long a refund may take. After that it is given up.
	refundTimeout = 250 * time.Millisecond
	// maxRefunds are under way at once. More are given up.
	maxRefunds = 4096
)

// splitCall is a call whose buckets cannot be decided together. It is decided in parts, each of them atomic.
//
// It is admitted if all parts admit. If one denies, the others give back what they have charged, unless that is charged
// always, and the call is answered as if it had never been charged. If one fails, the call fails at once. Whether the
// part that failed was charged is unknown, and its tokens are not given back: in doubt, less is admitted. Its
// concurrency slots are released, which does no harm if they were never acquired.
type splitCall struct {
	store *Store
	call  *failure.Call
	parts []*part

	mu      sync.Mutex
	waiting int  // parts without an answer
	denied  bool // by some part
	failed  bool // the call is completed, and must not be touched any more
}

// part is what is decided together.
type part struct {
	*failure.Call
	indexes  []int // of its charges in the whole call
	shard    *shard
	permit   failure.Permit
	enforced bool // some charge is not in shadow mode
	known    bool // its results, without being asked
	skipped  bool // it could not be decided, and the call goes on without it
	charged  bool
	unsure   bool // it has failed, but may have been charged
	refunded bool
}

// bySlot returns the indexes of the charges in each slot.
func bySlot(charges []limit.Charge) (groups [][]int) {
	var slots []uint16
	for i := range charges {
		slot := Slot(charges[i].Key)
		if at := slices.Index(slots, slot); at >= 0 {
			groups[at] = append(groups[at], i)
			continue
		}
		slots, groups = append(slots, slot), append(groups, []int{i})
	}
	return groups
}

// byKey returns each index on its own. It is for a slot whose keys are at two nodes.
func byKey(charges []limit.Charge) (groups [][]int) {
	for i := range charges {
		groups = append(groups, []int{i})
	}
	return groups
}

// split has c decided in parts, one for each group of its charges.
func (s *Store) split(c *failure.Call, groups [][]int) {
	r := s.routes.Load()
	if r == nil {
		c.Refuse(failure.Cause(s.refusal.Load()))
		return
	}
	f := &splitCall{store: s, call: c, waiting: len(groups)}
	for _, indexes := range groups {
		f.add(indexes)
	}
	if refused := f.admit(r); refused != failure.CauseNone {
		c.Fail(refused)
		return
	}
	f.checkDenials()
	if f.waiting == 0 {
		f.finish()
		return
	}
	for _, p := range f.parts {
		f.mu.Lock()
		failed := f.failed
		f.mu.Unlock()
		switch {
		case p.known:
		case failed:
			p.shard.breaker.Done(p.permit, failure.CauseCanceled)
		default:
			p.shard.store.Submit(p.Call)
		}
	}
}

// add makes a part. Its charges are a copy, because it may outlive the call.
func (f *splitCall) add(indexes []int) {
	p := &part{indexes: indexes}
	charges := make([]limit.Charge, len(indexes))
	for i, at := range indexes {
		charges[i] = f.call.Charges[at]
		p.enforced = p.enforced || !charges[i].Shadow
	}
	p.Call = f.call.Part(charges, func(*failure.Call) { f.answered(p) })
	slot := Slot(charges[0].Key)
	p.Route = failure.Route{
		Slot: slot, Alone: f.store.migrating.has(slot), Denied: f.call.Route.Denied, Hops: f.call.Route.Hops,
	}
	f.parts = append(f.parts, p)
}

// admit asks the breaker of every shard, before anything is charged. If one refuses, no shard is asked.
func (f *splitCall) admit(r *routes) (refused failure.Cause) {
	for i, p := range f.parts {
		p.shard = r.owner(p.Route.Slot)
		switch {
		case p.shard == nil:
			refused = failure.CauseClusterDown
		case slices.ContainsFunc(f.parts[:i], func(other *part) bool { return other.shard == p.shard && !other.known }):
		default:
			p.permit, refused = p.shard.breaker.Allow()
		}
		if refused != failure.CauseNone && f.skip(p) {
			p.known, refused = true, failure.CauseNone
			f.waiting--
		}
		if refused != failure.CauseNone {
			for _, admitted := range f.parts[:i] {
				if !admitted.known {
					admitted.shard.breaker.Done(admitted.permit, failure.CauseCanceled)
				}
			}
			return refused
		}
	}
	return failure.CauseNone
}

// checkDenials looks for parts that are known to deny. If there is one, nothing has to be charged and given back: the
// other parts are told so.
func (f *splitCall) checkDenials() {
	for _, p := range f.parts {
		if !p.known && p.shard.store.Denies(p.Charges, p.Results) {
			p.known, f.denied = true, f.denied || p.denies()
			f.waiting--
		}
	}
	for _, p := range f.parts {
		p.Route.Denied = p.Route.Denied || f.denied
	}
}

// answered takes the answer of a part. It is called by any goroutine.
func (f *splitCall) answered(p *part) {
	cause := p.Cause()
	p.shard.breaker.Done(p.permit, evidence(p.Call))
	f.mu.Lock()
	p.unsure = cause != failure.CauseNone && cause.MayBeCharged()
	isSkipped := cause != failure.CauseNone && p.Bug() == nil && f.skip(p)
	isFirstFailure := cause != failure.CauseNone && !isSkipped && !f.failed
	switch {
	case isSkipped:
	case cause != failure.CauseNone:
		f.failed = true
	case p.denies():
		f.denied = true
	default:
		p.charged = !p.Route.Denied
	}
	hasFailed := f.failed
	var refunds []*part
	for _, other := range f.parts {
		if (f.denied || f.failed) && (other.charged || other.unsure) && !other.refunded {
			other.refunded = true
			refunds = append(refunds, other)
		}
	}
	f.mu.Unlock()
	for _, other := range refunds {
		f.store.releaseSlots(other)
		if other.charged {
			f.store.refund(other, hasFailed)
		}
	}
	// The call must not end before its releases are sent, because the caller may then acquire the same slots again.
	f.mu.Lock()
	f.waiting--
	isComplete := f.waiting == 0 && !f.failed
	f.mu.Unlock()
	switch {
	case isFirstFailure && p.Bug() != nil:
		f.call.Panic(p.Bug())
	case isFirstFailure:
		f.call.Fail(cause)
	case isComplete:
		f.finish()
	}
}

// denies tells whether a bucket of p alone denies the request.
func (p *part) denies() bool { return failure.Vetoed(p.Charges, p.Results) }

// skip passes over a part that cannot be decided, if it has only shadow policies and another part has an enforced one.
// Its shard counts the failure.
func (f *splitCall) skip(p *part) bool {
	if p.enforced || !slices.ContainsFunc(f.parts, func(other *part) bool { return other.enforced }) {
		return false
	}
	p.skipped = true
	for i := range p.Results {
		p.Results[i] = limit.Result{Allowed: true, Remaining: p.Charges[i].Limits[0].Tokens()}
	}
	return true
}

// finish puts the answers of all parts together.
func (f *splitCall) finish() {
	for _, p := range f.parts {
		for i, at := range p.indexes {
			r, charge := p.Results[i], &p.Charges[i]
			if p.skipped && charge.Operation() == limit.Release { // The caller takes it for done.
				f.store.releases.Release(charge)
			}
			isTakenBack := p.charged && p.refunded && r.Allowed
			if back, ok := charge.Conditional(); ok && isTakenBack { // report it as if it had never been charged
				if charge.Limits[r.Limit].CountsRequests {
					back.Cost = back.Requests
				}
				if r.Remaining += back.Cost; r.Remaining == charge.Limits[r.Limit].Tokens() {
					r.ResetAfter = 0
				}
			}
			f.call.Results[at] = r
		}
	}
	f.call.Finish()
}

// releaseSlots frees the concurrency slots that a part has acquired, or may have. The request does not wait for that.
func (s *Store) releaseSlots(p *part) {
	for i := range p.Charges {
		if c := &p.Charges[i]; c.Operation() == limit.Acquire && (p.unsure || p.Results[i].Allowed) {
			s.releases.Release(c)
		}
	}
}

// refund gives back the tokens that a part was charged, up to full buckets. The request does not wait for it, and it is
// not tried again: a bucket whose refund is lost admits too little until it has refilled. What is charged always is
// given back only if the call has failed, because the caller then makes that charge again.
func (s *Store) refund(p *part, hasFailed bool) {
	charges := make([]limit.Charge, 0, len(p.Charges))
	for i, c := range p.Charges {
		back, ok := c.Conditional()
		if hasFailed && c.Cost > 0 {
			back, ok = c, true
		}
		if ok && p.Results[i].Allowed && !c.IsSlot() {
			charges = append(charges, back.Inverse())
		}
	}
	if len(charges) == 0 {
		return
	}
	if s.refunding.Add(1) > maxRefunds {
		s.refunding.Add(-1)
		s.counts.refundsLost.Add(1)
		return
	}
	back := failure.NewPart(charges, time.Now().Add(refundTimeout), func(back *failure.Call) {
		s.refunding.Add(-1)
		if back.Cause() == failure.CauseNone {
			s.counts.refundsDone.Add(1)
		} else {
			s.counts.refundsLost.Add(1)
		}
	})
	back.Route = failure.Route{Slot: p.Route.Slot, Alone: s.migrating.has(p.Route.Slot)}
	p.shard.store.Submit(back)
}
