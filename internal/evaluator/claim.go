package evaluator

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/honestlimit/ratelimit/internal/match"
	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// claim is what a call wants of one policy and its buckets. Most come from one descriptor. If several descriptors have
// the same buckets, their costs add up.
type claim struct {
	Rule
	key     string         // tells the claims of a call apart
	group   string         // see limit.Charge.QuotaGroup
	entries []policy.Entry // the descriptor, if Envoy needs it again at the end of the stream

	// The intents of the descriptors, with their tokens added up. Each is zero if no descriptor has it.
	request, report, refund, release Intent

	// isReal is false if the call would not have this claim without the shadow policies.
	isReal bool
	// isReplaced is true if another policy of the call replaces this one.
	isReplaced bool

	// isDescribed is true if the claim comes from a request that the service has matched.
	isDescribed bool
	// isBeforeAuth is true if such a claim is decided ahead of authentication.
	isBeforeAuth bool
	// isUnsent is true if the proxy does not send an attribute that the policy needs.
	isUnsent bool
	// neverEnds is true if the proxy makes no call at the end of the request.
	neverEnds bool
	// cost says how such a request is settled at its end. It is nil if that is not the job of this call.
	cost *match.Cost

	// The operations that the plan has for the claim. Each can be nil.
	tokens, slots, denial *Operation
}

// claims are those of one call.
type claims struct {
	all   []*claim
	byKey map[string]*claim // only if there are many
}

func (cs *claims) reset() { *cs = claims{all: recycled(cs.all)} }

// add adds an intent to the claim of a rule, and returns that claim.
func (cs *claims) add(r *Rule, intent Intent, entries []policy.Entry) *claim {
	key := cmp.Or(r.Tokens.Key, r.Slots.Key, r.Policy.Endpoint.ID)
	hasBuckets := r.hasTokens() || r.hasSlots()
	if r.listing == denylisted && !hasBuckets && !intent.spends() {
		r.listing = unlisted // Unrelated descriptors share this claim, and a refund must not get them denied.
	}
	c := cs.find(key)
	if c == nil {
		c = grow(&cs.all)
		c.Rule, c.key, c.group = *r, key, quotaGroup(entries, r.Policy.QuotaBy)
		if r.isSentAgain() {
			c.entries = slices.Clone(entries)
		}
	}
	c.addRule(r, intent)
	c.addIntent(intent)
	return c
}

func (cs *claims) find(key string) *claim {
	const few = 32 // Nearly all calls have one or two.
	if len(cs.all) <= few {
		if i := slices.IndexFunc(cs.all, func(c *claim) bool { return c.key == key }); i >= 0 {
			return cs.all[i]
		}
		return nil
	}
	if cs.byKey == nil {
		cs.byKey = map[string]*claim{}
	}
	for _, c := range cs.all[len(cs.byKey):] {
		cs.byKey[c.key] = c
	}
	return cs.byKey[key]
}

// isSentAgain tells whether Envoy sends the derived descriptor of r again when the stream ends.
func (r *Rule) isSentAgain() bool {
	return r.route != nil && (r.hasSlots() || r.route.Cost.IsReported() || r.route.Cost.RefundHeader != "")
}

// quotaGroup returns the values that entries have for these keys as one text, "" if there are none.
func quotaGroup(entries []policy.Entry, by []string) (group string) {
	for _, key := range by {
		if value := policy.ValueOf(entries, key); value != "" {
			group += key + "=" + value + "\x00"
		}
	}
	return group
}

func (i Intent) isSet() bool { return i.kind != 0 }

func (i Intent) spends() bool { return i.kind == request || i.kind == report }

// addRule keeps the stricter of what c and r say. An allowlisted value does not exempt another that shares its bucket.
func (c *claim) addRule(r *Rule, intent Intent) {
	c.listing = max(c.listing, r.listing)
	c.Missing = cmp.Or(c.Missing, r.Missing)
	c.exemptsCall = c.exemptsCall || r.exemptsCall
	c.liftsNothing = c.liftsNothing || r.liftsNothing
	c.isReal = c.isReal || !r.DryRun && !intent.forShadow

	switch {
	case !intent.spends() && intent.kind != refund: // A release needs no limits.
	case c.spends() || c.refund.isSet():
		c.Tokens.Limits = stricter(c.Tokens.Limits, r.Tokens.Limits)
		c.Slots.Limits = stricter(c.Slots.Limits, r.Slots.Limits)
	default:
		c.Tokens, c.Slots = r.Tokens, r.Slots
	}
}

