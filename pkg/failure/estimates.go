package failure

import (
	"cmp"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/honestlimit/ratelimit/pkg/limit"
)

// The fallback limiter cannot hold an estimate, because the end of the request may reach another replica, and the
// estimate would stay. So it charges only the usage that ends report, and counts the running requests of a bucket
// apart. Each takes a place as large as its estimate, and all places must fit into the limits.
//
// Each end frees exactly its own place, at the replica that gets it. So no mix of requests gains places, and the bound
// holds for all replicas together. Generated filters return the end to the replica that has allowed the request. With
// other proxies, the count of one replica follows a random walk, and a client that sends one request after the other
// can reach the bound. Two things make that rare once a replica has seen such an end: a larger bound, and a credit for
// each end that finds no request counted, which pays for a later request.
const (
	minRunningWithPeers = 20
	// peersFor is how long an end that belongs to another fallback limiter shows that ends stray.
	peersFor = 10 * time.Minute
)

// These are appended to the key of a bucket, and never reach the store.
const (
	estimatesSuffix = ":estimates" // the places of running requests
	creditsSuffix   = ":credits"
)

// replica tells this guard from those of other processes.
type replica struct {
	id         uint32
	peersUntil atomic.Int64 // in nanoseconds since the epoch
	// counting is held between a look at the running requests, the credits or a queue, and their change.
	counting sync.Mutex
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
			if r.At == 0 && r.Replica != g.replica.id {
				g.replica.peersUntil.Store(time.Now().Add(peersFor).UnixNano())
			}
			if r.At == 0 && op.isCountedAsRunning() {
				g.freePlace(op)
			}
		}
	}
}

// isCountedAsRunning tells whether the fallback limiter counts the requests that make the reservation of op.
func (op *Operation) isCountedAsRunning() bool {
	countsCost := func(l limit.Limit) bool { return !l.CountsRequests }
	return op.Endpoint.HasOwnFallback() && slices.ContainsFunc(op.Limits, countsCost)
}

// places returns the bucket of the fallback limiter that has this suffix: the running requests of op, or the credits.
func (g *Guard) places(op *Operation, keySuffix string) limit.Bucket {
	least := int64(1)
	if g.replica.hasPeers() {
		least = minRunningWithPeers
	}
	b := limit.Bucket{Key: op.Key + keySuffix, Kind: limit.KindPlaces, Endpoint: op.Endpoint}
	for _, l := range op.Limits {
		if r := &op.Reservation; !l.CountsRequests {
			size := min(max(least*r.Tokens, l.Tokens()), limit.MaxCapacity)
			b.Limits = append(b.Limits, limit.NewSlidingWindow(size, min(r.Lifetime, l.Window())))
		}
	}
	return b
}

// limitsBelow returns how many limits of such a bucket count less than so many tokens.
func (g *Guard) limitsBelow(b limit.Bucket, tokens int64) (n int) {
	for i, l := range b.Limits {
		if _, isBelow := g.askFallback(b.Read(i).WithNeed(l.Tokens() - tokens + 1)); isBelow {
			n++
		}
	}
	return n
}

// freePlace takes one request off those that run, or gives a credit if this replica counts none.
func (g *Guard) freePlace(op *Operation) {
	g.replica.counting.Lock()
	defer g.replica.counting.Unlock()
	running, tokens := g.places(op, estimatesSuffix), op.Reservation.Tokens
	if g.replica.hasPeers() && g.limitsBelow(running, 1) == len(running.Limits) {
		g.askFallback(g.places(op, creditsSuffix).Spend(0, tokens, limit.IfAdmitted))
	} else {
		g.askFallback(running.Refund(tokens))
	}
}

// useCredit frees the place that a request has just taken, if there is a credit for it.
func (g *Guard) useCredit(op *Operation) {
	if !g.replica.hasPeers() {
		return
	}
	g.replica.counting.Lock()
	defer g.replica.counting.Unlock()
	if credits, tokens := g.places(op, creditsSuffix), op.Reservation.Tokens; g.limitsBelow(credits, tokens) == 0 {
		running := g.places(op, estimatesSuffix)
		g.emergency.Take([]FallbackCharge{{Charge: credits.Refund(tokens)}, {Charge: running.Refund(tokens)}})
	}
}

// fallbackBatch is like a batch, for the fallback limiter. It has a charge for each operation, and then the
// reservations: one more charge for each operation that counts as a running request.
type fallbackBatch struct {
	operations       []*Operation
	charges          []FallbackCharge
	firstReservation int
}

func (b *fallbackBatch) add(op *Operation, c FallbackCharge) {
	b.operations, b.charges = append(b.operations, op), append(b.charges, c)
}

func (b *fallbackBatch) emptied() fallbackBatch {
	return fallbackBatch{operations: emptied(b.operations), charges: emptied(b.charges)}
}

func (b *fallbackBatch) isReservation(i int) bool { return i >= b.firstReservation }

// checks returns the charges without the reservations.
func (b *fallbackBatch) checks() []FallbackCharge { return b.charges[:b.firstReservation] }

// reserving returns the operations that have a reservation.
func (b *fallbackBatch) reserving() []*Operation { return b.operations[b.firstReservation:] }

// chooseForFallback returns the batch of the chosen operations. It is valid until the next call.
func (g *Guard) chooseForFallback(p *Plan, chosen func(*Operation) bool) *fallbackBatch {
	p.fallback = p.fallback.emptied()
	b := &p.fallback
	for _, op := range p.all {
		if !chosen(op) {
			continue
		}
		c := FallbackCharge{op.Charge, op.QuotaGroup}
		if op.Endpoint.HasOwnFallback() { // It has the same queue for max_delay as the store.
			c.Charge = c.WithQueue(op.MaxDelay, op.CanWait)
		}
		b.add(op, c)
	}
	g.addPlaces(b)
	return b
}

// addPlaces turns the estimates of a batch into checks, and appends the reservations.
func (g *Guard) addPlaces(b *fallbackBatch) {
	b.firstReservation = len(b.charges)
	for i, op := range b.operations {
		if op.Op == limit.Refund && op.ChargedAt != 0 {
			b.charges[i].Cost = 0 // The store has charged these tokens, so here the refund would erase other usage.
		}
		if !op.reserves() || !op.Endpoint.HasOwnFallback() {
			continue
		}
		b.charges[i].Charge = op.WithNeed(op.Cost)
		b.charges[i].Cost = 0
		if !op.isCountedAsRunning() {
			continue
		}
		place := FallbackCharge{Charge: g.places(op, estimatesSuffix).Spend(0, op.Reservation.Tokens, limit.IfAdmitted)}
		if op.Quota { // A quota without a free place is exhausted, and another one can still allow the request.
			place.Quota, place.QuotaGroup = true, cmp.Or(op.QuotaGroup, op.Key)
			b.charges[i].QuotaGroup = place.QuotaGroup
		}
		b.add(op, place)
	}
}

// waitForUsage returns how long a denied request must wait for usage alone, and at least briefRetry. The fallback
// limiter's own answer can be too long among quotas: it assumes that each estimate stays until its reservation expires.
func (g *Guard) waitForUsage(charges []FallbackCharge) time.Duration {
	var reads []FallbackCharge
	for _, c := range charges {
		if c.Endpoint.HasOwnFallback() && c.Op == limit.Spend {
			read := c.Bucket().Read().WithNeed(c.Need())
			read.Quota = c.Quota
			reads = append(reads, FallbackCharge{read, c.QuotaGroup})
		}
	}
	wait, _, _ := g.emergency.Take(reads)
	return max(wait, briefRetry)
}
