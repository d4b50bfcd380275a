package storetest

import (
	"context"

	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/pkg/limit"
)

// Execute has a guard decide a plan with one operation for each charge.
func Execute(ctx context.Context, guard failure.Executor, charges ...limit.Charge) (failure.Decision, []limit.Result) {
	var p failure.Plan
	for _, c := range charges {
		p.Add(c).CheckCost()
	}
	d, results := guard.Execute(ctx, &p), make([]limit.Result, len(charges))
	for i, op := range p.Operations {
		results[i] = op.Result
	}
	return d, results
}
