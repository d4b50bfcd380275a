package model

import (
	"slices"
	"time"
)

// An estimate is charged to its bucket like any cost. A second bucket has the estimates of the requests that still run.
// It denies nothing, and only decides what a denial by the first one means.

// reservationLife returns the time after which an estimate becomes usage, under these limits.
func (c cost) reservationLife(limits []limit) time.Duration {
	life, longest := 10*time.Minute, time.Duration(0)
	if c.statuses != nil {
		life = time.Minute
	}
	for _, l := range filter(limits, func(l limit) bool { return !l.countsRequests() }) {
		if l.algorithm == tokenBucket {
			return life
		}
		longest = max(longest, l.period)
	}
	if longest == 0 {
		return life
	}
	return min(life, longest)
}

func (c *claim) isEstimate() bool {
	return c.described != nil && c.described.cost.isReported() && c.cost > 0 && !c.isSlot()
}

// reservations returns the estimates that the bucket of c holds.
func (m *model) reservations(c claim, now time.Time) state {
	s := m.reserved[c.name]
	window := &claim{held: []limit{
		{algorithm: slidingWindow, size: maxLimit, period: c.described.cost.reservationLife(c.held)},
	}}
	return state{s.least.under(window, now, false), s.most.under(window, now, true), m.buckets[c.name].unknown}
}

// reservedFor returns how many tokens of the bucket of c are reserved, if c is an estimate.
func (m *model) reservedFor(c claim, now time.Time) span[int64] {
	if !c.isEstimate() {
		return span[int64]{}
	}
	s := m.reservations(c, now)
	if s.unknown {
		return span[int64]{0, maxLimit}
	}
	return span[int64]{maxLimit - s.least[0].left(), maxLimit - s.most[0].left()}
}

// reserve notes the estimate that an allowed request was charged.
func (m *model) reserve(k call, d due) {
	if d.isEstimate() && d.charged > 0 {
		s := m.reservations(d.claim, k.now)
		s.charge(0, d.charged, k.request)
		m.reserved[d.name] = s
	}
}

// endReservations ends those of a request, whatever it has used.
func (m *model) endReservations(k call) {
	for _, d := range m.dues[pass{k.request, k.stage}] {
		if d.isEstimate() && d.charged > 0 {
			d.held = m.limitsAtEnd(d)
			s := m.reservations(d.claim, k.now)
			s.refund(0, d.charged, d.at)
			m.reserved[d.name] = s
		}
	}
}

// waitsWithout returns how long each limit of c denies if so many tokens of its estimate need not fit.
func (m *model) waitsWithout(k call, c claim, s state, tokens span[int64]) (waits []times) {
	c.excused = tokens.high
	shortest := m.read(k, &c, s)
	c.excused = tokens.low
	for i, r := range m.read(k, &c, s) {
		waits = append(waits, times{shortest[i].wait.low, r.wait.high})
	}
	return waits
}

// causes returns a claim that does not fit with each cause that the bounds allow: usage, or only reserved tokens.
func (m *model) causes(k call, c claim) (options []claim) {
	if c.reserved.high == 0 {
		return []claim{c}
	}
	waits := m.waitsWithout(k, c, c.before, c.reserved)
	if slices.ContainsFunc(waits, func(wait times) bool { return wait.high > 0 }) {
		options = append(options, c)
	}
	if !slices.ContainsFunc(waits, func(wait times) bool { return wait.low > 0 }) {
		c.lacksOnlyReserved = true
		options = append(options, c)
	}
	return options
}

// shortenWaits takes the reserved tokens out of the waits of a claim that does not fit.
func (m *model) shortenWaits(k call, c *claim, s state) {
	if c.fits || c.reserved.high == 0 {
		return
	}
	excused := span[int64]{min(c.reserved.low, c.cost), min(c.reserved.high, c.cost)}
	forUsage := m.waitsWithout(k, *c, c.before, c.reserved)
	for i, wait := range m.waitsWithout(k, *c, s, excused) {
		r := &c.readings[i]
		switch {
		case c.lacksOnlyReserved:
			wait = times{min(r.wait.low, time.Microsecond), min(r.wait.high, time.Second)}
		case forUsage[i].high == 0: // This limit lacks only reserved tokens, so another one sets the wait.
			wait = times{0, min(wait.high, time.Second)}
		case forUsage[i].low == 0:
			wait.low = 0
		}
		r.wait = wait
	}
}

// moveToLastDenial has an estimate and its block decided by the last attempt at which the estimate does not fit.
func (m *model) moveToLastDenial(k call, c *claim, claims []*claim, took time.Duration) {
	for _, delay := range []time.Duration{2 * time.Millisecond, took} {
		most := m.buckets[c.name].most.under(c, k.now.Add(delay), true)
		if slices.ContainsFunc(most, func(u usage) bool { return u.wait(c.need(u.limit)) > 0 }) {
			c.delay = delay
		}
	}
	for _, b := range filter(claims, func(b *claim) bool { return b.name == c.name+" block" }) {
		b.delay = c.delay
	}
}
