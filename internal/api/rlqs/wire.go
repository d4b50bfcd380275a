package rlqs

import (
	"cmp"
	"errors"
	"math"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	rlqsv3 "github.com/envoyproxy/go-control-plane/envoy/service/rate_limit_quota/v3"
	typev3 "github.com/envoyproxy/go-control-plane/envoy/type/v3"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// Reports are read by hand. The generated code refuses a whole message for one value that is not UTF-8, and Envoy
// repeats each bucket in every message: one client's header would cut an Envoy off for good.

// usage is what a message says of one bucket.
type usage struct {
	// id is the encoded BucketId with its entries in order. It is empty if Envoy could not read an answer that has it.
	id string
	Report
	elapsed time.Duration // in whole seconds; 0 if the bucket is new
}

var errBroken = errors.New("the message is no envoy.service.rate_limit_quota.v3.RateLimitQuotaUsageReports")

// parser walks over encoded messages, and remembers if one was broken.
type parser struct{ err error }

// fields calls f with each field of a message: with its bytes or with its number, whichever it has.
func (p *parser) fields(b []byte, f func(field protowire.Number, bytes []byte, number int64)) {
	for len(b) > 0 {
		field, kind, size := protowire.ConsumeField(b)
		if size < 0 {
			p.err = errBroken
			return
		}
		_, _, tag := protowire.ConsumeTag(b)
		switch kind {
		case protowire.BytesType:
			bytes, _ := protowire.ConsumeBytes(b[tag:])
			f(field, bytes, 0)
		case protowire.VarintType:
			number, _ := protowire.ConsumeVarint(b[tag:])
			f(field, nil, int64(min(number, limit.MaxTokens)))
		default:
		}
		b = b[size:]
	}
}

func parseReports(message []byte) (domain string, usages []usage, err error) {
	const domainField, usagesField = 1, 2
	var p parser
	p.fields(message, func(field protowire.Number, b []byte, _ int64) {
		switch field {
		case domainField:
			domain = string(b)
		case usagesField:
			if len(usages) < maxReported {
				usages = append(usages, p.usage(b))
			}
		default:
		}
	})
	return domain, usages, p.err
}

func (p *parser) usage(message []byte) (u usage) {
	const id, elapsed, allowed, denied, seconds = 1, 2, 3, 4, 1
	p.fields(message, func(field protowire.Number, b []byte, n int64) {
		switch field {
		case id:
			u.id = encodeID(p.entries(b))
		case elapsed:
			p.fields(b, func(field protowire.Number, _ []byte, n int64) {
				if field == seconds {
					u.elapsed = time.Duration(n) * time.Second
				}
			})
		case allowed:
			u.Allowed = n
		case denied:
			u.Denied = n
		default:
		}
	})
	return u
}

// The fields of a BucketId, and of an entry of it.
const entryField, keyField, valueField = 1, 1, 2

// entries returns those of a BucketId in the order of their keys.
func (p *parser) entries(id []byte) (entries []policy.Entry) {
	p.fields(id, func(field protowire.Number, b []byte, _ int64) {
		var e policy.Entry
		p.fields(b, func(field protowire.Number, b []byte, _ int64) {
			switch field {
			case keyField:
				e.Key = string(b)
			case valueField:
				e.Value = string(b)
			default:
			}
		})
		if field == entryField && len(entries) <= policy.MaxEntries {
			entries = append(entries, e)
		}
	})
	slices.SortFunc(entries, func(a, b policy.Entry) int { return strings.Compare(a.Key, b.Key) })
	return entries
}

func encodeID(entries []policy.Entry) string {
	id, entry := make([]byte, 0, 128), make([]byte, 0, 64)
	for _, e := range entries {
		if !utf8.ValidString(e.Key) || !utf8.ValidString(e.Value) {
			return ""
		}
		entry = protowire.AppendString(protowire.AppendTag(entry[:0], keyField, protowire.BytesType), e.Key)
		entry = protowire.AppendString(protowire.AppendTag(entry, valueField, protowire.BytesType), e.Value)
		id = protowire.AppendBytes(protowire.AppendTag(id, entryField, protowire.BytesType), entry)
	}
	return string(id)
}

// assignment is what an Envoy is told about a bucket. With a lifetime and nothing else it denies everything.
type assignment struct {
	lifetime time.Duration // 0 makes Envoy forget the bucket
	allowAll bool
	tokens   uint32 // the most that the bucket holds
	perHour  uint32 // 0 for a lease
	fill     bool   // the bucket starts full, instead of keeping the fraction that it has
}

// abandon is the assignment that makes Envoy forget a bucket.
var abandon = assignment{}

func perHour(rate float64) uint32 {
	return uint32(min(max(1, rate*time.Hour.Seconds()), math.MaxUint32))
}

type action = rlqsv3.RateLimitQuotaResponse_BucketAction

// appendActions says a in the few forms that Envoy follows. Intervals are constants, because Envoy ignores a change of
// the interval alone and has no limit below a second. Without a lifetime an assignment would end at once.
func (a assignment) appendActions(actions []*action, id string) []*action {
	const never = 30 * 24 * time.Hour // A token bucket must have some refill.
	bucket := &rlqsv3.BucketId{}
	bucket.ProtoReflect().SetUnknown([]byte(id)) // It is written as it stands.
	assign := func(strategy *typev3.RateLimitStrategy) *action {
		return &action{BucketId: bucket, BucketAction: &rlqsv3.RateLimitQuotaResponse_BucketAction_QuotaAssignmentAction_{
			QuotaAssignmentAction: &rlqsv3.RateLimitQuotaResponse_BucketAction_QuotaAssignmentAction{
				AssignmentTimeToLive: durationpb.New(a.lifetime), RateLimitStrategy: strategy,
			},
		}}
	}
	switch {
	case a.lifetime == 0:
		return append(actions, &action{
			BucketId: bucket, BucketAction: &rlqsv3.RateLimitQuotaResponse_BucketAction_AbandonAction_{
				AbandonAction: &rlqsv3.RateLimitQuotaResponse_BucketAction_AbandonAction{},
			},
		})
	case a.allowAll:
		return append(actions, assign(blanket(typev3.RateLimitStrategy_ALLOW_ALL)))
	case a.tokens == 0:
		return append(actions, assign(blanket(typev3.RateLimitStrategy_DENY_ALL)))
	case a.fill: // A token bucket that follows another strategy starts full. No request sees the first action.
		actions = append(actions, assign(blanket(typev3.RateLimitStrategy_DENY_ALL)))
	}
	interval := time.Hour
	if a.perHour == 0 {
		interval = never
	}
	return append(actions, assign(&typev3.RateLimitStrategy{Strategy: &typev3.RateLimitStrategy_TokenBucket{
		TokenBucket: &typev3.TokenBucket{
			MaxTokens: a.tokens, TokensPerFill: wrapperspb.UInt32(cmp.Or(a.perHour, 1)), FillInterval: durationpb.New(interval),
		},
	}}))
}

func blanket(rule typev3.RateLimitStrategy_BlanketRule) *typev3.RateLimitStrategy {
	return &typev3.RateLimitStrategy{Strategy: &typev3.RateLimitStrategy_BlanketRule_{BlanketRule: rule}}
}
