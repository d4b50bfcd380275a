package evaluator

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/honestlimit/ratelimit/internal/engine/receipt"
	"github.com/honestlimit/ratelimit/internal/policy/match"
	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// An allowed request that holds a slot, or whose cost is known only afterwards, gets a receipt. When the request ends,
// the receipt takes the place of matching and resolving: it names the buckets, and says what to do to them.

// issueReceipt gives the verdict a receipt if the request needs a call at its end.
func (e *Evaluation) issueReceipt(domain string) {
	if !e.Decision.Allowed {
		return
	}
	for _, tx := range e.transactions.all {
		if !tx.isDescribed || !tx.mayNeedEnd() {
			continue
		}
		if line := e.receiptLine(tx); line.NeedsEnd() {
			e.receipt.Lines, tx.isOnReceipt = append(e.receipt.Lines, line), line.Tokens.Key != ""
		}
	}
	if len(e.receipt.Lines) > 0 {
		e.receipt.Domain, e.receipt.Slot = domain, e.plan.slot
		e.Receipt = e.receipt.String()
	}
}

// mayNeedEnd is false for a policy with a final cost and no slots, which never has a line on a receipt.
func (tx *transaction) mayNeedEnd() bool {
	return tx.hasSlots() || tx.cost != nil && (tx.cost.IsReported() || tx.cost.Refund.IsSet())
}

func (e *Evaluation) receiptLine(tx *transaction) (line receipt.Line) {
	if !tx.counts() {
		return line
	}
	if tx.takesSlot() {
		line.Slots, line.SlotHolder = receiptBucket(tx.Slots, tx.Slots.Limits), receipt.Store
		if e.Decision.Degraded() || tx.isUnsent {
			line.SlotHolder = receipt.FallbackLimiter
		}
	}
	p := tx.Policy
	if tx.cost != nil && tx.hasTokens() {
		line.Charged, line.ChargedAt = e.charged(tx.tokens)
		if e.paysForUsage(tx) {
			line.Usage = tx.cost.Usage
		}
		if tx.mayNotApply { // A login to one's own account must not clear another one that the request also names.
			line.Usage.Resets = nil
		}
		if line.ChargedAt != 0 {
			line.Refund = tx.cost.Refund
		}
		if line.Charged > 0 && !e.hasSkipped(tx.tokens) {
			line.Replica, line.ReservedAt = tx.tokens.Reservation.Replica, tx.tokens.Reservation.At
		}
		// The status of the redirect has refunded the estimate. It is due again if the target gets no status.
		if tx.isFollowed && line.Usage.Statuses != nil {
			line.Charged = tx.cost.Estimate
		}
	}
	if line.Usage.IsSet() || line.Refund.IsSet() {
		line.Tokens = receiptBucket(tx.Tokens, p.Limits)
	}
	line.Policy, line.Version, line.FailMode, line.MaxCost = p.Endpoint.ID, p.Version, p.Endpoint.FailMode, p.MaxCost
	return line
}

// hasSkipped tells whether the store has decided the request without a shadow bucket, whose master has failed. Nothing
// is then reserved for that bucket, so its end must not look like one that belongs to another fallback limiter.
func (e *Evaluation) hasSkipped(op *failure.Operation) bool {
	return op.Shadow && e.Decision.Cause == failure.CauseNone && op.Reservation.At == 0
}

// paysForUsage tells whether the bucket of a transaction is charged what an allowed request uses. An exhausted quota is
// not charged, because another quota has allowed the request. A shadow policy that would have denied the request is not
// charged either.
func (e *Evaluation) paysForUsage(tx *transaction) bool {
	switch op := tx.tokens; {
	case op == nil: // The request is on a denylist, or was decided before an internal redirect.
		return tx.listing != denylisted
	case op.Fixed == failure.CauseBlocked, op.Fixed == failure.CauseCostAboveMax:
		return false
	case op.Shadow && e.Decision.Cause == failure.CauseNone:
		return op.Result.Allowed || op.HadRoom
	default:
		return e.hasRoom(op)
	}
}

