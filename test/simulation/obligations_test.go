package simulation

import (
	"slices"
	"time"

	"github.com/honestlimit/ratelimit/test/simulation/world"
)

// The other rules say which answers are possible. These say what must follow from a denial.

// isUsedUp tells whether usage that was settled before r leaves no room for it at a later time.
func (a *account) isUsedUp(r record, later time.Duration) bool {
	usage := a.bookFor(r).tokens.without(func(ch charge) bool {
		mayBeReserved := a.whole.Cost != plain && ch.reservedUntil > r.At-deferredWork
		return (ch.made.to >= r.At || mayBeReserved) && ch.refunded.from > later
	})
	_, most := a.mostBeside(usage, r, r.check())
	return usage.least(span{later, later}) > most+rounding
}

// isClearDenial tells whether a Redis that has been healthy for a second has denied r.
func (a *account) isClearDenial(r record) bool {
	return r.Answer == world.Denied && !r.Degraded && !a.isOptional() && !a.isTroubled(r.Replica, span{r.At - time.Second, r.Answered})
}

// hasSpentLastToken tells whether a healthy Redis has allowed r, and shown that nothing is left in this limit.
func (a *account) hasSpentLastToken(r record) bool {
	h := shownTo(r)
	return r.Answer == world.Allowed && h.remaining == 0 && a.isDescribedBy(h, r) && a.whole.Cost == plain && a.MaxDelay == 0 &&
		!a.isOptional() && !a.isTroubled(r.Replica, r.check())
}

func (a *account) checkObligations() {
	for _, r := range a.records {
		isByFallback := r.Answer == world.Denied && r.Degraded && !r.hasTimedOut() && !a.isOptional() && r.Policy == a.ID
		if a.isClearDenial(r) || isByFallback && r.RetryAfter > time.Second+a.Jitter {
			a.checkWait(r)
		}
		if a.isClearDenial(r) && r.Policy == a.ID && a.failsOpen(a.whole, r.Request) {
			a.checkStaysEmpty(r)
		}
		if a.hasSpentLastToken(r) && a.failsOpen(a.whole, r.Request) {
			r.At, r.Answered = r.Answered+deferredWork, r.Answered+deferredWork // Its own charge counts as settled by then.
			a.checkStaysEmpty(r)
		}
		if a.isClearDenial(r) && r.Policy == a.ID && r.RetryAfter == 0 {
			a.checkSlotWasAwaited(r)
		}
		if isByFallback && a.BlockFor > 0 && a.FallbackRate == 0 {
			a.checkFallbackBlocks(r)
		}
	}
}

// checkRepeat checks that a replica without Redis asks Envoy to repeat an end that only releases slots. The end of
// a request that a fallback limiter has allowed may stop at the first replica that has a slot to free.
func (l *ledger) checkRepeat(r record, enforced []*account) {
	isOverloaded := slices.Contains([]string{"overload", "queue_full", "dropped", "stalled"}, r.EndCause)
	lacksRedis := r.hasEnd() && r.EndDegraded && !isOverloaded && !l.dies(r.EndReplica, span{r.Ended, r.Settled})
	hasSlot := slices.ContainsFunc(enforced, func(a *account) bool { return a.Running > 0 && l.hasPolicy(a.whole, r.EndReplica, r.Settled) })
	mayChargeEnd := len(l.covering(r, func(p policy) bool { return p.Cost != plain || p.Refunds })) > 0
	mayFreeSlotHere := r.Degraded && slices.ContainsFunc(enforced, func(a *account) bool {
		return slices.ContainsFunc(a.records, func(o record) bool {
			return o.Replica == r.EndReplica && o.At <= r.Settled && (o.Degraded || o.isAbandoned())
		})
	})
	if lacksRedis && hasSlot && !mayFreeSlotHere && !mayChargeEnd && !l.HandWritten && !r.NeedsRepeat && r.EndCause != world.CauseDead {
		l.report("no-repeat", r.User, "the end at %v has not reached Redis, and Envoy was not asked to repeat it", r.Ended)
	}
}

// checkSlotWasAwaited checks that a request that lacks only a slot is checked again, unless others wait for that.
func (a *account) checkSlotWasAwaited(r record) {
	isAlone := !slices.ContainsFunc(a.records, func(o record) bool {
		return o.index != r.index && (span{o.At, o.Answered + longestWait}).overlaps(r.check())
	})
	if isAlone && len(a.covering(r, func(policy) bool { return true })) == 1 && a.Charge == "" && r.Answered-r.At < secondRetry {
		a.reportAnswer("no-retry", r, "was denied a slot after %v", r.Answered-r.At)
	}
}

