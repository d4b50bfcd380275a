package limit

import "slices"

// The fallback limiter cannot rely on slot IDs, because the end of a request can reach another replica than its start.
// So it counts slots loosely: each request takes one, and each end frees its own, or else the newest. Only the memory
// store gets such charges.

// Loosened returns an Acquire or a Release as a charge that counts loosely.
func (c Charge) Loosened() Charge {
	c.Kind, c.Request = KindLooseSlots, max(c.Request, 1)
	return c
}

// ChargeLoosely returns the state of a Running limit after such a charge.
func (c *Charge) ChargeLoosely(s State, now int64) State {
	slots := slices.Clone(s.Admitted)
	if !c.Returns() {
		return State{Admitted: append(slots, Admission{At: now, Tokens: c.Request})}
	}
	i := slices.IndexFunc(slots, func(a Admission) bool { return a.Tokens == c.Request })
	if i < 0 {
		i = len(slots) - 1
	}
	if i >= 0 {
		slots = slices.Delete(slots, i, i+1)
	}
	return State{Admitted: slots}
}
