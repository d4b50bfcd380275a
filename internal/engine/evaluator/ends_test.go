package evaluator

import (
	"testing"

	"github.com/honestlimit/ratelimit/pkg/failure"
)

func TestExpectsEnds_IfAPolicySettlesItsRequests(t *testing.T) {
	for fields, want := range map[string]bool{
		"match: {}, " + hourly:                                         false,
		"match: {}, running: {limit: 1, for_at_most: 1min}":            true,
		"match: {}, running: {limit: 1, for_at_most: 1min}, " + hourly: true,
		"cost: {response_header: x}, " + hourly:                        true,
		"cost: {header: x-pages, refund_header: x}, " + hourly:         true,
	} {
		if got := ExpectsEnds(parse(t, fields)); got != want {
			t.Errorf("%s: %v, want %v", fields, got, want)
		}
	}
}

func TestMayEnd_RecognizesAReceiptAndNoRequest(t *testing.T) {
	if MayEnd(call(described)) || !MayEnd(call("user=ann,ratelimit.receipt=x")) {
		t.Error("want true only for the call with a receipt")
	}
}

func TestPlan_MarksOnlyEstimates(t *testing.T) {
	for fields, want := range map[string]bool{
		"cost: {response_header: x, estimate: 20}, " + hourly: true,
		"cost: {response_header: x}, " + hourly:               false,
		"cost: {header: x-pages}, " + hourly:                  false,
	} {
		var got bool
		store := storeFunc(func(c *failure.Call) { got = c.Charges[0].IsEstimate; c.Finish() })
		if mustEvaluate(t, newEvaluator(t, store), parse(t, fields), described); got != want {
			t.Errorf("%s: IsEstimate = %v, want %v", fields, got, want)
		}
	}
}
