package console

import (
	"fmt"
	"math"
	"strings"
	"time"

	"github.com/honestlimit/ratelimit/internal/observe/summary"
)

// plot is a bar chart of requests per second, in a box of 600 by 100. It stretches, so its labels are not part of it.
type plot struct {
	// The paths of the three parts of the bars.
	Allowed, Denied, Failed string
	// Top and Middle label the rates, and Times the left edge and the middle.
	Top, Middle string
	Times       [2]string
	Minutes     int
	IsShadow    bool
}

// newPlot draws up to a quarter of an hour, and less while the history is shorter.
func newPlot(t summary.Trend, steps int, now time.Time) plot {
	const mostBars = 60
	bars, width := mostBars, max(1, (steps+mostBars-1)/mostBars)
	if steps <= 2*summary.MinuteSteps {
		bars = 2 * summary.MinuteSteps
	}
	p, top := draw(t, bars, width, 0.8)
	length := time.Duration(bars*width) * summary.Step
	p.Top, p.Middle, p.Minutes = rounded(top), rounded(top/2), int(length.Minutes())
	p.Times = [2]string{now.Add(-length).Format("15:04"), now.Add(-length / 2).Format("15:04")}
	return p
}

// spark draws the trend of a policy for its row.
func spark(t summary.Trend, steps int) plot {
	const bars = 24
	p, _ := draw(t, bars, max(1, (steps+bars-1)/bars), 1)
	return p
}

// draw returns bars of width steps each, which fill a part of their room, and the rate at the top of the box.
func draw(t summary.Trend, bars, width int, filled float64) (p plot, top float64) {
	rateOf := func(steps []int64, bar int) float64 {
		later := (bars - 1 - bar) * width
		n := summary.Sum(steps, later+width) - summary.Sum(steps, later)
		return float64(max(n, 0)) / (float64(width) * summary.Step.Seconds())
	}
	for bar := range bars {
		top = max(top, rateOf(t.Requests, bar), rateOf(t.Denied, bar))
	}
	top = ceiling(top)
	var paths [3]strings.Builder
	room := 600 / float64(bars)
	for bar := range bars {
		base := 0.0
		for i, steps := range [...][]int64{t.Failed, t.Denied, t.Requests} { // Each is a part of the next.
			if height := min(100*rateOf(steps, bar)/top, 100); height > base {
				height = min(max(height, base+1), 100) // A single denial is visible.
				fmt.Fprintf(&paths[i], "M%.1f %.1fh%.1fV%.1fh-%.1[3]fz", float64(bar)*room, 100-base, room*filled, 100-height)
				base = height
			}
		}
	}
	return plot{Failed: paths[0].String(), Denied: paths[1].String(), Allowed: paths[2].String()}, top
}

// ceiling returns a round number that is at least x, and whose half is round too.
func ceiling(x float64) float64 {
	unit := math.Pow(10, math.Floor(math.Log10(max(x, 1))))
	for _, f := range [...]float64{1, 1.2, 1.6, 2, 3, 4, 6, 8} {
		if x <= f*unit {
			return f * unit
		}
	}
	return 10 * unit
}