// checkFallbackBlocks checks that a denial for usage starts a block in its replica, which holds while Redis stays down.
func (a *account) checkFallbackBlocks(denial record) {
	block := span{denial.Answered, a.earliestBlock(a.bookFor(denial), denial) + a.BlockFor}
	if !a.isUsedUp(denial, denial.Answered) || a.mayDenyBriefly(denial) || !a.isDownThroughout(denial.check()) {
		return
	}
	if denial.Answered+denial.RetryAfter < block.to {
		a.reportAnswer("no-block", denial, "was told to wait %v, and %s must block until %v", denial.RetryAfter, a.ID, block.to)
	}
	for _, r := range a.records {
		since := span{denial.At, r.Answered}
		isInBlock := r.Replica == denial.Replica && r.At > block.from && r.Answered < block.to
		if isInBlock && r.Answer == world.Allowed && r.Degraded && a.isDownThroughout(since) && !a.dies(r.Replica, since) {
			a.reportAnswer("passed-block", r, "was allowed, although %s has blocked the user at %v", a.ID, denial.At)
		}
	}
}

// earliestBlock returns when a block that has denied r can have begun.
func (a *account) earliestBlock(b *book, r record) time.Duration {
	began := r.At
	for _, possible := range b.blocks {
		if possible.overlaps(a.seen(r)) {
			began = min(began, possible.from)
		}
	}
	return began
}

// checkQuotaWait checks that one of the quotas has room after the wait.
func (l *ledger) checkQuotaWait(r record, enforced []*account) {
	until := r.Answered + r.RetryAfter
	if !r.Degraded && l.denier(r).Quota && denies(r, enforced, func(a *account) bool {
		read := r
		read.At = a.cachedSince(r)
		return a.isQuota(a.whole, r.Request) && a.Cost == plain && !a.isTroubled(r.Replica, span{r.At - time.Second, r.Answered}) &&
			a.isUsedUp(read, until) && !a.isEditedIn(span{0, until})
	}) {
		l.reportAnswer("short-wait", r, "was told to wait %v, and no quota has room then", r.RetryAfter)
	}
}

// checkWait checks that a client who waits as it was told finds room.
func (a *account) checkWait(r record) {
	reserved, until := a.reservedBeside(r), r.Answered+r.RetryAfter
	if a.mayDenyUntilRefund(r) || a.mayDenyBriefly(r) || a.mayBeSkippedByCache(r, until) || a.mayBeInBlockedFlood(r) {
		return
	}
	// A token bucket has refilled for the reserved tokens too, and the wait assumes that they come back.
	if a.Algorithm == tokenBucket && reserved > 0 {
		until += time.Duration(float64(reserved) / a.redis.tokens.refill * float64(time.Second))
	}
	read := r
	read.At = a.cachedSince(r)
	if a.isUsedUp(read, until) && !a.isEditedIn(span{0, until}) {
		a.reportAnswer("short-wait", r, "was told by %s to wait %v, and %s has no room then", r.Policy, r.RetryAfter, a.ID)
	}
}

// briefChargesBeside returns what the replica of r may have had to refund for requests that another master has denied.
func (a *account) briefChargesBeside(r record) (tokens float64) {
	for _, o := range a.records {
		pending := span{o.At, a.caughtUp(o.Replica, o.Answered)}
		isRefunded := o.index != r.index && o.Answer == world.Denied && !o.Degraded && a.mayBeSplit(o)
		if isRefunded && o.Replica == r.Replica && pending.overlaps(r.check()) {
			tokens += a.need(o)
		}
	}
	return tokens
}

// mayDenyUntilRefund tells whether this policy can have denied r briefly, because tokens were about to come back.
// The longer wait of another policy hides that.
func (a *account) mayDenyUntilRefund(r record) bool {
	refunds := a.briefChargesBeside(r)
	if a.isBrief(r) {
		return a.mayBeSplit(r) || refunds > 0 && a.grants(waitBesideBriefCharge)
	}
	if refunds == 0 || r.Policy == a.ID || !a.grants(otherWaitBesideBriefCharge) {
		return false
	}
	_, most := a.mostBeside(a.redis.tokens, r, r.check())
	return a.whole.Second.Limit > 0 || a.leastBeside(r)-refunds <= most+rounding
}

