package model

import (
	"cmp"
	"errors"
	"slices"
	"time"
)

// due is a claim of an allowed request that has to be settled when the request ends. A receipt stands for all of them.
type due struct {
	claim
	at time.Time
}

// needsEnd tells whether the end of the request can change the bucket of c.
func (c *claim) needsEnd() bool {
	switch {
	case c.isBlock || c.described == nil:
		return false
	case c.isSlot():
		return true
	case c.described.cost.isReported():
		return c.fits // Neither an exhausted quota nor a shadow policy that would deny is charged.
	}
	return c.described.cost.hasRefund && c.charged > 0
}

// noteDues notes what the end of an allowed request has to settle.
func (m *model) noteDues(k call, claims []claim, got answer) error {
	var dues []due
	for _, c := range filter(claims, func(c claim) bool { return c.needsEnd() }) {
		dues = append(dues, due{c, k.now})
		m.reserve(k, due{c, k.now})
	}
	m.dues[pass{k.request, k.stage}] = dues
	if got.receipt == "" && slices.ContainsFunc(dues, func(d due) bool { return !m.buckets[d.name].unknown }) {
		return errors.New("want a receipt")
	}
	return nil
}

// settlements returns the claims of the call with a receipt.
func (m *model) settlements(k call) (claims []*claim) {
	for _, d := range m.dues[pass{k.request, k.stage}] {
		c := &claim{policy: policy{id: d.id, charge: afterResponse}, name: d.name, held: m.limitsAtEnd(d)}
		if d.isSlot() {
			c.requests = -1
		} else if d.described.cost.isResetBy(*k.response) {
			c.cost = -1 << 32
		} else if final := d.described.cost.atEnd(*k.response, d.charged); final < d.charged {
			c.cost, c.chargedAt = final-d.charged, d.at
		} else if final > d.charged {
			c.cost, c.asks = min(final, cmp.Or(d.maxCost, final), 1<<32)-d.charged, true
		}
		if (c.cost != 0 || c.requests != 0) && !c.impossible() {
			claims = append(claims, c)
		}
	}
	return claims
}

// limitsAtEnd returns the limits that the policy of d has now, with the numbers that overrides gave the request. If the
// policy has no such bucket any more, they are those of the start.
func (m *model) limitsAtEnd(d due) []limit {
	isSame := func(p policy) bool { return p.id == d.id && max(p.version, 1) == max(d.version, 1) }
	i := slices.IndexFunc(m.file.policies, isSame)
	if i < 0 {
		return d.held
	}
	limits, written := m.file.policies[i].active(), d.active()
	if d.isSlot() {
		limits = filter([]limit{m.file.policies[i].running}, func(l limit) bool { return l.size > 0 })
	}
	if len(limits) == 0 {
		return d.held
	}
	for j, then := range d.held {
		at := slices.IndexFunc(limits, func(l limit) bool {
			return l.name == then.name && l.algorithm == then.algorithm && l.counts == then.counts
		})
		if d.isSlot() || at < 0 {
			continue
		}
		if then == written[j] {
			if limits[at].size == 0 && !limits[at].isFinal() {
				limits[at].size = then.size // A window that was closed meanwhile is still settled.
			}
			continue
		}
		if then.algorithm == tokenBucket || then.window() == limits[at].window() {
			limits[at] = then
		}
		limits[at].size = then.size
	}
	return limits
}
