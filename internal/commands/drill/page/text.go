package page

import (
	"fmt"
	"io"
	"strings"
	"text/tabwriter"

	"github.com/dustin/go-humanize"

	"github.com/honestlimit/ratelimit/internal/commands/drill"
	"github.com/honestlimit/ratelimit/internal/observe/chart"
)

// Text writes one report for a terminal.
func Text(w io.Writer, r *drill.Report) error {
	var t text
	t.linef("%s  %s\n%s %s, %.1f s.\n", passFail(r.Passed), name(r), r.Title, chart.Capital(r.Topology),
		r.Length.Seconds())
	for _, m := range r.Marks.List() {
		if m.At != drill.Never {
			t.linef("  %s\t%s\t%s", m.Short, fromFault(r, m.At), m.Long)
		}
	}
	t.linef("")
	for _, l := range []struct {
		name string
		took drill.Time
	}{
		{"without Redis (T5-T0)", r.Recovery},
		{"the service's own part (T5 after +switch-master)", r.AfterSwitch},
		{"topology not whole (T6-T0)", r.Stabilization},
	} {
		if l.took != drill.Never {
			t.linef("%s\t%v", l.name, l.took)
		}
	}
	t.linef("\n  \tseconds\tanswers\tp50\tp99\tworst\treasons")
	for _, p := range r.Phases {
		var counts []string
		for _, reason := range reasons(r) {
			if n := p.Reasons[reason]; n > 0 {
				counts = append(counts, fmt.Sprintf("%s %s", reason, humanize.Comma(int64(n))))
			}
		}
		t.linef("  %s\t%.2f\t%s\t%v\t%v\t%v\t%s", p.Name, p.Length.Seconds(), humanize.Comma(int64(p.Requests)), p.P50, p.P99,
			p.Worst, strings.Join(counts, ", "))
	}
	t.linef("")
	for _, v := range r.Votes {
		t.linef("CKQUORUM %s %s: %s", fromFault(r, v.At), v.Sentinel, v.Text)
	}
	if r.NotOffered > 0 {
		t.linef("%d requests could not be offered in time: this machine is too busy", r.NotOffered)
	}
	t.linef("")
	for _, c := range r.Checks {
		t.linef("  %s\t%s\t%s\twant %s", passFail(c.Passed), c.Name, c.Got, c.Want)
	}
	for _, what := range r.Unchecked {
		t.linef("  not checked: %s", what)
	}
	if r.Evidence != "" {
		t.linef("\nlogs and states are in %s", r.Evidence)
	}
	return t.write(w)
}

// Summary writes a line for each report, for a run of several.
func Summary(w io.Writer, reports []*drill.Report) error {
	var t text
	t.linef("\n  drill\t\tT4-T0\tT5-T0\tT5-switch\tT6-T0\tworst\tover-admitted")
	for _, r := range reports {
		t.linef("  %s\t%s\t%v\t%v\t%v\t%v\t%v\t%s", name(r), passFail(r.Passed), r.Marks.Promoted.Since(r.Marks.Fault),
			r.Recovery, r.AfterSwitch, r.Stabilization, r.Slowest, over(r))
	}
	return t.write(w)
}

// text collects lines whose cells are separated by tabs. A line without a tab ends a table.
type text struct{ strings.Builder }

func (t *text) linef(format string, args ...any) { fmt.Fprintf(t, format+"\n", args...) }

func (t *text) write(w io.Writer) error {
	aligned := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	if _, err := io.WriteString(aligned, t.String()); err != nil {
		return err
	}
	return aligned.Flush()
}