// mayBeInBlockedFlood tells whether a cached block can have answered r, whose cost varies, without its bucket.
func (a *account) mayBeInBlockedFlood(r record) bool {
	const floodGap = 100 * ms
	differsInDelay := a.MaxDelay > 0 && slices.ContainsFunc(a.records, func(o record) bool {
		return o.Replica == r.Replica && o.CannotWait != r.CannotWait && o.check().overlaps(span{r.At - time.Second, r.Answered})
	})
	costVaries := a.whole.ByPages || a.whole.PricesFrom != "" || differsInDelay
	if !a.Cache || r.Degraded || !costVaries || !a.grants(blockedFlood) || !slices.ContainsFunc(a.redis.blocks, a.seen(r).overlaps) {
		return false
	}
	for i, o := range a.result.Records {
		isCheck := o.Replica == r.Replica && (span{o.At, o.Answered + floodGap}).overlaps(r.check())
		isReport := a.whole.Cost != plain && o.EndReplica == r.Replica && (span{o.Ended, o.Settled + floodGap}).overlaps(r.check())
		if i != r.index && o.User == r.User && (isCheck || isReport) {
			return true
		}
	}
	return false
}

func (a *account) isBrief(r record) bool { return r.RetryAfter <= time.Second+a.Jitter }

// mayDenyBriefly tells whether this policy can have denied r for reserved tokens. The longer wait of another policy
// hides that.
func (a *account) mayDenyBriefly(r record) bool {
	return (a.isBrief(r) || r.Policy != a.ID) && a.reservedBeside(r) > 0
}

// cachedSince returns when the replica can first have learned the denial of r, from a request or a usage report.
func (a *account) cachedSince(r record) time.Duration {
	if r.Degraded || !a.Cache || !a.grants(cachedDenial) {
		return r.At
	}
	since := a.seen(r).from
	for _, o := range a.records {
		if a.whole.Cost != plain && o.hasEnd() && o.EndReplica == r.Replica && o.Settled >= r.At-time.Second {
			since = min(since, o.Ended)
		}
	}
	return since
}

// mayBeSkippedByCache tells whether the cached denial of another policy can have answered r without this one,
// although this one has no room at a later time.
func (a *account) mayBeSkippedByCache(r record, later time.Duration) bool {
	chargesDenials := len(a.covering(r, func(p policy) bool { return p.Charge != "" })) > 0
	if !a.Cache || r.Degraded || r.Policy == a.ID || chargesDenials || !a.grants(skippedByCache) || a.hasSeenEmpty(r, later) {
		return false
	}
	lastSecond := span{r.At - time.Second, r.Answered}
	for i, o := range a.result.Records {
		mayBeDenial := (o.Answer != world.Allowed || o.Degraded) && o.Replica == r.Replica && i != r.index
		if mayBeDenial && o.User == r.User && lastSecond.overlaps(span{o.At, o.Answered}) {
			return true
		}
		// A usage report shows a bucket without room too.
		hasReported := (record{o, i}).hasEnd() && o.EndReplica == r.Replica && a.denier(r).Cost != plain
		if hasReported && o.User == r.User && lastSecond.overlaps(span{o.Ended, o.Settled}) {
			return true
		}
	}
	return false
}

// hasSeenEmpty tells whether Redis has certainly shown the replica of r that this limit has no room until a later time.
func (a *account) hasSeenEmpty(r record, later time.Duration) bool {
	if a.mayEvict || a.whole.Cost != plain || a.whole.ByPages || a.MaxDelay > 0 || a.isEditedIn(span{0, later}) {
		return false
	}
	return slices.ContainsFunc(a.records, func(o record) bool {
		since := span{o.At - time.Second, r.Answered}
		if o.Replica != r.Replica || o.Answered >= r.At || a.isTroubled(r.Replica, since) || a.dies(r.Replica, since) {
			return false
		}
		switch {
		case a.hasSpentLastToken(o) && a.need(o) == 1:
			o.At = o.Answered + 1 // What it has seen includes its own charge.
		case a.isClearDenial(o) && o.Policy == a.ID && o.RetryAfter > a.Jitter:
			o.At = a.cachedSince(o)
		default:
			return false
		}
		return a.isUsedUp(o, later+roundTrip)
	})
}

// reservedBeside returns the most tokens that other requests can have reserved when Redis decides r.
func (a *account) reservedBeside(r record) int64 { return a.reservedIn(r.check(), r.index) }

