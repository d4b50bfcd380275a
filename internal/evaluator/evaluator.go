// Package evaluator turns the descriptors of a call into operations on buckets, and their results into one verdict.
//
// It is the only place that knows how the features of policies combine:
//
//	match.go      which policies and buckets a descriptor has; RLQS and the commands bucket and explain begin here too
//	evaluator.go  what the descriptors of a call ask of each policy, and which policies count
//	plan.go       what that means for each bucket: a request, a usage report, a refund or the release of a slot
//	verdict.go    what the caller is told
//
// It knows no wire format and no store. test/model holds it against docs/policies.md.
package evaluator

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/honestlimit/ratelimit/internal/failure"
	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// Descriptor is one descriptor of a call, as Envoy sends it.
type Descriptor struct {
	Entries []policy.Entry
	// Hits is hits_addend, or 1 if there is none, and Negative is is_negative_hits.
	Hits     uint64
	Negative bool
	Override Override
}

// Descriptors are the descriptors of a call. They are decoded on demand, so that a large call takes little memory.
type Descriptors interface {
	Len() int
	// At returns descriptor i. Its entries are valid until the next call.
	At(i int) (Descriptor, error)
}

// Evaluator evaluates calls. It is safe for concurrent use.
type Evaluator struct {
	// Decide has the operations of a call decided, as failure.Guard.Decide does.
	Decide func(ctx context.Context, charges []limit.Charge, results []limit.Result) failure.Decision
	// Unmatched is told of each descriptor without a policy. Configured tells whether the domain is.
	Unmatched func(domain string, configured bool, entries []policy.Entry)
	// Shadow puts every policy into shadow mode.
	Shadow bool
	// ShowShadow shows clients the numbers of policies in shadow mode.
	ShowShadow bool
}

// none stands for an index where there is none.
const none = -1

// maxHits is more than any limit admits.
const maxHits = limit.MaxCapacity + 1

// Evaluation is the verdict on one call, and the memory to reach it. After Reset it serves the next call.
type Evaluation struct {
	Verdict

	uses    []use
	byKey   map[string]int // indexes of uses, if there are many
	shown   []int          // for each descriptor, the use that its status shows
	charges []limit.Charge
	owners  []int // for each charge, its use
	results []limit.Result

	ended    int64 // the slot ID that the call sends back, 0 if it has none
	acquired int64 // the even slot ID of this request, 0 if it acquires none
	// Who needs a slot ID back: any policy if the request is allowed, and those with NeedsEnd if it is denied.
	ifAllowed, ifDenied audience
}

// use is what all descriptors of a call that have the same policy and buckets ask together.
type use struct {
	Match
	key      string
	group    string // see limit.Charge.QuotaGroup
	replaced bool
	active   bool           // it would be part of the call without the dry runs, too
	entries  []policy.Entry // the descriptor, if Envoy needs it again at the end of the stream

	spends, refunds bool  // a descriptor has a cost, or a refund
	reports         bool  // a cost is above 1, which Envoy sends by default
	cost            int64 // the costs less the refunds
	release         int64 // the slot ID to release, 0 for none

	tokens, slots, denial int // indexes of the charges
}

// Reset drops all that e knows of a call, and keeps its memory.
func (e *Evaluation) Reset() {
	*e = Evaluation{
		Verdict: Verdict{Statuses: emptied(e.Statuses), Metadata: emptied(e.Metadata), Charged: emptied(e.Charged)},
		uses:    emptied(e.uses), shown: e.shown[:0], charges: emptied(e.charges), owners: e.owners[:0],
		results: emptied(e.results),
	}
}

func emptied[T any](s []T) []T {
	clear(s)
	return s[:0]
}

