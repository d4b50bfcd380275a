package httpapi

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"unicode/utf8"

	"github.com/honestlimit/ratelimit/internal/evaluator"
	"github.com/honestlimit/ratelimit/internal/usage"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

const (
	maxBody = 64 << 10
	// maxDescriptors also bounds the work of reading usage, which takes one call of the store for each limit.
	maxDescriptors = 32
)

var errTooLarge = fmt.Errorf("the body is larger than %d bytes", maxBody)

type request struct {
	Domain      string       `json:"domain"`
	Descriptors []descriptor `json:"descriptors"`
	SlotID      uint64       `json:"slot_id"`

	set     *policy.Set      // in which the descriptors were looked up
	release evaluator.Intent // of SlotID
}

type descriptor struct {
	Entries []entry `json:"entries"`
	Cost    *uint32 `json:"cost"`
	Limit   string  `json:"limit"`

	parsed  evaluator.Descriptor
	matches []evaluator.Rule
}

type entry struct {
	Key string `json:"key"`
	// Value is required, because callers that lack an identity would otherwise share one bucket unnoticed.
	Value *string `json:"value"`
}

// readRequest decodes and validates a body, and looks its descriptors up.
func readRequest(body io.Reader, set *policy.Set) (*request, error) {
	r := &request{set: set}
	switch err := r.decode(body); {
	case err != nil:
		return nil, err
	case r.Domain == "":
		return nil, errors.New("domain is missing")
	case len(r.Descriptors) == 0 || len(r.Descriptors) > maxDescriptors:
		return nil, fmt.Errorf("descriptors must have from 1 to %d items", maxDescriptors)
	}
	var isSlotID bool
	if r.release, isSlotID = evaluator.Release(r.SlotID); r.SlotID != 0 && !isSlotID {
		return nil, errors.New("slot_id must be a number that /v1/check has returned")
	}
	for i := range r.Descriptors {
		if err := r.Descriptors[i].lookUp(set, r.Domain); err != nil {
			return nil, fmt.Errorf("descriptors[%d]: %w", i, err)
		}
	}
	return r, nil
}

// decode replaces the errors of the decoder and of the connection, which can quote the body or the client's address.
func (r *request) decode(body io.Reader) error {
	text, err := io.ReadAll(body)
	if errors.As(err, new(*http.MaxBytesError)) {
		return errTooLarge
	}
	if err != nil || !utf8.Valid(text) || !json.Valid(text) {
		return errors.New("the body must be one JSON object in UTF-8")
	}
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.DisallowUnknownFields()
	err = decoder.Decode(r)
	if wrong, ok := errors.AsType[*json.UnmarshalTypeError](err); ok && wrong.Field != "" {
		return fmt.Errorf("%s has the wrong type or is out of range: see /openapi.yaml", wrong.Field)
	}
	if err != nil {
		return errors.New("the body may have only domain, descriptors (entries (key, value), cost, limit) and slot_id")
	}
	return nil
}

func (d *descriptor) lookUp(set *policy.Set, domain string) (err error) {
	if len(d.Entries) == 0 || len(d.Entries) > policy.MaxEntries {
		return fmt.Errorf("entries must have from 1 to %d items", policy.MaxEntries)
	}
	for i, e := range d.Entries {
		if e.Key == "" || e.Value == nil {
			return fmt.Errorf("entries[%d] needs a key and a value", i)
		}
		d.parsed.Entries = append(d.parsed.Entries, policy.Entry{Key: e.Key, Value: *e.Value})
	}
	if d.parsed.Override, err = usage.ParseLimit(d.Limit); err != nil {
		return fmt.Errorf("limit %w", err)
	}
	d.matches, err = evaluator.LookupDescriptor(set.Domain(domain), domain, d.parsed)
	return err
}

// active returns the match of the active policy if that has limits, and otherwise nil. Only this one can make a request
// invalid, because a dry run must not affect any answer.
func (d *descriptor) active() *evaluator.Rule {
	if len(d.matches) == 0 || d.matches[0].DryRun || len(d.matches[0].Buckets()) == 0 {
		return nil
	}
	return &d.matches[0]
}

// wanting returns the item that asks something of the descriptor.
func (d *descriptor) wanting(intent evaluator.Intent) evaluator.Item {
	item := evaluator.Item{Descriptor: d.parsed, Intent: intent}
	item.Entries = slices.Clone(item.Entries) // The evaluator normalizes them in place.
	return item
}
