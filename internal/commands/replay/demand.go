package replay

import (
	"context"
	"slices"

	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// demand finds the peak of each key. It is a failure.Executor that charges every request that some limit could
// allow, to limits that are as large as limits can be.
type demand struct {
	player *player
	// next decides the requests. If it is nil, all are allowed.
	next    failure.Executor
	buckets map[string]*bucket
}

// bucket has the demand of one key on each limit.
type bucket struct {
	policy *policy.Policy // of the rate limits or of running, as it is written
	limits []level
}

type level struct {
	state limit.State
	peak  int64 // 0 if only an override has applied
}

// Execute implements failure.Executor.
func (d *demand) Execute(ctx context.Context, p *failure.Plan) failure.Decision {
	now := d.player.proxy.Now().UnixMicro()
	isStopped := slices.ContainsFunc(p.Operations, stopsRequest)
	for _, op := range p.Operations {
		// A limit of 0 stops a request for the other policies, but its own peak is still of use.
		isCharged := !isStopped || op.Fixed == failure.CauseBlocked
		if b := d.bucketOf(op); b != nil && isCharged && !exceedsMaxCost(op) {
			b.charge(&op.Charge, now)
		}
	}
	if d.next != nil {
		return d.next.Execute(ctx, p)
	}
	for _, op := range p.Operations {
		op.Fixed, op.Result = failure.CauseNone, limit.Result{Allowed: !isStopped, Remaining: 1, ChargedAt: now}
	}
	return failure.Decision{Reason: failure.Allowed, Allowed: !isStopped}
}

// stopsRequest tells whether op denies its request whatever the buckets hold: by a denylist, always: deny, a limit of 0
// or max_cost.
func stopsRequest(op *failure.Operation) bool {
	return !op.Shadow && (op.Fixed == failure.CauseBlocked || exceedsMaxCost(op))
}

func exceedsMaxCost(op *failure.Operation) bool {
	return op.Fixed == failure.CauseCostAboveMax && op.MaxCost > 0 && op.Need() > op.MaxCost
}

// bucketOf returns nil if op is not about a number that a user could choose.
func (d *demand) bucketOf(op *failure.Operation) *bucket {
	if b := d.buckets[op.Key]; b != nil || len(op.Limits) == 0 {
		return b
	}
	p := d.player.domain.Policy(op.Endpoint.ID)
	if p == nil || p.Kind() != policy.Counting {
		return nil
	}
	if s := p.Spec; s != nil && s.BeforeAuth && s.Cost.Usage.CountsDenials() { // No request is denied here.
		return nil
	}
	if op.IsSlot() && p.Running != nil {
		p = p.Running
	}
	b := &bucket{p, make([]level, len(p.Limits))}
	d.buckets[op.Key] = b
	return b
}

func (b *bucket) charge(c *limit.Charge, now int64) {
	isRequest := c.Op == limit.Spend || c.Op == limit.Acquire
	for i := range c.Limits {
		l, asked, level := largest(b.policy.Limits[i]), c.Demand(i), &b.limits[i]
		level.state = l.Advance(level.state, now)
		if isRequest && c.Limits[i] == b.policy.Limits[i] {
			used := l.Tokens() - l.Report(level.state, now, 0).Remaining
			level.peak = max(level.peak, used+asked.Need)
		}
		if asked.Amount < 0 && c.IsTimedRefund() {
			level.state = l.TimedRefund(level.state, now, -asked.Amount, c.ChargedAt)
		} else {
			level.state = l.Charge(level.state, now, asked.Amount)
		}
	}
}

func largest(l limit.Limit) limit.Limit {
	if l.Capacity = limit.MaxCapacity; l.Algorithm == limit.TokenBucket {
		l.Capacity *= limit.Micro
	}
	return l
}

// limits returns the demand on the limits of each policy that has had a request, by endpoint id.
func (d *demand) limits() map[string][]Limit {
	peaks := map[*policy.Policy][][]int64{}
	for _, b := range d.buckets {
		if peaks[b.policy] == nil {
			peaks[b.policy] = make([][]int64, len(b.limits))
		}
		for i, level := range b.limits {
			if level.peak > 0 {
				peaks[b.policy][i] = append(peaks[b.policy][i], level.peak)
			}
		}
	}
	all := map[string][]Limit{}
	for _, p := range d.player.domain.Policies() {
		for _, part := range []*policy.Policy{p, p.Running} {
			for i, ofKeys := range peaks[part] {
				if n := len(ofKeys); n > 0 {
					slices.Sort(ofKeys)
					all[p.Endpoint.ID] = append(all[p.Endpoint.ID], Limit{
						Name: part.Endpoint.LimitNames[i], Limit: part.Limits[i], Number: part.Limits[i].Tokens(),
						Median: ofKeys[(n-1)/2], P99: ofKeys[n-1-n/100], Highest: ofKeys[n-1], Peaks: ofKeys,
					})
				}
			}
		}
	}
	return all
}
