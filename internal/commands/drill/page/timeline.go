package page

import (
	"fmt"
	"html"
	"html/template"
	"math"
	"slices"
	"time"

	"github.com/honestlimit/ratelimit/internal/commands/drill"
	"github.com/honestlimit/ratelimit/internal/observe/chart"
)

// The parts of a timeline from top to bottom, in pixels of the drawing: labels of the marks, decisions, latency, and
// strips that say who was master and what the breaker did. The page has a wide and a narrow one.
const (
	labelsTop     = 14.0
	latencyTop    = 296.0
	latencyBase   = 396.0
	stripTop      = 416.0
	stripPitch    = 24.0
	stripHeight   = 16.0
	wide          = 1080
	letter        = 6.5 // the width of one, about
	hoverFromWide = 600 // phones cannot hover
)

// timeline draws a run: decisions by reason in slots of equal length, their latency, and the marks.
type timeline struct {
	*chart.Plot
	report *drill.Report
	height float64
}

// drawTimeline returns the SVG.
func drawTimeline(r *drill.Report, width int) template.HTML {
	strips := [][]drill.Span{r.Masters, r.Breakers, r.Quorums}
	names := []string{"master", "breaker", "quorum"}
	t := &timeline{Plot: chart.NewPlot(decisions(r), width), report: r, height: stripTop + chart.AxisHeight}
	for _, s := range strips {
		if told(s) {
			t.height += stripPitch
		}
	}
	t.Addf(`<svg viewBox="0 0 %d %.0f" role="img" aria-label="decisions, latency and marks over time">`, width, t.height)
	t.Bars()
	t.latency()
	y := stripTop
	for i, s := range strips {
		if told(s) {
			t.strip(y, names[i], s)
			y += stripPitch
		}
	}
	t.SecondsAxis(t.height-chart.AxisHeight, time.Duration(min(r.Marks.Fault, r.Length)), "seconds from the fault")
	t.marks()
	if width > hoverFromWide {
		t.hover()
	}
	t.Addf("</svg>")
	return template.HTML(t.String())
}

// x is where a moment lies.
func (t *timeline) x(at drill.Time) float64 { return t.X(time.Duration(at)) }

// latency draws p99 and worst of each slot on a logarithmic scale.
func (t *timeline) latency() {
	low, high := 0.0001, 0.1
	for high < t.report.Worst.Seconds() {
		high *= 10
	}
	y := func(seconds float64) float64 {
		return latencyBase - math.Log(math.Max(seconds, low)/low)/math.Log(high/low)*(latencyBase-latencyTop)
	}
	for v := low; v <= high*1.01; v *= 10 {
		t.Line("grid", chart.Left, y(v), t.Right, y(v))
		t.Text(chart.Left-8, y(v)+4, "tick", "end", drill.Time(math.Round(v*1e9)).String())
	}
	t.YAxis(latencyTop, latencyBase, "latency")
	if b := t.report.Budget; b > 0 {
		t.Line("budget", chart.Left, y(b.Seconds()), t.Right, y(b.Seconds()))
		t.Text(t.Right-4, y(b.Seconds())-4, "tick", "end", "budget "+b.String())
	}
	worst, p99, command := "", "", "M"
	for _, s := range t.report.Slots {
		if len(s.Reasons) == 0 {
			command = "M" // a gap
			continue
		}
		x := t.x(s.At + drill.SlotLength/2)
		worst += fmt.Sprintf("%s%.1f %.1f", command, x, y(s.Worst.Seconds()))
		p99 += fmt.Sprintf("%s%.1f %.1f", command, x, y(s.P99.Seconds()))
		command = "L"
	}
	t.Addf(`<path class="worst" d="%s"/><path class="p99" d="%s"/>`, worst, p99)
}

// told tells whether any span has a value.
func told(spans []drill.Span) bool {
	return slices.ContainsFunc(spans, func(s drill.Span) bool { return s.Value != "" })
}

// strip is a row of spans. Every master has a colour, and so has every state.
func (t *timeline) strip(y float64, name string, spans []drill.Span) {
	t.Text(chart.Left-8, y+12, "tick", "end", name)
	var masters []string
	for _, s := range spans {
		if s.Value == "" {
			continue
		}
		class := name + "-" + s.Value
		if name == "master" {
			if !slices.Contains(masters, s.Value) {
				masters = append(masters, s.Value)
			}
			class = fmt.Sprintf("node%d", slices.Index(masters, s.Value)%4)
		}
		x, w := t.x(s.From), t.x(s.To)-t.x(s.From)
		t.Addf(`<rect class="%s" x="%.1f" y="%.1f" width="%.1f" height="%.0f" rx="2"><title>%s from %s to %s</title></rect>`,
			class, x, y, math.Max(w, 0.8), stripHeight, html.EscapeString(s.Value), fromFault(t.report, s.From),
			fromFault(t.report, s.To))
		if w > letter*float64(len(s.Value))+8 {
			t.Text(x+6, y+12, "onstrip", "start", s.Value)
		}
	}
}

