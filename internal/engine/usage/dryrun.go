package usage

import (
	"context"
	"slices"
	"time"

	"github.com/honestlimit/ratelimit/pkg/emergency"
	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/pkg/memstore"
)

// unusedSuffix makes the key of a bucket that no request charges. The hash slot stays the same.
const unusedSuffix = ":unused"

// DryRun is a failure.Executor that decides as a replica does. Each decision has a guard of its own, so that nothing
// is remembered or charged later. A decision that is Degraded says nothing about the client.
type DryRun struct {
	// Reader must have a store that writes nothing. If it is nil, every bucket is unused.
	Reader *Reader
	// AsIfReset has the keys of buckets that count as unused, with their blocks, reservations and second keys.
	AsIfReset []string
}

// Execute implements failure.Executor. It changes the keys of the operations that AsIfReset names.
func (d DryRun) Execute(ctx context.Context, p *failure.Plan) failure.Decision {
	limits := 0
	for _, op := range p.Operations {
		limits += len(op.Limits)
		if !slices.Contains(d.AsIfReset, op.Key) {
			continue
		}
		for _, key := range []*string{&op.Key, &op.MirrorKey, &op.Block.Key} {
			if *key != "" {
				*key += unusedSuffix
			}
		}
	}
	guard, err := d.newGuard()
	if err != nil {
		return failure.Decision{Reason: failure.FailClosed, Cause: failure.CauseOther}
	}
	guard.UseSleep(func(time.Duration) {}) // A retry waits for the end of a request that a look-up has not made.
	if d.Reader != nil && d.Reader.Throttle != nil {
		done, ok := d.Reader.Throttle.takeTurn(ctx, limits)
		if !ok {
			return failure.Decision{Reason: failure.FailClosed, Cause: failure.CauseOverload}
		}
		defer done()
	}
	return guard.Execute(ctx, p)
}

func (d DryRun) newGuard() (*failure.Guard, error) {
	if r := d.Reader; r != nil {
		return failure.NewGuard(r.Store, r.Breaker, emergency.New(), failure.GuardConfig{Budget: r.Timeout})
	}
	unused, err := memstore.New(memstore.Config{})
	if err != nil {
		return nil, err
	}
	return failure.NewGuard(unused, nil, emergency.New(), failure.GuardConfig{Budget: time.Second})
}
