package main

import (
	"bytes"
	_ "embed"
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"text/template"

	"gonum.org/v1/plot"
	"gonum.org/v1/plot/palette/moreland"
	"gonum.org/v1/plot/plotter"

	"github.com/honestlimit/ratelimit/internal/tools/drill"
	"github.com/honestlimit/ratelimit/tools/pages"
)

//go:embed page.tmpl
var page string

// write renders the document and its picture below the checkout.
func (r results) write(root string) error {
	text, err := r.render()
	if err != nil {
		return err
	}
	return errors.Join(
		os.WriteFile(filepath.Join(root, "docs", "internals", "failure-matrix.md"), text, 0o644),
		r.draw(filepath.Join(root, "docs", "internals", "failure-matrix.png")),
	)
}

func (r results) render() ([]byte, error) {
	t, err := template.New("page").Funcs(template.FuncMap{
		"conclusion": r.conclusion, "summary": r.summary, "table": r.table, "setup": r.setup,
	}).Parse(page)
	if err != nil {
		return nil, err
	}
	var out bytes.Buffer
	err = t.Execute(&out, nil)
	return out.Bytes(), err
}

// titles are those of all faults, first those that every topology has.
func titles() []string {
	var list []string
	for _, d := range drill.Matrix() {
		if !slices.Contains(list, d.Title) {
			list = append(list, d.Title)
		}
	}
	return list
}

// conclusion is the whole matrix in a sentence.
func (r results) conclusion() string {
	requests, failed := 0, 0
	var worst, stall drill.Time
	for _, row := range r {
		for _, p := range row.Phases {
			requests += p.Requests
		}
		worst, stall = max(worst, row.Worst), max(stall, row.Stall)
		if !row.Passed {
			failed++
		}
	}
	if failed > 0 {
		return fmt.Sprintf("**%d of %d rows FAILED**, and the tables say which.", failed, len(r))
	}
	return fmt.Sprintf("**%d rows, %d,%03d requests: every answer matched the decision table, and no bucket allowed\n"+
		"more than its bound.** The slowest answer took %v. The load generator itself never waited longer than\n"+
		"%v for a processor.", len(r), requests/1000, requests%1000, worst, stall)
}

// summary has a row for each fault and a column for each topology.
func (r results) summary() string {
	t := pages.NewTable("", "standalone", "Sentinel", "Cluster")
	for _, title := range titles() {
		cells := []string{title, "-", "-", "-"}
		for _, d := range drill.Matrix() {
			if row, measured := r[key(d)]; measured && d.Title == title {
				cells[d.On] = row.brief(d)
			}
		}
		t.Row(cells...)
	}
	return t.String()
}

// brief says what a reader wants to know first: for how long Redis did not decide.
func (r result) brief(d drill.Drill) string {
	text := r.Gap.String()
	switch {
	case !r.Passed:
		return "**FAILED**"
	case d.Outcome == drill.Unnoticed:
		return "not noticed"
	case r.Marks.Switch != drill.Never:
		text += ", failover"
	}
	return text
}

// table has the rows of one topology.
func (r results) table(topology string) string {
	t := pages.NewTable("fault", "without Redis", "back", "`fail_closed`", "`fail_open`", "p99", "worst",
		"over the limit", "allowed without Redis")
	for _, d := range drill.Matrix() {
		row, measured := r[key(d)]
		if !measured || d.On.String() != topology {
			continue
		}
		back := "-"
		if d.Outcome != drill.Unnoticed {
			from, what := row.Marks.Switch, "the new master was announced"
			if from == drill.Never || d.Outcome == drill.FailoverUnseen {
				from, what = row.Marks.Mended, d.Ends
			}
			back = fmt.Sprintf("%v after %s", max(0, row.Marks.Decided.Since(from)), what)
		}
		during := row.Phases[1]
		t.Row(d.Title, row.brief(d), back, row.answers(0), row.answers(1), during.P99.String(), during.Worst.String(),
			fmt.Sprintf("%.0f (≤ %.0f)", row.Admissions[0].Over, row.Admissions[0].MayBeLost),
			fmt.Sprintf("%d (≤ %.0f)", row.Fallbacks[0].Admitted, row.Fallbacks[0].Bound))
	}
	return t.String()
}

