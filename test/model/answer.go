package model

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"
)

// answer is what the service tells Envoy. Times are in seconds, except for took.
type answer struct {
	allowed           bool
	took              time.Duration
	failed            string // the gRPC error
	retryAfter        int64
	statuses          []status
	shadowDenied      bool
	slotID            int64
	first             string   // the policy whose metadata holds
	all               []string // the policies whose metadata was merged, sorted
	body, contentType string
	status            int64 // 0 for 429
	link              string
	jitter            int64 // that was taken off retryAfter
	// delay is what the metadata says, and waited what its digits add up to.
	delay, waited time.Duration
	// These are for a described request. Mark is the header by which the late stage learns of the early one.
	receipt, mark string
	headers       *status // nil if the stage sets no x-ratelimit headers
}

type status struct {
	allowed           bool
	limit             string // empty if the status has no numbers
	size, left, reset int64
}

// span is a number that is known within bounds.
type span[T ~int64] struct{ low, high T }

func (s span[T]) has(n T) bool { return s.low <= n && n <= s.high }

func (s span[T]) with(o span[T]) span[T] { return span[T]{min(s.low, o.low), max(s.high, o.high)} }

func (s span[T]) longer(o span[T]) span[T] { return span[T]{max(s.low, o.low), max(s.high, o.high)} }

func (s span[T]) String() string {
	if s.low == s.high {
		return fmt.Sprint(s.low)
	}
	return fmt.Sprint(s.low, " to ", s.high)
}

type times = span[time.Duration]

func seconds(s times) span[int64] {
	return span[int64]{int64((s.low + time.Second - 1) / time.Second), int64((s.high + time.Second - 1) / time.Second)}
}

// reading is the state of one limit as a client sees it.
type reading struct {
	limit
	left span[int64]
	wait times // until the claim fits
	next times // until the next token comes back
	// repaid is the time until the limit has no debt.
	repaid times
}

func (m *model) read(k call, c *claim, s state) (readings []reading) {
	for i, l := range c.held {
		least, most, need := s.least[i].forgiven(), s.most[i].forgiven(), c.need(l)
		r := reading{limit: l, left: span[int64]{most.left(), least.left()}, next: times{0, never}}
		r.wait, r.repaid = times{least.wait(need), most.wait(need)}, times{least.wait(0), most.wait(0)}
		if next := min(max(r.left.low, 0)+1, l.size); r.left.low == r.left.high {
			r.next = times{least.wait(next), most.wait(next)}
		}
		m.cache.widen(k, c, &r, most)
		if s.unknown {
			r.left, r.next, r.repaid = span[int64]{-1 << 60, l.size}, times{0, never}, times{0, c.maxDelay}
			if need+c.excused+c.overdraft(l) >= 0 && need <= l.size {
				r.wait = times{0, forever}
			}
		}
		readings = append(readings, r)
	}
	return readings
}

// wait is the time until c fits. It is 0 for a slot, which can become free at any moment.
func (c *claim) wait() (wait times) {
	switch {
	case c.fits || c.isSlot():
	case c.impossible():
		return times{never, never}
	default:
		for _, r := range c.readings {
			wait = wait.longer(r.wait)
		}
	}
	return wait
}

// left is what the tightest limit of c has left, without any debt.
func (c *claim) left() span[int64] {
	left := span[int64]{maxLimit, maxLimit}
	for _, r := range c.readings {
		left = span[int64]{min(left.low, r.left.low), min(left.high, r.left.high)}
	}
	return left.longer(span[int64]{})
}

// isBlocked checks the answer to a request for which no waiting helps, because of one of these claims.
func (a answer) isBlocked(deniers ...claim) error {
	if a.allowed || a.retryAfter != 0 || a.delay != 0 || a.failed != "" {
		return errors.New("want a denial without retry-after")
	}
	return a.bodyAgrees(deniers)
}

// agrees checks an answer against settled claims, the policies of each descriptor, and the headers of an earlier stage.
func (a answer) agrees(k call, all []claim, policies [][]policy, earlier *status) error {
	claims := enforced(all)
	switch {
	case a.failed != "" || len(a.statuses) != len(k.items) && k.http == nil:
		return errors.New("want a status for each descriptor")
	case k.ended && slices.ContainsFunc(claims, func(c claim) bool { return c.asks }):
		return nil // Envoy ignores the answer to a report.
	case a.allowed != allows(claims):
		return fmt.Errorf("want allowed: %v", !a.allowed)
	case k.ended:
		return nil
	}
	wait := retryAfter(claims)
	if wait.high == never && a.isBlocked(a.deniers(claims)...) == nil {
		return nil
	}
	if !seconds(wait).has(a.retryAfter) {
		return fmt.Errorf("want retry-after: %v", seconds(wait))
	}
	if err := cmp.Or(a.bodyAgrees(a.deniers(claims)), a.delayAgrees(claims)); err != nil {
		return err
	}
	if k.http != nil && !a.headersAgree(claims, earlier) {
		return fmt.Errorf("the x-ratelimit headers are wrong: %+v, after %+v", a.headers, earlier)
	}
	for i, s := range a.statuses {
		own := filter(claims, func(c claim) bool { return slices.Contains(c.items, i) })
		if k.http == nil && !s.agrees(own, a.retryAfter, a.exhaustedFor(claims)) {
			return fmt.Errorf("status %d is wrong", i)
		}
	}
	return a.metadataAgrees(all, policies)
}

