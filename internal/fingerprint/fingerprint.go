// Package fingerprint encodes the parts of policies for the hashes that leave the process.
//
// Deployed proxies carry such hashes, and the versions of policy sets are compared between replicas. So a policy must
// keep its encoding from release to release. The encoding looks like Go syntax, because that is what release 0.3.0
// hashed. To add a field to one of the types needs no change here: it is encoded only where it is set.
package fingerprint

import (
	"cmp"
	"fmt"
	"reflect"
	"slices"
	"strings"
)

// released has the fields that are encoded even if they are zero, in their order. It must never change. An entry with a
// colon is the encoding of a field that no longer exists.
var released = map[string][]string{
	"limit.Calendar": {"Months", "Shift", "DayShift", "Zone"},
	"limit.Endpoint": {"Domain", "ID", "FailMode", "Fallback", "Alias", "LimitNames"},
	"limit.Limit":    {"Algorithm", "Capacity", "Refill", "Period", "Calendar", "CountsRequests"},
	"limit.Rate":     {"Micro", "Period"},

	"match.Alternative": {"Hosts", "Path", "Methods", "Conditions", "Cost"},
	"match.Attribute":   {"Source", "Field"},
	"match.Condition":   {"Attribute", "Values", "Wildcards", "Ranges"},
	"match.Cost":        {"Fixed", "Header", "Usage", "Estimate", "Refund"},
	"match.Key":         {"Name", "Attribute"},
	"match.Path":        {"Text", "IsPrefix", "segments"},
	"match.segment":     {"before", "parameter", "after"},
	"match.Spec":        {"ID", "Alternatives", "Except", "Keys", "Cost", "BeforeAuth", "SaysBeforeAuth", "IsExemption"},
	"match.Usage":       {"Attribute", "Times", "Statuses"},

	"policy.bucketKey": {"slot", "rest", "domain", "suffix", "fixed", "ownSlot"},
	"policy.Cost":      {"Header", "RefundHeader", "ResponseHeader", "ResponseMetadata"},
	"policy.Entry":     {"Key", "Value"},
	"policy.glob":      {"prefix", "suffix", "middle"},
	"policy.Key":       {"Name", "Source", "Field", "IfMissing", "Shared"},
	"policy.Matcher":   {"key", "kind", "text", "glob", "shared"},
	"policy.position":  {"line", "column"},
	"policy.Route":     {"Hosts", "Path", "IsPrefix", "Methods", "Headers", "Keys", "Cost"},
	"policy.Policy": {
		"Endpoint", "Limits", "Calendars", "Running", "Mirror", "Charging", "Shadow", "Quota", "QuotaBy", "Replaces",
		"Metadata", "Version", "MinCost", "MaxCost", "Pattern", "Route", "File", "Line",
		"spec:match.Attached[github.com/honestlimit/ratelimit/internal/match.Spec]{value:(*match.Spec)(nil)}",
		"onDenial:denial.Attached{options:(*denial.Options)(nil)}",
		"id", "descriptor", "replaces", "hasCounts", "bucket",
	},
}

// Of returns the encodings of some values, between spaces. The keys of their maps must be integers.
func Of(values ...any) string {
	texts := make([]string, len(values))
	for i, value := range values {
		texts[i] = encode(reflect.ValueOf(value))
	}
	return strings.Join(texts, " ")
}

func encode(v reflect.Value) string {
	var items []string
	switch kind := v.Kind(); {
	case v.Type().Implements(reflect.TypeFor[fmt.GoStringer]()):
		return fmt.Sprintf("%#v", v)
	case kind == reflect.Struct:
		items = fields(v)
	case kind == reflect.Pointer && !v.IsNil():
		return "&" + encode(v.Elem())
	case kind == reflect.Slice && !v.IsNil():
		for i := range v.Len() {
			items = append(items, encode(v.Index(i)))
		}
	case kind == reflect.Map && !v.IsNil():
		byNumber := func(a, b reflect.Value) int { return cmp.Compare(a.Int(), b.Int()) }
		for _, key := range slices.SortedFunc(slices.Values(v.MapKeys()), byNumber) {
			items = append(items, encode(key)+":"+encode(v.MapIndex(key)))
		}
	default: // a number, a text, a boolean or nil
		return fmt.Sprintf("%#v", v)
	}
	return v.Type().String() + "{" + strings.Join(items, ", ") + "}"
}

// fields encodes the released fields of a struct, and then the newer ones that are set.
func fields(v reflect.Value) (items []string) {
	names := released[v.Type().String()]
	for _, name := range names {
		if strings.Contains(name, ":") {
			items = append(items, name)
		} else {
			items = append(items, name+":"+encode(v.FieldByName(name)))
		}
	}
	for i := range v.NumField() {
		if name := v.Type().Field(i).Name; !slices.Contains(names, name) && !v.Field(i).IsZero() {
			items = append(items, name+":"+encode(v.Field(i)))
		}
	}
	return items
}