// charged returns what an operation of an allowed request has cost, and when the store has charged it. The time is 0 if
// the store has charged nothing.
func (e *Evaluation) charged(op *failure.Operation) (tokens, at int64) {
	if op == nil || op.Fixed != failure.CauseNone {
		return 0, 0
	}
	if e.Decision.Cause != failure.CauseNone { // The fallback limiter has allowed it.
		return op.Cost, 0
	}
	if !op.IsCharged(true, op.Result.Allowed || op.HadRoom) {
		return 0, 0
	}
	return op.Cost, op.Result.ChargedAt
}

// receiptBucket describes a bucket for a receipt. Written has the limits of its policy before any override.
func receiptBucket(b limit.Bucket, written []limit.Limit) receipt.Bucket {
	limits := make([]receipt.Limit, len(b.Limits))
	for i, l := range b.Limits {
		limits[i] = receipt.Limit{Limit: l, Name: b.Endpoint.LimitNames[i], IsOverridden: l != written[i]}
	}
	return receipt.Bucket{Key: b.Key, Limits: limits}
}

// Ending is what is known of a request when it ends. A *match.Request with the entries of the last call implements it.
type Ending interface {
	// Used returns the tokens that the request has used, or false and a lower bound if that is not known.
	Used(u *match.Usage) (tokens uint64, ok bool)
	// IsFullResponse tells whether the request has got a complete, successful response.
	IsFullResponse(u *match.Usage) bool
	// Resets tells whether the response clears the bucket.
	Resets(u *match.Usage) bool
	// Unused returns the tokens that the request has not used.
	Unused(a match.Attribute) uint64
}

// EvaluateReceipt is Evaluate for the end of a request that has got a receipt. The receipt comes from an application,
// so it is first confined to the current policies of its domain.
func (ev *Evaluator) EvaluateReceipt(
	ctx context.Context, set *policy.Set, r *receipt.Receipt, end Ending, e *Evaluation,
) error {
	domain := set.Domain(r.Domain)
	e.IsPartial = !confine(r, domain)
	e.addReceipt(domain, r, end)
	return ev.decide(ctx, set, r.Domain, e)
}

// addReceipt adds the transactions of a receipt. The domain is nil if it is not configured.
func (e *Evaluation) addReceipt(domain *policy.Domain, r *receipt.Receipt, end Ending) {
	e.isEnd, e.hasReceipt = true, true
	for i := range r.Lines {
		line := &r.Lines[i]
		rule := ruleOf(line, domain)
		if rule.hasSlots() {
			e.transactions.add(&rule, Intent{kind: release, slot: r.Slot, holder: line.SlotHolder}, nil)
		}
		intent, used := e.settlement(line, rule.Policy, end)
		if used > 0 && rule.hasTokens() {
			e.settled = append(e.settled, Settlement{rule.Tokens.Endpoint, rule.Tokens.Key, int64(used)})
		}
		if line.Replica != 0 && line.Usage.IsSet() {
			intent.kind, intent.ends = cmp.Or(intent.kind, refund), reservation(line.Charged, &line.Usage)
			intent.ends.Replica, intent.ends.At = line.Replica, line.ReservedAt
		}
		if intent.isSet() {
			e.transactions.add(&rule, intent, nil).isOnReceipt = true
		}
	}
}

// A reservation lasts longer than nearly all requests of its kind: a login, or the stream of a language model.
const (
	statusLifetime = time.Minute
	usageLifetime  = 10 * time.Minute
)

func reservation(estimate int64, u *match.Usage) failure.Reservation {
	if u.Statuses != nil {
		return failure.Reservation{Tokens: estimate, Lifetime: statusLifetime}
	}
	return failure.Reservation{Tokens: estimate, Lifetime: usageLifetime}
}

// settlement returns what the end of a request does to the tokens of a line, and how many it has used.
func (e *Evaluation) settlement(line *receipt.Line, p *policy.Policy, end Ending) (Intent, uint64) {
	switch {
	case line.Usage.IsSet():
		used, hasUsage := end.Used(&line.Usage)
		e.Ends = append(e.Ends, End{
			Policy: p, Key: line.Tokens.Key, HasUsage: hasUsage, IsFullResponse: end.IsFullResponse(&line.Usage),
		})
		if end.Resets(&line.Usage) {
			return Refund(maxTokens), 0
		}
		if !hasUsage {
			used = max(used, uint64(line.Charged)) // The estimate stays.
		}
		used = min(used, uint64(cmp.Or(line.MaxCost, maxTokens)))
		return difference(line, used), used
	case line.Refund.IsSet():
		used := uint64(line.Charged) - min(end.Unused(line.Refund), uint64(line.Charged))
		return difference(line, used), used
	default:
		return Intent{}, 0
	}
}

