package evaluator

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/honestlimit/ratelimit/pkg/failure"
	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// policies has one policy for each feature. A descriptor names its policy by its first key.
const policies = `
domain: shop
policies:
  - {endpoint_id: rate, descriptor: [{key: rate}], sliding_window: {limit: 10, window: 1h}, fail_mode: fail_closed}
  - {endpoint_id: open, descriptor: [{key: open}], sliding_window: {limit: 10, window: 1h}, fail_mode: fail_open}
  - {endpoint_id: all, descriptor: [{key: all, shared: true}], sliding_window: {limit: 10, window: 1h}, fail_mode: fail_open}
  - {endpoint_id: pages, descriptor: [{key: pages}], sliding_window: {limit: 100, window: 1h}, min_cost: 2, max_cost: 20, fail_mode: fail_open}
  - {endpoint_id: budget, descriptor: [{key: budget}], fixed_window: {limit: 1000, window: 1d}, charge: after_response, max_cost: 500, fail_mode: fail_open}
  - {endpoint_id: ocr, descriptor: [{key: ocr}], running: {limit: 3, for_at_most: 1h}, fail_mode: fail_open}
  - endpoint_id: chat
    descriptor: [{key: chat}]
    fixed_window: {limit: 1000, window: 1d}
    running: {limit: 3, for_at_most: 1h}
    charge: after_response
    fail_mode: fail_open
  - {endpoint_id: probe, descriptor: [{key: probe}], always: admit, replaces: [rate, ocr]}
  - {endpoint_id: banned, descriptor: [{key: banned}], always: deny}
  - {endpoint_id: tried, descriptor: [{key: tried}], sliding_window: {limit: 5, window: 1h}, shadow: true, replaces: [rate], fail_mode: fail_closed}
  - {endpoint_id: tried.ocr, descriptor: [{key: tried.ocr}], running: {limit: 1, for_at_most: 1h}, shadow: true, fail_mode: fail_open}
  - {endpoint_id: own, descriptor: [{key: own}, {key: model}], fixed_window: {limit: 5, window: 1d}, quota: true, quota_by: [model], fail_mode: fail_open}
  - {endpoint_id: pool, descriptor: [{key: pool}, {key: model}], fixed_window: {limit: 50, window: 1d}, quota: true, quota_by: [model], fail_mode: fail_open}
  - {endpoint_id: keyed, per: {tenant: {header: x-tenant}}, sliding_window: {limit: 10, window: 1h}, fail_mode: fail_open}
  - {endpoint_id: optional, per: {tenant: {header: x-tenant, if_missing: skip}}, sliding_window: {limit: 10, window: 1h}, fail_mode: fail_open}
overrides:
  - {policy: rate, when: {rate: big}, limits: {rate: 99}}
  - {policy: rate, when: {rate: [vip, both, zero]}, always: admit}
  - {policy: rate, when: {rate: [abuser, both]}, always: deny}
  - {policy: rate, when: {rate: zero}, limits: {rate: 0}}
  - {policy: all, when: {all: vip}, always: admit}
  - {policy: all, when: {all: small}, limits: {all: 2}}
  - {policy: chat, when: {chat: abuser}, always: deny}
  - {policy: own, when: {own: abuser}, always: deny}
  - {when: {open: office}, always: admit}
`

func load(t testing.TB) *policy.Set {
	t.Helper()
	set, err := policy.Parse("policies.yaml", []byte(policies))
	if err != nil {
		t.Fatal(err)
	}
	return set
}

// call is written as descriptors between commas. Each has its entries, and then optionally its hits and a limit per
// minute: "pages=acme 5, ocr=acme -900000002, rate=acme 3/min".
type call string

func (c call) Len() int { return strings.Count(string(c), ",") + 1 }

func (c call) At(i int) (Hits, error) {
	hits := Hits{Addend: 1}
	for word := range strings.FieldsSeq(strings.Split(string(c), ",")[i]) {
		key, value, isEntry := strings.Cut(word, "=")
		count, isOverride := strings.CutSuffix(word, "/min")
		n, _ := strconv.ParseInt(strings.TrimPrefix(count, "-"), 10, 64)
		switch {
		case isEntry:
			hits.Entries = append(hits.Entries, policy.Entry{Key: key, Value: value})
		case isOverride:
			hits.Override = Override{Set: true, Requests: n, Seconds: 60}
		default:
			hits.Addend, hits.Negative = uint64(n), strings.HasPrefix(word, "-")
		}
	}
	return hits, nil
}

// evaluate returns the evaluation of a call.
func evaluate(t *testing.T, ev *Evaluator, c call) (*Evaluation, error) {
	e := new(Evaluation)
	return e, ev.EvaluateHits(t.Context(), load(t), "shop", c, e)
}

type storeFunc func(c *failure.Call)

func (f storeFunc) Submit(c *failure.Call) { f(c) }

// fallback is a fallback limiter that allows everything but a cost of 7.
type fallback struct{}

func (fallback) Take(charges []failure.FallbackCharge) (time.Duration, int, bool) {
	for i, c := range charges {
		if c.Cost == 7 {
			return time.Second, i, false
		}
	}
	return 0, 0, true
}

func newEvaluator(t testing.TB, store failure.Store) *Evaluator {
	t.Helper()
	guard, err := failure.NewGuard(store, nil, fallback{}, failure.GuardConfig{})
	if err != nil {
		t.Fatal(err)
	}
	return &Evaluator{Executor: guard, Unmatched: func(string, bool, []policy.Entry) {}}
}

// planOnly is an executor that allows everything.
type planOnly struct{}

func (planOnly) Execute(context.Context, *failure.Plan) failure.Decision {
	return failure.Decision{Reason: failure.Allowed, Allowed: true}
}

// describeOperation writes an operation like "spend 5 pages of 100".
func describeOperation(op *failure.Operation) string {
	words := []string{op.Op.String()}
	switch {
	case op.Fixed != failure.CauseNone:
		words = []string{op.Fixed.String()}
	case op.Op == limit.Release:
		words = append(words, fmt.Sprint(op.Request))
	case !op.IsSlot():
		words = append(words, fmt.Sprint(max(op.Cost, -op.Cost)))
	}
	words = append(words, op.Endpoint.ID)
	if op.Fixed == failure.CauseNone {
		words = append(words, "of", fmt.Sprint(op.Limits[0].Tokens()))
	}
	if op.Shadow {
		words = append(words, "(shadow)")
	}
	if op.Quota {
		words = append(words, "(quota)")
	}
	if op.Unsure {
		words = append(words, "(unverified)")
	}
	return strings.Join(words, " ")
}

func (p *plan) describe() string {
	var all []string
	for _, op := range p.Operations {
		all = append(all, describeOperation(op))
	}
	return strings.Join(all, ", ")
}
