package failure

import (
	"context"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"time"

	"github.com/honestlimit/ratelimit/internal/reserve"
	"github.com/honestlimit/ratelimit/pkg/limit"
)

// Reservation is the estimate of a request that is running. It counts against the limits, but only usage starts a
// block or gives a long retry time. A Spend makes it, and the Report or Refund at the end of the request ends it.
type Reservation struct {
	// Tokens is the estimate, and 0 if there is no reservation.
	Tokens int64
	// Lifetime is how long the reservation lasts if its end is lost. It then becomes usage.
	Lifetime time.Duration
	// Replica and At are set by the guard that decides the Spend, and must be passed on to the end. Replica names that
	// guard. At is when the store has made the reservation, and 0 if it has not.
	Replica uint32
	At      int64
}

// briefRetry is the retry time of a request that lacks only reserved tokens.
const briefRetry = time.Second

func (op *Operation) reserves() bool {
	return op.Reservation.Tokens > 0 && op.Operation() == limit.Spend
}

func (op *Operation) endsReservation() bool {
	return op.Reservation.Tokens > 0 && op.Operation() != limit.Spend
}

// addForStore adds a charge of op, and the one that makes or ends its reservation.
func (b *batch) addForStore(op *Operation, c limit.Charge) {
	b.add(op, c)
	switch {
	case op.reserves():
		b.add(op, reserve.Spend(op.Bucket(), op.Reservation.Tokens, op.Reservation.Lifetime))
	case op.Reservation.At != 0:
		b.add(op, op.unreserve())
	case op.endsReservation():
		// The store has no reservation of this request. But without those of others, an empty bucket would look used up.
		b.add(op, reserve.Spend(op.Bucket(), 0, op.Reservation.Lifetime).Inverse())
	}
}

// unreserve returns the charge that ends the reservation of op in the store.
func (op *Operation) unreserve() limit.Charge {
	r := &op.Reservation
	return refundOf(reserve.Spend(op.Bucket(), r.Tokens, r.Lifetime), r.At)
}

// refundOf returns the charge that takes back a Spend that the store has made at this time.
func refundOf(c limit.Charge, chargedAt int64) limit.Charge {
	c = c.Inverse()
	c.ChargedAt, c.IsEstimate = chargedAt, false
	return c
}

// setReserved takes the result of the charge that makes the reservation of op.
func (op *Operation) setReserved(r limit.Result, isCharged bool) {
	op.reservedByOthers = reserve.Tokens(r)
	if isCharged && r.Allowed {
		op.Reservation.At = r.ChargedAt
		op.reservedByOthers -= op.Reservation.Tokens
	}
}

// discountReserved gives each denied estimate the result that it would have if nothing were reserved. If that has room,
// the estimate stays denied, but only briefly.
func (g *Guard) discountReserved(ctx context.Context, p *Plan) {
	// A result has the numbers of only one limit, and its wait includes the reserved tokens.
	var reads batch
	for _, op := range p.Operations {
		if op.isDeniedBesideOthers() && (len(op.Limits) > 1 || !op.fitsWithoutOthers(op.Result)) {
			reads.add(op, op.readWithoutOthers())
		}
	}
	if len(reads.charges) > 0 && g.askStore(ctx, p.began, reads.charges, reads.results) == CauseNone {
		for i, op := range reads.operations {
			if op.lacksReserved = reads.results[i].Allowed; !op.lacksReserved {
				op.Result = reads.results[i]
			}
		}
	}
	for _, op := range p.Operations {
		if op.isDeniedBesideOthers() && (op.lacksReserved || g.owesOnlyReserved(ctx, p, op)) {
			wait := min(op.Result.RetryAfter, briefRetry)
			op.lacksReserved, op.Result.RetryAfter, op.Result.ResetAfter = true, wait, wait
		}
	}
}

func (op *Operation) isDeniedBesideOthers() bool {
	return op.reservedByOthers > 0 && !op.Result.Allowed
}

func (op *Operation) fitsWithoutOthers(r limit.Result) bool {
	return !op.Limits[r.Limit].CountsRequests && r.Remaining+op.reservedByOthers >= op.Cost
}

