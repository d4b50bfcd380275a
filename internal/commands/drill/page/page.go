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
	"strings"
	"time"

	"github.com/honestlimit/ratelimit/internal/commands/drill"
	"github.com/honestlimit/ratelimit/internal/observe/chart"
)

//go:embed page.gohtml
var source string

// HTML writes one page that shows all reports.
func HTML(w io.Writer, reports []*drill.Report) error {
	t, err := chart.Parse(source, template.FuncMap{
		"name": name, "passFail": passFail, "reasons": reasons, "from": fromFault, "over": over, "telling": worthTelling,
		"timeline": drawTimeline, "decisions": decisions, "stages": stages, "bar": drawStages, "failed": failures,
		"lower":    strings.ToLower,
		"anchor":   func(r *drill.Report) string { return strings.ReplaceAll(name(r), " / ", "-") },
		"happened": func(t drill.Time) bool { return t != drill.Never },
		"percent":  func(n, of int) string { return fmt.Sprintf("%.3g %%", 100*float64(n)/float64(of)) },
	})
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

// decisions returns what the chart of a report shows.
func decisions(r *drill.Report) chart.Decisions {
	d := chart.Decisions{Start: r.Started, Length: time.Duration(r.Length), Step: time.Duration(drill.SlotLength)}
	for _, s := range r.Slots {
		d.Bars = append(d.Bars, chart.Bar{At: time.Duration(s.At), Reasons: s.Reasons})
	}
	return d
}

// reasons are those that came back, in the order of the chart.
func reasons(r *drill.Report) []string { return decisions(r).Reasons() }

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
