package evaluator

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"

	"github.com/honestlimit/ratelimit/internal/engine/receipt"
	"github.com/honestlimit/ratelimit/internal/policy/match"
	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// This file decodes an RLS call. Generated filters describe a request, or return a receipt. Any other descriptor must
// express all four intents with hits_addend and its sign. Only this file interprets them:
//
//	hits                     policy                  intent
//	positive                 charges before          request
//	0 or 1                   after_response          request, or report if the call has a slot ID
//	above 1                  after_response          report
//	negative, a slot ID      any                     release
//	negative, anything else  has concurrency slots   release if the call has a slot ID, and otherwise none
//	negative, anything else  has none                refund

// Hits is a descriptor as Envoy sends it.
type Hits struct {
	Descriptor
	// Addend is hits_addend, or 1 if there is none, and Negative is is_negative_hits.
	Addend   uint64
	Negative bool
}

// HitsList has the descriptors of a call. They are decoded on demand, so that a large call takes little memory.
type HitsList interface {
	Len() int
	// At returns descriptor i. Its entries are valid until the next call.
	At(i int) (Hits, error)
}

// EvaluateHits is Evaluate for a call whose intents have to be decoded.
func (ev *Evaluator) EvaluateHits(
	ctx context.Context, set *policy.Set, domain string, list HitsList, e *Evaluation,
) error {
	var ended slotID
	if list.Len() > 1 { // Most calls have one descriptor, which need not be decoded twice.
		ended = returnedSlotID(list)
	}
	for i := range list.Len() {
		hits, err := list.At(i)
		if err == nil {
			err = ev.addHits(e, set, domain, &hits, max(ended, hits.slotID()))
		}
		if err != nil {
			return fmt.Errorf("descriptors[%d]: %w", i, err)
		}
	}
	if e.Request.IsPlain() {
		if err := e.Request.CheckPlain(); err != nil {
			return err
		}
	}
	if e.Request.Stage != "" {
		if err := ev.addRequest(e, set, domain); err != nil {
			return err
		}
	}
	if err := ev.decide(ctx, set, domain, e); err != nil {
		return err
	}
	e.OpenGroups = e.openGroups(list)
	return nil
}

// addHits adds one descriptor. Its first key tells whether it describes a request, or the end of one.
func (ev *Evaluator) addHits(e *Evaluation, set *policy.Set, domain string, hits *Hits, ended slotID) error {
	var first policy.Entry
	if len(hits.Entries) > 0 {
		first = hits.Entries[0]
	}
	switch first.Key {
	case match.KeyRequest:
		// Envoy lists the limit of each status in x-ratelimit-limit, so only the first descriptor gets one.
		e.subjects = append(e.subjects, statusSubject{isRequest: e.Request.Stage == ""})
		return describeRequest(&e.Request, hits)
	case match.KeyReceipt:
		e.subjects = append(e.subjects, statusSubject{})
		e.ending.Reset()
		describe(&e.ending, hits.Entries[1:])
		e.ending.HasZeroHits = hits.Addend == 0
		r, err := receipt.Parse(first.Value)
		if err != nil {
			return err
		}
		e.addReceipt(set.Domain(domain), &r, &e.ending)
		return nil
	default:
		e.isEnd = e.isEnd || hits.Negative // also if no policy matches
		return ev.add(e, set, domain, hits.Descriptor, func(r *Rule) Intent { return hits.intent(r, ended) })
	}
}

// describeRequest adds a descriptor whose first key is match.KeyRequest.
func describeRequest(r *match.Request, hits *Hits) error {
	stage := match.Stage(hits.Entries[0].Value)
	switch {
	case r.Stage != "" && r.Stage != stage:
		return errors.New(match.KeyRequest + " must be the same in all descriptors")
	case stage.IsGenerated():
		describe(r, hits.Entries)
		return nil
	case hits.Addend != 1 || hits.Negative || hits.Override.Set:
		return errors.New(match.KeyRequest + " takes neither hits_addend nor a limit: write them in the policy")
	}
	for _, entry := range hits.Entries {
		if err := r.SetPlain(entry.Key, entry.Value); err != nil {
			return err
		}
	}
	return nil
}

