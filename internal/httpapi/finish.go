package httpapi

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"

	"github.com/honestlimit/ratelimit/internal/evaluator"
	"github.com/honestlimit/ratelimit/internal/match"
	"github.com/honestlimit/ratelimit/internal/receipt"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// finishRequest is the body of the call at the end of a request. Usage and Unused are each a number, or an object with
// a number for each endpoint id.
type finishRequest struct {
	Domain  string `json:"domain"`
	Receipt string `json:"receipt"`
	Status  *whole `json:"status"`
	Usage   any    `json:"usage"`
	Unused  any    `json:"unused"`
}

// finish ends a request that has got a receipt. It completes even if the client does not wait for it.
func (h *Handler) finish(ctx context.Context, set *policy.Set, body []byte) (response, error) {
	var in finishRequest
	if err := decode(body, &in); err != nil {
		return response{}, err
	}
	r, err := in.parseReceipt()
	if err != nil {
		return response{}, err
	}
	end := ending{domain: set.Domain(in.Domain), lines: r.Lines}
	if err := end.read(&in); err != nil {
		return response{}, err
	}
	var e evaluator.Evaluation
	switch err := h.cfg.Evaluator.EvaluateReceipt(context.WithoutCancel(ctx), set, &r, &end, &e); {
	case err != nil:
		return response{}, err
	case e.IsPartial:
		return warn("a part of the receipt fits no current policy of this domain, and was left out"), nil
	case end.hasUnknownPolicy:
		return warn("usage or unused names a policy whose cost reads no such number, and that was left out"), nil
	case e.Decision.Degraded():
		return response{code: http.StatusAccepted}, nil
	default:
		return response{code: http.StatusNoContent}, nil
	}
}

func (in *finishRequest) parseReceipt() (receipt.Receipt, error) {
	switch r, err := receipt.Parse(in.Receipt); {
	case in.Domain == "":
		return r, errDomain
	case in.Receipt == "":
		return r, errors.New("receipt is missing: a check that returns none needs no further call")
	case err == nil && r.Domain != in.Domain:
		return r, errors.New("the receipt is for another domain")
	default:
		return r, err
	}
}

// ending implements evaluator.Ending. It puts the numbers of an application where the policies would find them in a
// response, so that they are scaled and rounded in the same way.
type ending struct {
	domain *policy.Domain // nil if it is not configured
	lines  []receipt.Line

	used, unused     match.Request
	hasUnknownPolicy bool
}

// Used implements evaluator.Ending.
func (e *ending) Used(u *match.Usage) (uint64, bool) { return e.used.Used(u) }

// Unused implements evaluator.Ending.
func (e *ending) Unused(a match.Attribute) uint64 { return e.unused.Unused(a) }

// sourceFunc returns where a cost reads one kind of number, and no attribute if it reads none.
type sourceFunc func(match.Cost) match.Attribute

func usageSource(c match.Cost) match.Attribute {
	if c.Usage.Statuses != nil {
		return match.Attribute{}
	}
	return c.Usage.Attribute
}

func unusedSource(c match.Cost) match.Attribute { return c.Refund }

func (e *ending) read(in *finishRequest) error {
	if in.Status != nil {
		if *in.Status < 100 || *in.Status > 599 {
			return errors.New("status must be from 100 to 599")
		}
		e.used.Set(match.KeyStatus, strconv.Itoa(int(*in.Status)))
	}
	if err := e.readNumbers(&e.used, in.Usage, usageSource); err != nil {
		return fmt.Errorf("usage %w", err)
	}
	if err := e.readNumbers(&e.unused, in.Unused, unusedSource); err != nil {
		return fmt.Errorf("unused %w", err)
	}
	return nil
}

var errNumbers = errors.New("must be a number from 0 up, or an object with one for each endpoint_id")

// readNumbers puts the value of the field usage or unused into a response.
func (e *ending) readNumbers(response *match.Request, field any, sourceOf sourceFunc) (err error) {
	var numbers map[match.Attribute]float64
	switch sent := field.(type) {
	case nil:
	case float64:
		numbers, err = e.forAllPolicies(sent, sourceOf)
	case map[string]any:
		numbers, err = e.byPolicy(sent, sourceOf)
	default:
		err = errNumbers
	}
	for source, n := range numbers {
		response.Set(source.Key(), strconv.FormatFloat(n, 'f', -1, 64))
	}
	return err
}

// forAllPolicies places a single number. It is an error if the enforced policies read different ones, such as tokens
// and dollars. Shadow policies must not affect an answer, so one that reads a number of its own gets none.
func (e *ending) forAllPolicies(n float64, sourceOf sourceFunc) (map[match.Attribute]float64, error) {
	if n < 0 {
		return nil, errNumbers
	}
	enforced, all := map[match.Attribute]float64{}, map[match.Attribute]float64{}
	var ids []string
	for _, line := range e.lines {
		source, p := sourceOf(costIn(line)), e.domain.Policy(line.Policy)
		if !source.IsSet() || p == nil {
			continue
		}
		all[source] = n
		if !p.Shadow {
			enforced[source], ids = n, append(ids, p.Endpoint.ID)
		}
	}
	switch len(enforced) {
	case 0:
		return all, nil
	case 1:
		return enforced, nil
	default:
		return nil, fmt.Errorf("must be an object with a number for each endpoint_id, because the policies %v read "+
			"different ones", slices.Compact(ids))
	}
}

// byPolicy places a number for each endpoint id. It also holds for other policies that read the same source, such as a
// more specific one for a single tenant, of which the application does not know.
func (e *ending) byPolicy(sent map[string]any, sourceOf sourceFunc) (map[match.Attribute]float64, error) {
	numbers := map[match.Attribute]float64{}
	for id, value := range sent {
		n, isNumber := value.(float64)
		if !isNumber || n < 0 {
			return nil, errNumbers
		}
		source := sourceOf(e.costOf(id))
		if earlier, isSet := numbers[source]; isSet && earlier != n {
			return nil, fmt.Errorf("has different numbers for policies that read the same %v", source)
		}
		if source.IsSet() {
			numbers[source] = n
		} else {
			e.hasUnknownPolicy = true
		}
	}
	return numbers, nil
}

// costOf returns the cost of a policy as it was when the request began, or else as it is now.
func (e *ending) costOf(id string) match.Cost {
	if i := slices.IndexFunc(e.lines, func(l receipt.Line) bool { return l.Policy == id }); i >= 0 {
		return costIn(e.lines[i])
	}
	if p := e.domain.Policy(id); p != nil && p.Route != nil {
		return p.Spec.Cost
	}
	return match.Cost{}
}

func costIn(line receipt.Line) match.Cost { return match.Cost{Usage: line.Usage, Refund: line.Refund} }