// stricter returns the stricter of each limit that two descriptors bring for one bucket. It changes neither list.
func stricter(limits, others []limit.Limit) []limit.Limit {
	for i, l := range limits[:min(len(limits), len(others))] {
		other := others[i]
		isSlower := other.Tokens() == l.Tokens() && other.Window() > l.Window()
		if other.Tokens() < l.Tokens() || isSlower {
			limits = slices.Clone(limits)
			limits[i] = other
		}
	}
	return limits
}

// addIntent adds an intent, within min_cost and max_cost. A request above max_cost keeps its cost, to be denied for it.
func (c *claim) addIntent(intent Intent) {
	p := c.Policy
	capped := min(intent.tokens, cmp.Or(p.MaxCost, maxTokens))
	switch intent.kind {
	case request:
		if intent.charging(p) != limit.AfterResponse {
			capped = max(intent.tokens, p.MinCost)
		}
		if intent.price == nil {
			c.request = intent.withTokens(c.request.tokens + capped)
		} else { // A described request is charged once, even if several values of its keys lead to this bucket.
			c.request = intent.withTokens(max(c.request.tokens, capped))
		}
	case report:
		if p.Charging == limit.AfterResponse {
			c.report = intent.withTokens(c.report.tokens + capped)
		}
	case refund:
		c.refund = intent.withTokens(c.refund.tokens + capped)
	case release:
		if intent.slot >= c.release.slot {
			c.release = intent
		}
	}
}

func (i Intent) withTokens(tokens int64) Intent {
	i.tokens = tokens
	return i
}

func (c *claim) spends() bool { return c.request.isSet() || c.report.isSet() }

// finish applies what concerns the whole call. It returns an error if a request lacks a key that it must have.
func (cs *claims) finish() error {
	cs.markReplaced()
	cs.extendAllowlist()
	for _, c := range cs.all {
		if c.Missing != nil && c.counts() && !c.DryRun {
			return fmt.Errorf("a request for %s has no %v: make sure that it is set, or change if_missing",
				c.Policy.Endpoint.ID, c.Missing)
		}
	}
	return nil
}

// markReplaced applies replaces. A shadow policy replaces only other shadow policies.
func (cs *claims) markReplaced() {
	if !slices.ContainsFunc(cs.all, func(c *claim) bool { return len(c.Policy.Replaces) > 0 }) {
		return
	}
	byAny, byReal := map[string]bool{}, map[string]bool{}
	for _, c := range cs.all {
		if c.liftsNothing {
			continue
		}
		for _, id := range c.Policy.Replaces {
			byAny[id] = true
			byReal[id] = byReal[id] || c.isReal
		}
	}
	for _, c := range cs.all {
		id := c.Policy.Endpoint.ID
		c.isReplaced = byReal[id] || c.DryRun && byAny[id]
	}
}

// extendAllowlist applies an allowlist that names no policy. A proxy decides the policies with before_auth in a call of
// their own, so no other policy's allowlist lifts them, also if all are decided in one call.
func (cs *claims) extendAllowlist() {
	exempts := func(c *claim) bool { return c.exemptsCall }
	if !slices.ContainsFunc(cs.all, exempts) {
		return
	}
	exemptsBeforeAuth := slices.ContainsFunc(cs.all, func(c *claim) bool { return exempts(c) && c.isBeforeAuth })
	for _, c := range cs.all {
		if c.listing == unlisted && (exemptsBeforeAuth || !c.isBeforeAuth) {
			c.listing = allowlisted
		}
	}
}

// counts tells whether the policy counts this call. It does not if it is replaced, or lifted by an allowlist.
func (c *claim) counts() bool { return !c.isReplaced && c.Listed() != policy.Admit }

// exemption returns the last claim that allows the request without counting it, nil if there is none. It is a dry run
// only if there is no other.
func exemption(claims []*claim) (found *claim) {
	for _, c := range claims {
		if c.Action() == Exempt && !c.isReplaced && (!c.DryRun || found == nil) {
			found = c
		}
	}
	return found
}
