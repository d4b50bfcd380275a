package output

import (
	_ "embed"
	"fmt"
	"html/template"
	"io"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/honestlimit/ratelimit/internal/commands/replay"
	"github.com/honestlimit/ratelimit/internal/observe/chart"
	"github.com/honestlimit/ratelimit/pkg/failure"
)

//go:embed page.gohtml
var pageText string

// WriteHTML writes the result as one page without scripts, which loads nothing.
func (r Result) WriteHTML(out io.Writer) error {
	page, err := chart.Parse(pageText, template.FuncMap{
		"advice": advice, "delays": delays, "denials": denials, "drawPeaks": drawPeaks, "hasNumbers": hasNumbers,
		"keyText": keyText, "lack": lack, "limitText": limitText, "moreKeys": moreKeys, "peaks": peaks, "title": title,
	})
	if err != nil {
		return err
	}
	return page.Execute(out, struct {
		Result
		Denials, Traffic chart.Decisions
	}{r, r.timeline(false), r.timeline(true)})
}

// timeline returns the denials over time. Beside the allowed requests, a few of them would not be visible.
func (r Result) timeline(hasAllowed bool) chart.Decisions {
	step := max(r.StepLength, time.Millisecond)
	d := chart.Decisions{
		Start: r.TimelineStart, Step: step, Length: step * time.Duration(len(r.Timeline)),
		Unit: "requests per " + strings.NewReplacer("h0m0s", "h", "m0s", "min").Replace(step.String()),
	}
	for i, s := range r.Timeline {
		reasons := map[string]int{failure.RateLimited.String(): s.Denied}
		if hasAllowed {
			reasons[failure.Allowed.String()] = s.Requests - s.Denied
		}
		d.Bars = append(d.Bars, chart.Bar{At: step * time.Duration(i), Reasons: reasons})
	}
	return d
}

// drawPeaks draws the peak of each key, the highest first, against the limit. Both axes are logarithmic, because a few
// keys usually have many times the demand of the others.
func drawPeaks(l replay.Limit, width int) template.HTML {
	const top, base = 14.0, 194.0
	p, keys := chart.NewPlot(chart.Decisions{}, width), len(l.Peaks)
	highest := 1.5 * float64(max(l.Highest, l.Number, 2))
	// The key of rank n reaches from x(n) to x(n+1). A peak of 0 is at the base.
	x := func(rank int) float64 {
		return chart.Left + (p.Right-chart.Left)*math.Log(float64(rank))/math.Log(float64(keys+1))
	}
	y := func(peak int64) float64 { return base - (base-top)*math.Log1p(float64(peak))/math.Log1p(highest) }

	p.Addf(`<svg viewBox="0 0 %d %.0f" role="img" aria-label="peaks against the limit">`, width, base+chart.AxisHeight)
	for _, n := range ticks(highest) {
		p.Line("grid", chart.Left, y(int64(n)), p.Right, y(int64(n)))
		p.Text(chart.Left-8, y(int64(n))+4, "tick", "end", short(n))
	}
	p.YAxis(top, base, "peak")
	for rank := 1; rank <= keys; {
		peak, class := l.Peaks[keys-rank], "within"
		if peak > l.Number {
			class = "above"
		}
		// One bar stands for all keys with this peak, and is at least a pixel wide.
		first, _ := slices.BinarySearch(l.Peaks, peak)
		next := keys - first + 1
		for next <= keys && x(next)-x(rank) < 1 {
			next++
		}
		p.Addf(`<path class="%s bars" d="M%.1f %.1fV%.1fH%.1fV%.1fZ"/>`, class, x(rank), base, y(peak), x(next), base)
		rank = next
	}
	p.Line("budget", chart.Left, y(l.Number), p.Right, y(l.Number))
	p.Text(p.Right, y(l.Number)-5, "", "end", fmt.Sprintf("%s: %d", numberField(l), l.Number))
	p.Line("axis", chart.Left, base, p.Right, base)
	for _, n := range ticks(float64(keys)) {
		p.Text(min((x(n)+x(n+1))/2, p.Right-4), base+16, "tick", "middle", short(n))
	}
	p.Text((chart.Left+p.Right)/2, base+34, "", "middle", "keys by rank")
	p.Addf("</svg>")
	return template.HTML(p.String())
}

// ticks returns the labels of a logarithmic axis.
func ticks(highest float64) (all []int) {
	for power := 1; float64(power) <= highest; power *= 10 {
		for _, factor := range []int{1, 2, 5} {
			if float64(factor*power) <= highest && (factor == 1 || highest < 500) {
				all = append(all, factor*power)
			}
		}
	}
	return all
}

// short writes 20000 as 20k.
func short(n int) string {
	unit := 0
	for ; n >= 1000; n /= 1000 {
		unit++
	}
	return fmt.Sprint(n, []string{"", "k", "M", "G", "T", "P", "E"}[unit])
}