// marks are lines through everything. Labels that would meet are moved apart and joined to their lines.
func (t *timeline) marks() {
	marks := slices.DeleteFunc(t.report.Marks.List(), func(m drill.Mark) bool { return m.At == drill.Never })
	slices.SortStableFunc(marks, func(a, b drill.Mark) int { return int(a.At - b.At) })
	gap := math.Min(34, (t.Right-chart.Left)/float64(len(marks)+1))
	at := make([]float64, len(marks))
	for i, m := range marks {
		at[i] = t.x(m.At)
		if i > 0 {
			at[i] = math.Max(at[i], at[i-1]+gap)
		}
	}
	limit := t.Right - gap/2
	for i := len(at) - 1; i >= 0; i-- { // and back, where the right edge left too little room
		at[i] = math.Min(at[i], limit)
		limit = at[i] - gap
	}
	for i, m := range marks {
		t.Addf(`<path class="mark" d="M%.1f %.0fL%.1f %.0fV%.0f"><title>%s %s: %s</title></path>`, at[i], labelsTop+16,
			t.x(m.At), chart.BarsTop-6, t.height-chart.AxisHeight, m.Short, html.EscapeString(m.Long), fromFault(t.report, m.At))
		t.Addf(`<rect class="flag" x="%.1f" y="%.0f" width="28" height="17" rx="3"/>`, at[i]-14, labelsTop)
		t.Text(at[i], labelsTop+13, "flagtext", "middle", m.Short)
	}
}

// hover tells what each slot holds.
func (t *timeline) hover() {
	all := reasons(t.report)
	for _, s := range t.report.Slots {
		words := fromFault(t.report, s.At)
		for _, reason := range all {
			if n := s.Reasons[reason]; n > 0 {
				words += fmt.Sprintf("\n%s %d", html.EscapeString(reason), n)
			}
		}
		words += fmt.Sprintf("\np99 %v, worst %v", s.P99, s.Worst)
		t.Addf(`<rect class="hover" x="%.1f" y="%.0f" width="%.1f" height="%.0f"><title>%s</title></rect>`, t.x(s.At),
			chart.BarsTop, t.x(drill.SlotLength)-chart.Left, latencyBase-chart.BarsTop, words)
	}
}

// stage is a part of an outage.
type stage struct {
	Class, Name string
	Took        drill.Time
}

// stages follow each other from the fault to the first decision by the new master. A moment that was not seen belongs
// to the stage that ends with the next.
func stages(r *drill.Report) []stage {
	m := r.Marks
	if r.Recovery == drill.Never || r.Recovery <= 0 || min(m.Promoted, m.Switch) == drill.Never {
		return nil
	}
	var list []stage
	last := m.Fault
	for i, s := range []struct {
		name string
		to   drill.Time
	}{
		{"the first misses the master", m.SDown},
		{"enough of them agree", m.ODown},
		{"one is elected", m.Leader},
		{"a replica is promoted", m.Promoted},
		{"the switch is announced", m.Switch},
		{"the service follows", m.Decided},
	} {
		if to := min(s.to, m.Decided); s.to != drill.Never && to >= last {
			list = append(list, stage{fmt.Sprintf("leg%d", i), s.name, to - last})
			last = to
		}
	}
	return list
}

// drawStages returns a bar that says where the time of an outage went.
func drawStages(r *drill.Report, width int) template.HTML {
	t := new(chart.Plot)
	t.Addf(`<svg viewBox="0 0 %d 34" role="img" aria-label="where the time of the outage went">`, width)
	x := 0.0
	for _, s := range stages(r) {
		w := s.Took.Seconds() / r.Recovery.Seconds() * float64(width)
		t.Addf(`<rect class="%s" x="%.1f" y="4" width="%.1f" height="26"><title>%s: %v</title></rect>`, s.Class, x,
			math.Max(w, 2), html.EscapeString(s.Name), s.Took)
		if text := s.Took.String(); w > letter*float64(len(text))+10 {
			t.Text(x+w/2, 21, "onstrip", "middle", text)
		}
		x += w
	}
	t.Addf("</svg>")
	return template.HTML(t.String())
}
