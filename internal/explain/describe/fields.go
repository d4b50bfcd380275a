package describe

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/honestlimit/ratelimit/pkg/limit"
	"github.com/honestlimit/ratelimit/pkg/policy"
)

// Field is a field of a policy in words. It has no values if it has its default.
type Field struct {
	Name   string
	Values []string
}

// Fields returns what p says, so that two versions can be compared: no text depends on another field. It leaves out
// the fields that mean nothing for the kind of p.
func Fields(p *policy.Policy) []Field {
	var descriptor, alternatives, except, keys []string
	if p.Spec == nil {
		descriptor = []string{p.Pattern.String()}
	} else {
		for _, a := range p.Spec.Alternatives {
			alternatives = append(alternatives, a.String())
		}
		for _, a := range p.Spec.Except {
			except = append(except, a.String())
		}
		for _, k := range p.Spec.Keys {
			keys = append(keys, describeKey(k))
		}
	}
	var blockFor []string
	for _, l := range p.Block.Limits {
		blockFor = append(blockFor, duration(l.Period))
	}
	return append([]Field{
		{"descriptor", descriptor},
		{"match", alternatives},
		{"except", except},
		{"per", keys},
		{"limit", limitTexts(p)},
		{"block_for", blockFor},
		{"replaces", p.Replaces},
		{"quota_by", p.QuotaBy},
		fieldIf(p.Spec != nil && p.Spec.BeforeAuth, "before_auth", true),
		fieldIf(p.MaxDelay() > 0, "max_delay", duration(p.MaxDelay().Microseconds())),
		fieldIf(p.Shadow, "shadow", true),
		fieldIf(p.Quota, "quota", true),
		fieldIf(p.Version > 1, "policy_version", p.Version),
		fieldIf(p.Denial.Body != "", "response.body", strconv.Quote(p.Denial.Body)),
		fieldIf(p.Denial.Body != "", "response content type", p.Denial.ContentType),
		fieldIf(p.Denial.HasOwnStatus(), "response.status", p.Denial.Status),
		{"response.add_headers", headerTexts(p)},
		fieldIf(p.Denial.Jitter > 0, "response.jitter", duration(p.Denial.Jitter.Microseconds())),
		fieldIf(p.Denial.HidesNumbers, "response.headers", false),
		fieldIf(p.Metadata != nil, "metadata", metadataText(p.Metadata)),
	}, countingFields(p)...)
}

func fieldIf(isSet bool, name string, value any) Field {
	if !isSet {
		return Field{Name: name}
	}
	return Field{name, []string{fmt.Sprint(value)}}
}

func countingFields(p *policy.Policy) []Field {
	if p.Kind() != policy.Counting {
		return nil
	}
	var cost []string
	if s := p.Spec; s != nil {
		cost = []string{describeStatedCost(s)}
		if source := cmp.Or(s.Cost.Header, s.Cost.Usage.Attribute); source.IsSet() && s.Cost.Usage.Statuses == nil {
			cost = append(cost, "from "+source.String())
		}
		if s.Cost.Refund.IsSet() {
			cost = append(cost, "refund from "+s.Cost.Refund.String())
		}
	}
	fallback := ""
	if p.Endpoint.Fallback.Micro > 0 {
		fallback = rate(p.Endpoint.Fallback)
	}
	cost = slices.DeleteFunc(cost, func(text string) bool { return text == "" })
	return slices.Concat([]Field{{"cost", cost}}, priceFields(p), []Field{
		fieldIf(p.Charging != limit.IfAdmitted, "charge", p.Charging),
		fieldIf(p.MinCost != 1 && p.Charging != limit.AfterResponse, "min_cost", p.MinCost),
		fieldIf(p.MaxCost != 0 && !p.IsRunning(), "max_cost", p.MaxCost),
		fieldIf(true, "fail_mode", p.Endpoint.FailMode),
		fieldIf(fallback != "", "fallback_rate_per_process", fallback),
	})
}

func metadataText(encoded []byte) string {
	var s structpb.Struct
	_ = proto.Unmarshal(encoded, &s)   // Package policy has encoded it.
	text, _ := json.Marshal(s.AsMap()) // AsMap returns only what JSON can hold.
	return string(text)
}
