package charging

import (
	"slices"

	"github.com/honestlimit/ratelimit/pkg/limit"
)

// The fallback limiter cannot rely on slot IDs, because the end of a request can reach another replica than its start.
// So it counts slots loosely: each request takes one, and each end frees its own, or else the newest. Only the memory
// store makes such charges.

// Loosened returns an Acquire or a Release as a charge that counts loosely.
func Loosened(c limit.Charge) limit.Charge {
	op := limit.Spend
	if c.Returns() {
		op = limit.Refund
	}
	c.Op, c.Request = op, max(c.Request, 1)
	return c
}

// IsLoose tells whether c is a result of Loosened, or its inverse.
func IsLoose(c *limit.Charge) bool {
	return c.Request != 0 && (c.Op == limit.Spend || c.Op == limit.Refund)
}

// ChargeLoosely returns the state of a Running limit after such a charge.
func ChargeLoosely(c *limit.Charge, s limit.State, now int64) limit.State {
	slots := slices.Clone(s.Admitted)
	if !c.Returns() {
		return limit.State{Admitted: append(slots, limit.Admission{At: now, Tokens: c.Request})}
	}
	i := slices.IndexFunc(slots, func(a limit.Admission) bool { return a.Tokens == c.Request })
	if i < 0 {
		i = len(slots) - 1
	}
	if i >= 0 {
		slots = slices.Delete(slots, i, i+1)
	}
	return limit.State{Admitted: slots}
}
