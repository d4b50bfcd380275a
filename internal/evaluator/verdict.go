package evaluator

import (
	"cmp"
	"slices"
	"time"
	"unicode/utf8"

	"github.com/honestlimit/ratelimit/internal/failure"
	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// Verdict is all that the caller is told.
type Verdict struct {
	Decision failure.Decision
	// Policy is the one that denied or has the least left, and Usage is its usage. It is nil if no policy applied.
	Policy *policy.Policy
	Usage  Usage
	// ShadowPolicy would have denied the request, if Decision.ShadowReason is set.
	ShadowPolicy *policy.Policy
	// Statuses has one entry for each descriptor.
	Statuses []Status
	// SlotID is what Envoy sends back when the request ends, 0 for nothing.
	SlotID int64
	// Metadata has the policy.Policy.Metadata of each policy that admits the request, in the order of the descriptors.
	Metadata [][]byte
	// Charged has the derived descriptors of an allowed request that Envoy sends again at the end of the stream.
	Charged [][]policy.Entry
	// OpenGroups has the values of policy.Policy.QuotaBy for each group of quotas with room.
	OpenGroups []map[string]any
}

// Status is the verdict on one descriptor.
type Status struct {
	// Denied tells whether its policy has no room, Exempt whether that admits everything, and Shadow whether it is in
	// shadow mode.
	Denied, Exempt, Shadow bool
	Usage                  Usage
}

// Usage tells of the limit of a bucket that is nearest to denying.
type Usage struct {
	// Limit is nil if the store gave no numbers.
	Limit *limit.Limit
	Name  string
	// Remaining is in tokens, and never negative.
	Remaining int64
	// Reset is the time until there is more.
	Reset time.Duration
	// Public tells whether clients may see the numbers. Those of a concurrency limit would look like a rate.
	Public bool
}

// conclude fills the verdict from the decision and the results.
func (e *Evaluation) conclude(descriptors Descriptors, showShadow bool) {
	d := e.Decision
	if len(e.charges) > 0 {
		e.Policy, e.Usage = e.uses[e.owners[d.Governing]].Policy, e.usage(d.Governing, showShadow)
	}
	if d.ShadowReason != 0 {
		e.ShadowPolicy = e.uses[e.owners[d.ShadowGoverning]].Policy
	}
	exhaustedFor := e.exhaustedFor()
	for _, at := range e.shown {
		e.Statuses = append(e.Statuses, e.status(at, exhaustedFor, showShadow))
	}
	for i := range e.uses {
		u := &e.uses[i]
		if u.entries != nil && d.Allowed && u.spends && !u.isSkipped() && (e.admits(u) || u.slots != none) {
			e.Charged = append(e.Charged, u.entries)
		}
		if u.Policy.Metadata != nil && !u.replaced && !u.DryRun && e.admits(u) {
			e.Metadata = append(e.Metadata, u.Policy.Metadata)
		}
	}
	if e.SlotID = e.ifDenied.id(limit.NoSlot); d.Allowed {
		e.SlotID = e.ifAllowed.id(cmp.Or(e.acquired, limit.NoSlot))
	}
	e.OpenGroups = e.openGroups(descriptors)
	if i := e.exempt(false); i != none && e.uses[e.owners[d.Governing]].DryRun { // Only dry runs were charged.
		e.Policy, e.Usage = e.uses[i].Policy, Usage{}
		e.Decision.Reason, e.Decision.Cause = failure.Allowed, failure.CauseExempt
	}
}

// exhaustedFor returns how long it takes until every limit that an allowed request has used up has a token again.
func (e *Evaluation) exhaustedFor() (longest time.Duration) {
	for i, r := range e.results {
		if e.Decision.Allowed && r.Remaining <= 0 && e.charges[i].Votes() {
			longest = max(longest, r.ResetAfter)
		}
	}
	return longest
}

func (e *Evaluation) status(at int, exhaustedFor time.Duration, showShadow bool) Status {
	if at == none {
		return Status{}
	}
	u := &e.uses[at]
	s := Status{Denied: !e.admits(u), Exempt: u.isExempt() && !u.DryRun}
	charge := u.tokens
	if charge == none {
		charge = u.slots
	}
	if charge == none || u.replaced {
		return s
	}
	s.Shadow, s.Usage = e.charges[charge].Shadow, e.usage(charge, showShadow)
	// Envoy shows the reset of the first status with the least remaining. That must contradict neither Retry-After nor
	// another limit that has just run out as well.
	if s.Usage.Remaining == 0 && e.charges[charge].Votes() {
		s.Usage.Reset = max(s.Usage.Reset, exhaustedFor)
	}
	s.Usage.Reset = cmp.Or(e.Decision.RetryAfter, s.Usage.Reset)
	return s
}

func (e *Evaluation) usage(charge int, showShadow bool) Usage {
	if e.Decision.Cause != failure.CauseNone || e.uses[e.owners[charge]].denial == charge {
		return Usage{}
	}
	c, r := &e.charges[charge], &e.results[charge]
	return Usage{
		Limit: &c.Limits[r.Limit], Name: c.Endpoint.LimitNames[r.Limit], Remaining: max(r.Remaining, 0),
		Reset: r.ResetAfter, Public: !c.IsSlot() && (showShadow || !c.Shadow),
	}
}

// admits tells whether the buckets of a use had room for the request, or deny nothing.
func (e *Evaluation) admits(u *use) bool {
	hasRoom := func(charge int) bool {
		switch {
		case charge == none || e.charges[charge].Shadow:
			return true
		case e.Decision.Cause == failure.CauseNone:
			return e.results[charge].Allowed
		default:
			return e.Decision.Allowed || charge != e.Decision.Governing
		}
	}
	return hasRoom(u.tokens) && hasRoom(u.slots) && hasRoom(u.denial)
}

// openGroups returns what the descriptors have for the keys of policy.Policy.QuotaBy, except for groups in which a
// quota is exhausted. Envoy can then choose a backend that has room.
func (e *Evaluation) openGroups(descriptors Descriptors) (open []map[string]any) {
	first := slices.IndexFunc(e.uses, func(u use) bool {
		return u.group != "" && !u.DryRun && max(u.tokens, u.slots) != none
	})
	if first == none {
		return nil
	}
	by, done := e.uses[first].Policy.QuotaBy, map[string]bool{}
	for i := range e.uses {
		if u := &e.uses[i]; !e.admits(u) {
			done[u.group] = true
		}
	}
	for i, status := range e.Statuses {
		d, _ := descriptors.At(i) // It was decoded before.
		group := quotaGroup(d.Entries, by)
		if group == "" || done[group] || !utf8.ValidString(group) || status.Denied {
			continue
		}
		done[group] = true
		values := map[string]any{}
		for _, key := range by {
			values[key] = policy.ValueOf(d.Entries, key)
		}
		open = append(open, values)
	}
	return open
}