func (op *Operation) readWithoutOthers(limits ...int) limit.Charge {
	return op.Bucket().Read(limits...).WithNeed(max(0, op.Cost-op.reservedByOthers))
}

// owesOnlyReserved tells whether all limits that deny op would have room if nothing were reserved. A limit in debt
// denies any read, and its result can hide that of another limit, so the others are read again without it.
func (g *Guard) owesOnlyReserved(ctx context.Context, p *Plan, op *Operation) bool {
	unread, results := make([]int, len(op.Limits)), []limit.Result{op.Result}
	for i := range unread {
		unread[i] = i
	}
	for op.fitsWithoutOthers(results[0]) {
		unread = slices.DeleteFunc(unread, func(i int) bool { return i == results[0].Limit })
		if len(unread) == 0 {
			return true
		}
		cause := g.askStore(ctx, p.began, []limit.Charge{op.readWithoutOthers(unread...)}, results)
		if cause != CauseNone || results[0].Allowed {
			return true
		}
	}
	return false
}

// The fallback limiter cannot hold an estimate, because the end of the request may reach another replica, and the
// estimate would stay. So it charges only the usage that ends report, and counts the running requests of a bucket
// apart: as many as estimates fit into its limits.
//
// Among several replicas, that count follows a random walk. A larger bound, and ends that count twice, keep a client
// that sends one request after the other from reaching it: with two replicas, about one request in a million does.
const (
	minRunningWithPeers = 16
	freedWithPeers      = 2
	// peersFor is how long the end of another replica's request shows that there are peers.
	peersFor = 10 * time.Minute
)

// replica tells this guard from those of other processes.
type replica struct {
	id         uint32
	peersUntil atomic.Int64 // in nanoseconds since the epoch
}

func newReplicaID() uint32 { return max(1, rand.Uint32()) }

func (r *replica) hasPeers() bool { return time.Now().UnixNano() < r.peersUntil.Load() }

// noteReservations signs the reservations that a plan makes, and tells the fallback limiter of those that it ends.
func (g *Guard) noteReservations(p *Plan) {
	for _, op := range p.Operations {
		switch r := &op.Reservation; {
		case op.reserves():
			r.Replica = g.replica.id
		case op.endsReservation():
			if r.Replica != g.replica.id {
				g.replica.peersUntil.Store(time.Now().Add(peersFor).UnixNano())
			}
			if r.At == 0 && op.hasOwnFallback() {
				running, freed := g.running(op)
				g.tellFallback(running.Refund(freed))
			}
		}
	}
}

// hasOwnFallback tells whether the fallback limiter applies the limits of op, and not a fallback rate.
func (op *Operation) hasOwnFallback() bool {
	return op.Endpoint.FailMode == limit.FailOpen && op.Endpoint.Fallback == limit.Rate{}
}

// running returns the bucket in which the fallback limiter counts running requests, and how many an end takes off it.
func (g *Guard) running(op *Operation) (b limit.Bucket, freed int64) {
	least, freed := int64(1), int64(1)
	if g.replica.hasPeers() {
		least, freed = minRunningWithPeers, freedWithPeers
	}
	b = limit.Bucket{Key: op.Key + ":running", Endpoint: op.Endpoint}
	for _, l := range op.Limits {
		if r := &op.Reservation; !l.CountsRequests {
			b.Limits = append(b.Limits, limit.NewSlidingWindow(max(least, l.Tokens()/r.Tokens), min(r.Lifetime, l.Window())))
		}
	}
	return b, freed
}

// reserveInFallback turns the estimates of a batch into checks, and appends a charge for each running request.
func (g *Guard) reserveInFallback(b *batch) {
	for i, op := range b.operations {
		if op.Operation() == limit.Refund && op.ChargedAt != 0 {
			b.charges[i].Cost = 0 // The store has charged these tokens, so here the refund would erase other usage.
		}
		if !op.reserves() || !op.hasOwnFallback() {
			continue
		}
		b.charges[i] = op.WithNeed(op.Cost)
		b.charges[i].Cost = 0
		if running, _ := g.running(op); running.Limits != nil {
			b.add(op, running.Spend(0, 1, limit.IfAdmitted))
		}
	}
}
