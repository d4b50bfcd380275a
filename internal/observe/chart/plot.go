package chart

import (
	"fmt"
	"html"
	"html/template"
	"math"
	"strings"
	"time"
)

// The layout of a plot, in pixels of the drawing.
const (
	// Left is where the time axis begins.
	Left = 68.0
	// BarsTop is the upper edge of the bars. There is room for labels above it.
	BarsTop  = 64.0
	barsBase = 264.0
	// AxisHeight is the room that a time axis needs below the drawing.
	AxisHeight = 40.0
	// tickSpacing is the least distance between two labels of a time axis.
	tickSpacing = 60
)

// Plot collects the SVG elements of a drawing whose x axis is the time of some Decisions. A page can add elements of
// its own.
type Plot struct {
	strings.Builder
	// Right is where the time axis ends.
	Right float64

	decisions Decisions
}

// NewPlot returns an empty plot that is so many pixels wide.
func NewPlot(d Decisions, width int) *Plot { return &Plot{Right: float64(width) - 16, decisions: d} }

// Addf adds a line of SVG. The caller escapes the arguments.
func (p *Plot) Addf(format string, args ...any) { fmt.Fprintf(p, format+"\n", args...) }

// Text adds a text, and escapes it.
func (p *Plot) Text(x, y float64, class, anchor, s string) {
	p.Addf(`<text x="%.1f" y="%.1f" class="%s" text-anchor="%s">%s</text>`, x, y, class, anchor, html.EscapeString(s))
}

// Line adds a straight line.
func (p *Plot) Line(class string, x1, y1, x2, y2 float64) {
	p.Addf(`<path class="%s" d="M%.1f %.1fL%.1f %.1f"/>`, class, x1, y1, x2, y2)
}

// X returns the position of a time, counted from the start.
func (p *Plot) X(at time.Duration) float64 {
	return Left + at.Seconds()/math.Max(p.decisions.Length.Seconds(), 0.1)*(p.Right-Left)
}

// YAxis names the part of the drawing between top and base.
func (p *Plot) YAxis(top, base float64, name string) {
	p.Addf(`<text text-anchor="middle" transform="translate(14 %.1f) rotate(-90)">%s</text>`, (top+base)/2,
		html.EscapeString(name))
}

// Bars stacks the reasons: what Redis decided at the bottom, what was decided without it on top.
func (p *Plot) Bars() {
	d := p.decisions
	weight, unit := 1/d.Step.Seconds(), "decisions per second"
	most := weight
	if d.Unit != "" {
		weight, unit, most = 1, d.Unit, 4 // A lower axis would have fractions.
	}
	if len(d.Bars) == 0 {
		most = 10
	}
	for _, bar := range d.Bars {
		sum := 0
		for _, n := range bar.Reasons {
			sum += n
		}
		most = max(most, float64(sum)*weight)
	}
	step := niceStep(most, 6)
	scale := (barsBase - BarsTop) / (math.Ceil(most/step) * step)
	for v := 0.0; v*scale <= barsBase-BarsTop+0.1; v += step {
		p.Line("grid", Left, barsBase-v*scale, p.Right, barsBase-v*scale)
		p.Text(Left-8, barsBase-v*scale+4, "tick", "end", fmt.Sprintf("%.7g", v))
	}
	p.YAxis(BarsTop, barsBase, unit)
	base := make([]float64, len(d.Bars))
	for i := range base {
		base[i] = barsBase
	}
	for _, reason := range d.Reasons() {
		path := ""
		for i, bar := range d.Bars {
			if n := bar.Reasons[reason]; n > 0 {
				top := base[i] - float64(n)*weight*scale
				path += fmt.Sprintf("M%.1f %.1fV%.1f", p.X(bar.At+d.Step/2), base[i], top)
				base[i] = top
			}
		}
		p.Addf(`<path class="%s bars" stroke-width="%.2f" d="%s"/>`, class(reason), p.X(d.Step)-Left+0.3, path)
	}
}

// SecondsAxis adds a time axis below top that counts seconds from the time zero.
func (p *Plot) SecondsAxis(top float64, zero time.Duration, name string) {
	y, length := top+4, p.decisions.Length.Seconds()
	step := niceStep(length, (p.Right-Left)/tickSpacing)
	for n := math.Ceil(-zero.Seconds() / step); n*step+zero.Seconds() <= length; n++ {
		x := p.X(time.Duration((n*step + zero.Seconds()) * 1e9))
		p.Line("axis", x, y, x, y+5)
		p.Text(x, y+18, "tick", "middle", fmt.Sprintf("%.3g", n*step+0)) // + 0 makes -0 a 0
	}
	p.xAxis(y, name)
}

// clockAxis adds a time axis below top that shows the time of day, and the date at midnight.
func (p *Plot) clockAxis(top float64) {
	y, start, length := top+4, p.decisions.Start.UTC(), p.decisions.Length
	step, layout := clockStep(length, (p.Right-Left)/tickSpacing)
	for at := start.Truncate(step).Add(step); !at.After(start.Add(length)); at = at.Add(step) {
		x, label := p.X(at.Sub(start)), at.Format(layout)
		if step < day && at.Equal(at.Truncate(day)) {
			label = at.Format("Jan 2")
		}
		p.Line("axis", x, y, x, y+5)
		p.Text(min(x, p.Right-12), y+18, "tick", "middle", label)
	}
	p.xAxis(y, "time (UTC)")
}

const day = 24 * time.Hour

// clockStep divides a length into at most so many steps, and returns the layout of their labels.
func clockStep(length time.Duration, most float64) (step time.Duration, layout string) {
	if length <= time.Minute {
		return 15 * time.Second, time.TimeOnly
	}
	for _, minutes := range []time.Duration{1, 2, 5, 10, 20, 30, 60, 2 * 60, 3 * 60, 6 * 60, 12 * 60} {
		if length.Minutes()/float64(minutes) <= most {
			return minutes * time.Minute, "15:04"
		}
	}
	if step = time.Duration(max(1, niceStep(length.Hours()/24, most))) * day; step < 50*day {
		return step, "Jan 2"
	}
	return step, "2006-01"
}

func (p *Plot) xAxis(y float64, name string) {
	p.Line("axis", Left, y, p.Right, y)
	p.Text((Left+p.Right)/2, y+32, "", "middle", name)
}

// draw returns the SVG of the bars above the time of day.
func draw(d Decisions, width int) template.HTML {
	const top = BarsTop - 8
	p := NewPlot(d, width)
	p.Addf(`<svg viewBox="0 %.0f %d %.0f" role="img" aria-label="decisions over time">`, top, width,
		barsBase+AxisHeight-top)
	p.Bars()
	p.clockAxis(barsBase)
	p.Addf("</svg>")
	return template.HTML(p.String())
}

// niceStep divides a range into at most so many steps, each of 1, 2 or 5 times a power of ten.
func niceStep(high, most float64) float64 {
	step := math.Pow(10, math.Floor(math.Log10(math.Max(high, 1e-3)))-1)
	for _, f := range []float64{1, 2, 5, 10, 20, 50} {
		if high/(step*f) <= most {
			return step * f
		}
	}
	return step * 100
}
