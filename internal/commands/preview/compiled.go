package preview

import (
	"reflect"
	"slices"
	"strings"
)

// explainedBy has, for each field in words, the parts of a compiled policy that follow from it. A part that is missing
// here shows as changed under its Go name.
var explainedBy = map[string][]string{
	"domain":      {"Endpoint.Domain", "Endpoint.Alias"},
	"endpoint_id": {"Endpoint.ID", "Endpoint.Alias", "Endpoint.LimitNames", "Spec.ID", "Spec.Team", "Pattern"},
	"descriptor":  {"Pattern", "Spec", "Endpoint.Alias", "Mirror"},
	"match":       {"Spec.Alternatives"},
	"except":      {"Spec.Except"},
	"per":         {"Spec.Keys", "Pattern", "Spec.Cost.Prices"},
	"limit":       {"Limits", "Calendars", "Running", "Mirror", "Endpoint.LimitNames", "Spec.IsExemption"},
	"block_for":   {"Block", "Denial.ContentType"},
	"max_delay":   {"Spec.MaxDelay"},
	"replaces":    {"Replaces"},
	"quota":       {"Quota"},
	"quota_by":    {"QuotaBy"},
	"before_auth": {"Spec.BeforeAuth"},
	"shadow":      {"Shadow"},
	"metadata":    {"Metadata"},
	"cost":        {"Spec.Cost", "Spec.Alternatives.Cost"},
	"included":    {"Spec.Cost.Usage.Included", "Spec.Cost.Prices"},
	"final":       {"Spec.Cost.Usage.Final", "Spec.Cost.Prices"},
	"prices":      {"Spec.Cost.Prices"},
	"charge":      {"Charging", "MinCost"},
	"min_cost":    {"MinCost"},
	"max_cost":    {"MaxCost"},
	"fail_mode":   {"Endpoint.FailMode"},

	"policy_version":            {"Version"},
	"response.body":             {"Denial.Body", "Denial.ContentType"},
	"response content type":     {"Denial.ContentType"},
	"response.status":           {"Denial.Status", "Denial.ContentType"},
	"response.add_headers":      {"Denial.Headers", "Denial.ContentType"},
	"response.jitter":           {"Denial.Jitter", "Denial.ContentType"},
	"response.headers":          {"Denial.HidesNumbers", "Denial.ContentType"},
	"fallback_rate_per_process": {"Endpoint.Fallback"},
}

var (
	// meaningless parts tell where and how a policy is written, or are computed from other parts.
	meaningless = []string{
		"File", "Line", "id", "descriptor", "replaces", "saysReplaces", "hasCounts", "bucket", "Route",
		"mistakes", "warnings", "notes",
		"Spec.SaysBeforeAuth", "Spec.Keys.SaysIfMissing",
		// These can differ for one path in words, if a team's match has confined a span.
		"Spec.Alternatives.Path.Text", "Spec.Alternatives.Path.span.segment.parameter",
		"Spec.Alternatives.Path.writtenSpan",
	}
	// onlyIfCounting are the parts that come and go with the limits.
	onlyIfCounting = []string{"Spec.Cost", "Charging", "MinCost", "MaxCost", "Endpoint.FailMode", "Endpoint.Fallback"}
	// withoutCopies names the original of a part that a policy has several times.
	withoutCopies = strings.NewReplacer("Running.", "", "Mirror.", "", "Block.Endpoint.", "Endpoint.")
)

// unexplained returns the parts of the compiled policy that differ, although none of these changes accounts for them.
func (p pair) unexplained(changes []FieldChange) (parts []string) {
	known := slices.Clone(meaningless)
	for _, c := range changes {
		known = append(known, explainedBy[c.Field]...)
	}
	if p.old.Kind() != p.next.Kind() || p.old.IsRunning() != p.next.IsRunning() {
		known = append(known, onlyIfCounting...)
	}
	for _, part := range differences(nil, nil, reflect.ValueOf(p.old), reflect.ValueOf(p.next)) {
		part = withoutCopies.Replace(part)
		if !slices.ContainsFunc(known, func(k string) bool { return strings.HasPrefix(part+".", k+".") }) {
			parts, known = append(parts, part), append(known, part)
		}
	}
	return parts
}

// differences appends the paths of the fields in which two values of one type differ, such as Endpoint.ID.
func differences(found, path []string, a, b reflect.Value) []string {
	switch kind := a.Kind(); {
	case !a.IsValid() || !b.IsValid() || a.Type() != b.Type():
		if a.IsValid() || b.IsValid() {
			found = append(found, strings.Join(path, "."))
		}
	case kind == reflect.Struct:
		for i := range a.NumField() {
			found = differences(found, append(path, a.Type().Field(i).Name), a.Field(i), b.Field(i))
		}
	case kind == reflect.Pointer, kind == reflect.Interface:
		found = differences(found, path, a.Elem(), b.Elem())
	case kind == reflect.Slice && a.Len() == b.Len():
		for i := range a.Len() {
			found = differences(found, path, a.Index(i), b.Index(i))
		}
	case kind == reflect.Map && a.Len() == b.Len():
		for _, key := range a.MapKeys() {
			found = differences(found, path, a.MapIndex(key), b.MapIndex(key))
		}
	case !a.Comparable() || !a.Equal(b):
		found = append(found, strings.Join(path, "."))
	}
	return found
}
