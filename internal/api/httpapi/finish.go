package httpapi

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/honestlimit/ratelimit/internal/engine/evaluator"
	"github.com/honestlimit/ratelimit/internal/engine/receipt"
	"github.com/honestlimit/ratelimit/internal/policy/match"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// finishRequest is the body of the call at the end of a request. Usage and Unused are each a number, or an object with
// a number for each endpoint id. For a sum, that has an object with a number for each term.
type finishRequest struct {
	Domain  string       `json:"domain"`
	Receipt string       `json:"receipt"`
	Status  *statusField `json:"status"`
	Usage   any          `json:"usage"`
	Unused  any          `json:"unused"`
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
		return warn("usage or unused names a policy, or a term of its sum, that no cost reads, and that was left out: " +
			"check the spelling"), nil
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

// IsFullResponse implements evaluator.Ending.
func (e *ending) IsFullResponse(u *match.Usage) bool { return e.used.IsFullResponse(u) }

// Resets implements evaluator.Ending.
func (e *ending) Resets(u *match.Usage) bool { return e.used.Resets(u) }

// Unused implements evaluator.Ending.
func (e *ending) Unused(a match.Attribute) uint64 { return e.unused.Unused(a) }

// sourceFunc returns where a cost reads one kind of number. Only a sum has several sources.
type sourceFunc func(match.Cost) []match.Attribute

func usageSource(c match.Cost) (all []match.Attribute) {
	for _, t := range c.Usage.Terms() {
		all = append(all, t.Attribute)
	}
	return all
}

func unusedSource(c match.Cost) []match.Attribute {
	if !c.Refund.IsSet() {
		return nil
	}
	return []match.Attribute{c.Refund}
}

func (e *ending) read(in *finishRequest) error {
	e.used.IsComplete = true
	if in.Status != nil {
		if *in.Status < 100 || *in.Status > 599 {
			return errors.New("status must be from 100 to 599")
		}
		e.used.Set(match.KeyStatus, strconv.Itoa(int(*in.Status)))
	}
	e.takeFinal(in.Usage)
	if err := e.readNumbers(&e.used, in.Usage, usageSource); err != nil {
		return fmt.Errorf("usage %w", err)
	}
	if err := e.readNumbers(&e.unused, in.Unused, unusedSource); err != nil {
		return fmt.Errorf("unused %w", err)
	}
	return nil
}

// takeFinal reads the final of each policy from the field usage, and removes it unless it is a term too. Usage is final
// unless the application says false there, which stands for a stream that was cut off before its last usage.
func (e *ending) takeFinal(usage any) {
	byPolicy, _ := usage.(map[string]any)
	for id, sent := range byPolicy {
		cost := e.costOf(id)
		final := cost.Usage.Final
		numbers, _ := sent.(map[string]any)
		value, isSent := numbers[final.Field]
		if !isSent || !final.IsSet() {
			continue
		}
		isFinal, isFlag := value.(bool)
		if isFlag && !isFinal {
			e.used.SetCutOff()
		} else {
			e.used.Set(final.As(match.Present).Key(), "true")
		}
		if isFlag || !slices.Contains(usageSource(cost), final) {
			delete(numbers, final.Field)
		}
	}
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
		sources, p := sourceOf(costIn(line)), e.domain.Policy(line.Policy)
		if sources == nil || p == nil || len(sources) > 1 && p.Shadow {
			continue
		}
		if len(sources) > 1 {
			return nil, errSum(p.Endpoint.ID, sources)
		}
		all[sources[0]] = n
		if !p.Shadow {
			enforced[sources[0]], ids = n, append(ids, p.Endpoint.ID)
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
		ofPolicy, err := e.bySource(id, value, sourceOf(e.costOf(id)))
		if err != nil {
			return nil, err
		}
		for source, n := range ofPolicy {
			if earlier, isSet := numbers[source]; isSet && earlier != n {
				return nil, fmt.Errorf("has different numbers for policies that read the same %v", source)
			}
			numbers[source] = n
		}
	}
	return numbers, nil
}

// bySource places what was sent for one policy: a number, or an object with one for each header or metadata.
func (e *ending) bySource(id string, sent any, sources []match.Attribute) (map[match.Attribute]float64, error) {
	terms, isObject := sent.(map[string]any)
	switch {
	case isObject:
	case len(sources) > 1:
		return nil, errSum(id, sources)
	case len(sources) == 1:
		terms = map[string]any{sources[0].Field: sent}
	default:
		terms = map[string]any{"": sent}
	}
	numbers := map[match.Attribute]float64{}
	for name, value := range terms {
		n, isNumber := value.(float64)
		if !isNumber || n < 0 {
			return nil, errNumbers
		}
		isNamed := func(a match.Attribute) bool {
			return a.Field == name || a.Source == match.ResponseHeader && strings.EqualFold(a.Field, name)
		}
		if i := slices.IndexFunc(sources, isNamed); i >= 0 {
			numbers[sources[i]] = n
		} else {
			e.hasUnknownPolicy = true
		}
	}
	return numbers, nil
}

func errSum(id string, sources []match.Attribute) error {
	return fmt.Errorf("must have a number for each term of a sum, like {%q: {%q: 100, %q: 20}}",
		id, sources[0].Field, sources[1].Field)
}

// costOf returns the cost of a policy as it was when the request began, or else as it is now.
func (e *ending) costOf(id string) match.Cost {
	if i := slices.IndexFunc(e.lines, func(l receipt.Line) bool { return l.Policy == id }); i >= 0 {
		return costIn(e.lines[i])
	}
	if p := e.domain.Policy(id); p != nil && p.Spec != nil {
		return p.Spec.Cost
	}
	return match.Cost{}
}

func costIn(line receipt.Line) match.Cost { return match.Cost{Usage: line.Usage, Refund: line.Refund} }