func (a *account) reservedIn(s span, except int) (tokens int64) {
	if a.whole.Cost == plain || !a.grants(briefWait) {
		return 0
	}
	for _, o := range a.records {
		until := o.At + a.lifetime(a.whole.Cost)
		if end, isSure := a.ending(o); o.hasEnd() && isSure && !o.EndDegraded {
			until = end.to
		}
		if o.index != except && o.Answer != world.Denied && (span{o.At, until}).overlaps(s) {
			tokens += max(1, a.price(o.Request))
		}
	}
	return tokens
}

func (a *account) isEditedIn(s span) bool {
	return slices.ContainsFunc(a.Edits, func(e edit) bool {
		return e.Policy == a.ID && (a.reload(e).overlaps(s) || e.Until > 0 && s.contains(e.Until))
	})
}

// checkBlockStarts checks that a denial for usage has started a block, if that would last until the usage is read.
func (a *account) checkBlockStarts(stored world.Usage) {
	for _, b := range a.sureBlocks() {
		if !stored.Blocked && b.to > a.result.ReadAt+time.Second && !a.losesData(span{b.denial.At, never}) {
			a.reportAnswer("no-block", b.denial, "was denied for usage, and %s has started no block", a.ID)
		}
	}
}

// sureBlock is the time in which a block must be in force after a denial for usage.
type sureBlock struct {
	span
	denial record
}

func (a *account) sureBlocks() (all []sureBlock) {
	for _, r := range a.records {
		if a.BlockFor == 0 || !a.isClearDenial(r) || a.mayBeSplit(r) || a.mayDenyBriefly(r) || !a.isUsedUp(r, r.Answered) ||
			a.mayBeSkippedByCache(r, r.Answered) {
			continue
		}
		began := a.earliestBlock(&a.redis, r)
		if block := (span{r.Answered, began + a.BlockFor}); !a.losesData(span{began, block.to}) {
			all = append(all, sureBlock{block, r})
		}
	}
	return all
}

// dropRestartedBlocks removes the blocks that would have begun during another one, because no denial extends a block.
func (a *account) dropRestartedBlocks(sure []sureBlock) {
	a.redis.blocks = slices.DeleteFunc(a.redis.blocks, func(possible span) bool {
		return slices.ContainsFunc(sure, func(b sureBlock) bool { return b.from < possible.from && possible.to-a.BlockFor < b.to })
	})
}

// checkSureBlocks checks that a block lasts for block_for, and that its denials tell so.
func (a *account) checkSureBlocks() {
	for _, b := range a.sureBlocks() {
		for _, r := range a.records {
			isLater := r.At >= b.from && !r.Degraded && !a.mayHavePrefetched(b.denial, r)
			switch {
			case !isLater && r.index != b.denial.index, r.Answered > b.to:
			case r.Answer == world.Allowed:
				a.reportAnswer("passed-block", r, "was allowed, although %s has blocked the user at %v", a.ID, b.denial.At)
			case a.isClearDenial(r) && !a.mayBeSplit(r) && !a.mayBeSkippedByCache(r, r.Answered) && r.Answered+r.RetryAfter < b.to:
				a.reportAnswer("no-block", r, "was told to wait %v, and %s must block until %v", r.RetryAfter, a.ID, b.to)
			}
		}
	}
}

// checkStaysEmpty checks that a timeout does not refill a bucket that the same replica has just seen to be empty.
func (a *account) checkStaysEmpty(denial record) {
	for _, r := range a.records {
		since := span{denial.At - deferredWork, r.Answered}
		isAfterTimeout := r.Answer == world.Allowed && r.Degraded && r.hasTimedOut() && r.Replica == denial.Replica
		if !isAfterTimeout || r.At <= denial.Answered || r.At > denial.At+time.Minute || r.CannotWait != denial.CannotWait ||
			a.need(r) < a.need(denial) {
			continue
		}
		mayBeRefilled := slices.ContainsFunc(a.redis.tokens.charges, func(ch charge) bool {
			return ch.made.from <= denial.Answered && (ch.refunded.overlaps(since) || ch.erased.overlaps(since) || ch.reservedUntil > since.from)
		})
		if a.CountsRequests && a.grants(emptyBesideReservation) {
			mayBeRefilled = mayBeRefilled || a.reservedIn(since, noRequest) > 0
		}
		if a.isUsedUp(denial, r.Answered) && !mayBeRefilled && !a.isEditedIn(since) && !a.dies(r.Replica, since) {
			a.reportAnswer("forgot-empty", r, "was allowed, although Redis has shown %s to be empty at %v", a.ID, denial.At)
		}
	}
}
