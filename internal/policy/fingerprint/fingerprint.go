// Package fingerprint encodes the parts of policies for the hashes that leave the process.
//
// Deployed proxies carry such hashes, and the versions of policy sets are compared between replicas. So a policy must
// keep its encoding from release to release. The encoding looks like Go syntax, because that is what release 0.3.0
// hashed. It contains the names of types and fields, private ones included, so none of those can be renamed.
//
// A new field is encoded only where it is set. Add its name to the list in the test, which then guards it. A new
// field with the tag fingerprint:"-" is never encoded.
package fingerprint

import (
	"bytes"
	"cmp"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"sync"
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
	b := make([]byte, 0, 1024)
	for i, value := range values {
		if i > 0 {
			b = append(b, ' ')
		}
		b = appendValue(b, reflect.ValueOf(value))
	}
	return string(b)
}

func appendValue(b []byte, v reflect.Value) []byte {
	l := layoutOf(v.Type())
	switch kind := v.Kind(); {
	case l.isGoStringer:
		return fmt.Appendf(b, "%#v", v)
	case kind != reflect.Struct && v.IsZero():
		return append(b, l.zero...)
	case kind == reflect.Pointer:
		return appendValue(append(b, '&'), v.Elem())
	case kind == reflect.Struct:
		b = append(b, l.opening...)
		for _, f := range l.fields {
			switch {
			case f.isRemoved:
				b = append(append(b, f.label...), separator...)
			case f.isReleased || !v.FieldByIndex(f.index).IsZero():
				b = append(appendValue(append(b, f.label...), v.FieldByIndex(f.index)), separator...)
			}
		}
	case kind == reflect.Slice:
		b = append(b, l.opening...)
		for i := range v.Len() {
			b = append(appendValue(b, v.Index(i)), separator...)
		}
	case kind == reflect.Map:
		b = append(b, l.opening...)
		byNumber := func(a, b reflect.Value) int { return cmp.Compare(a.Int(), b.Int()) }
		for _, key := range slices.SortedFunc(slices.Values(v.MapKeys()), byNumber) {
			b = append(appendValue(b, key), ':')
			b = append(appendValue(b, v.MapIndex(key)), separator...)
		}
	default: // a number, a text or a boolean
		return fmt.Appendf(b, "%#v", v)
	}
	return append(bytes.TrimSuffix(b, []byte(separator)), '}')
}

const separator = ", "

// layout is what the encodings of all values of a type have in common.
type layout struct {
	isGoStringer bool
	opening      string  // the name of the type and a brace
	zero         string  // the encoding of the zero value, except for a struct
	fields       []field // of a struct: the released ones, and then the newer ones
}

type field struct {
	label      string // the name and a colon, or the whole encoding if the field is removed
	index      []int
	isReleased bool
	isRemoved  bool
}

// layouts has a *layout for each reflect.Type. Looking up fields and methods takes longer than the encoding itself.
var layouts sync.Map

func layoutOf(t reflect.Type) *layout {
	cached, _ := layouts.Load(t)
	if l, ok := cached.(*layout); ok {
		return l
	}
	l := &layout{isGoStringer: t.Implements(reflect.TypeFor[fmt.GoStringer]()), opening: t.String() + "{"}
	if t.Kind() == reflect.Struct {
		l.fields = fieldsOf(t)
	} else if !l.isGoStringer {
		l.zero = fmt.Sprintf("%#v", reflect.Zero(t))
	}
	layouts.Store(t, l)
	return l
}

func fieldsOf(t reflect.Type) (fields []field) {
	names := released[t.String()]
	for _, name := range names {
		if strings.Contains(name, ":") {
			fields = append(fields, field{label: name, isRemoved: true})
			continue
		}
		f, found := t.FieldByName(name)
		if !found {
			panic(fmt.Sprintf("fingerprint: %v has no field %s: its name is part of released hashes, so restore it", t, name))
		}
		fields = append(fields, field{label: name + ":", index: f.Index, isReleased: true})
	}
	for f := range t.Fields() {
		if !slices.Contains(names, f.Name) && f.Tag.Get("fingerprint") != "-" {
			fields = append(fields, field{label: f.Name + ":", index: f.Index})
		}
	}
	return fields
}