// difference returns the report or refund that corrects the charge of a request to its real usage.
func difference(line *receipt.Line, used uint64) (intent Intent) {
	charged := uint64(line.Charged)
	switch {
	case line.ChargedAt == 0: // The store has charged nothing yet.
		if used > 0 {
			intent = Report(used)
		}
	case used > charged:
		intent = Report(used - charged)
	case used < charged:
		intent = Refund(charged - used)
		intent.chargedAt = line.ChargedAt
	}
	return intent
}

// ruleOf returns the rule that has charged a line. The domain is nil if it is not configured.
func ruleOf(line *receipt.Line, domain *policy.Domain) Rule {
	current := domain.Policy(line.Policy)
	// The policy has only what settling needs, so that an edit since the request changes none of its terms.
	p := &policy.Policy{Charging: limit.AfterResponse}
	p.Endpoint = limit.Endpoint{Domain: policy.OtherDomain, ID: policy.OverrideID, FailMode: line.FailMode}
	if current != nil {
		p.Endpoint, p.Shadow = current.Endpoint, current.Shadow
	}
	r := Rule{Policy: p, Mode: modeOf(p), listing: unlisted}
	r.isResettable = len(line.Usage.Resets) > 0 || current != nil && hasResetStatus(current)
	r.Tokens, r.Slots = bucketIn(line.Tokens, p.Endpoint), bucketIn(line.Slots, p.Endpoint)
	r.Slots.Endpoint.Fallback = limit.Rate{} // The fallback limiter counts slots by their own limit.
	if current == nil || current.Version != line.Version {
		return r
	}
	if r.hasTokens() && hasRateLimits(current) {
		r.Tokens.Limits, r.Tokens.Endpoint = currentLimits(current, line.Tokens.Limits), &current.Endpoint
	}
	if running := cmp.Or(current.Running, current); r.hasSlots() && running.IsRunning() {
		r.Slots.Limits = running.Limits // An earlier for_at_most could drop the slots of other requests.
	}
	return r
}

func hasResetStatus(p *policy.Policy) bool { return p.Spec != nil && p.Spec.Cost.Usage.Resets != nil }

func hasRateLimits(p *policy.Policy) bool { return p.Kind() != policy.Admitting && !p.IsRunning() }

// bucketIn returns a bucket as the receipt has it.
func bucketIn(b receipt.Bucket, e limit.Endpoint) limit.Bucket {
	bucket := limit.Bucket{Key: b.Key, Endpoint: &e}
	e.LimitNames = nil
	for _, l := range b.Limits {
		bucket.Limits, e.LimitNames = append(bucket.Limits, l.Limit), append(e.LimitNames, l.Name)
	}
	return bucket
}

// currentLimits returns the limits that a policy has now, with the overrides that the request had. Writing the bucket
// with the limits of the receipt would drop the usage of a limit that was added since.
func currentLimits(p *policy.Policy, inReceipt []receipt.Limit) []limit.Limit {
	limits := slices.Clone(p.Limits)
	for _, l := range inReceipt {
		i := slices.Index(p.Endpoint.LimitNames, l.Name)
		isSameKind := i >= 0 && l.Algorithm == limits[i].Algorithm && l.CountsRequests == limits[i].CountsRequests
		if !isSameKind {
			continue
		}
		// A limit of 0 takes no refund or report, so a window whose limit has since been set to 0 is settled with its old
		// limit.
		isNowZero := limits[i].Tokens() == 0 && limits[i] != limit.None
		if !l.IsOverridden {
			if isNowZero {
				limits[i].Capacity = l.Capacity
			}
			continue
		}
		// No override changes the length of a window, so another length is an edit.
		hasSameWindow := l.Period == limits[i].Period && l.Calendar.Months == limits[i].Calendar.Months
		if l.Algorithm == limit.TokenBucket || hasSameWindow {
			limits[i] = l.Limit
		} else {
			limits[i].Capacity = l.Capacity
		}
	}
	return limits
}
