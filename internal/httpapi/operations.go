package httpapi

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"

	"github.com/honestlimit/ratelimit/internal/evaluator"
	"github.com/honestlimit/ratelimit/internal/failure"
	"github.com/honestlimit/ratelimit/internal/usage"
	"github.com/honestlimit/ratelimit/pkg/limit"
)

// verdict is the body of the response to a check.
type verdict struct {
	Allowed        bool     `json:"allowed"`
	Decision       string   `json:"decision"`
	Cause          string   `json:"cause"`
	Degraded       bool     `json:"degraded"`
	Policy         string   `json:"policy,omitempty"`
	ShadowDecision string   `json:"shadow_decision,omitempty"`
	RetryAfter     int64    `json:"retry_after_seconds,omitempty"`
	SlotID         int64    `json:"slot_id,omitempty"`
	Descriptors    []status `json:"descriptors"`
}

type status struct {
	Allowed bool          `json:"allowed"`
	Limit   *nearestLimit `json:"limit,omitempty"`
}

// nearestLimit is the limit of a descriptor that is nearest to denying.
type nearestLimit struct {
	Name         string `json:"name"`
	Limit        int64  `json:"limit"`
	Remaining    int64  `json:"remaining"`
	ResetSeconds int64  `json:"reset_seconds"`
}

var errSlotID = errors.New("slot_id is only for /v1/release and /v1/report")

// check decides a request and charges it.
func (h *Handler) check(ctx context.Context, r *request) (response, error) {
	if r.SlotID != 0 {
		return response{}, errSlotID
	}
	var items []evaluator.Item
	for i := range r.Descriptors {
		d, cost := &r.Descriptors[i], uint64(1)
		isReported := len(d.matches) > 0 && d.matches[0].Policy.Charging == limit.AfterResponse
		if d.Cost != nil {
			cost = uint64(*d.Cost)
		} else if isReported {
			cost = 0
		}
		if isReported && cost > 1 && d.active() != nil {
			return response{}, fmt.Errorf("descriptors[%d]: with charge: after_response, send the cost to /v1/report", i)
		}
		items = append(items, d.wanting(evaluator.Request(cost)))
	}
	var e evaluator.Evaluation
	if err := h.cfg.Evaluator.Evaluate(ctx, r.set, r.Domain, items, &e); err != nil {
		return response{}, err
	}
	body := newVerdict(&e.Verdict, r)
	return response{code: statusCodes[e.Decision.Answer()], retryAfter: body.RetryAfter, body: body}, nil
}

var statusCodes = [...]int{
	failure.OK:          http.StatusOK,
	failure.OverLimit:   http.StatusTooManyRequests,
	failure.Unavailable: http.StatusServiceUnavailable,
}

func newVerdict(v *evaluator.Verdict, r *request) verdict {
	d := v.Decision
	out := verdict{
		Allowed: d.Allowed, Decision: d.Reason.String(), Cause: d.Cause.String(), Degraded: d.Degraded(),
		ShadowDecision: d.ShadowReason.String(), RetryAfter: usage.Seconds(d.RetryAfter),
	}
	if v.Policy != nil {
		out.Policy = v.Policy.Endpoint.ID
	}
	if v.HoldsSlot {
		out.SlotID = v.SlotID
	}
	for i, s := range v.Statuses {
		one := status{Allowed: !s.Denied}
		if u, matches := s.Usage, r.Descriptors[i].matches; u.Public && len(matches) > 0 {
			one.Limit = &nearestLimit{
				Name: cmp.Or(u.Name, matches[0].Policy.Endpoint.ID), Limit: u.Limit.Tokens(), Remaining: u.Remaining,
				ResetSeconds: usage.Seconds(u.Reset),
			}
		}
		out.Descriptors = append(out.Descriptors, one)
	}
	return out
}

// report charges what a request has used, and releases its slot if there is a slot ID.
func (h *Handler) report(ctx context.Context, r *request) (response, error) {
	var items []evaluator.Item
	for i := range r.Descriptors {
		d := &r.Descriptors[i]
		if d.Cost == nil {
			return response{}, fmt.Errorf("descriptors[%d]: cost is missing", i)
		}
		if m := d.active(); m != nil && m.Action() != evaluator.Block && m.Policy.Charging != limit.AfterResponse {
			return response{}, fmt.Errorf("descriptors[%d]: only a policy with charge: after_response takes reports", i)
		}
		items = append(items, d.wanting(evaluator.Report(uint64(*d.Cost))))
		if r.SlotID != 0 && len(d.matches) > 0 {
			items = append(items, d.wanting(r.release))
		}
	}
	return h.settle(ctx, r, items, response{code: http.StatusAccepted})
}

// refund returns tokens.
func (h *Handler) refund(ctx context.Context, r *request) (response, error) {
	if r.SlotID != 0 {
		return response{}, errSlotID
	}
	var items []evaluator.Item
	for i := range r.Descriptors {
		d := &r.Descriptors[i]
		if d.Cost == nil {
			return response{}, fmt.Errorf("descriptors[%d]: cost is missing", i)
		}
		if m := d.active(); m != nil && m.Slots.Key != "" {
			return response{}, fmt.Errorf("descriptors[%d]: a policy with a concurrency limit takes no refunds", i)
		}
		items = append(items, d.wanting(evaluator.Refund(uint64(*d.Cost))))
	}
	return h.settle(ctx, r, items, errorResponse(http.StatusServiceUnavailable, "Redis did not confirm the refund"))
}

// release frees the concurrency slots of a request.
func (h *Handler) release(ctx context.Context, r *request) (response, error) {
	if r.SlotID == 0 {
		return response{}, errors.New("slot_id is missing")
	}
	var items []evaluator.Item
	for i := range r.Descriptors {
		items = append(items, r.Descriptors[i].wanting(r.release))
	}
	return h.settle(ctx, r, items, response{code: http.StatusAccepted})
}

// settle evaluates a call about a request that has ended. It completes even if the client does not wait for it.
func (h *Handler) settle(
	ctx context.Context, r *request, items []evaluator.Item, withoutStore response,
) (response, error) {
	var e evaluator.Evaluation
	if err := h.cfg.Evaluator.Evaluate(context.WithoutCancel(ctx), r.set, r.Domain, items, &e); err != nil {
		return response{}, err
	}
	if e.Decision.Degraded() {
		return withoutStore, nil
	}
	return response{code: http.StatusNoContent}, nil
}

// usage reads every limit of the descriptors.
func (h *Handler) usage(ctx context.Context, r *request) (response, error) {
	if r.SlotID != 0 {
		return response{}, errSlotID
	}
	matches := make([][]evaluator.Rule, len(r.Descriptors))
	for i := range r.Descriptors {
		matches[i] = r.Descriptors[i].matches
	}
	all, cause := h.cfg.Usage.Read(ctx, matches...)
	if cause != failure.CauseNone {
		return errorResponse(http.StatusServiceUnavailable, "Redis is unavailable: "+cause.String()), nil
	}
	for _, d := range all {
		for i := range d.Policies {
			d.Policies[i].Shadow = d.Policies[i].Shadow || h.cfg.Evaluator.Shadow
		}
	}
	return response{code: http.StatusOK, body: map[string]any{"descriptors": all}}, nil
}
