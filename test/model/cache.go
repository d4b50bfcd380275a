package model

import (
	"slices"
	"time"
)

// The bounds of accuracy.md and rare-cases.md, and what makes a key hot (docs/internals/decisions.md).
const (
	prefetchShare = 16
	prefetchUse   = 50 * time.Millisecond
	prefetchHold  = 75 * time.Millisecond
	prefetchLoss  = 125 * time.Millisecond
	denialLife    = time.Second
	hotLookups    = 8
	hotGap        = 2 * prefetchUse
)

// cache tracks what the bucket caches of the replicas may hold. Its methods do nothing if it is nil.
type cache struct {
	recent []lookup // of the last second
	// Keys can share a place in a cache, so the lookups of all keys count towards making one hot.
	streak [2]int
	last   [2]time.Time
}

type lookup struct {
	call  call
	claim claim
}

func (h *cache) remember(k call, c claim) {
	if h == nil {
		return
	}
	if k.now.Sub(h.last[k.replica]) > hotGap {
		h.streak[k.replica] = 0
	}
	h.streak[k.replica]++
	if c.isSlot() && !c.fits || c.lacksOnlyReserved {
		h.streak[k.replica] += hotLookups // The request was retried.
	}
	h.last[k.replica] = k.now
	h.recent = append(slices.DeleteFunc(h.recent, func(l lookup) bool {
		isOwnRefund := !c.asks && !l.claim.fits && l.claim.name == c.name && l.call.replica == k.replica
		return k.now.Sub(l.call.now) >= denialLife || isOwnRefund
	}), lookup{k, c})
}

// prefetch notes how many tokens the replica may have prefetched with c, and what that may have cost the bucket.
func (h *cache) prefetch(k call, c *claim, lookups int) {
	if h == nil || c.after.most == nil || c.isSlot() || !c.asks || c.charge == afterResponse || c.isEstimate() ||
		c.held[0].queue > 0 ||
		h.streak[k.replica]+max(len(k.items), lookups) < hotLookups || k.now.Sub(h.last[k.replica]) > hotGap {
		return
	}
	c.prefetched = 1 << 60
	for _, u := range c.after.least {
		c.prefetched = min(c.prefetched, max(0, u.left()/prefetchShare))
	}
	for i, u := range c.after.most {
		if c.prefetched > 0 && u.algorithm == tokenBucket {
			c.after.most[i] = u.spend(u.regained(prefetchLoss))
		} else if c.prefetched > 0 && u.algorithm == slidingWindow {
			c.after.most[i] = u.postpone(k.now.Add(prefetchUse))
		}
	}
}

// mayLoseUsage tells whether usage can be lost when the other replica returns prefetched tokens: because it does so
// under other limits than those of c, or because c is a refund that has filled the bucket already.
func (h *cache) mayLoseUsage(k call, c claim) bool {
	fills := c.cost < 0 && slices.ContainsFunc(c.after.least, func(u usage) bool { return u.left() == u.size })
	return h != nil && slices.ContainsFunc(h.recent, func(l lookup) bool {
		return l.claim.name == c.name && l.claim.prefetched > 0 && l.call.replica != k.replica &&
			k.now.Sub(l.call.now) <= prefetchHold && (fills || !slices.Equal(l.claim.held, c.held))
	})
}

// widen widens a reading by the tokens that may be prefetched.
func (h *cache) widen(k call, c *claim, r *reading, most usage) {
	if h == nil {
		return
	}
	var held [2]int64
	isShared := false
	held[k.replica] = c.prefetched
	for i := range h.recent {
		if l := &h.recent[i]; l.claim.name == c.name && k.now.Sub(l.call.now) <= prefetchHold {
			held[l.call.replica] = max(held[l.call.replica], l.claim.prefetched)
			isShared = isShared || l.call.replica != k.replica
		}
	}
	if held == [2]int64{} {
		return
	}
	r.left, r.next = span[int64]{r.left.low - held[0] - held[1], r.left.high + held[0] + held[1]}, times{0, never}
	r.repaid.high = max(r.repaid.high, c.maxDelay) // The tokens were prefetched before the policy got max_delay.
	unavailable := held[1-k.replica]
	if isShared {
		unavailable += held[k.replica] // The replica cannot know that the request needs its own.
	}
	r.wait.high = most.add(unavailable, 0).postpone(k.now.Add(prefetchUse)).wait(c.need(r.limit))
	for i := range h.recent {
		l := &h.recent[i]
		if l.claim.name != c.name || l.call.replica != k.replica || k.now.Sub(l.call.now) >= prefetchUse ||
			l.claim.prefetched < max(c.cost, 1) || !slices.Equal(l.claim.held, c.held) {
			continue
		}
		// The replica may answer from the tokens and the numbers that it got then.
		j, off := slices.Index(c.held, r.limit), 2*(held[0]+held[1])
		r.left.low = min(r.left.low, l.claim.after.most[j].left()-off)
		r.left.high = max(r.left.high, l.claim.after.least[j].left())
		r.wait.low = 0
	}
}