// Evaluate decides a call and fills e, which must be new or reset. It returns an error if the call is invalid. Nothing
// is charged then. Errors never quote a value, because values are identities.
func (ev *Evaluator) Evaluate(
	ctx context.Context, set *policy.Set, domain string, descriptors Descriptors, e *Evaluation,
) error {
	policies := set.Domain(domain)
	for i := range descriptors.Len() {
		d, err := descriptors.At(i)
		if err == nil {
			err = e.add(policies, domain, &d)
		}
		if err != nil {
			return fmt.Errorf("descriptors[%d]: %w", i, err)
		}
		if e.shown[i] == none && (policies == nil || policies.Routed(d.Entries) == nil) {
			ev.Unmatched(domain, policies != nil, d.Entries)
		}
	}
	e.replace()
	e.allowlist()
	for i := range e.uses {
		if u := &e.uses[i]; u.Missing != nil && !u.isSkipped() && !u.DryRun {
			return fmt.Errorf("a request for %s has no %v: make sure that it is set, or change if_missing",
				u.Policy.Endpoint.ID, u.Missing)
		}
		e.plan(i, ev.Shadow)
	}
	for i := range e.charges {
		if c := &e.charges[i]; c.Op == limit.Acquire {
			c.Request = e.ifAllowed.id(e.acquired) // The audience is known only now.
		}
	}
	if i := e.exempt(true); len(e.charges) == 0 && i != none {
		e.charges, e.owners = append(e.charges, limit.Charge{Endpoint: &e.uses[i].Policy.Endpoint}), append(e.owners, i)
	}
	e.Decision = failure.Decision{Reason: failure.Allowed, Cause: failure.CauseUnmatched, Allowed: true}
	if len(e.charges) > 0 {
		e.results = slices.Grow(e.results, len(e.charges))[:len(e.charges)]
		e.Decision = ev.Decide(ctx, e.charges, e.results)
	}
	e.conclude(descriptors, ev.ShowShadow)
	return nil
}

// add looks a descriptor up, and adds its hits to the uses of its policies.
func (e *Evaluation) add(policies *policy.Domain, domain string, d *Descriptor) error {
	var room [2]Match
	matches, err := appendMatches(room[:0], policies, domain, d)
	if err != nil {
		return err
	}
	hits, shown := int64(min(d.Hits, maxHits)), none
	if d.Negative && isSlotID(hits) {
		e.ended = max(e.ended, hits)
	}
	for i := range matches {
		if m := &matches[i]; d.Negative && m.Always == policy.Deny && len(m.Policy.Limits) == 0 {
			m.Always = "" // Refunds are never denied, and unrelated descriptors share a use that has no bucket.
		}
		at := e.useOf(&matches[i], d.Entries)
		e.uses[at].add(&matches[i], hits, d.Negative)
		if i == 0 {
			shown = at
		}
	}
	e.shown = append(e.shown, shown)
	return nil
}

func isSlotID(hits int64) bool { return hits >= limit.NoSlot && hits <= limit.MaxSlot }

// add takes the hits of one descriptor, and its limits if they are stricter.
func (u *use) add(m *Match, hits int64, negative bool) {
	isForDryRun := m.DryRun || negative && isSlotID(hits) && hits%2 == 1 // See audience.
	u.Missing, u.active = cmp.Or(u.Missing, m.Missing), u.active || !isForDryRun
	if u.admitsCall = u.admitsCall || m.admitsCall; u.Always != m.Always && max(u.Always, m.Always) == policy.Admit {
		u.Always = "" // An allowlisted value does not exempt another that shares its bucket.
	} else {
		u.Always = max(u.Always, m.Always)
	}
	if negative && (isSlotID(hits) || u.Slots.Key != "") {
		// Release a62d1ed gives out any number as a slot ID, which is why policies with slots take no refunds.
		if hits <= limit.MaxTokens {
			u.release = max(u.release, hits)
		}
		return
	}
	if isFirst := !u.spends && !u.refunds; isFirst {
		u.Tokens, u.Slots = m.Tokens, m.Slots
	} else {
		u.Tokens.Limits = stricter(u.Tokens.Limits, m.Tokens.Limits)
		u.Slots.Limits = stricter(u.Slots.Limits, m.Slots.Limits)
	}
	p := u.Policy
	bounded := min(hits, cmp.Or(p.MaxCost, maxHits))
	switch {
	case negative:
		u.refunds, u.cost = true, u.cost-bounded
	case p.Charging == limit.AfterResponse:
		u.spends, u.reports, u.cost = true, u.reports || hits > 1, u.cost+bounded
	default:
		u.spends, u.cost = true, u.cost+max(hits, p.MinCost)
	}
}

