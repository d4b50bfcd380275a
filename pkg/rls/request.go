package rls

import (
	"errors"
	"fmt"

	typev3 "github.com/envoyproxy/go-control-plane/envoy/type/v3"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/honestlimit/ratelimit/internal/api/intake"
	"github.com/honestlimit/ratelimit/internal/engine/evaluator"
	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// maxDescriptors is the largest number of descriptors of one request. Envoy Gateway can make as many: 256 rules of a
// policy with 8 selectors each.
const maxDescriptors = 2048

// request is one call of ShouldRateLimit, with the memory that it needs. Requests are pooled. It implements
// evaluator.HitsList.
type request struct {
	server      *Server
	call        *intake.Call // nil unless the gRPC server has an intake
	policies    *policy.Set
	encoded     string // the RateLimitRequest as it was received
	readErr     error  // why the message could not be read
	domain      string
	hits        uint64
	descriptors []string       // encoded
	entries     []policy.Entry // of the descriptor that was decoded last
	evaluation  evaluator.Evaluation
	response    []byte // the encoded RateLimitResponse
	// home is the address of this replica, if it has decided without Redis and so needs the end of the request.
	home string
}

func (s *Server) newRequest() *request { return s.requests.Get().(*request) }

// free makes r ready for the next request. After a panic r is left to the garbage collector instead: a decider that
// failed half-way may still write to it.
func (r *request) free() {
	clear(r.descriptors)
	clear(r.entries)
	r.evaluation.Reset()
	r.call, r.readErr, r.policies = nil, nil, nil
	r.encoded, r.domain, r.descriptors, r.entries, r.response = "", "", r.descriptors[:0], r.entries[:0], r.response[:0]
	r.server.requests.Put(r)
}

// The messages of this protocol are small and every request needs them, so they are read and written by hand, without
// reflection and nearly without allocation. A fuzz test compares the result with that of the generated code.

// fieldID is the number of a field and its type on the wire. A field of another type is skipped, as protobuf demands.
type fieldID struct {
	number protowire.Number
	kind   protowire.Type
}

// The fields that are read, of envoy/service/ratelimit/v3/rls.proto and
// envoy/extensions/common/ratelimit/v3/ratelimit.proto.
var (
	requestDomain      = fieldID{1, protowire.BytesType}
	requestDescriptors = fieldID{2, protowire.BytesType}
	requestHitsAddend  = fieldID{3, protowire.VarintType}

	descriptorEntries      = fieldID{1, protowire.BytesType}
	descriptorLimit        = fieldID{2, protowire.BytesType}
	descriptorHitsAddend   = fieldID{3, protowire.BytesType}
	descriptorNegativeHits = fieldID{4, protowire.VarintType}

	entryKey   = fieldID{1, protowire.BytesType}
	entryValue = fieldID{2, protowire.BytesType}

	overrideRequests   = fieldID{1, protowire.VarintType}
	overrideUnit       = fieldID{2, protowire.VarintType}
	overrideMultiplier = fieldID{3, protowire.BytesType}

	wrapperValue = fieldID{1, protowire.VarintType}
)

var errBroken = errors.New("the message is no envoy.service.ratelimit.v3.RateLimitRequest")

// parse reads the fields of the request. Its errors never quote a value: values are identities.
func (r *request) parse() error {
	if r.readErr != nil {
		return r.readErr
	}
	r.hits, r.descriptors = 1, r.descriptors[:0]
	m := message{rest: r.encoded}
	for m.next() {
		switch m.field {
		case requestDomain:
			r.domain = m.text
		case requestDescriptors:
			if len(r.descriptors) > maxDescriptors {
				continue
			}
			r.descriptors = append(r.descriptors, m.text)
		case requestHitsAddend:
			r.hits = uint64(max(uint32(m.number), 1)) // 0 means that it is not set
		}
	}
	switch {
	case m.broken:
		return errBroken
	case r.domain == "":
		return errors.New("domain is empty")
	case len(r.descriptors) == 0:
		return errors.New("descriptors is empty")
	case len(r.descriptors) > maxDescriptors:
		return fmt.Errorf("descriptors has more than %d", maxDescriptors)
	}
	return nil
}

// Len is the number of descriptors.
func (r *request) Len() int { return len(r.descriptors) }

// At decodes descriptor i.
func (r *request) At(i int) (evaluator.Hits, error) {
	r.entries = r.entries[:0]
	var o override
	addend, hasHits, negative := r.hits, false, false
	m := message{rest: r.descriptors[i]}
	for m.next() {
		switch m.field {
		case descriptorEntries:
			entry := parseEntry(m.text, &m.broken)
			if len(r.entries) <= policy.MaxEntries { // One extra entry is enough to make sure that no policy matches.
				r.entries = append(r.entries, entry)
			}
		case descriptorLimit:
			o.parse(m.text, &m.broken)
		case descriptorHitsAddend:
			if !hasHits { // Protobuf merges a message field that occurs twice.
				addend, hasHits = 0, true // Unlike in the request, 0 does not mean "unset" here.
			}
			parseNumber(m.text, &addend, &m.broken)
		case descriptorNegativeHits:
			negative = m.number != 0
		}
	}
	if m.broken {
		return evaluator.Hits{}, errBroken
	}
	d := evaluator.Descriptor{Entries: r.entries, Override: o.decoded()}
	return evaluator.Hits{Descriptor: d, Addend: addend, Negative: negative}, nil
}

func parseEntry(encoded string, broken *bool) (e policy.Entry) {
	m := message{rest: encoded}
	for m.next() {
		switch m.field {
		case entryKey:
			e.Key = m.text
		case entryValue:
			e.Value = m.text
		}
	}
	*broken = *broken || m.broken
	return e
}

// parseNumber reads a UInt64Value or UInt32Value into n, which keeps its value if none is there.
func parseNumber(encoded string, n *uint64, broken *bool) {
	m := message{rest: encoded}
	for m.next() {
		if m.field == wrapperValue {
			*n = m.number
		}
	}
	*broken = *broken || m.broken
}

// override is a RateLimitOverride.
type override struct {
	set           bool
	requests      uint32
	unit          typev3.RateLimitUnit
	hasMultiplier bool
	multiplier    uint64
}

func (o *override) parse(encoded string, broken *bool) {
	o.set = true
	m := message{rest: encoded}
	for m.next() {
		switch m.field {
		case overrideRequests:
			o.requests = uint32(m.number)
		case overrideUnit:
			o.unit = typev3.RateLimitUnit(m.number)
		case overrideMultiplier:
			o.hasMultiplier = true
			parseNumber(m.text, &o.multiplier, &m.broken)
		}
	}
	*broken = *broken || m.broken
}

// unitSeconds are the lengths of the units that Envoy can send. It counts a month as 30 days and a year as 365.
var unitSeconds = map[typev3.RateLimitUnit]int64{
	typev3.RateLimitUnit_SECOND: 1,
	typev3.RateLimitUnit_MINUTE: 60,
	typev3.RateLimitUnit_HOUR:   3600,
	typev3.RateLimitUnit_DAY:    86400,
	typev3.RateLimitUnit_MONTH:  30 * 86400,
	typev3.RateLimitUnit_YEAR:   365 * 86400,
}

func (o *override) decoded() evaluator.Override {
	if !o.set {
		return evaluator.Override{}
	}
	seconds, err := o.seconds()
	return evaluator.Override{Set: true, Requests: int64(o.requests), Seconds: seconds, Invalid: err}
}

func (o *override) seconds() (int64, error) {
	seconds, ok := unitSeconds[o.unit]
	if !ok {
		return 0, fmt.Errorf("limit.unit is %v, must be SECOND, MINUTE, HOUR, DAY, MONTH or YEAR", o.unit)
	}
	if o.hasMultiplier {
		times, most := int64(uint32(o.multiplier)), limit.MaxPeriod/limit.Micro/seconds
		if times < 1 || times > most {
			return 0, fmt.Errorf("limit.unit_multiplier is %d, must be from 1 to %d for this unit", times, most)
		}
		seconds *= times
	}
	return seconds, nil
}

// message walks over the fields of an encoded protobuf message. Texts may hold any bytes, as header values do.
type message struct {
	rest   string
	field  fieldID
	text   string // of a field of BytesType
	number uint64 // of a field of VarintType
	broken bool
}

// next reads the next field; false at the end, or if the message is broken.
func (m *message) next() bool {
	if m.rest == "" || m.broken {
		return false
	}
	tag, ok := m.varint()
	number, kind := protowire.DecodeTag(tag)
	if !ok || number < protowire.MinValidNumber || number > protowire.MaxValidNumber {
		m.broken = true
		return false
	}
	m.field = fieldID{number, kind}
	switch kind {
	case protowire.VarintType:
		m.number, ok = m.varint()
	case protowire.BytesType:
		size, found := m.varint()
		if ok = found && size <= uint64(len(m.rest)); ok {
			m.text, m.rest = m.rest[:size], m.rest[size:]
		}
	default: // these messages have no fields of other types
		n := protowire.ConsumeFieldValue(number, kind, []byte(m.rest))
		if ok = n >= 0; ok {
			m.rest = m.rest[n:]
		}
	}
	m.broken = !ok
	return ok
}

func (m *message) varint() (value uint64, ok bool) {
	if m.rest != "" && m.rest[0] < 0x80 { // Nearly all tags and lengths have one byte.
		value, m.rest = uint64(m.rest[0]), m.rest[1:]
		return value, true
	}
	value, n := protowire.ConsumeVarint([]byte(m.rest)) // This copies nothing, because the bytes are only read.
	if n < 0 {
		return 0, false
	}
	m.rest = m.rest[n:]
	return value, true
}
