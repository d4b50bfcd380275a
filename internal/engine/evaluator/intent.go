package evaluator

import (
	"github.com/honestlimit/ratelimit/internal/engine/receipt"
	"github.com/honestlimit/ratelimit/internal/policy/match"
	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// Intent is what a caller wants of the policies of one descriptor. The zero value does nothing.
type Intent struct {
	kind   intentKind
	tokens int64 // the cost, the usage or the refund
	slot   int64 // the slot to release, 0 if the request has held none
	// chargedAt is when the store has charged the tokens of a refund, 0 if that is not known.
	chargedAt int64

	// ends is the reservation that a report or a refund settles.
	ends failure.Reservation

	// price is the cost field from which the tokens of a described request were computed. It is nil for any other intent.
	price *match.Cost

	// hasEnded marks a request that is counted when it has ended already, so it takes no slot.
	hasEnded bool
	// askedBy is DryRun for a release that Envoy sends only because a shadow policy has asked for it. It is 0 for an
	// intent that no policy has asked for.
	askedBy Mode
	// holder has given out the slot of a release. It is 0 if no receipt tells that.
	holder receipt.Holder
}

type intentKind uint8

const (
	request intentKind = 1 + iota
	report
	refund
	release
)

// maxTokens is more than any limit allows.
const maxTokens = limit.MaxCapacity + 1

// Request asks whether a request may pass, and charges its cost.
func Request(cost uint64) Intent { return Intent{kind: request, tokens: int64(min(cost, maxTokens))} }

// Report charges what a request has used. Only a policy with charge: after_response takes it.
func Report(usage uint64) Intent { return Intent{kind: report, tokens: int64(min(usage, maxTokens))} }

// Refund returns tokens that a request was charged and has not used.
func Refund(tokens uint64) Intent { return Intent{kind: refund, tokens: int64(min(tokens, maxTokens))} }

// charging returns when a request is charged in p. For a described request, p can be a more specific policy than the
// one that has matched, with another charge field. The cost of the matched policy then decides whether the charge comes
// after the response. An estimate is charged before it, because the bucket must have room for the estimate.
func (i Intent) charging(p *policy.Policy) limit.Charging {
	switch {
	case i.price == nil:
		return p.Charging
	case i.price.IsReported() && i.price.Estimate == 0:
		return limit.AfterResponse
	case i.price.IsReported(), p.Charging == limit.AfterResponse:
		return limit.IfAdmitted
	default:
		return p.Charging
	}
}
