package model

import (
	"math/big"
	"slices"
	"time"
)

// never is the wait for more tokens than a limit holds. forever is the longest other wait, about 142 years.
const (
	forever = (1 << 52) * time.Microsecond
	never   = forever + time.Hour
)

// event is a charge that still counts.
type event struct {
	at      time.Time
	from    time.Time // A window counts the tokens from this time, which is at or a little later.
	tokens  int64
	request int // the holder of a concurrency slot
}

// usage is what has been spent of one limit at one time. Its methods return changed copies.
type usage struct {
	limit
	now    time.Time
	events []event  // of a window or a concurrency limit, oldest first
	spent  *big.Rat // of a token bucket
	held   holder   // of a fixed window

	// mayBeDelayed is how many tokens a sliding window can count at one time although their window is over.
	mayBeDelayed int64

	isForgiven bool // The bucket had more debt than a request finds.
}

// holder is the fixed window that holds a count. After an edit, that can be a window of the old limit.
type holder struct {
	of          limit
	began, ends time.Time
	isVague     bool // The documentation leaves open which window it is. Ends is the earliest or the latest possible.
}

func (l limit) holderAt(now time.Time) holder {
	began, ends := l.around(now)
	return holder{of: l, began: began, ends: ends}
}

func (l limit) hasCalendar() bool { return l.months > 0 || l.starts != "" || l.zone != "" }

// under returns the window that holds the count at a later time, and whether the count is kept, by the rules of
// "Billing periods" and "Editing limits". Most chooses the upper bound.
func (h holder) under(l limit, now time.Time, most bool) (next holder, isKept bool) {
	next = l.holderAt(now)
	beganWithin, hasEnded := !h.began.Before(next.began), !now.Before(h.ends)
	switch {
	case !h.isVague && !h.of.hasCalendar() && !l.hasCalendar():
		return next, beganWithin
	case !h.isVague && h.of.window() == l.window():
		if liesWithin := beganWithin && !h.ends.After(next.ends); liesWithin && !h.of.hasCalendar() {
			return next, true
		}
		if hasEnded {
			return next, false
		}
		return h, true
	case most:
		next.isVague, next.ends = true, slices.MaxFunc([]time.Time{h.ends, next.ends, now.Add(l.period)}, time.Time.Compare)
		return next, true
	case !h.isVague && !h.of.hasCalendar() && beganWithin:
		next.isVague = true
		return next, true
	case beganWithin && !hasEnded:
		next.isVague, next.ends = true, slices.MinFunc([]time.Time{h.ends, next.ends}, time.Time.Compare)
		return next, true
	}
	return next, false
}

func whole(n int64) *big.Rat { return new(big.Rat).SetInt64(n) }

func ceil(r *big.Rat) int64 {
	n := new(big.Int).Neg(r.Num())
	if n.Div(n, r.Denom()); !n.IsInt64() {
		return 1 << 62
	}
	return -n.Int64()
}

// regained is what a token bucket regains in d.
func (l limit) regained(d time.Duration) *big.Rat {
	r := big.NewRat(int64(d), int64(l.period))
	return r.Mul(r, whole(l.rate))
}

func (l limit) maxDebt() int64 { return l.queue + min(10*(l.size+l.queue), 1e9) }

// forgiven returns the usage as a request finds it: a token bucket has at most the largest debt.
func (u usage) forgiven() usage {
	if deepest := whole(u.size + u.maxDebt()); u.algorithm == tokenBucket && u.spent.Cmp(deepest) > 0 {
		u.spent, u.isForgiven = deepest, true
	}
	return u
}

// under returns the usage at a later time, under a limit that may have been edited. An end forgives no debt.
func (u usage) under(l limit, now time.Time, isEnd, most bool) usage {
	next := usage{limit: l, now: now, spent: u.spent}
	switch l.algorithm {
	case tokenBucket:
		if !isEnd {
			next = next.forgiven()
		}
		return next.spend(l.regained(u.now.Sub(now)))
	case fixedWindow:
		var isKept bool
		if next.held, isKept = u.held.under(l, now, most); isKept {
			next.events = u.events
		}
	default:
		next.events = slices.DeleteFunc(slices.Clone(u.events), func(e event) bool { return now.Sub(e.from) >= l.period })
		next.mayBeDelayed = u.mayBeDelayed
		next.dropDelayedTokens()
	}
	return next
}

// dropDelayedTokens keeps only the latest of the tokens whose window is over. It changes the events in place.
func (u usage) dropDelayedTokens() {
	room := u.mayBeDelayed
	for i := len(u.events) - 1; i >= 0; i-- {
		if e := &u.events[i]; u.now.Sub(e.at) >= u.period {
			e.tokens = min(e.tokens, room)
			room -= e.tokens
		}
	}
}

func (u usage) spend(tokens *big.Rat) usage {
	if u.spent = new(big.Rat).Add(u.spent, tokens); u.spent.Sign() < 0 {
		u.spent = whole(0)
	}
	return u
}

// left is the number of whole tokens left. It is negative for a debt.
func (u usage) left() int64 {
	if u.algorithm == tokenBucket {
		return u.size - ceil(u.spent)
	}
	left := u.size
	for _, e := range u.events {
		left -= e.tokens
	}
	return left
}

