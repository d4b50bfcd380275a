package model

import "slices"

// A key with block_for has a second bucket, with one token per block_for. Each request needs that token, and the first
// one that the rate limits deny spends it.

// blocks returns the claims on those buckets.
func blocks(claims []*claim) (checks []*claim) {
	for _, c := range claims {
		if c.blockFor > 0 && !c.isSlot() && c.requests > 0 && !c.impossible() {
			checks = append(checks, &claim{
				policy: policy{id: c.id, shadow: c.shadow, charge: ifAdmitted}, name: c.name + " block", isBlock: true,
				held: []limit{{algorithm: slidingWindow, size: 1, period: c.blockFor}}, requests: 1, asks: true,
			})
		}
	}
	return checks
}

// blockOf returns the claim on the block of c, or nil.
func blockOf(c claim, claims []claim) *claim {
	if i := slices.IndexFunc(claims, func(b claim) bool { return b.name == c.name+" block" }); i >= 0 {
		return &claims[i]
	}
	return nil
}

// startBlocks blocks the keys that their rate limits have just denied, unless no waiting could help the request, or
// it lacks only reserved tokens.
func (m *model) startBlocks(k call, claims []claim) {
	if retryAfter(enforced(claims)).low == never {
		return
	}
	for _, c := range claims {
		if b := blockOf(c, claims); b != nil && b.fits && !c.fits && !c.lacksOnlyReserved && c.wait().low != never {
			b.after = b.before.clone()
			b.after.charge(0, 1, k.request)
			b.fits, b.readings = false, m.read(k, b, b.after)
		}
	}
}

// withBlocksApplied returns the claims as a client sees them: the limits of a blocked key have nothing left until the
// block ends.
func withBlocksApplied(claims []claim) (seen []claim) {
	for _, c := range filter(claims, func(c claim) bool { return !c.isBlock }) {
		if b := blockOf(c, claims); b != nil && !b.fits {
			wait := b.wait().longer(c.wait())
			c.fits, c.readings = false, slices.Clone(c.readings)
			for i := range c.readings {
				c.readings[i].left, c.readings[i].wait = span[int64]{}, wait
			}
		}
		seen = append(seen, c)
	}
	return seen
}
