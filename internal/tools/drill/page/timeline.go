package page

import (
	"fmt"
	"html"
	"html/template"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/honestlimit/ratelimit/internal/tools/drill"
)

// The parts of a timeline from top to bottom, in pixels of the drawing: labels of the marks, decisions, latency, and
// strips that say who was master and what the breaker did. The page has a wide and a narrow one.
const (
	labelsTop     = 14.0
	decideTop     = 64.0
	decideBase    = 264.0
	latencyTop    = 296.0
	latencyBase   = 396.0
	stripTop      = 416.0
	stripPitch    = 24.0
	stripHeight   = 16.0
	axisHeight    = 40.0
	left          = 68.0
	wide          = 1080
	letter        = 6.5 // the width of one, about
	hoverFromWide = 600 // phones cannot hover
)

// timeline draws a run: decisions by reason in slots of equal length, their latency, and the marks.
type timeline struct {
	strings.Builder
	report        *drill.Report
	right, height float64
}

func (t *timeline) addf(format string, args ...any) { fmt.Fprintf(t, format+"\n", args...) }

func (t *timeline) text(x, y float64, class, anchor, s string) {
	t.addf(`<text x="%.1f" y="%.1f" class="%s" text-anchor="%s">%s</text>`, x, y, class, anchor, html.EscapeString(s))
}

func (t *timeline) line(class string, x1, y1, x2, y2 float64) {
	t.addf(`<path class="%s" d="M%.1f %.1fL%.1f %.1f"/>`, class, x1, y1, x2, y2)
}

// drawTimeline returns the SVG.
func drawTimeline(r *drill.Report, width int) template.HTML {
	strips := [][]drill.Span{r.Masters, r.Breakers, r.Quorums}
	names := []string{"master", "breaker", "quorum"}
	t := &timeline{report: r, right: float64(width) - 16, height: stripTop + axisHeight}
	for _, s := range strips {
		if told(s) {
			t.height += stripPitch
		}
	}
	t.addf(`<svg viewBox="0 0 %d %.0f" role="img" aria-label="decisions, latency and marks over time">`, width, t.height)
	t.decisions()
	t.latency()
	y := stripTop
	for i, s := range strips {
		if told(s) {
			t.strip(y, names[i], s)
			y += stripPitch
		}
	}
	t.axis(min(r.Marks.Fault, r.Length).Seconds(), "seconds from the fault")
	t.marks()
	if width > hoverFromWide {
		t.hover()
	}
	t.addf("</svg>")
	return template.HTML(t.String())
}

// drawDecisions draws only the decisions of a report, which ends now.
func drawDecisions(r *drill.Report, width int) template.HTML {
	t := &timeline{report: r, right: float64(width) - 16, height: decideBase + axisHeight}
	t.addf(`<svg viewBox="0 %.0f %d %.0f" role="img" aria-label="decisions over time">`, decideTop-8, width,
		t.height-decideTop+8)
	t.decisions()
	t.clockAxis()
	t.addf("</svg>")
	return template.HTML(t.String())
}

// slot is the length of a slot.
func (t *timeline) slot() drill.Time {
	if s := t.report.Slots; len(s) > 1 {
		return s[1].At - s[0].At
	}
	return drill.SlotLength
}

// x is where a moment lies.
func (t *timeline) x(at drill.Time) float64 {
	return left + at.Seconds()/math.Max(t.report.Length.Seconds(), 0.1)*(t.right-left)
}

// yAxis names a part of the drawing.
func (t *timeline) yAxis(top, base float64, s string) {
	t.addf(`<text text-anchor="middle" transform="translate(14 %.1f) rotate(-90)">%s</text>`, (top+base)/2, s)
}

// decisions stacks the reasons: what Redis decided at the bottom, what was decided without it on top.
func (t *timeline) decisions() {
	slots := t.report.Slots
	perSecond := 1 / t.slot().Seconds()
	most := perSecond
	for _, s := range slots {
		sum := 0
		for _, n := range s.Reasons {
			sum += n
		}
		most = max(most, float64(sum)*perSecond)
	}
	step := niceStep(most, 6)
	scale := (decideBase - decideTop) / (math.Ceil(most/step) * step)
	for v := 0.0; v*scale <= decideBase-decideTop+0.1; v += step {
		t.line("grid", left, decideBase-v*scale, t.right, decideBase-v*scale)
		t.text(left-8, decideBase-v*scale+4, "tick", "end", fmt.Sprintf("%.7g", v))
	}
	t.yAxis(decideTop, decideBase, "decisions a second")
	base := make([]float64, len(slots))
	for i := range base {
		base[i] = decideBase
	}
	for _, reason := range reasons(t.report) {
		bars := ""
		for i, s := range slots {
			if n := s.Reasons[reason]; n > 0 {
				top := base[i] - float64(n)*perSecond*scale
				bars += fmt.Sprintf("M%.1f %.1fV%.1f", t.x(s.At+t.slot()/2), base[i], top)
				base[i] = top
			}
		}
		t.addf(`<path class="%s bars" stroke-width="%.2f" d="%s"/>`, class(reason), t.x(t.slot())-left+0.3, bars)
	}
}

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
		t.line("grid", left, y(v), t.right, y(v))
		t.text(left-8, y(v)+4, "tick", "end", drill.Time(math.Round(v*1e9)).String())
	}
	t.yAxis(latencyTop, latencyBase, "latency")
	if b := t.report.Budget; b > 0 {
		t.line("budget", left, y(b.Seconds()), t.right, y(b.Seconds()))
		t.text(t.right-4, y(b.Seconds())-4, "tick", "end", "budget "+b.String())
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
	t.addf(`<path class="worst" d="%s"/><path class="p99" d="%s"/>`, worst, p99)
}

