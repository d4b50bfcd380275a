// Package page shows the reports of drills to people: as text for a terminal, and as one HTML page that needs nothing
// from anywhere else, neither script nor font nor image, in light and dark, on a desk and on a phone.
//
// It adds no judgement to the reports. All functions are pure.
package page

import (
	_ "embed"
	"fmt"
	"html/template"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/honestlimit/ratelimit/internal/failure"
	"github.com/honestlimit/ratelimit/internal/tools/drill"
)

//go:embed parts.gohtml
var parts string

//go:embed page.gohtml
var source string

// Parse returns the template of a page. It can use the functions below, and the templates "style", for the contents of
// the style element, and "decisions", which draws the slots of a report that ends now.
func Parse(text string) (*template.Template, error) {
	t, err := template.New("page").Funcs(template.FuncMap{
		"name": name, "passFail": passFail, "grouped": grouped, "reasons": reasons, "class": class, "from": fromFault,
		"capital": capital, "over": over, "telling": worthTelling, "timeline": drawTimeline, "decisions": drawDecisions,
		"stages": stages,
		"bar":    drawStages, "failed": failures, "lower": strings.ToLower,
		"anchor":   func(r *drill.Report) string { return strings.ReplaceAll(name(r), " / ", "-") },
		"happened": func(t drill.Time) bool { return t != drill.Never },
		"percent":  func(n, of int) string { return fmt.Sprintf("%.3g %%", 100*float64(n)/float64(of)) },
	}).Parse(parts)
	if err == nil {
		t, err = t.Parse(text)
	}
	if err != nil {
		return nil, fmt.Errorf("page: %w", err)
	}
	return t, nil
}

// HTML writes one page that shows all reports.
func HTML(w io.Writer, reports []*drill.Report) error {
	t, err := Parse(source)
	if err != nil {
		return err
	}
	if err := t.Execute(w, reports); err != nil {
		return fmt.Errorf("page: %w", err)
	}
	return nil
}

// name is the category with its variant.
func name(r *drill.Report) string { return strings.TrimSuffix(r.Category+" / "+r.Variant, " / ") }

// fromFault counts a moment from T0, or from the start if there was no fault.
func fromFault(r *drill.Report, at drill.Time) string {
	if r.Marks.Fault != drill.Never {
		at -= r.Marks.Fault
	}
	return fmt.Sprintf("%+.3f s", at.Seconds())
}

// reasons are those that came back, in the order of the decision table. What is not in it comes last.
func reasons(r *drill.Report) []string {
	came := map[string]bool{}
	for _, s := range r.Slots {
		for reason := range s.Reasons {
			came[reason] = true
		}
	}
	var list []string
	for _, reason := range append(known(), drill.DeniedWithoutReason) {
		if came[reason] {
			list = append(list, reason)
		}
		delete(came, reason)
	}
	return append(list, slices.Sorted(maps.Keys(came))...)
}

func known() []string {
	var list []string
	for _, r := range failure.Reasons {
		list = append(list, r.String())
	}
	return list
}

// class is the style of a reason; a reason outside the table stands out.
func class(reason string) string {
	if i := slices.Index(known(), reason); i >= 0 {
		return fmt.Sprintf("r%d", i)
	}
	if reason == drill.DeniedWithoutReason {
		return "r2"
	}
	return "outside"
}

// over is by how much all limits together were exceeded.
func over(r *drill.Report) string {
	if len(r.Admissions) == 0 {
		return "-"
	}
	sum := 0.0
	for _, a := range r.Admissions {
		sum += a.Over
	}
	return fmt.Sprintf("%.0f", sum)
}

func failures(r *drill.Report) (n int) {
	for _, c := range r.Checks {
		if !c.Passed {
			n++
		}
	}
	return n
}

func passFail(passed bool) string {
	if passed {
		return "PASS"
	}
	return "FAIL"
}

// grouped writes 1234567 as 1,234,567.
func grouped(n int) string {
	s := fmt.Sprint(n)
	for i := len(s) - 3; i > 0; i -= 3 {
		s = s[:i] + "," + s[i:]
	}
	return s
}

// capital begins a sentence.
func capital(s string) string {
	if s == "" {
		return s
	}
	return strings.ToUpper(s[:1]) + s[1:]
}

// worthTelling picks the events that a reader of a failover looks for.
func worthTelling(e drill.Event) bool {
	switch strings.TrimLeft(e.Name, "+-") {
	case "sdown", "odown", "try-failover", "elected-leader", "selected-slave", "promoted-slave", "switch-master",
		"failover-end", "failover-detected", "convert-to-slave", "new-epoch", "vote-for-leader", "config-update-from",
		"failover-abort-no-good-slave", "failover-abort-not-elected", "reboot", "slave-reconf-done",
		"fail", "pfail", "taken-over", "new-owner":
		return true
	default:
		return false
	}
}