// exhaustedFor is the time until all limits that an allowed request has exhausted have a token again.
func (a answer) exhaustedFor(claims []claim) (longest times) {
	for _, c := range filter(claims, func(c claim) bool { return a.allowed && !c.quota && !c.isSlot() }) {
		for _, r := range c.readings {
			if r.left.high <= 0 {
				longest.low = max(longest.low, r.next.low)
			}
			if r.left.low <= 0 {
				longest.high = max(longest.high, r.next.high)
			}
		}
	}
	return longest
}

// retryAfter is the time until all limits and one group of quotas have room.
func retryAfter(claims []claim) times {
	longest := func(claims []claim) (wait times) {
		for _, c := range claims {
			wait = wait.longer(c.wait())
		}
		return wait
	}
	var first times
	for i, c := range filter(claims, func(c claim) bool { return c.quota }) {
		group := longest(c.groupIn(claims))
		if first = (times{min(first.low, group.low), min(first.high, group.high)}); i == 0 {
			first = group
		}
	}
	limits := longest(filter(claims, func(c claim) bool { return !c.quota }))
	return limits.longer(first)
}

// agrees checks the status of a descriptor with these claims.
func (s status) agrees(claims []claim, retryAfter int64, longest times) bool {
	if s.allowed == slices.ContainsFunc(claims, func(c claim) bool { return !c.fits }) {
		return false
	}
	i := slices.IndexFunc(claims, func(c claim) bool { return c.showsNumbers() })
	if i < 0 {
		return s.limit == ""
	}
	if claims[i].skipped && claims[i].fits && s == (status{allowed: s.allowed}) {
		return true
	}
	return s.describes(claims[i], retryAfter, longest)
}

// describes tells whether s has the numbers of the limit of c that denies for longest, or that has the least left.
func (s status) describes(c claim, retryAfter int64, longest times) bool {
	return c.impossible() || slices.ContainsFunc(c.readings, func(r reading) bool {
		reset := seconds(r.next)
		if retryAfter > 0 {
			reset = span[int64]{retryAfter, retryAfter}
		} else if !c.fits && r.wait.low != never {
			reset = seconds(r.wait)
		} else if s.left == 0 && !c.quota && longest.high > 0 {
			reset = seconds(longest)
		}
		isTighter := func(o reading) bool {
			if !c.fits {
				return o.wait.low > r.wait.high
			}
			return max(o.left.high, 0) < r.left.low || o.left.high <= 0 && o.next.low > r.next.high
		}
		isNamed := s.limit == r.name || s.limit == "" && c.described != nil && !r.hasWholeSeconds()
		return isNamed && s.size == r.size && s.left >= r.left.low && s.left <= max(r.left.high, 0) &&
			reset.has(s.reset) && !slices.ContainsFunc(c.readings, isTighter)
	})
}

func (a answer) metadataAgrees(claims []claim, policies [][]policy) error {
	for _, c := range claims {
		isBudget := c.charge == afterResponse && (c.running.size > 0 || slices.ContainsFunc(c.held, limit.countsRequests))
		needsID := c.requests > 0 && !c.impossible() && (isBudget || c.isSlot() && c.fits && a.allowed)
		if needsID && c.described == nil && a.slotID == 0 {
			return errors.New("want a slot ID")
		}
	}
	if !a.allowed {
		return nil
	}
	if a.shadowDenied == allows(claims) {
		return fmt.Errorf("want shadowDenied: %v", !a.shadowDenied)
	}
	first, all := "", []string{}
	for i := range policies {
		for _, p := range policies[i] {
			denies := func(c claim) bool { return c.id == p.id && slices.Contains(c.items, i) && !c.fits }
			if p.metadata && !p.shadow && !slices.ContainsFunc(claims, denies) {
				first, all = cmp.Or(first, p.id), append(all, p.id)
			}
		}
	}
	if slices.Sort(all); a.first != first || !slices.Equal(a.all, slices.Compact(all)) {
		return fmt.Errorf("want the metadata of %v, first that of %q", all, first)
	}
	return nil
}

func describe(claims []claim) (text string) {
	for _, c := range claims {
		text += fmt.Sprintf("\n  bucket %q fits: %v", c.name, c.fits)
		for _, r := range c.readings {
			text += fmt.Sprintf("; %s has %v left, the next in %v, enough in %v", r.name, r.left, r.next, r.wait)
		}
	}
	return text
}
