package simulation

import (
	"slices"
	"strings"
	"time"

	"github.com/honestlimit/ratelimit/test/simulation/world"
)

// This file says which policies apply to a request, and what it costs. The generator keeps requests away from the
// moments at which that changes, so there is only one right answer.

// hasLoaded tells whether a replica has loaded the edit of some time by t.
func (s scenario) hasLoaded(replica int, at, t time.Duration) bool {
	return slices.ContainsFunc(s.Edits, func(e edit) bool { return e.At == at && t >= at+time.Duration(replica)*e.Stagger })
}

func (s scenario) hasPolicy(p policy, replica int, t time.Duration) bool {
	return (p.From == 0 || s.hasLoaded(replica, p.From, t)) && (p.Until == 0 || !s.hasLoaded(replica, p.Until, t))
}

func (s scenario) matches(p policy, q world.Request) bool {
	return (p.Path == "" || p.Path == q.Path) && p.Except != q.Path && s.hasPolicy(p, q.Replica, q.At)
}

// isEdited tells whether an edit of some kind is in force for a request.
func (s scenario) isEdited(p policy, q world.Request, isOfKind func(edit) bool) bool {
	return slices.ContainsFunc(s.Edits, func(e edit) bool {
		return isOfKind(e) && e.concerns(p.ID, q.User) && s.hasLoaded(q.Replica, e.At, q.At) && (e.Until == 0 || q.At < e.Until)
	})
}

func (s scenario) covers(p policy, q world.Request) bool {
	isReplaced := slices.ContainsFunc(s.Policies, func(o policy) bool {
		repeatsKey := o.PricesFrom != "" && strings.Contains(q.Model, ",") // Such a request replaces no limit.
		return o.Replaces == p.ID && s.matches(o, q) && !repeatsKey
	})
	isAllowlisted := s.isEdited(p, q, func(e edit) bool { return e.Always == "admit" })
	return s.matches(p, q) && q.Path != exemptPath && !isReplaced && !isAllowlisted
}

// isQuota tells whether a policy that covers a request is an alternative to other quotas. It is not if a policy that
// replaces it matches too, which happens only if the request has several readings.
func (s scenario) isQuota(p policy, q world.Request) bool {
	return p.Quota && !slices.ContainsFunc(s.Policies, func(o policy) bool { return o.Replaces == p.ID && s.matches(o, q) })
}

func (s scenario) failsOpen(p policy, q world.Request) bool {
	return p.FailsOpen != s.isEdited(p, q, func(e edit) bool { return e.FlipsFailMode })
}

// isRefused tells whether a request must be denied whatever the buckets hold. It is then charged nowhere.
func (s scenario) isRefused(q world.Request) bool {
	return q.Path == retiredPath || slices.ContainsFunc(s.Policies, func(p policy) bool {
		isDenylisted := s.matches(p, q) && s.isEdited(p, q, func(e edit) bool { return e.Always == "deny" })
		costsTooMuch := p.ByPages && (q.Pages == tooManyPages || p.MaxCost > 0 && q.Pages > p.MaxCost)
		return isDenylisted || costsTooMuch && s.covers(p, q)
	})
}

// tooManyPages is above every limit. All other numbers of pages are within every limit.
const tooManyPages = 900_000_000

// price is what a request is charged when it is allowed: its plain cost, or the estimate.
func (p policy) price(q world.Request) int64 {
	if p.ByPages {
		return max(1, q.Pages, p.MinCost)
	}
	if p.PricesFrom != "" && q.Model == "small" {
		return halfOf(p.Tokens)
	}
	return p.Tokens
}

// endsWithCall tells whether Envoy reports the end of a request that the policy covers.
func (p policy) endsWithCall() bool { return p.Cost != plain || p.Refunds || p.Running > 0 }

// halfOf rounds up.
func halfOf(n int64) int64 { return (n + 1) / 2 }

// usage is what a request costs whose response has reported its tokens.
func (p policy) usage(q world.Request) int64 {
	tokens := q.Tokens
	if p.PricesFrom == fromMetadata {
		tokens = max(0, tokens-q.Cached)
	}
	switch tokens *= max(1, p.Times); {
	case p.PricesFrom != "" && q.Model == "small":
		tokens = halfOf(tokens)
	case p.PricesFrom != "" && q.Model == "free":
		tokens = 0
	}
	if p.PricesFrom == fromMetadata && q.IsCutOff && !q.IsDone {
		return max(tokens, p.price(q))
	}
	return tokens
}