// told tells whether any span has a value.
func told(spans []drill.Span) bool {
	return slices.ContainsFunc(spans, func(s drill.Span) bool { return s.Value != "" })
}

// strip is a row of spans. Every master has a colour, and so has every state.
func (t *timeline) strip(y float64, name string, spans []drill.Span) {
	t.text(left-8, y+12, "tick", "end", name)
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
		t.addf(`<rect class="%s" x="%.1f" y="%.1f" width="%.1f" height="%.0f" rx="2"><title>%s from %s to %s</title></rect>`,
			class, x, y, math.Max(w, 0.8), stripHeight, html.EscapeString(s.Value), fromFault(t.report, s.From),
			fromFault(t.report, s.To))
		if w > letter*float64(len(s.Value))+8 {
			t.text(x+6, y+12, "onstrip", "start", s.Value)
		}
	}
}

// axis counts seconds from the moment zero.
func (t *timeline) axis(zero float64, name string) {
	y := t.height - axisHeight + 4
	length := t.report.Length.Seconds()
	step := niceStep(length, (t.right-left)/60)
	for n := math.Ceil(-zero / step); n*step+zero <= length; n++ {
		x := t.x(drill.Time((n*step + zero) * 1e9))
		t.line("axis", x, y, x, y+5)
		t.text(x, y+18, "tick", "middle", fmt.Sprintf("%.3g", n*step+0)) // + 0 makes -0 a 0
	}
	t.line("axis", left, y, t.right, y)
	t.text((left+t.right)/2, y+32, "", "middle", name)
}

// clockAxis shows the time of day.
func (t *timeline) clockAxis() {
	y, start, length := t.height-axisHeight+4, t.report.Started.UTC(), time.Duration(t.report.Length)
	step, layout := 15*time.Second, time.TimeOnly
	if length > time.Minute {
		step, layout = time.Duration(max(1, niceStep(length.Minutes(), (t.right-left)/60)))*time.Minute, "15:04"
	}
	for at := start.Truncate(step).Add(step); at.Sub(start) <= length; at = at.Add(step) {
		x := t.x(drill.Time(at.Sub(start)))
		t.line("axis", x, y, x, y+5)
		t.text(min(x, t.right-12), y+18, "tick", "middle", at.Format(layout))
	}
	t.line("axis", left, y, t.right, y)
	t.text((left+t.right)/2, y+32, "", "middle", "time (UTC)")
}

// marks are lines through everything. Labels that would meet are moved apart and joined to their lines.
func (t *timeline) marks() {
	marks := slices.DeleteFunc(t.report.Marks.List(), func(m drill.Mark) bool { return m.At == drill.Never })
	slices.SortStableFunc(marks, func(a, b drill.Mark) int { return int(a.At - b.At) })
	gap := math.Min(34, (t.right-left)/float64(len(marks)+1))
	at := make([]float64, len(marks))
	for i, m := range marks {
		at[i] = t.x(m.At)
		if i > 0 {
			at[i] = math.Max(at[i], at[i-1]+gap)
		}
	}
	limit := t.right - gap/2
	for i := len(at) - 1; i >= 0; i-- { // and back, where the right edge left too little room
		at[i] = math.Min(at[i], limit)
		limit = at[i] - gap
	}
	for i, m := range marks {
		t.addf(`<path class="mark" d="M%.1f %.0fL%.1f %.0fV%.0f"><title>%s %s: %s</title></path>`, at[i], labelsTop+16,
			t.x(m.At), decideTop-6, t.height-axisHeight, m.Short, html.EscapeString(m.Long), fromFault(t.report, m.At))
		t.addf(`<rect class="flag" x="%.1f" y="%.0f" width="28" height="17" rx="3"/>`, at[i]-14, labelsTop)
		t.text(at[i], labelsTop+13, "flagtext", "middle", m.Short)
	}
}

// hover tells what each slot holds.
func (t *timeline) hover() {
	for _, s := range t.report.Slots {
		words := fromFault(t.report, s.At)
		for _, reason := range reasons(t.report) {
			if n := s.Reasons[reason]; n > 0 {
				words += fmt.Sprintf("\n%s %d", html.EscapeString(reason), n)
			}
		}
		words += fmt.Sprintf("\np99 %v, worst %v", s.P99, s.Worst)
		t.addf(`<rect class="hover" x="%.1f" y="%.0f" width="%.1f" height="%.0f"><title>%s</title></rect>`, t.x(s.At),
			decideTop, t.x(drill.SlotLength)-left, latencyBase-decideTop, words)
	}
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
	t := &timeline{report: r}
	t.addf(`<svg viewBox="0 0 %d 34" role="img" aria-label="where the time of the outage went">`, width)
	x := 0.0
	for _, s := range stages(r) {
		w := s.Took.Seconds() / r.Recovery.Seconds() * float64(width)
		t.addf(`<rect class="%s" x="%.1f" y="4" width="%.1f" height="26"><title>%s: %v</title></rect>`, s.Class, x,
			math.Max(w, 2), html.EscapeString(s.Name), s.Took)
		if text := s.Took.String(); w > letter*float64(len(text))+10 {
			t.text(x+w/2, 21, "onstrip", "middle", text)
		}
		x += w
	}
	t.addf("</svg>")
	return template.HTML(t.String())
}