// answers says what one endpoint's callers got during the fault, such as "200 6 %, 429 94 %".
func (r result) answers(stream int) string {
	s := r.ByStream[stream]
	counts := map[string]int{}
	for reason, n := range s.Phases[1].Reasons {
		switch {
		case reason == "ALLOWED":
			counts["200"] += n
		case reason == "RATE_LIMITED", reason == "EMERGENCY_LOCAL_LIMIT":
			counts["429"] += n
		case s.FailMode == "fail_open":
			counts["200"] += n
		default:
			counts["503"] += n
		}
	}
	var parts []string
	for _, code := range []string{"200", "429", "503"} {
		if share := math.Round(100 * float64(counts[code]) / float64(s.Phases[1].Requests)); share > 0 {
			parts = append(parts, fmt.Sprintf("%s %.0f %%", code, share))
		}
	}
	return strings.Join(parts, ", ")
}

// setup says how the rows were measured.
func (r results) setup() string {
	var list []string
	for _, d := range drill.Matrix() {
		row, measured := r[key(d)]
		if measured && !slices.Contains(list, row.Setup) {
			list = append(list, row.Setup)
		}
	}
	return strings.Join(list, "\n")
}

// The picture has a line for each fault and a panel for each topology, in columns of a tenth of a second.
const (
	columnsBefore = 5  // the fault
	columns       = 70 // of a panel, a gap included
)

// shares are how much was decided without Redis: by line from the bottom up, and by column. NaN leaves a gap.
type shares [][]float64

// Dims, Z, X and Y implement plotter.GridXYZ. Every third row keeps the lines apart.
func (s shares) Dims() (c, r int) { return columns * len(drill.Topologies), 3 * len(s) }
func (s shares) X(c int) float64  { return float64(c) }
func (s shares) Y(r int) float64  { return float64(r-1) / 3 }
func (s shares) Z(c, r int) float64 {
	if r%3 == 0 {
		return math.NaN()
	}
	return s[r/3][c]
}

// draw shows who decided before, during and after each fault.
func (r results) draw(path string) error {
	names := titles()
	slices.Reverse(names)
	grid := make(shares, len(names))
	for i := range grid {
		grid[i] = slices.Repeat([]float64{math.NaN()}, columns*len(drill.Topologies))
	}
	var ticks plot.ConstantTicks
	for i, on := range drill.Topologies {
		zero := i*columns + columnsBefore
		ticks = append(ticks, plot.Tick{Value: float64(zero), Label: on.String()})
		for second := 2; second < 6; second += 2 {
			ticks = append(ticks, plot.Tick{Value: float64(zero + 10*second), Label: fmt.Sprintf("%d s", second)})
		}
		for _, d := range drill.Matrix() {
			if row, measured := r[key(d)]; measured && d.On == on {
				fill(grid[slices.Index(names, d.Title)][i*columns:(i+1)*columns-columnsBefore], row.Report)
			}
		}
	}
	p := pages.NewPlot("", "", "")
	heat := plotter.NewHeatMap(grid, moreland.SmoothGreenRed().Palette(20))
	heat.Min, heat.Max = 0, 1
	p.Add(heat)
	p.NominalY(names...)
	p.X.Tick.Marker = ticks
	return pages.WritePlot(path, 28, 16, p)
}

// fill puts the slots of a run into the columns of its panel.
func fill(line []float64, r *drill.Report) {
	for _, s := range r.Slots {
		all, without := 0, 0
		for reason, n := range s.Reasons {
			all += n
			if !drill.ByRedis(reason) {
				without += n
			}
		}
		column := columnsBefore + int(math.Round(float64(s.At-r.Marks.Fault)/float64(drill.SlotLength)))
		if column >= 0 && column < len(line) && all > 0 {
			line[column] = float64(without) / float64(all)
		}
	}
}
