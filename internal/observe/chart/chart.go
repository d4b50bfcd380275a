// Package chart draws decisions over time as SVG, for the reports of drills and replays. It also
// has the style sheet and the template functions that those pages share.
package chart

import (
	_ "embed"
	"fmt"
	"html/template"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize"

	"github.com/honestlimit/ratelimit/pkg/failure"
)

// Decisions are what a chart shows.
type Decisions struct {
	// Start is the time at the left edge, and Length the time from there to the right edge.
	Start  time.Time
	Length time.Duration
	// Step is the length of each bar. It must be positive.
	Step time.Duration
	Bars []Bar
	// Unit, if set, names a y axis that shows the count of each step, in place of a rate per second.
	Unit string
}

// Bar has the decisions of one step.
type Bar struct {
	// At is when the step begins, counted from Decisions.Start.
	At time.Duration
	// Reasons counts them by the name of their reason. "A|B" stands for one of two reasons, and has the color of A.
	Reasons map[string]int
}

// Reasons returns those that occur, in the order of the decision table. Other names follow in alphabetical order.
func (d Decisions) Reasons() []string {
	occurs := map[string]bool{}
	for _, bar := range d.Bars {
		for reason := range bar.Reasons {
			occurs[reason] = true
		}
	}
	var list []string
	for _, reason := range failure.Reasons {
		if name := reason.String(); occurs[name] {
			list = append(list, name)
			delete(occurs, name)
		}
	}
	return append(list, slices.Sorted(maps.Keys(occurs))...)
}

// class is the CSS class of a reason. One that is not in the decision table stands out.
func class(name string) string {
	name, _, _ = strings.Cut(name, "|")
	for i, reason := range failure.Reasons {
		if reason.String() == name {
			return fmt.Sprintf("r%d", i)
		}
	}
	return "outside"
}

//go:embed parts.gohtml
var parts string

// Parse returns the template of a page. Besides funcs, it can use the functions grouped and capital, and these
// templates:
//
//   - "style" is the content of the style element.
//   - "decisions" draws Decisions above the time of day, with a legend.
//   - "legend" is only the legend of Decisions.
func Parse(text string, funcs template.FuncMap) (*template.Template, error) {
	t, err := template.New("page").Funcs(template.FuncMap{
		"grouped": func(n int) string { return humanize.Comma(int64(n)) },
		"capital": Capital, "class": class, "draw": draw,
	}).Funcs(funcs).Parse(parts)
	if err == nil {
		t, err = t.Parse(text)
	}
	if err != nil {
		return nil, fmt.Errorf("parse the page: %w", err)
	}
	return t, nil
}

// Capital begins a sentence.
func Capital(s string) string {
	if s == "" {
		return s
	}
	return strings.ToUpper(s[:1]) + s[1:]
}
