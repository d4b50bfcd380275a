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
		return (ch.made.to >= r.At || ch.reservedUntil > r.At-lateWork) && ch.refunded.from > later
	})
	_, limit := a.limitsOf(usage, r.check())
	return usage.least(span{later, later})+a.need() > limit+a.overdraft(r)+rounding
}

// isClearDenial tells whether a Redis that has been healthy for a second has denied r.
func (a *account) isClearDenial(r record) bool {
	return r.Answer == world.Denied && !r.Degraded && !a.isOptional() && !a.isTroubled(r.Replica, span{r.At - time.Second, r.Answered})
}

func (a *account) checkObligations() {
	for _, r := range a.records {
		isByFallback := r.Answer == world.Denied && r.Degraded && !r.hasTimedOut() && !a.isOptional() && r.Policy == a.ID
		if a.isClearDenial(r) || isByFallback && r.RetryAfter > time.Second+a.Jitter {
			a.checkWait(r)
		}
		if a.isClearDenial(r) && r.Policy == a.ID && a.FailsOpen {
			a.checkStaysEmpty(r)
		}
	}
}

// checkWait checks that a client who waits as it was told finds room.
func (a *account) checkWait(r record) {
	reserved, until := a.reservedBeside(r), r.Answered+r.RetryAfter
	if a.isBrief(r) && a.mayBeSplit(r) || a.mayDenyBriefly(r) {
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

func (a *account) isBrief(r record) bool { return r.RetryAfter <= time.Second+a.Jitter }

// mayDenyBriefly tells whether this policy can have denied r for reserved tokens. The longer wait of another policy
// hides that.
func (a *account) mayDenyBriefly(r record) bool {
	return (a.isBrief(r) || r.Policy != a.ID) && a.reservedBeside(r) > 0
}

// cachedSince returns when the replica can first have learned the denial of r, from a request or from an end.
func (a *account) cachedSince(r record) time.Duration {
	if r.Degraded || !a.Cache || !a.grants(cachedDenial) {
		return r.At
	}
	since := a.seen(r).from
	for _, o := range a.records {
		if o.hasEnd() && o.EndReplica == r.Replica && o.Settled >= r.At-time.Second {
			since = min(since, o.Ended)
		}
	}
	return since
}

// reservedBeside returns the most tokens that other requests can have reserved when Redis decides r.
func (a *account) reservedBeside(r record) (tokens int64) {
	if a.Cost == plain || !a.grants(briefWait) {
		return 0
	}
	for _, o := range a.records {
		until := o.At + a.reservationTime()
		if end, isSure := a.ending(o); o.hasEnd() && isSure && !o.EndDegraded {
			until = end.to
		}
		if o.index != r.index && o.Answer != world.Denied && (span{o.At, until}).overlaps(r.check()) {
			tokens += max(1, a.Tokens)
		}
	}
	return tokens
}

func (a *account) isEditedIn(s span) bool {
	return slices.ContainsFunc(a.Edits, func(e edit) bool { return e.Policy == a.ID && a.reload(e).overlaps(s) })
}

// checkBlockStarts checks that a denial for usage has started a block, if that would last until the usage is read.
func (a *account) checkBlockStarts(stored world.Usage) {
	if a.BlockFor <= a.result.ReadAt || stored.Blocked {
		return
	}
	for _, r := range a.records {
		mayStartLate := a.mayDenyBriefly(r)
		if a.isClearDenial(r) && !a.mayBeSplit(r) && !mayStartLate && a.isUsedUp(r, r.Answered) && !a.losesData(span{r.At, never}) {
			a.reportAnswer("no-block", r, "was denied for usage, and %s has started no block", a.ID)
		}
	}
}

// checkStaysEmpty checks that a timeout does not refill a bucket for which the same replica has just denied a request.
func (a *account) checkStaysEmpty(denial record) {
	for _, r := range a.records {
		since := span{denial.At - lateWork, r.Answered}
		isAfterTimeout := r.Answer == world.Allowed && r.Degraded && r.hasTimedOut() && r.Replica == denial.Replica
		if !isAfterTimeout || r.At <= denial.Answered || r.At > denial.At+time.Minute || r.CannotWait != denial.CannotWait {
			continue
		}
		mayBeRefilled := slices.ContainsFunc(a.redis.tokens.charges, func(ch charge) bool {
			return ch.made.from <= denial.Answered && (ch.refunded.overlaps(since) || ch.erased.overlaps(since) || ch.reservedUntil > since.from)
		})
		if a.isUsedUp(denial, r.Answered) && !mayBeRefilled && !a.isEditedIn(since) && !a.dies(r.Replica, since) {
			a.reportAnswer("forgot-empty", r, "was allowed, although Redis has shown %s to be empty at %v", a.ID, denial.At)
		}
	}
}