// repeated returns c as a repetition of the replica's denials of the last second, if there were any.
func (h *cache) repeated(k call, c claim) []claim {
	return h.repeatedIf(k, c, func(old *claim) bool {
		return !slices.ContainsFunc(c.held, func(l limit) bool { return old.need(l) != c.need(l) })
	})
}

// repeatedInBlock is repeated for a blocked key. It also repeats the denial of another cost, if a limit makes c wait at
// least as long as that.
func (h *cache) repeatedInBlock(k call, c claim) []claim {
	return h.repeatedIf(k, c, func(old *claim) bool {
		return slices.ContainsFunc(c.held, func(l limit) bool {
			return old.need(l) <= c.need(l) || l.algorithm == fixedWindow
		})
	})
}

func (h *cache) repeatedIf(k call, c claim, applies func(old *claim) bool) []claim {
	if h == nil || c.isSlot() || !c.asks {
		return nil
	}
	for i := range h.recent {
		old, age := &h.recent[i].claim, k.now.Sub(h.recent[i].call.now)
		if old.name != c.name || old.fits || old.cached || h.recent[i].call.replica != k.replica || age >= denialLife ||
			old.reserved.low > 0 || !slices.Equal(old.held, c.held) || !applies(old) ||
			!slices.ContainsFunc(old.readings, func(r reading) bool { return r.wait.high > age && r.wait.low != never }) {
			continue
		}
		for j, r := range old.readings {
			if r.wait = (times{r.wait.low - age, r.wait.high - age}); !c.cached {
				c.readings = append(c.readings, r)
			}
			c.readings[j].left, c.readings[j].wait = c.readings[j].left.with(r.left), c.readings[j].wait.with(r.wait)
		}
		c.cached = true
	}
	return filter([]claim{c}, func(c claim) bool { return c.cached })
}

// cachedDenials returns the outcomes in which a repeated denial answers a call, and some of its buckets are skipped or
// blocked. There are none if the denial would charge a bucket.
func (h *cache) cachedDenials(k call, claims []claim) [][]claim {
	isCharged := func(c claim) bool {
		return c.isEnd() || c.charge != ifAdmitted && (c.charge != afterResponse || c.cost != 0)
	}
	if h == nil || slices.ContainsFunc(claims, isCharged) {
		return nil
	}
	outcomes := [][]claim{nil}
	for _, c := range claims {
		options := []claim{c}
		if !c.impossible() {
			repeat := h.repeated
			if b := blockOf(c, claims); b != nil && !c.shadow && len(h.repeated(k, *b)) > 0 {
				repeat = h.repeatedInBlock
			}
			options = append(repeat(k, c), h.skipped(k, c))
		}
		var longer [][]claim
		for _, option := range options {
			for _, o := range outcomes {
				longer = append(longer, append(slices.Clone(o), option))
			}
		}
		outcomes = longer
	}
	return filter(outcomes, func(o []claim) bool {
		// A policy that is known to deny starts its block.
		lacksBlock := func(c claim) bool { b := blockOf(c, o); return c.cached && b != nil && b.skipped }
		return slices.ContainsFunc(o, func(c claim) bool { return c.cached && c.votes() }) &&
			slices.ContainsFunc(o, func(c claim) bool { return c.skipped || c.isBlock && c.cached }) &&
			!slices.ContainsFunc(o, lacksBlock)
	})
}

// skipped returns c as a claim that is not asked. It denies nothing, and may show only the numbers that it had in a
// denial of the replica in the last second.
func (h *cache) skipped(k call, c claim) claim {
	c.skipped, c.fits = true, true
	for _, l := range c.held {
		c.readings = append(c.readings, reading{limit: l, left: span[int64]{1 << 60, -1 << 60}}) // No number is in there.
	}
	for i := range h.recent {
		l := &h.recent[i]
		if l.claim.name != c.name || l.call.replica != k.replica || k.now.Sub(l.call.now) >= denialLife ||
			l.claim.skipped || !slices.Equal(l.claim.held, c.held) {
			continue
		}
		for j, old := range l.claim.readings {
			if r := &c.readings[j]; l.claim.retried {
				r.left = r.left.with(span[int64]{1, r.size})
			} else if l.claim.fits && l.claim.isCallDenied {
				r.left = r.left.with(old.left)
			}
		}
	}
	return c
}
