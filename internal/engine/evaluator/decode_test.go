package evaluator

import (
	"testing"

	"github.com/honestlimit/ratelimit/pkg/limit"
)

func TestHits_GiveTheseIntents(t *testing.T) {
	domain := load(t).Domain("shop")
	for c, want := range map[call]Intent{ // that of the first descriptor
		"rate=a":                         Request(1),
		"rate=a 0":                       Request(0),
		"rate=a 5":                       Request(5),
		"rate=a 99999999999":             Request(maxTokens),
		"rate=a 5, ocr=a -900000002":     {kind: request, tokens: 5, hasEnded: true},
		"budget=a 0":                     Request(0),
		"budget=a 1":                     Request(1),
		"budget=a 2":                     Report(2),
		"budget=a 0, ocr=a -900000000":   Report(0),
		"budget=a 1, ocr=a -900000003":   Request(1), // Only a shadow policy has asked for this ID.
		"rate=a -5":                      Refund(5),
		"rate=a -899999999":              Refund(899_999_999),
		"rate=a -1000000000":             Refund(1_000_000_000),
		"rate=a -999999998":              {kind: release, slot: 999_999_998, askedBy: Enforced},
		"ocr=a -900000002":               {kind: release, slot: 900_000_002, askedBy: Enforced},
		"ocr=a -900000003":               {kind: release, slot: 900_000_003, askedBy: DryRun},
		"ocr=a -900000000":               {kind: release, askedBy: Enforced},
		"ocr=a -900000001":               {kind: release, askedBy: DryRun},
		"ocr=a -12345":                   {},
		"ocr=a -12345, ocr=a -900000003": {}, // Only a shadow policy has asked for this ID.
		"ocr=a -12345, ocr=a -900000002": {kind: release, slot: 900_000_002},
		"ocr=a -0":                       {},
		"ocr=a -1000000001":              {},
	} {
		hits, _ := c.At(0)
		if got := hits.intent(&Lookup(domain, hits.Entries)[0], returnedSlotID(c)); got != want {
			t.Errorf("%s: %+v, want %+v", c, got, want)
		}
	}
}

func TestVerdict_HasTheSlotIDThatItsPoliciesNeed(t *testing.T) {
	for _, c := range []struct {
		call                 call
		holdsSlot, forShadow bool
	}{
		{"ocr=a", true, false},
		{"tried.ocr=a", true, true},
		{"tried.ocr=a, ocr=a", true, false},
		{"tried.ocr=a, rate=a", true, true},
	} {
		e, err := evaluate(t, &Evaluator{Executor: planOnly{}}, c.call)
		intent, isSlotID := Release(uint64(e.SlotID))
		if err != nil || !isSlotID || e.HoldsSlot != c.holdsSlot || (intent.askedBy == DryRun) != c.forShadow {
			t.Errorf("%s: slot ID %d, holds a slot: %v, %v", c.call, e.SlotID, e.HoldsSlot, err)
		}
		for _, op := range e.plan.Operations {
			if op.Op == limit.Acquire && op.Request != intent.slot {
				t.Errorf("%s: slot %d is acquired, and %d would be released", c.call, op.Request, intent.slot)
			}
		}
	}
	if e, _ := evaluate(t, &Evaluator{Executor: planOnly{}}, "rate=a, budget=a 0"); e.SlotID != 0 {
		t.Errorf("slot ID %d for policies that need none", e.SlotID)
	}
}