// useOf returns the index of the use of a match. If there is none, it adds one.
func (e *Evaluation) useOf(m *Match, entries []policy.Entry) int {
	key := cmp.Or(m.Tokens.Key, m.Slots.Key, m.Policy.Endpoint.ID)
	if i := e.find(key); i != none {
		return i
	}
	u := use{Match: *m, key: key, group: quotaGroup(entries, m.Policy.QuotaBy), tokens: none, slots: none, denial: none}
	if r := m.route; r != nil && (m.Slots.Key != "" || r.Cost.IsReported() || r.Cost.RefundHeader != "") {
		u.entries = slices.Clone(entries)
	}
	e.uses = append(e.uses, u)
	return len(e.uses) - 1
}

func (e *Evaluation) find(key string) int {
	if len(e.uses) <= 32 { // Nearly all calls have one or two.
		for i := range e.uses {
			if e.uses[i].key == key {
				return i
			}
		}
		return none
	}
	if e.byKey == nil {
		e.byKey = map[string]int{}
	}
	for i := len(e.byKey); i < len(e.uses); i++ {
		e.byKey[e.uses[i].key] = i
	}
	if i, ok := e.byKey[key]; ok {
		return i
	}
	return none
}

// stricter returns the stricter of each limit that two descriptors bring for one bucket. It changes neither list.
func stricter(limits, others []limit.Limit) []limit.Limit {
	for i, l := range limits[:min(len(limits), len(others))] {
		if o := others[i]; cmp.Or(cmp.Compare(o.Tokens(), l.Tokens()), cmp.Compare(l.Window(), o.Window())) < 0 {
			limits = slices.Clone(limits)
			limits[i] = o
		}
	}
	return limits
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

// replace marks the uses of policies that another one replaces. A dry run replaces only other dry runs.
func (e *Evaluation) replace() {
	if !slices.ContainsFunc(e.uses, func(u use) bool { return len(u.Policy.Replaces) > 0 }) {
		return
	}
	byActive := map[string]bool{} // by the id of a replaced policy
	for i := range e.uses {
		for _, id := range e.uses[i].Policy.Replaces {
			byActive[id] = byActive[id] || e.uses[i].active
		}
	}
	for i := range e.uses {
		u := &e.uses[i]
		active, named := byActive[u.Policy.Endpoint.ID]
		u.replaced = active || named && u.DryRun
	}
}

// allowlist extends an allowlist without a policy to all uses that do not deny.
func (e *Evaluation) allowlist() {
	admitsCall := false
	for i := range e.uses {
		admitsCall = admitsCall || e.uses[i].admitsCall
	}
	for i := range e.uses {
		if u := &e.uses[i]; u.Always == policy.Admit || admitsCall && u.Always == "" {
			if u.Always = policy.Admit; u.Blocks() {
				u.Always = ""
			}
		}
	}
}

// isSkipped tells whether the policy does not count for this call.
func (u *use) isSkipped() bool { return u.replaced || u.Always == policy.Admit }

// isExempt tells whether the policy admits the request without counting it.
func (u *use) isExempt() bool {
	return u.Always == policy.Admit || u.Always == "" && len(u.Policy.Limits) == 0
}

// exempt returns the last use of a policy that admits everything, or none. A dry run counts only if wanted, and if
// there is no other.
func (e *Evaluation) exempt(orDryRun bool) int {
	found := none
	for i := range e.uses {
		u := &e.uses[i]
		if u.isExempt() && !u.replaced && (!u.DryRun || orDryRun && found == none) {
			found = i
		}
	}
	return found
}
