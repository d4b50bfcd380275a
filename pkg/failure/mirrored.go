package failure

import (
	"slices"

	"github.com/honestlimit/ratelimit/pkg/limit"
)

// Mirrored is a Store that also applies each charge to its limit.Charge.MirrorKey, in the same call. The tighter of the
// two results counts. Only drop-in mode has such keys: policy files never set one.
type Mirrored struct{ Store }

// Submit implements Store.
func (m Mirrored) Submit(c *Call) {
	if !slices.ContainsFunc(c.Charges, func(c limit.Charge) bool { return c.MirrorKey != "" }) {
		m.Store.Submit(c)
		return
	}
	charges := slices.Clone(c.Charges)
	for i, charge := range c.Charges {
		charges[i].MirrorKey = "" // Each key is settled by itself from here on.
		if charge.MirrorKey != "" {
			charge.Key, charge.MirrorKey = charge.MirrorKey, ""
			charges = append(charges, charge)
		}
	}
	both := c.standIn(charges, func(both *Call) {
		mergeMirrored(c.Charges, both.Results)
		copy(c.Results, both.Results)
		c.panicked = both.panicked
		c.complete(both.cause)
	})
	m.Store.Submit(both)
}

// mergeMirrored takes the results of charges, which those of their second keys follow, and keeps the tighter of each.
func mergeMirrored(charges []limit.Charge, results []limit.Result) {
	seconds := results[len(charges):]
	for i, c := range charges {
		if c.MirrorKey == "" {
			continue
		}
		if seconds[0].Tighter(results[i]) {
			results[i] = seconds[0]
		}
		seconds = seconds[1:]
	}
}