// wait is the time until so many tokens are left.
func (u usage) wait(tokens int64) time.Duration {
	left := u.left()
	switch {
	case tokens <= left:
		return 0
	case tokens > u.size:
		return never
	case u.algorithm == tokenBucket:
		missing := new(big.Rat).Sub(u.spent, whole(u.size-tokens))
		micros := ceil(missing.Quo(missing, u.regained(time.Microsecond)))
		return time.Duration(min(micros, forever.Microseconds())) * time.Microsecond
	case u.algorithm == fixedWindow:
		return u.held.ends.Sub(u.now)
	}
	for i := 0; ; i++ {
		if left += u.events[i].tokens; left >= tokens {
			return u.events[i].from.Add(u.period).Sub(u.now)
		}
	}
}

// charge spends tokens. A negative number is a refund, which is taken off the latest usage.
func (u usage) charge(tokens int64, request int) usage {
	if u.algorithm == fixedWindow && tokens >= 0 { // 0 is a cost that was cut off at the largest debt.
		u.held = u.holderAt(u.now)
	}
	return u.add(tokens, request)
}

// add is charge, but leaves the count of a fixed window in the window that holds it.
func (u usage) add(tokens int64, request int) usage {
	if u.algorithm == tokenBucket {
		return u.spend(whole(tokens))
	}
	u.events = slices.Clone(u.events)
	if tokens > 0 {
		u.events = append(u.events, event{at: u.now, from: u.now, tokens: tokens, request: request})
	}
	for i := len(u.events) - 1; i >= 0 && tokens < 0; i-- {
		if e := &u.events[i]; u.algorithm != running || e.request == request {
			back := min(-tokens, e.tokens)
			e.tokens, tokens = e.tokens-back, tokens+back
		}
	}
	return u
}

// refund returns tokens that were charged at a known time, unless their window is over. Most chooses the upper bound.
func (u usage) refund(tokens int64, chargedAt time.Time, most bool) usage {
	if u.algorithm != slidingWindow {
		if u.algorithm == fixedWindow && chargedAt.Before(u.holderAt(u.now).began) {
			return u
		}
		return u.add(-tokens, 0)
	}
	if u.now.Sub(chargedAt) >= u.period {
		return u
	}
	u.events = slices.Clone(u.events)
	takeOff := func(within time.Duration) {
		for i := len(u.events) - 1; i >= 0; i-- {
			if e := &u.events[i]; e.at.Sub(chargedAt).Abs() <= within {
				back := min(tokens, e.tokens)
				e.tokens, tokens = e.tokens-back, tokens-back
			}
		}
	}
	if takeOff(0); !most { // If something else has refunded the charge, the refund can reach those close to it.
		takeOff(u.period/20 + prefetchUse)
	}
	return u
}

// postpone has a sliding window count the events of the last 5 % of its length from a later time. That concerns a
// sixteenth of its limit, except with prefetched tokens or in a crowded log.
func (u usage) postpone(to time.Time) usage {
	u.events = slices.Clone(u.events)
	for _, e := range u.events {
		if e.from.After(to) {
			to = e.from // Tokens were prefetched a moment ago.
		}
	}
	u.mayBeDelayed = max(u.mayBeDelayed, u.size/16)
	if to.After(u.now) || len(u.events) > 57 {
		u.mayBeDelayed = 1 << 60
	}
	for i, e := range u.events {
		if u.now.Sub(e.at) <= u.period/20+to.Sub(u.now) && e.from.Before(to) {
			u.events[i].from = to
		}
	}
	return u
}

// bucket is the usage of each limit of a policy.
type bucket []usage

// untilUnused is the time after which the bucket expires.
func (b bucket) untilUnused(now time.Time) (longest time.Duration) {
	for _, u := range b {
		longest = max(longest, u.wait(u.size)-now.Sub(u.now))
	}
	return longest
}

// under returns the bucket at a later time, by the rules of "Editing limits". Most chooses the upper bound.
func (b bucket) under(c *claim, now time.Time, most bool) bucket {
	old, limits := slices.Clone(b), c.held
	if !slices.ContainsFunc(old, func(u usage) bool {
		return now.Sub(u.now).Truncate(time.Millisecond) < u.wait(u.size)
	}) {
		old = nil // The bucket has expired.
	}
	next := make(bucket, len(limits))
	for _, follows := range []func(a, b limit) bool{
		func(a, b limit) bool { return a.name == b.name },
		func(a, b limit) bool {
			return a.algorithm == tokenBucket && a.size == b.size || a.algorithm != tokenBucket && a.period == b.period
		},
		func(_, _ limit) bool { return true },
	} {
		for i, l := range limits {
			j := slices.IndexFunc(old, func(u usage) bool {
				return u.algorithm == l.algorithm && u.countsRequests() == l.countsRequests() && follows(u.limit, l)
			})
			if j >= 0 && next[i].spent == nil {
				next[i] = old[j].under(l, now, c.isEnd(), most)
				old = slices.Delete(old, j, j+1)
			}
		}
	}
	for i, l := range limits {
		if next[i].spent == nil {
			next[i] = usage{limit: l, now: now, spent: whole(0)}
			if l.algorithm == fixedWindow {
				next[i].held = l.holderAt(now)
			}
		}
	}
	return next
}
