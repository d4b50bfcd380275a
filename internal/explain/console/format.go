package console

import (
	"fmt"
	"html/template"
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/dustin/go-humanize"

	"github.com/honestlimit/ratelimit/internal/observe/chart"
	"github.com/honestlimit/ratelimit/internal/observe/problems"
	"github.com/honestlimit/ratelimit/internal/observe/summary"
)

var functions = template.FuncMap{
	"capital": chart.Capital, "number": number, "share": share, "percent": percent, "rate": rate, "join": strings.Join,
	"docs": func() string { return summary.Docs }, "spark": spark, "tone": tone,
	"forBothModes": problems.ForBothModes, "idiomorph": func() template.JS { return idiomorph },
	"short": func(hash string) string { return fmt.Sprintf("%.8s", hash) },
	"mean": func(sum time.Duration, n int64) time.Duration {
		return (sum / time.Duration(max(n, 1))).Round(time.Millisecond)
	},
}

// tone is the class that shows a severity.
func tone(s summary.Severity) string {
	switch s {
	case "", summary.Notice:
		return "good"
	case summary.Warning:
		return "warn"
	default:
		return "bad"
	}
}

func number(n int64) string { return humanize.Comma(max(n, 0)) }

func percent(n, total int64) float64 {
	return math.Round(1000*float64(max(n, 0))/float64(max(total, n, 1))) / 10
}

// share is n as a percentage of total. It never rounds to none or to all.
func share(n, total int64) string {
	switch p := percent(n, total); {
	case p == 0 && n > 0:
		return "<0.1%"
	case p == 100 && n < total:
		return ">99.9%"
	default:
		return strconv.FormatFloat(p, 'f', -1, 64) + "%"
	}
}

// rate is n per second, if it was counted in the last minute of a history that has so many steps.
func rate(n int64, steps int) string {
	return rounded(float64(n) / (float64(min(max(steps, 1), summary.MinuteSteps)) * summary.Step.Seconds()))
}

// rounded keeps two digits of a small number.
func rounded(x float64) string {
	if x >= 10 || x <= 0 {
		return number(int64(math.Round(x)))
	}
	return strconv.FormatFloat(x, 'g', 2, 64)
}

// wait writes a time with at most two units, as in "4 s" or "2 h 5 min".
func wait(d time.Duration) string {
	switch s := int64((d + time.Second - 1) / time.Second); {
	case s < 120:
		return fmt.Sprintf("%d s", s)
	case s <= 2*3600:
		return fmt.Sprintf("%d min", (s+59)/60)
	case s < 2*86400:
		return fmt.Sprintf("%d h %d min", s/3600, s%3600/60)
	default:
		return fmt.Sprintf("%d days %d h", s/86400, s%86400/3600)
	}
}
