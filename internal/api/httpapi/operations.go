package httpapi

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"

	"github.com/honestlimit/ratelimit/internal/engine/evaluator"
	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

var errSlotID = errors.New("slot_id is only for /v1/release and /v1/report")

// A caller cannot know which of its descriptors is on an allowlist. So it may send all descriptors of its check again,
// and a report or refund is invalid only if it applies to none of them.

// settlement is a report, a refund or a release.
type settlement struct {
	items []evaluator.Item
	// skipped has the indexes of the descriptors that no policy takes it for, and unsupported says why for the first of
	// them that has a policy.
	skipped     []int
	unsupported error
}

func (s *settlement) skipUnsupported(i int, why string) {
	s.skipped = append(s.skipped, i)
	s.unsupported = cmp.Or(s.unsupported, fmt.Errorf("descriptors[%d]: %s", i, why))
}

// report charges what a request has used, and releases its slot if there is a slot ID.
func (h *Handler) report(ctx context.Context, set *policy.Set, body []byte) (response, error) {
	r, err := readRequest(body, set)
	if err != nil {
		return response{}, err
	}
	var s settlement
	for i := range r.Descriptors {
		d := &r.Descriptors[i]
		switch m := d.active(); {
		case d.Cost == nil:
			return response{}, fmt.Errorf("descriptors[%d]: cost is missing", i)
		case !d.hasPolicy:
			s.skipped = append(s.skipped, i)
		case m != nil && m.Action() == evaluator.Enforce && m.Policy.Charging != limit.AfterResponse:
			s.skipUnsupported(i, "only a policy with charge: after_response takes reports")
		}
		s.items = append(s.items, d.wanting(evaluator.Report(uint64(*d.Cost))))
		if r.SlotID != 0 && len(d.matches) > 0 {
			s.items = append(s.items, d.wanting(r.release))
		}
	}
	return h.settle(ctx, r, &s, response{code: http.StatusAccepted})
}

// refund returns tokens.
func (h *Handler) refund(ctx context.Context, set *policy.Set, body []byte) (response, error) {
	r, err := readRequest(body, set)
	if err != nil {
		return response{}, err
	}
	if r.SlotID != 0 {
		return response{}, errSlotID
	}
	var s settlement
	for i := range r.Descriptors {
		d := &r.Descriptors[i]
		if d.Cost == nil {
			return response{}, fmt.Errorf("descriptors[%d]: cost is missing", i)
		}
		intent := evaluator.Refund(uint64(*d.Cost))
		switch m := d.active(); {
		case !d.hasPolicy:
			s.skipped = append(s.skipped, i)
		case m != nil && m.Action() != evaluator.Exempt && hasSlots(*m):
			s.skipUnsupported(i, "a policy with a concurrency limit takes no refunds")
			intent = evaluator.Intent{}
		}
		s.items = append(s.items, d.wanting(intent))
	}
	return h.settle(ctx, r, &s, reject(storeUnavailable, "Redis did not confirm the refund"))
}

// release frees the concurrency slots of a request.
func (h *Handler) release(ctx context.Context, set *policy.Set, body []byte) (response, error) {
	r, err := readRequest(body, set)
	if err != nil {
		return response{}, err
	}
	if r.SlotID == 0 {
		return response{}, errors.New("slot_id is missing")
	}
	var s settlement
	for i := range r.Descriptors {
		d := &r.Descriptors[i]
		if !slices.ContainsFunc(d.matches, hasSlots) && !slices.ContainsFunc(d.matches, isAllowlisted) {
			s.skipped = append(s.skipped, i)
		}
		s.items = append(s.items, d.wanting(r.release))
	}
	return h.settle(ctx, r, &s, response{code: http.StatusAccepted})
}

func hasSlots(r evaluator.Rule) bool { return r.Slots.Key != "" }

func isAllowlisted(r evaluator.Rule) bool { return r.Listed() == policy.Admit }

// settle evaluates a call about a request that has ended. It completes even if the client does not wait for it.
func (h *Handler) settle(ctx context.Context, r *request, s *settlement, withoutStore response) (response, error) {
	appliesToNone := len(s.skipped) == len(r.Descriptors)
	if appliesToNone && s.unsupported != nil {
		return response{}, s.unsupported
	}
	var e evaluator.Evaluation
	if err := h.cfg.Evaluator.Evaluate(context.WithoutCancel(ctx), r.set, r.Domain, s.items, &e); err != nil {
		return response{}, err
	}
	out := response{code: http.StatusNoContent}
	if appliesToNone {
		out = warn("no policy of this domain takes this call for any of its descriptors, so nothing has changed")
	} else if e.Decision.Degraded() {
		out = withoutStore
	}
	out.skipped = s.skipped
	return out, nil
}
