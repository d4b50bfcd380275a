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
	"time"

	"gonum.org/v1/plot"
	"gonum.org/v1/plot/palette/moreland"
	"gonum.org/v1/plot/plotter"

	"github.com/honestlimit/ratelimit/internal/commands/drill"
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
		"conclusion": r.conclusion, "summary": r.summary, "recovery": r.recovery, "excess": r.excess, "setup": r.setup,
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
	for _, d := range allDrills() {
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
		return fmt.Sprintf("**%d of %d drills FAILED**, and the table says which.", failed, len(r))
	}
	return fmt.Sprintf("**%d drills, %d,%03d requests: every answer matched the decision table, and no bucket allowed\n"+
		"more than its bound.** The slowest answer took %v. The load generator itself never waited longer than\n"+
		"%v for a processor.", len(r), requests/1000, requests%1000, worst, stall)
}

// summary has a row for each fault and a column for each topology.
func (r results) summary() string {
	t := pages.NewTable("", "standalone", "Sentinel", "Cluster")
	for _, title := range titles() {
		cells := []string{title, "-", "-", "-"}
		for _, d := range allDrills() {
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

// The events after which Redis can decide again.
const (
	faultEnded      = "the fault ended"
	masterAnnounced = "a new master was announced"
)

// recovered returns the event that let Redis decide again, and how long the service took to follow it.
func (r result) recovered(d drill.Drill) (event string, took drill.Time) {
	event, at := masterAnnounced, r.Marks.Switch
	if at == drill.Never || d.Outcome == drill.FailoverUnseen {
		event, at = faultEnded, r.Marks.Mended
	}
	return event, max(0, r.Marks.Decided.Since(at))
}

// recovery has the slowest recovery of each topology, and says how many were quick.
func (r results) recovery() string {
	const soon = drill.Time(100 * time.Millisecond)
	t := pages.NewTable("after", "standalone", "Sentinel", "Cluster")
	noticed, quick := 0, 0
	for _, event := range []string{faultEnded, masterAnnounced} {
		cells := []string{event, "-", "-", "-"}
		longest := make([]drill.Time, len(cells))
		for _, d := range allDrills() {
			row, measured := r[key(d)]
			if !measured || d.Outcome == drill.Unnoticed {
				continue
			}
			after, took := row.recovered(d)
			if after != event {
				continue
			}
			longest[d.On] = max(longest[d.On], took)
			cells[d.On] = longest[d.On].String()
			noticed++
			if took <= soon {
				quick++
			}
		}
		t.Row(cells...)
	}
	return fmt.Sprintf("%s\nIt took at most %v in %d of the %d drills whose fault was noticed.",
		t.String(), soon, quick, noticed)
}

// excess lists the drills that allowed more than a limit.
func (r results) excess() string {
	t := pages.NewTable("fault", "setup", "requests beyond the limit", "bound")
	for _, d := range allDrills() {
		if row, measured := r[key(d)]; measured && row.Admissions[0].Over > 0 {
			a := row.Admissions[0]
			t.Row(d.Title, d.On.String(), fmt.Sprintf("%.0f", a.Over), fmt.Sprintf("%.0f", a.MayBeLost))
		}
	}
	return t.String()
}

// setup says how the rows were measured.
func (r results) setup() string {
	var list []string
	for _, d := range allDrills() {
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
		for _, d := range allDrills() {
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
