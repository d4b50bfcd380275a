package usage

import (
	"context"
	"slices"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/pkg/limit"
)

const (
	// MaxInFlight is how many limits all reads together ask the store for at a time. Redis runs one script at a time, so
	// a decision may have to wait for that many.
	MaxInFlight = 32
	// restFactor is how much longer than a step its share of MaxInFlight stays unused afterwards. So reads yield most of
	// the time of Redis to decisions, and slow down when Redis does.
	restFactor = 3
	// maxRest keeps a step that has timed out from holding up the reads after an outage.
	maxRest = 100 * time.Millisecond
	// maxWait is how long a read waits for its turns.
	maxWait = 10 * time.Second
)

// Throttle bounds the load that reads put on a store. It is safe for concurrent use.
type Throttle struct {
	reads, inFlight *semaphore.Weighted
}

// NewThrottle returns a throttle that takes up to maxReads concurrent reads. Further ones fail with CauseOverload.
func NewThrottle(maxReads int) *Throttle {
	return &Throttle{reads: semaphore.NewWeighted(int64(maxReads)), inFlight: semaphore.NewWeighted(MaxInFlight)}
}

// submitInSteps is Submit under the throttle. The steps of concurrent reads take turns.
func (r Reader) submitInSteps(ctx context.Context, operations []limit.Charge) ([]limit.Result, failure.Cause) {
	if !r.Throttle.reads.TryAcquire(1) {
		return nil, failure.CauseOverload
	}
	defer r.Throttle.reads.Release(1)
	waiting, cancel := context.WithTimeout(ctx, maxWait)
	defer cancel()

	var all []limit.Result
	for step := range slices.Chunk(operations, MaxInFlight) {
		done, ok := r.Throttle.takeTurn(waiting, len(step))
		if !ok {
			if ctx.Err() != nil {
				return nil, failure.CauseCanceled
			}
			return nil, failure.CauseOverload
		}
		results, cause := r.Submit(context.WithoutCancel(ctx), step) // The store works on it even if the caller leaves.
		done()
		if cause != failure.CauseNone {
			return nil, cause
		}
		all = append(all, results...)
	}
	return all, failure.CauseNone
}

// takeTurn waits until the store may be asked for so many limits, or for all of MaxInFlight if they are more. It
// returns false if ctx ends first. Otherwise, done must be called when the store has answered.
func (t *Throttle) takeTurn(ctx context.Context, limits int) (done func(), ok bool) {
	size := int64(min(limits, MaxInFlight))
	if t.inFlight.Acquire(ctx, size) != nil {
		return nil, false
	}
	start := time.Now()
	return func() {
		time.AfterFunc(min(restFactor*time.Since(start), maxRest), func() { t.inFlight.Release(size) })
	}, true
}
