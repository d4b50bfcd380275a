package failure

import (
	"github.com/honestlimit/ratelimit/internal/failure"
	"github.com/honestlimit/ratelimit/pkg/limit"
)

// DefaultBudget is the time that the store has for one request.
const DefaultBudget = failure.DefaultBudget

type (
	// Guard decides requests.
	Guard = failure.Guard
	// GuardConfig has the settings of a Guard. Zero values mean the defaults.
	GuardConfig = failure.GuardConfig
	// Emergency limits fail_open endpoints while the store is unavailable; emergency.Limiter does.
	Emergency = failure.Emergency
	// LateStats tells what became of costs that were reported while the store was unavailable.
	LateStats = failure.LateStats
)

// NewGuard returns a guard in front of store. breaker may be nil for a store that cannot fail.
func NewGuard(store Store, breaker *Breaker, emergency Emergency, cfg GuardConfig) (*Guard, error) {
	return failure.NewGuard(store, breaker, emergency, cfg)
}

// Summarize makes one decision of what a store said about each bucket.
func Summarize(charges []limit.Charge, results []limit.Result) Decision {
	return failure.Summarize(charges, results)
}

// Vetoed tells whether a bucket has denied that alone can deny the request.
func Vetoed(charges []limit.Charge, results []limit.Result) bool {
	return failure.Vetoed(charges, results)
}
