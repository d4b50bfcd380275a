package failure

import (
	"context"

	"github.com/honestlimit/ratelimit/internal/evaluator"
	"github.com/honestlimit/ratelimit/internal/failure"
	"github.com/honestlimit/ratelimit/pkg/limit"
)

// DefaultBudget is the time that the store has for one request.
const DefaultBudget = failure.DefaultBudget

type (
	// GuardConfig has the settings of a Guard. Zero values mean the defaults.
	GuardConfig = failure.GuardConfig
	// Emergency limits fail_open endpoints while the store is unavailable; emergency.Limiter does.
	Emergency = failure.Emergency
	// LateStats tells what became of costs that were reported while the store was unavailable.
	LateStats = failure.LateStats
)

// Guard decides requests. It implements rls.Decider.
type Guard struct {
	guard     *failure.Guard
	evaluator evaluator.Evaluator
}

// NewGuard returns a guard in front of store. breaker may be nil for a store that cannot fail.
func NewGuard(store Store, breaker *Breaker, emergency Emergency, cfg GuardConfig) (*Guard, error) {
	guard, err := failure.NewGuard(store, breaker, emergency, cfg)
	if err != nil {
		return nil, err
	}
	return &Guard{guard: guard, evaluator: evaluator.Evaluator{Executor: evaluator.NewRunner(guard)}}, nil
}

// Decide decides the charges of one request, which have distinct keys, all or nothing. It always returns within the
// budget, and fills results, of the same length, if the decision's cause is CauseNone. It panics only if the store did.
//
// Charges in shadow mode are decided and made like all others, but they never change the decision.
func (g *Guard) Decide(ctx context.Context, charges []limit.Charge, results []limit.Result) Decision {
	return g.evaluator.Decide(ctx, charges, results)
}

// InFlight is the number of requests that wait for the store now.
func (g *Guard) InFlight() int { return g.guard.InFlight() }

// Late returns what became of costs that were reported while the store was unavailable.
func (g *Guard) Late() LateStats { return g.guard.Late() }

// Run makes the charges that came too late for the store, until ctx ends.
func (g *Guard) Run(ctx context.Context) { g.guard.Run(ctx) }

// Summarize makes one decision of what a store said about each bucket. Charges in shadow mode count like all others.
//
// Deprecated: Use Guard.Decide, which also handles shadow mode and failures of the store.
func Summarize(charges []limit.Charge, results []limit.Result) Decision {
	return evaluator.Summarize(charges, results)
}

// Vetoed tells whether a bucket has denied that alone can deny the request. If none has, the store has charged the
// request, even if its quotas deny it.
func Vetoed(charges []limit.Charge, results []limit.Result) bool {
	return failure.Vetoed(charges, results)
}