func describe(r *match.Request, entries []policy.Entry) {
	for _, entry := range entries {
		r.Set(entry.Key, entry.Value)
	}
}

// returnedSlotID returns the slot ID that a call sends back, and 0 if it has none. Only a call at the end of a stream
// has one.
func returnedSlotID(list HitsList) (id slotID) {
	for i := range list.Len() {
		if hits, err := list.At(i); err == nil {
			id = max(id, hits.slotID())
		}
	}
	return id
}

// slotID returns the slot ID that h sends back, and 0 if it is something else.
func (h *Hits) slotID() slotID {
	if id := slotID(min(h.Addend, maxTokens)); h.Negative && id.isValid() {
		return id
	}
	return 0
}

// intent decodes h for one of its rules. Ended is the slot ID of the call.
func (h *Hits) intent(r *Rule, ended slotID) Intent {
	if h.Negative {
		return h.negativeIntent(r, ended)
	}
	hasEnded := ended.marksEndFor(r)
	if looksLikeUsage := h.Addend > 1 || hasEnded; looksLikeUsage && r.Policy.Charging == limit.AfterResponse {
		return Report(h.Addend)
	}
	intent := Request(h.Addend)
	intent.hasEnded = hasEnded
	return intent
}

func (h *Hits) negativeIntent(r *Rule, ended slotID) Intent {
	switch {
	case h.slotID() != 0:
		return Intent{kind: release, slot: ended.slot(), askedBy: h.slotID().askedBy()}
	case !r.hasSlots():
		return Refund(h.Addend)
	case ended.marksEndFor(r):
		return Intent{kind: release, slot: ended.slot()}
	default:
		return Intent{}
	}
}

// Release frees the concurrency slots of the request whose Verdict had this SlotID. It returns false if the number is
// no slot ID.
func Release(number uint64) (Intent, bool) {
	id := slotID(min(number, maxTokens))
	return Intent{kind: release, slot: id.slot(), askedBy: id.askedBy()}, id.isValid()
}

// slotID is the number that Envoy gets with an answer, and sends back as negative hits when the stream ends. It lies
// between limit.NoSlot and limit.MaxSlot. The two lowest IDs hold no slot, and only mark the call as the end of a
// stream. An ID is odd if only shadow policies have asked for it.
type slotID int64

func (id slotID) isValid() bool { return id >= limit.NoSlot && id <= limit.MaxSlot }

// askedBy returns DryRun if only shadow policies have asked for the ID, and otherwise Enforced.
func (id slotID) askedBy() Mode {
	if id%2 == 1 {
		return DryRun
	}
	return Enforced
}

// slot returns the number that identifies the slot in its bucket, and 0 if the ID holds none.
func (id slotID) slot() int64 {
	if id == limit.NoSlot || id == limit.NoSlot+1 {
		return 0
	}
	return int64(id)
}

// marksEndFor tells whether a rule may conclude from the ID that the stream has ended. An enforced rule ignores an ID
// that it would not have seen without the shadow policies.
func (id slotID) marksEndFor(r *Rule) bool { return id != 0 && id.askedBy() >= r.Mode }

// newSlot returns the ID of a request that takes slots.
func newSlot(askedBy Mode) int64 {
	const pairs = (limit.MaxSlot - limit.NoSlot) / 2
	return askedBy.mark(limit.NoSlot + 2 + 2*rand.Int64N(pairs))
}

// endMarker returns the ID of a request that holds no slot, and 0 if no policy needs to recognize its end.
func endMarker(askedBy Mode) int64 {
	if askedBy == 0 {
		return 0
	}
	return askedBy.mark(limit.NoSlot)
}

// mark encodes m in the lowest bit of an even ID. It is the inverse of slotID.askedBy.
func (m Mode) mark(even int64) int64 {
	if m == DryRun {
		return even + 1
	}
	return even
}
